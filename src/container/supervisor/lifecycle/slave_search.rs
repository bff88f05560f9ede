//! Finds the slaves of a configured master that waits for them before it registers.
//!
//! Without `enableSlaveActingMaster`, slaves connect by themselves to the master's last address. If its host was replaced,
//! they learn the new address only from that registration, so each side would wait for the other.

use std::sync::Arc;
use std::time::Duration;

use mqcontainer_broker::{Members, OnlineStatus, StartedBroker};
use mqcontainer_env::TaskKind;
use mqcontainer_protocol::ids::BrokerId;
use tokio::sync::watch;

use super::LifecycleTask;
use super::serve::publish_members;

/// The pause before each lookup. Slaves that know the address connect sooner.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(2);

impl LifecycleTask {
    /// Publishes the registered slaves in `members` for as long as the master is pre-online.
    pub(super) fn spawn_slave_search(&self, started: &StartedBroker, members: &watch::Sender<Option<Members>>) {
        let status = started.online_status.clone();
        let is_waiting = move || matches!(*status.borrow(), OnlineStatus::PreOnline { .. });
        if self.config.uses_elections() || self.config.group.acting_master || !is_waiting() {
            return;
        }
        let (shared, config, members) = (Arc::clone(&self.shared), Arc::clone(&self.config), members.clone());
        let search = async move {
            tokio::time::sleep(LOOKUP_INTERVAL).await;
            while is_waiting() {
                // The slaves of another running master are left alone.
                if let Ok(group) = shared.admin_client(&config).replica_group(&config.identity.name).await
                    && !group.primary.is_master()
                    && group.primary.cluster == config.identity.cluster
                {
                    let slaves = group.members().map(|slave| (BrokerId(slave.id), slave.address.clone()));
                    publish_members(&members, Some(Members(slaves.collect())));
                }
                tokio::time::sleep(LOOKUP_INTERVAL).await;
            }
        };
        let tasks = started.replication_tasks.clone();
        drop(started.replication_tasks.spawn(TaskKind::Supervisor, &self.label, async move {
            tokio::select! {
                () = tasks.cancelled() => {}
                () = search => {}
            }
        }));
    }
}
