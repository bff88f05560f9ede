//! One-way NOTIFY_MIN_BROKER_ID_CHANGE requests, which notify brokers that the lowest broker id of their group (the
//! brokers that share a broker name) has changed.
//!
//! Delivery is best effort, as in Java, because brokers with `enableSlaveActingMaster` also poll their group's members,
//! by default every second.

use std::sync::Arc;
use std::time::Duration;

use mqcontainer_env::mailbox::{self, Receiver, Sender};
use mqcontainer_env::{TaskKind, Tasks};
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::broker_admin::MinBrokerIdChange;
use mqcontainer_remoting::Client;

use super::table::MinBrokerChanged;

/// Maximum number of queued notifications; further ones are dropped and logged.
const QUEUED_NOTIFICATIONS_MAX: usize = 256;
/// Timeout of one notification, the same as in Java.
const PUSH_TIMEOUT: Duration = Duration::from_millis(300);

/// A handle to the task that sends the notifications.
pub(super) struct BrokerNotifier {
    queue: Sender<MinBrokerChanged>,
}

impl BrokerNotifier {
    /// Queues a notification without waiting.
    pub(super) fn push(&self, change: MinBrokerChanged) {
        if let Err(error) = self.queue.try_send(change) {
            tracing::warn!(%error, "dropped a notification to brokers about their group's new lowest id");
        }
    }
}

/// Starts the task that sends the notifications. It ends when `tasks` is cancelled. `owner` names it in log lines.
pub(super) fn start(client: Client, tasks: &Tasks, owner: &Arc<str>) -> BrokerNotifier {
    let (queue, changes) = mailbox::bounded(QUEUED_NOTIFICATIONS_MAX);
    tasks.spawn(TaskKind::NameServer, owner, run(client, changes, tasks.clone()));
    BrokerNotifier { queue }
}

async fn run(client: Client, mut changes: Receiver<MinBrokerChanged>, tasks: Tasks) {
    let cancelled = tasks.cancelled();
    tokio::pin!(cancelled);
    loop {
        let change = tokio::select! {
            () = &mut cancelled => return,
            change = changes.recv() => change,
        };
        let Some(change) = change else { return };
        for address in &change.to {
            let sent = tokio::time::timeout(PUSH_TIMEOUT, client.oneway(address, notification_request(&change))).await;
            match sent {
                Ok(Ok(())) => {}
                Ok(Err(error)) => {
                    tracing::warn!(%address, %error, "cannot notify the broker of its group's new lowest id")
                }
                Err(_) => {
                    tracing::warn!(%address, "cannot notify the broker of its group's new lowest id: connect timed out")
                }
            }
        }
    }
}

fn notification_request(change: &MinBrokerChanged) -> Command {
    let mut command = Command { code: request::NOTIFY_MIN_BROKER_ID_CHANGE, ..Command::default() };
    let header = MinBrokerIdChange {
        min_broker_id: Some(change.min_id),
        broker_name: Some(&change.name),
        min_broker_address: Some(&change.min_address),
        offline_broker_address: change.offline_address.as_deref(),
        ha_broker_address: change.ha_address.as_deref(),
    };
    header.encode(&mut command.ext);
    command
}
