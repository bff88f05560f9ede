//! The task of a slave that follows its master.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::plan::{Fetched, Outcome, Plan};
use super::watch::WAIT;
use crate::broker::Upstream;
use crate::broker::engine::event::Event;
use crate::broker::runtime::actor::Inbound;
use crate::config::Broker;
use crate::env::Clock;
use crate::env::mailbox::{Sender, oneshot};
use crate::protocol::codes::request;
use crate::protocol::command::Command;
use crate::protocol::ids::{BrokerId, BrokerIdentity};
use crate::protocol::json;
use crate::remoting::Client;
use crate::replication::sender::LogState;

/// How long the master may take for one answer (Java: 3 s for offsets, 30 s for topics and groups).
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// How often it is asked for the modes of groups, which operators change seldom.
const MODES_PERIOD: Duration = Duration::from_secs(3);

/// Follows the master of one slave until the slave's actor ends.
pub(crate) struct Follower {
    client: Client,
    upstream: watch::Receiver<Upstream>,
    /// Whether the log is copied too.
    log: watch::Receiver<LogState>,
    /// Whether the slave acts for its master.
    acts: watch::Receiver<bool>,
    results: Sender<Inbound>,
    clock: Arc<dyn Clock>,
    /// The slave's own address; a NameServer may name it as master for a moment after the slave has changed its id.
    own: String,
    id: BrokerId,
    owner: Arc<str>,
}

impl Follower {
    pub(in crate::broker) fn new(
        (config, id): (&Broker, BrokerId),
        (client, upstream, log): (Client, watch::Receiver<Upstream>, watch::Receiver<LogState>),
        (acts, results): (watch::Receiver<bool>, Sender<Inbound>),
        clock: Arc<dyn Clock>,
    ) -> Follower {
        let own = config.client_endpoint();
        let owner = BrokerIdentity { id, ..config.identity.clone() }.to_string().into();
        Follower { client, upstream, log, acts, results, clock, own, id, owner }
    }

    pub(in crate::broker) async fn run(mut self) {
        let ended = self.results.clone();
        loop {
            let address = self.upstream.borrow_and_update().address.clone().filter(|address| *address != self.own);
            if let Some(address) = &address {
                tracing::info!(broker = %self.owner, master = address, "follows its master");
            }
            tokio::select! {
                () = ended.closed() => return,
                () = self.follow(address.as_deref()) => return,
                () = self.follow_modes(address.as_deref()) => return,
                moved = moved(self.upstream.clone(), address.as_ref()) => if !moved { return },
            }
        }
    }

    /// Asks one master which groups pop; ends with the actor. One before 5.0 does not know, and is asked in vain.
    async fn follow_modes(&self, master: Option<&str>) {
        let Some(master) = master else { return std::future::pending().await };
        loop {
            tokio::time::sleep(MODES_PERIOD).await;
            let question = Command { code: request::GET_ALL_MESSAGE_REQUEST_MODE, ..Command::default() };
            let is_following = is_copied(&self.log.borrow(), 0);
            if is_following
                && let Ok(answer) = self.client.call(master, question, ANSWER_TIMEOUT).await
                && let Ok(table) = json::from_java(&answer.body.to_bytes())
                && self.results.send(Inbound::Event(Event::Fetched(Fetched::RequestModes(table)))).await.is_err()
            {
                return;
            }
        }
    }

    /// Waits until the topics and groups that the actor was given are on disk; false when it has ended.
    async fn tables_saved(&self) -> bool {
        let (done, saved) = oneshot::channel();
        self.results.send(Inbound::AwaitTables(done)).await.is_ok() && saved.await.is_ok()
    }

    /// Asks one master for its tables; ends with the actor.
    async fn follow(&self, master: Option<&str>) {
        let Some(master) = master else { return std::future::pending().await };
        let id = self.log.borrow().controlled.map_or(self.id, |controlled| controlled.id);
        let mut plan = Plan::new(id, self.clock.monotonic());
        let (mut watch, mut log, mut lost) = (None, self.log.clone(), 0);
        let (mut acts, mut has_unsaved) = (self.acts.clone(), false);
        acts.mark_unchanged();
        loop {
            if log.wait_for(|log| is_copied(log, lost)).await.is_err() {
                return;
            }
            let now = self.clock.monotonic();
            let Some((table, question)) = plan.next(now) else {
                if watch.is_none() {
                    // The question confirms them, and the master acknowledges a new topic on that word.
                    if std::mem::take(&mut has_unsaved) && !self.tables_saved().await {
                        return;
                    }
                    let held = |question| Box::pin(self.client.call(master, question, WAIT + ANSWER_TIMEOUT));
                    watch = plan.watch(now).map(held);
                }
                let next_due = if watch.is_some() { plan.next_table_due() } else { plan.next_due() };
                tokio::select! {
                    answer = answer_of(&mut watch) => {
                        watch = None;
                        lost = heard_before(&answer, &log, lost);
                        plan.watched(self.clock.monotonic(), answer.ok());
                    }
                    Ok(()) = acts.changed() => if !*acts.borrow() {
                        plan.has_acted(self.clock.monotonic());
                    },
                    () = tokio::time::sleep(next_due.saturating_sub(now)) => {}
                }
                continue;
            };
            let answer = self.client.call(master, question, ANSWER_TIMEOUT).await;
            lost = heard_before(&answer, &log, lost);
            let answer = answer.map_err(|error| error.to_string());
            match plan.answered(self.clock.monotonic(), table, answer) {
                Outcome::Goes => {}
                Outcome::Fetched(fetched) => {
                    has_unsaved |= matches!(fetched, Fetched::Topics(_) | Fetched::Groups(_));
                    if self.results.send(Inbound::Event(Event::Fetched(fetched))).await.is_err() {
                        return;
                    }
                }
                Outcome::Failed { reason, first: true } => {
                    tracing::warn!(broker = %self.owner, master, ?table, reason, "not copied from the master, trying again");
                }
                Outcome::Failed { reason, first: false } => {
                    tracing::debug!(broker = %self.owner, master, ?table, reason, "still not copied");
                }
            }
        }
    }
}

/// Whether the log is a copy of the master's, and something was heard of it since an answer did not come. A master that is back may have
/// another disk than before: its tables are those of this slave only when the logs agree. Members of a DLedger group know by terms.
fn is_copied(log: &LogState, lost: u64) -> bool {
    log.term.is_some() && log.controlled.is_none() || log.heard.is_some_and(|heard| heard > lost)
}

/// How much was heard of the log when an answer did not come.
fn heard_before<T, E>(answer: &Result<T, E>, log: &watch::Receiver<LogState>, lost: u64) -> u64 {
    if answer.is_ok() { lost } else { log.borrow().heard.unwrap_or(lost) }
}

/// The answer to the question that is under way; never when there is none.
async fn answer_of<T>(question: &mut Option<Pin<Box<impl Future<Output = T>>>>) -> T {
    match question {
        Some(question) => question.await,
        None => std::future::pending().await,
    }
}

/// Waits for another master than `current`; `false` when there will be none any more.
async fn moved(mut upstream: watch::Receiver<Upstream>, current: Option<&String>) -> bool {
    upstream.wait_for(|upstream| upstream.address.as_ref() != current).await.is_ok()
}
