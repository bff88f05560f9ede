//! The task with which a slave polls the max offset of its master's commit log, so that the slave knows whether it has
//! caught up (`features/ha/replication/catch_up.rs`). While the slave lags and makes no progress, the task also polls
//! the min offset, which shows whether the master has deleted what the slave needs. The task itself replicates nothing.

use std::time::Duration;

use tokio::sync::watch;

use crate::broker::MasterAddresses;
use crate::broker::features::ha::replication::catch_up::UpstreamStatus;
use crate::broker::messages::event::Event;
use crate::broker::runtime::actor::TaskResult;
use crate::config::Broker;
use crate::env::mailbox::Sender;
use crate::protocol::body::stats::{HaRuntimeInfo, KvTable};
use crate::protocol::codes::{request, response};
use crate::protocol::command::Command;
use crate::protocol::ids::PhysicalOffset;
use crate::protocol::json;
use crate::remoting::Client;
use crate::store::View;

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
    /// The slave's store.
    view: View,
}

impl MasterOffsetPoller {
    pub(in crate::broker) fn new(
        config: &Broker,
        (client, upstream): (Client, watch::Receiver<MasterAddresses>),
        actor_mailbox: Sender<TaskResult>,
        view: View,
    ) -> MasterOffsetPoller {
        let own_address = config.client_endpoint();
        MasterOffsetPoller { client, upstream, actor_mailbox, own_address, view }
    }

    pub(in crate::broker) async fn run(mut self) {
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
            let pause = if let Some(master) = master {
                let status = query_master(&self.client, &master).await;
                self.report(Event::MasterStatus(status)).await;
                let end = self.view.log_range().1;
                if previous_end.replace(end) == Some(end)
                    && matches!(status, UpstreamStatus::EndsAt(master_end) if master_end > end)
                    && let Some(start) = query_runtime_offset(&self.client, &master, "commitLogMinOffset").await
                {
                    self.report(Event::MasterLogStart(start)).await;
                }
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
