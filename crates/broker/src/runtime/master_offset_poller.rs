//! The task with which a slave polls the max offset of its master's commit log, so that the slave knows whether it has
//! caught up (`features/ha/replication/catch_up.rs`). While the slave lags and makes no progress, the task also polls
//! the min offset, which shows whether the master has deleted what the slave needs. The task itself replicates nothing.

use std::time::Duration;

use mqcontainer_config::Broker;
use mqcontainer_env::mailbox::Sender;
use mqcontainer_protocol::body::stats::{HaRuntimeInfo, KvTable};
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_protocol::json;
use mqcontainer_remoting::Client;
use mqcontainer_replication::sender::LogState;
use tokio::sync::watch;

use crate::MasterAddresses;
use crate::features::ha::replication::catch_up::UpstreamStatus;
use crate::messages::event::Event;
use crate::runtime::actor::TaskResult;

/// The pause between two queries.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The longest additional pause while the slave has the whole log, its link is open and no data arrives.
const IDLE_PAUSE_MAX: Duration = Duration::from_secs(4);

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
    /// The state of the slave's commit log.
    log: watch::Receiver<LogState>,
}

impl MasterOffsetPoller {
    pub(crate) fn new(
        config: &Broker,
        (client, upstream): (Client, watch::Receiver<MasterAddresses>),
        actor_mailbox: Sender<TaskResult>,
        log: watch::Receiver<LogState>,
    ) -> MasterOffsetPoller {
        let own_address = config.client_endpoint();
        MasterOffsetPoller { client, upstream, actor_mailbox, own_address, log }
    }

    pub(crate) async fn run(mut self) {
        let mailbox = self.actor_mailbox.clone();
        tokio::select! {
            () = mailbox.closed() => {}
            () = self.poll_loop() => {}
        }
    }

    async fn report(&self, event: Event) {
        // Sending fails only if the slave's actor has ended.
        let _send_result = self.actor_mailbox.send(TaskResult::Event(event)).await;
    }

    /// Polls the current master. Returns when the sender of master addresses is dropped.
    async fn poll_loop(&mut self) {
        let mut previous_end = None;
        loop {
            let master =
                self.upstream.borrow_and_update().address.clone().filter(|address| *address != self.own_address);
            let Some(master) = master else {
                if self.upstream.changed().await.is_err() {
                    return;
                }
                continue;
            };
            let status = query_master(&self.client, &master).await;
            self.report(Event::MasterStatus(status)).await;
            let end = self.log.borrow().end;
            if previous_end.replace(end) == Some(end)
                && matches!(status, UpstreamStatus::EndsAt(master_end) if master_end > end)
                && let Some(start) = query_runtime_offset(&self.client, &master, "commitLogMinOffset").await
            {
                self.report(Event::MasterLogStart(start)).await;
            }
            let is_idle =
                |log: &LogState| status == UpstreamStatus::EndsAt(log.end) && log.leader_contact_count.is_some();
            tokio::select! {
                changed = self.upstream.changed() => if changed.is_err() { return },
                () = pause(&mut self.log, is_idle) => {}
            }
        }
    }
}

/// Waits until the next query is due.
async fn pause<T>(state: &mut watch::Receiver<T>, is_idle: impl Fn(&T) -> bool) {
    drop(tokio::time::timeout(IDLE_PAUSE_MAX, state.wait_for(|state| !is_idle(state))).await);
    // This comes last, because a stopping master may still respond just after it has closed the link. The slave would
    // then no longer count as caught up.
    tokio::time::sleep(POLL_INTERVAL).await;
}

/// Queries the max offset of the master's commit log. The result is `Unreachable` if the request fails, but also if the
/// response is invalid or its HA status shows that the broker is a slave.
async fn query_master(client: &Client, master: &str) -> UpstreamStatus {
    let query = Command { code: request::GET_BROKER_HA_STATUS, ..Command::default() };
    let end = match client.call(master, query, RESPONSE_TIMEOUT).await {
        Ok(response) if response.code == response::SUCCESS => max_offset_from_ha_status(&response),
        // Masters older than 5.0 do not support GET_BROKER_HA_STATUS, so fall back to this more expensive request.
        Ok(_) => query_runtime_offset(client, master, "commitLogMaxOffset").await,
        Err(_) => None,
    };
    end.map_or(UpstreamStatus::Unreachable, UpstreamStatus::EndsAt)
}

/// Returns the master's max offset, or `None` if the response is invalid or comes from a slave.
fn max_offset_from_ha_status(response: &Command) -> Option<PhysicalOffset> {
    let status = json::from_java::<HaRuntimeInfo>(&response.body.to_bytes()).ok()?;
    status.master.then_some(PhysicalOffset(status.master_commit_log_max_offset))
}

/// Queries the commit log offset that has the name `key` in the master's runtime statistics.
async fn query_runtime_offset(client: &Client, master: &str, key: &str) -> Option<PhysicalOffset> {
    let query = Command { code: request::GET_BROKER_RUNTIME_INFO, ..Command::default() };
    let response = client.call(master, query, RESPONSE_TIMEOUT).await.ok()?;
    let table = json::from_java::<KvTable>(&response.body.to_bytes()).ok()?.table;
    table.get(key)?.parse().ok().map(PhysicalOffset)
}

#[cfg(test)]
mod tests {
    use tokio::time::{sleep, timeout};

    use super::*;

    const MARGIN: Duration = Duration::from_millis(10);

    #[tokio::test(start_paused = true)]
    async fn the_next_query_follows_a_second_after_a_change_and_within_five_seconds() {
        for (changes_after, due_after) in [(0, 1), (2, 3), (60, 5)] {
            let (sender, mut is_idle) = watch::channel(true);
            let change = async {
                sleep(Duration::from_secs(changes_after)).await;
                sender.send_replace(false);
            };
            let check = async {
                let mut paused = std::pin::pin!(pause(&mut is_idle, |is_idle| *is_idle));
                assert!(timeout(Duration::from_secs(due_after).saturating_sub(MARGIN), &mut paused).await.is_err());
                assert!(timeout(2 * MARGIN, paused).await.is_ok());
            };
            tokio::join!(change, check);
        }
    }
}
