//! Keeps a running broker's registration, status and view of its group up to date.

use std::sync::Arc;

use futures_util::future::{BoxFuture, OptionFuture};
use mqcontainer_broker::{Members, OnlineStatus, StartedBroker};
use tokio::sync::watch;

use super::stop::{failure_reason, stop_replication};
use super::{DUPLICATE_MASTER_STARTS_MAX, LifecycleTask, RunningBroker, StopReason, divergence};
use crate::cluster::local_masters;
use crate::cluster::registration::DuplicateMaster;
use crate::container::dledger::group_member::{self, DledgerMember};
use crate::container::supervisor::own_address;
use crate::container::supervisor::ports::BrokerPorts;
use crate::container::supervisor::registration::{apply_address_changes, registration};
use crate::container::supervisor::status::State;

impl LifecycleTask {
    /// Runs until the broker exits or a stop is requested, then releases all its resources.
    pub(super) async fn serve(&mut self, running: RunningBroker) -> StopReason {
        let RunningBroker { mut started, ports, members, mut dledger_member, responder } = running;
        let reported_master = self.shared.registrar.subscribe_to_master(&self.config.identity);
        let local_master = self.shared.masters.subscribe(&self.config.identity);
        let mut upstream_changes = self.upstream.subscribe();
        let reported_members = self.shared.registrar.subscribe_to_members(&self.config.identity);
        let mut duplicate_masters = self.shared.registrar.duplicate_masters();
        // Process any changes that happened while the broker was starting.
        started.raft_status.mark_changed();
        started.is_following.mark_changed();
        self.shared.placement_changed.notify_one();
        let mut is_online = self.is_online();
        self.update_upstream();
        divergence::spawn(&self.shared, &self.config, &self.label, started.is_diverged.clone());
        let mut address_conflict = self.watch_own_address();
        let mut other_generation = self.watch_generations(responder, &started.handle);
        let mut founding_obstacle = self.spawn_survey(&started);
        self.spawn_slave_search(&started, &members);
        let cause = loop {
            let follows_masters = local_masters::is_configured_slave(&self.config);
            tokio::select! {
                biased;
                () = self.tasks.cancelled() => break StopReason::Requested,
                task_result = &mut started.join_handle => break StopReason::Failed(
                    failure_reason(task_result).unwrap_or_else(|| "the broker stopped unexpectedly".to_owned())
                ),
                reason = &mut address_conflict => break StopReason::Failed(reason),
                reason = &mut other_generation => break reason,
                // The broker's topics or configuration have changed.
                Ok(()) = started.registrations.changed() => {
                    let previous_endpoint = self.config.client_endpoint();
                    self.update_registration(&started, &ports, dledger_member.as_mut(), is_online).await;
                    if previous_endpoint != self.config.client_endpoint() {
                        address_conflict = self.watch_own_address();
                    }
                }
                Ok(()) = started.online_status.changed() => match is_online {
                    true => self.publish_divergence(&started),
                    false => is_online = self.try_go_online(&started).await,
                },
                Ok(()) = started.raft_status.changed(), if dledger_member.is_some() => {
                    self.raft_status.send_replace(Some(started.raft_status.clone()));
                    self.shared.placement_changed.notify_one();
                    match is_online {
                        // A member that loses its leader stays registered; only its status shows what it is waiting
                        // for.
                        true => self.publish_pre_online_reason(pre_online_reason(&started)),
                        false => is_online = self.try_go_online(&started).await,
                    }
                }
                Ok(()) = founding_obstacle.changed(), if !is_online => is_online = self.try_go_online(&started).await,
                Some(()) = OptionFuture::from(dledger_member.as_ref().map(DledgerMember::refresh_local_links)) => {}
                () = reported_members.changed() => {
                    let current = self.shared.registrar.members().borrow().get(&self.config.identity).cloned();
                    publish_members(&members, current);
                }
                // While a slave has lost the link to its master, the registrar polls the NameServers for the master.
                Ok(()) = started.is_following.changed(), if self.config.role == mqcontainer_config::Role::Slave && !self.config.uses_elections() => {
                    let is_following = *started.is_following.borrow_and_update();
                    self.shared.registrar.set_master_lost(&self.config.identity, !is_following).await;
                }
                // This start has succeeded, so the number of consecutive earlier refusals is 0.
                Ok(()) = duplicate_masters.changed() => if let Some(reason) = self.check_duplicate_master(0) {
                    break StopReason::Failed(reason);
                },
                () = reported_master.changed(), if follows_masters => self.update_upstream(),
                () = local_master.changed(), if follows_masters => self.update_upstream(),
                // The broker itself changes `upstream` when a master contacts it.
                Ok(()) = upstream_changes.changed() => self.update_upstream(),
            }
        };
        self.keep_updated_config(&started);
        let replication_stopped = stop_replication(&started, dledger_member.as_ref());
        match self.shut_down(cause, &started, ports, replication_stopped).await {
            StopReason::Requested => self.log_stopped(failure_reason(started.join_handle.await)),
            stop_reason => stop_reason,
        }
    }

    /// Passes on a change of the broker's topics or configuration.
    async fn update_registration(
        &mut self,
        started: &StartedBroker,
        ports: &BrokerPorts,
        dledger_member: Option<&mut DledgerMember>,
        is_online: bool,
    ) {
        let previous_config = self.keep_updated_config(started);
        apply_address_changes(&self.shared, ports, &previous_config, &self.config).await;
        if let Some(member) = dledger_member {
            member.update_peers(&self.shared.env, &self.config).await;
        }
        if previous_config.dledger != self.config.dledger {
            self.shared.placement_changed.notify_one();
        }
        // A pre-online broker, such as a DLedger member that has no role yet, is not registered (Java:
        // `DLedgerRoleChangeHandler`). With `enableSlaveActingMaster`, the update is nevertheless passed to
        // the registrar (the task that talks to the NameServers), marked as pre-online, so that the
        // registrar queries the members of this broker's group.
        if is_online && !self.config.is_standby() || self.config.group.acting_master {
            self.shared.registrar.update(registration(&self.shared, &self.config, started, is_online)).await;
        }
    }

    fn watch_own_address(&self) -> BoxFuture<'static, String> {
        Box::pin(own_address::conflict(Arc::clone(&self.shared), Arc::clone(&self.config)))
    }

    /// Returns the reason why the broker must not serve if a NameServer has reported another master with its name, and
    /// counts that refusal. `previous_refusals` is the number of consecutive earlier starts that failed for this
    /// reason. Brokers with an elected role are exempt, because the election decides which one is master.
    pub(super) fn check_duplicate_master(&mut self, previous_refusals: u32) -> Option<String> {
        let duplicate_masters = self.shared.registrar.duplicate_masters();
        let duplicate = duplicate_masters.borrow().get(&self.config.identity).cloned();
        let DuplicateMaster { reason, has_shorter_log } = duplicate.filter(|_| !self.config.uses_elections())?;
        self.duplicate_master_refusals =
            if has_shorter_log { DUPLICATE_MASTER_STARTS_MAX } else { previous_refusals + 1 };
        Some(reason)
    }

    /// Keeps the configuration changes made at runtime, so that they survive a restart of the broker. Returns the
    /// previous configuration.
    fn keep_updated_config(&mut self, started: &StartedBroker) -> Arc<mqcontainer_config::Broker> {
        let config = Arc::clone(&started.registrations.borrow().config);
        self.last_config.send_replace(Arc::clone(&config));
        std::mem::replace(&mut self.config, config)
    }

    /// Registers the broker if its pre-online phase is over, and otherwise publishes what it is waiting for. Returns
    /// whether it is online.
    async fn try_go_online(&self, started: &StartedBroker) -> bool {
        let waiting_for = pre_online_reason(started);
        let is_online = waiting_for.is_none();
        if is_online {
            tracing::info!(broker = %self.label, "joined its group");
            // A broker that goes online with a diverged log must not appear ready in between.
            self.publish_divergence(started);
            if !self.config.is_standby() {
                self.shared.registrar.update(registration(&self.shared, &self.config, started, is_online)).await;
            }
            self.shared.masters.register(&self.config, self.shared.bind, &started.local_link, is_online);
        }
        self.publish_pre_online_reason(waiting_for);
        is_online
    }

    /// Publishes whether the broker's commit log has diverged from that of its master or a slave. The status field
    /// `apart` holds the description of the divergence.
    fn publish_divergence(&self, started: &StartedBroker) {
        let divergence = match &*started.online_status.borrow() {
            OnlineStatus::Diverged { reason } => Some(Arc::from(reason.as_str())),
            OnlineStatus::PreOnline { .. } | OnlineStatus::Online => None,
        };
        self.state.send_if_modified(|state| match state {
            State::Serving(serving) if serving.apart != divergence => {
                serving.apart = divergence;
                true
            }
            _ => false,
        });
    }

    /// Publishes what the broker is waiting for: the condition that keeps it pre-online or, for a DLedger member that
    /// is already online, a new leader. `None` means that it is not waiting.
    fn publish_pre_online_reason(&self, waiting_for: Option<Arc<str>>) {
        let waiting_for = waiting_for.map(|reason| match &*self.founding_obstacle.borrow() {
            Some(obstacle) => format!("{reason}; {obstacle}").into(),
            None => reason,
        });
        self.state.send_if_modified(|state| match state {
            State::Serving(serving) if serving.joining != waiting_for => {
                serving.joining = waiting_for;
                true
            }
            _ => false,
        });
    }

    fn is_online(&self) -> bool {
        self.state.borrow().is_ready()
    }

    /// Recomputes the addresses of the broker's master and notifies the broker if they have changed.
    pub(super) fn update_upstream(&mut self) {
        let local_master = self.shared.masters.master_of(&self.config);
        let reported_master = self.shared.registrar.masters().borrow().get(&self.config.identity).cloned();
        // With `enableSlaveActingMaster`, the master sends its address to its slaves directly. A NameServer report that
        // has not changed may be older than that address, so only a changed report is applied.
        let should_apply_report = reported_master != self.reported_master || !self.config.group.acting_master;
        self.reported_master.clone_from(&reported_master);
        let new_report = reported_master.filter(|_| should_apply_report);
        self.upstream.send_if_modified(|known| {
            let current =
                local_masters::upstream_for_broker(&self.config, local_master.as_ref(), new_report, known.clone());
            let changed = current != *known;
            *known = current;
            changed
        });
    }
}

/// Publishes the group's members, waking the broker only if they have changed.
pub(super) fn publish_members(members: &watch::Sender<Option<Members>>, current: Option<Members>) {
    members.send_if_modified(|members| {
        let changed = *members != current;
        *members = current;
        changed
    });
}

/// Returns what a broker is waiting for before it can go online, or `None` if it is not waiting.
pub(super) fn pre_online_reason(started: &StartedBroker) -> Option<Arc<str>> {
    match &*started.online_status.borrow() {
        OnlineStatus::PreOnline { waits_for } => Some(waits_for.as_str().into()),
        OnlineStatus::Online | OnlineStatus::Diverged { .. } => {
            group_member::no_leader_reason(started.raft_status.borrow().as_ref())
        }
    }
}
