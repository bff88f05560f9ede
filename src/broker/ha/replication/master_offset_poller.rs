//! The task with which a slave polls the max offset of its master's commit log, so that the slave knows whether it has
//! caught up (`catch_up.rs`). The task itself replicates nothing.

use std::time::Duration;

use tokio::sync::watch;

use super::catch_up::UpstreamStatus;
use crate::broker::MasterAddresses;
use crate::broker::engine::event::Event;
use crate::broker::runtime::actor::TaskResult;
use crate::config::Broker;
use crate::env::mailbox::Sender;
use crate::protocol::body::stats::{HaRuntimeInfo, KvTable};
use crate::protocol::codes::{request, response};
use crate::protocol::command::Command;
use crate::protocol::ids::PhysicalOffset;
use crate::protocol::json;
use crate::remoting::Client;

/// The pause between two queries.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A master that takes longer than this to respond counts as unreachable.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Polls the master of one slave, and sends each result to the slave's actor (the task that owns the broker's state)
/// until that actor ends.
pub(crate) struct MasterOffsetPoller {
    client: Client,
    /// The addresses of the current master.
    upstream: watch::Receiver<MasterAddresses>,
    actor_mailbox: Sender<TaskResult>,
    /// The slave's own address, which is never polled. Just after a master has become a slave, a NameServer may still
    /// report its address as the master's.
    own_address: String,
}

impl MasterOffsetPoller {
    pub(in crate::broker) fn new(
        config: &Broker,
        (client, upstream): (Client, watch::Receiver<MasterAddresses>),
        actor_mailbox: Sender<TaskResult>,
    ) -> MasterOffsetPoller {
        let own_address = config.client_endpoint();
        MasterOffsetPoller { client, upstream, actor_mailbox, own_address }
    }

    pub(in crate::broker) async fn run(mut self) {
        let mailbox = self.actor_mailbox.clone();
        tokio::select! {
            () = mailbox.closed() => {}
            () = self.poll_loop() => {}
        }
    }

    /// Polls the current master. Returns when the sender of master addresses is dropped.
    async fn poll_loop(&mut self) {
        loop {
            let master =
                self.upstream.borrow_and_update().address.clone().filter(|address| *address != self.own_address);
            let pause = if let Some(master) = master {
                let status = query_master(&self.client, &master).await;
                // Sending fails only if the slave's actor has ended.
                let _send_result = self.actor_mailbox.send(TaskResult::Event(Event::MasterStatus(status))).await;
                POLL_INTERVAL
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

/// Queries the max offset of the master's commit log. The result is `Unreachable` if the request fails, but also if the
/// response is invalid or its HA status shows that the broker is a slave.
async fn query_master(client: &Client, master: &str) -> UpstreamStatus {
    let call = |code| client.call(master, Command { code, ..Command::default() }, RESPONSE_TIMEOUT);
    let end = match call(request::GET_BROKER_HA_STATUS).await {
        Ok(response) if response.code == response::SUCCESS => max_offset_from_ha_status(&response),
        // Masters older than 5.0 do not support GET_BROKER_HA_STATUS, so fall back to this more expensive request.
        Ok(_) => match call(request::GET_BROKER_RUNTIME_INFO).await {
            Ok(response) => max_offset_from_runtime_info(&response),
            Err(_) => None,
        },
        Err(_) => None,
    };
    end.map_or(UpstreamStatus::Unreachable, UpstreamStatus::EndsAt)
}

/// Returns the master's max offset, or `None` if the response is invalid or comes from a slave.
fn max_offset_from_ha_status(response: &Command) -> Option<PhysicalOffset> {
    let status = json::from_java::<HaRuntimeInfo>(&response.body.to_bytes()).ok()?;
    status.master.then_some(PhysicalOffset(status.master_commit_log_max_offset))
}

fn max_offset_from_runtime_info(response: &Command) -> Option<PhysicalOffset> {
    let table = json::from_java::<KvTable>(&response.body.to_bytes()).ok()?.table;
    table.get("commitLogMaxOffset")?.parse().ok().map(PhysicalOffset)
}
