//! The container's side of `mqcontainer maintenance`. The command does the waiting.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use futures_util::future::join_all;
use mqcontainer_admin::placement::absence;
use mqcontainer_broker::{Duty, LiveState};
use mqcontainer_protocol::body::maintenance::{Assessment, Duties};
use mqcontainer_protocol::codes::{own, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::placement::{MaintenanceFields, RebalanceRequest};
use mqcontainer_protocol::ids::{BrokerId, BrokerIdentity};
use mqcontainer_protocol::json;
use mqcontainer_raft::Role;

use super::Masters;
use crate::container::State;
use crate::container::reload::live_state;

impl Masters {
    /// Handles CHECK_MAINTENANCE, SET_MAINTENANCE, GET_MAINTENANCE and REBALANCE_MASTERS.
    pub(in crate::container) async fn respond(&self, command: &Command) -> Command {
        self.handle(command).await.unwrap_or_else(|reason| {
            tracing::warn!(code = command.code, reason, "request to the container refused");
            Command { code: response::SYSTEM_ERROR, remark: Some(reason), ..Command::default() }
        })
    }

    async fn handle(&self, command: &Command) -> Result<Command, String> {
        let body = match command.code {
            own::SET_MAINTENANCE => {
                let state = MaintenanceFields::decode(&command.ext).map_err(|error| error.to_string())?;
                return self.set_maintenance(state).await.map(|()| Command::default());
            }
            own::REBALANCE_MASTERS => {
                let header = RebalanceRequest::decode(&command.ext).map_err(|error| error.to_string())?;
                json::to_java(&self.rebalance(header.is_dry_run).await.map_err(|error| error.to_string())?)
            }
            own::CHECK_MAINTENANCE => json::to_java(&self.assess().await),
            _ => json::to_java(&self.duties(|_| true).await),
        };
        Ok(Command { body: body.into(), ..Command::default() })
    }

    async fn set_maintenance(&self, mut state: MaintenanceFields) -> Result<(), String> {
        let markers = self.markers.lock().await;
        // A host with only a NameServer or a Proxy has no role to keep away, and no place for a marker.
        state.ends_at_restart |= state.is_on && self.all_store_dirs().is_empty();
        if !state.is_on {
            let removed = markers.remove(self.all_store_dirs()).await;
            removed.map_err(|reason| format!("the maintenance cannot be ended ({reason}); fix that and try again"))?;
        } else if !state.ends_at_restart {
            let written = markers.write(self.open_store_dirs()).await;
            written.map_err(|reason| format!("the maintenance cannot be saved ({reason}); use --until-restart"))?;
        } else if self.shared.process_status.maintenance().is_on {
            // A rollout must not shorten an operator's maintenance.
            return Ok(());
        }
        self.enter(state);
        Ok(())
    }

    pub(super) fn enter(&self, state: MaintenanceFields) {
        if state.is_on {
            tracing::warn!(
                until_restart = state.ends_at_restart,
                "the container is in maintenance, so its replicas lead only if no other can"
            );
        } else {
            tracing::info!("the container is in service");
        }
        if let Some(controller) = self.controller.get() {
            controller.set_maintenance(state.is_on);
        }
        self.shared.process_status.set_maintenance(state);
        self.place();
    }

    /// Returns the directories of the Controller and of the brokers that are working.
    fn open_store_dirs(&self) -> Vec<PathBuf> {
        let mut brokers = self.supervisor.brokers();
        brokers.retain(|it| matches!(it.state, State::Serving(_)) && !it.state.is_stalled(self.supervisor.now()));
        let controller = self.controller.get().map(|controller| controller.config().store);
        brokers.into_iter().map(|broker| broker.store).chain(controller).collect()
    }

    /// Returns the directories of the Controller, of the current brokers and of those with which the process started.
    pub(super) fn all_store_dirs(&self) -> Vec<PathBuf> {
        let mut dirs = BTreeSet::from_iter(self.supervisor.brokers().into_iter().map(|broker| broker.store));
        dirs.extend(self.current_config.lock().config.brokers.iter().map(|broker| broker.store.root.clone()));
        dirs.extend(self.controller.get().map(|controller| controller.config().store));
        Vec::from_iter(dirs)
    }

    async fn assess(&self) -> Assessment {
        let admin = self.client_for_replicas();
        let (mut ready, mut unready) = (BTreeSet::new(), BTreeSet::new());
        let is_standby =
            |it: &BrokerIdentity| self.supervisor.last_config(it).is_some_and(|config| config.is_standby());
        for broker in self.supervisor.brokers().iter().filter(|broker| !is_standby(&broker.identity)) {
            let is_running = matches!(broker.state, State::Starting { .. } | State::Serving(_));
            if broker.state.is_ready() && !broker.state.is_stalled(self.supervisor.now()) {
                ready.insert(broker.identity.name.clone());
            } else if is_running && self.is_elected(&broker.identity) {
                unready.insert(broker.identity.name.clone());
            }
        }
        let mut assessment = Assessment::default();
        if !ready.is_empty() || !unready.is_empty() {
            match admin.survey(|name| ready.contains(name) || unready.contains(name)).await {
                Ok(groups) => {
                    let container = self.shared.process_status.incarnation();
                    assessment = absence::assess(&groups, container, &ready);
                    let mut unready = unready.difference(&ready).peekable();
                    if unready.peek().is_some() && self.shared.process_status.reachability.verdict().report.is_cut_off {
                        let obstacle = "this host is cut off, so it cannot check whether the other hosts need its \
                                        replicas; check the network between the hosts";
                        assessment.obstacles.push(obstacle.to_owned());
                    } else {
                        absence::assess_unready(&groups, container, unready, &mut assessment);
                    }
                }
                Err(error) => assessment.obstacles.push(format!("the other replicas cannot be checked: {error}")),
            }
        }
        let mut standbys = self.shared.process_status.listed_hosts();
        standbys.retain(|host| host.is_standby && Some(&host.name) != self.shared.process_status.host_name().as_ref());
        assessment.skipped_standbys = standbys.into_iter().map(|host| host.name).collect();
        if let Some(controller) = self.controller.get() {
            let config = controller.config();
            let others =
                Vec::from_iter(config.peers.iter().filter(|it| it.member != config.me).map(|it| it.address.clone()));
            let majority = config.peers.len() / 2 + 1;
            assessment.stops_elections = others.len() < majority;
            if !assessment.stops_elections && admin.count_working_controllers(&others).await < majority {
                assessment.obstacles.push("the other Controllers would lack a majority".to_owned());
            }
        }
        assessment
    }

    /// Returns what the Controller and the brokers that `is_wanted` selects are still needed for.
    pub(in crate::container) async fn duties(&self, is_wanted: impl Fn(&BrokerIdentity) -> bool) -> Duties {
        let mut brokers = self.supervisor.brokers();
        brokers.retain(|it| {
            matches!(it.state, State::Serving(_)) && self.is_elected(&it.identity) && is_wanted(&it.identity)
        });
        let states = join_all(brokers.iter().map(live_state)).await;
        let masters = brokers.iter().zip(&states).filter(|(broker, state)| match state {
            Some(state) => state.duty != Duty::Replica,
            None => broker.id_for_clients() == BrokerId::MASTER,
        });
        let route_wait = states.iter().flatten().map(|state| self.route_wait_of(state)).max().unwrap_or_default();
        Duties {
            is_in_maintenance: self.shared.process_status.maintenance().is_on,
            masters: masters.map(|(broker, _)| broker.identity.name.clone()).collect(),
            leads_controllers: self.controller.get().is_some_and(|it| it.status().raft.role == Role::Leader),
            route_wait_millis: route_wait.as_millis().try_into().unwrap_or(u64::MAX),
        }
    }

    /// Returns `masters.route_wait`.
    pub(in crate::container) fn route_wait(&self) -> Duration {
        self.current_config.lock().config.container.route_wait
    }

    /// Returns for how long the routes of clients may still name a slave or follower as their master.
    pub(in crate::container) fn route_wait_of(&self, broker: &LiveState) -> Duration {
        let elapsed = broker.time_since_master.filter(|_| broker.duty == Duty::Replica);
        elapsed.map_or(Duration::ZERO, |elapsed| self.route_wait().saturating_sub(elapsed))
    }
}
