//! Stops a broker and releases its resources.

use std::sync::Arc;

use mqcontainer_broker::{Exit, StartedBroker};
use mqcontainer_env::{Panicked, Tasks};
use tokio::task::JoinError;

use super::{LifecycleTask, StopReason};
use crate::container::dledger::group_member::DledgerMember;
use crate::container::supervisor::ports::BrokerPorts;
use crate::container::supervisor::status::State;

impl LifecycleTask {
    /// Unregisters the broker, closes its ports and stops it. Returns `cause`.
    pub(super) async fn shut_down(
        &self,
        cause: StopReason,
        started: &StartedBroker,
        ports: BrokerPorts,
        stop_replication: impl Future<Output = ()>,
    ) -> StopReason {
        self.shared.masters.unregister(&self.config);
        self.raft_status.send_replace(None);
        self.state.send_replace(match &cause {
            StopReason::Requested => State::Stopping,
            StopReason::JoinsGeneration(_) => State::Starting { progress: Arc::default() },
            StopReason::Failed(reason) | StopReason::SaveFailed(reason) => {
                State::Failed { reason: reason.as_str().into(), restart_at: None }
            }
        });
        match cause {
            StopReason::Requested => {
                // A master first hands over its role (in Controller mode) or its latest offsets.
                started.handle.hand_over().await;
                self.shared.registrar.remove(&self.config.identity).await;
                // Start closing the ports before stopping the broker, so that accepted requests get a response and no
                // new ones are accepted. The ports wait for consumers, which must not delay the failover.
                tokio::join!(ports.close(), async {
                    started.handle.stop().await;
                    stop_replication.await;
                });
                StopReason::Requested
            }
            cause => {
                // Close the ports without waiting for the NameServers, so that clients do not wait on a failed broker.
                let unregistration = self.shared.registrar.remove(&self.config.identity);
                tokio::join!(ports.close(), unregistration, async {
                    // A rejected duplicate master is still running. If the broker has ended, `stop` returns at once.
                    started.handle.stop().await;
                    stop_replication.await;
                });
                cause
            }
        }
    }

    /// Logs the result of a requested stop and converts it to a `StopReason`.
    pub(super) fn log_stopped(&self, failure_reason: Option<String>) -> StopReason {
        match failure_reason {
            None => {
                tracing::info!(broker = %self.label, "broker stopped");
                StopReason::Requested
            }
            Some(reason) => {
                tracing::error!(broker = %self.label, reason, "broker stopped, but some of its state could not be saved");
                StopReason::SaveFailed(reason)
            }
        }
    }
}

/// Returns the failure reason of a broker task that has ended, or `None` if it stopped cleanly.
pub(super) fn failure_reason(task_result: Result<Result<Exit, Panicked>, JoinError>) -> Option<String> {
    match task_result {
        Ok(Ok(Exit::Stopped)) => None,
        Ok(Ok(Exit::Failed(reason))) => Some(reason),
        Ok(Err(panicked)) => Some(panicked.to_string()),
        Err(error) => Some(error.to_string()),
    }
}

/// Stops the replication links of a stopped broker, then notifies the other members of its DLedger group.
pub(super) async fn stop_replication(started: &StartedBroker, dledger_member: Option<&DledgerMember>) {
    stop_links(&started.replication_tasks).await;
    if let Some(dledger_member) = dledger_member {
        dledger_member.unregister().await;
    }
}

/// Stops a broker's replication links, which also frees its HA port.
pub(super) async fn stop_links(links: &Tasks) {
    links.cancel();
    links.ended().await;
}
