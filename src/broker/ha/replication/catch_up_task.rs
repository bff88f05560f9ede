//! The task of a slave that asks its master how long its log is.

use std::time::Duration;

use tokio::sync::watch;

use super::catch_up::Original;
use crate::broker::Upstream;
use crate::broker::engine::event::Event;
use crate::broker::runtime::actor::Inbound;
use crate::config::Broker;
use crate::env::mailbox::Sender;
use crate::protocol::body::stats::{HaRuntimeInfo, KvTable};
use crate::protocol::codes::{request, response};
use crate::protocol::command::Command;
use crate::protocol::ids::PhysicalOffset;
use crate::protocol::json;
use crate::remoting::Client;

/// The pause between two questions.
const EVERY: Duration = Duration::from_secs(1);

/// A master that takes longer counts as away.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// Asks the master of one slave until the slave's actor ends.
pub(crate) struct Asking {
    client: Client,
    upstream: watch::Receiver<Upstream>,
    results: Sender<Inbound>,
    /// The slave's own address; a NameServer may name it as master for a moment after the slave has changed its id.
    own: String,
}

impl Asking {
    pub(in crate::broker) fn new(
        config: &Broker,
        (client, upstream): (Client, watch::Receiver<Upstream>),
        results: Sender<Inbound>,
    ) -> Asking {
        let own = config.client_endpoint();
        Asking { client, upstream, results, own }
    }

    pub(in crate::broker) async fn run(mut self) {
        let ended = self.results.clone();
        tokio::select! {
            () = ended.closed() => {}
            () = self.keep_asking() => {}
        }
    }

    /// Ends when nobody will know a master any more.
    async fn keep_asking(&mut self) {
        loop {
            let master = self.upstream.borrow_and_update().address.clone().filter(|address| *address != self.own);
            let pause = if let Some(master) = master {
                let original = ask(&self.client, &master).await;
                // An error says that the slave has ended.
                let _ended = self.results.send(Inbound::Event(Event::Original(original))).await;
                EVERY
            } else {
                Duration::MAX
            };
            tokio::select! {
                changed = self.upstream.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(pause) => {}
            }
        }
    }
}

async fn ask(client: &Client, master: &str) -> Original {
    let question = |code| client.call(master, Command { code, ..Command::default() }, ANSWER_TIMEOUT);
    let end = match question(request::GET_BROKER_HA_STATUS).await {
        Ok(answer) if answer.code == response::SUCCESS => end_in_status(&answer),
        // Masters before 5.0 do not know that question; this one costs more.
        Ok(_) => match question(request::GET_BROKER_RUNTIME_INFO).await {
            Ok(answer) => end_in_table(&answer),
            Err(_) => None,
        },
        Err(_) => None,
    };
    end.map_or(Original::Away, Original::Ends)
}

/// None when it is a slave's.
fn end_in_status(answer: &Command) -> Option<PhysicalOffset> {
    let status = json::from_java::<HaRuntimeInfo>(&answer.body.to_bytes()).ok()?;
    status.master.then_some(PhysicalOffset(status.master_commit_log_max_offset))
}

fn end_in_table(answer: &Command) -> Option<PhysicalOffset> {
    let table = json::from_java::<KvTable>(&answer.body.to_bytes()).ok()?.table;
    table.get("commitLogMaxOffset")?.parse().ok().map(PhysicalOffset)
}
