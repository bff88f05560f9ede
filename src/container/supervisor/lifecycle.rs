//! Lifecycle of one broker: start, monitoring, restart and shutdown. Each broker has one task, which runs the same code
//! for every role.
//!
//! ```text
//!           ports bound -> store opened -> startup gate opened -> (pre-online) -> registered
//! Starting -----------------------------------------------------------------------------> Serving
//!    ^  \--any step fails--> Failed(reason) <--unexpected exit, panic----------------------/  |
//!    |                          |                                                            | stop requested
//!    +------after backoff-------+                                                            v
//!                                        unregistered -> no more requests -> stopped -> Stopped
//! ```
//!
//! The startup gate responds to clients with `SYSTEM_BUSY` until it is opened. A broker's `upstream` holds the known
//! addresses of its master. Its `OnlineStatus` says whether it is pre-online or online, or whether its commit log has
//! diverged from another broker's.
//!
//! A pre-online (or "joining") broker has started but waits for the other brokers of its group. The broker reports the
//! end of this phase through its `OnlineStatus` or, in a DLedger group, through its Raft status. Until then it is not
//! registered with any NameServer, and its status shows what it is waiting for. Once it is online, it stays online
//! until it stops.
//!
//! Invariant: the broker holds no port, lock or registration while it waits for a restart, or after its lifecycle task
//! has ended. When a serving broker fails, the state changes to Failed just before these resources are released.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinError;

use crate::auth::SharedAccessTable;
use crate::broker::{Exit, MasterAddresses, Members, OnlineStatus, PeerChannels, RaftStatus, StartedBroker};
use crate::config;
use crate::env::{Env, Panicked, TaskKind, Tasks};
use crate::env::{ListeningSocket, sleep_or_pending};
use crate::ports;
use crate::raft::Placement;
use crate::remoting::{self, BACKLOG};
use crate::store::Progress;

use super::display_name;
use super::ports::{BrokerPorts, StartupGate};
use super::registration::{apply_address_changes, empty_master_unready_reason, registration};
use super::restart::{Action, Event, RestartBackoff};
use super::startup::{self, start_broker};
use super::status::{Serving, State};
use crate::cluster::escape;
use crate::cluster::local_masters;
use crate::cluster::registration::DuplicateMaster;
use crate::container::dledger::group_member::{self, DledgerMember};
use crate::container::dledger::{first_start, peers};
use crate::container::shared::Shared;

/// Maximum number of start attempts for a master while the NameServers route its broker name to another live master.
///
/// The other master may be about to stop, so retrying is useful. After about a minute this broker gives up, so that it
/// cannot take over the name during a brief outage of the other master. If its commit log is shorter than the other
/// master's, it gives up immediately.
const DUPLICATE_MASTER_STARTS_MAX: u32 = 6;

/// The action to take if a broker's first start fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FirstFailurePolicy {
    /// Retry with backoff. Used for brokers in the configuration file.
    Retry,
    /// Release everything and stop. Used when a client is waiting for the response to `ADD_BROKER`.
    GiveUp,
}

/// Receives the latest Raft status of a member of a DLedger group.
type RaftStatusReceiver = watch::Receiver<Option<RaftStatus>>;

/// Handle for observing and stopping a broker's lifecycle task.
#[derive(Clone)]
pub(crate) struct LifecycleHandle {
    state: watch::Receiver<State>,
    restarts: watch::Receiver<u64>,
    last_config: watch::Receiver<Arc<config::Broker>>,
    upstream: watch::Receiver<MasterAddresses>,
    raft_status: watch::Receiver<Option<RaftStatusReceiver>>,
    tasks: Tasks,
}

impl LifecycleHandle {
    /// Spawns the lifecycle task. Its state can be observed immediately. `other_store_dirs` belong to the
    /// container's other brokers.
    pub(crate) fn spawn(
        shared: &Arc<Shared>,
        config: &Arc<config::Broker>,
        policy: FirstFailurePolicy,
        other_store_dirs: Vec<PathBuf>,
    ) -> LifecycleHandle {
        let (state, state_receiver) = watch::channel(State::Starting { progress: Arc::default() });
        let (restarts, restarts_receiver) = watch::channel(0);
        let (last_config, last_config_receiver) = watch::channel(Arc::clone(config));
        let (upstream, upstream_receiver) = watch::channel(MasterAddresses::default());
        let (raft_status, raft_status_receiver) = watch::channel(None);
        let tasks = shared.lifecycle_tasks.child();
        let task = LifecycleTask {
            shared: Arc::clone(shared),
            config: Arc::clone(config),
            other_store_dirs: other_store_dirs.into(),
            label: display_name::display_name(config).into(),
            tasks: tasks.clone(),
            state,
            restarts,
            last_config,
            upstream: Arc::new(upstream),
            raft_status,
            reported_master: None,
            duplicate_master_refusals: 0,
        };
        let label = Arc::clone(&task.label);
        drop(tasks.spawn(TaskKind::Supervisor, &label, task.run(policy)));
        LifecycleHandle {
            state: state_receiver,
            restarts: restarts_receiver,
            last_config: last_config_receiver,
            upstream: upstream_receiver,
            raft_status: raft_status_receiver,
            tasks,
        }
    }

    /// Returns the broker's current state.
    pub(crate) fn state(&self) -> State {
        self.state.borrow().clone()
    }

    /// Returns the broker's last settings, including the changes at run time. A restart after a failure keeps them.
    pub(super) fn last_config(&self) -> Arc<config::Broker> {
        Arc::clone(&self.last_config.borrow())
    }

    /// Returns the number of restarts after a failure.
    pub(crate) fn restarts(&self) -> u64 {
        *self.restarts.borrow()
    }

    /// Returns the known addresses of the broker's master. They are empty for a master, unless it is pre-online and
    /// catches up from another replica.
    pub(crate) fn upstream(&self) -> MasterAddresses {
        self.upstream.borrow().clone()
    }

    /// Returns the Raft status of a serving DLedger member, and `None` for any other broker.
    pub(crate) fn raft_status(&self) -> Option<RaftStatus> {
        self.raft_status.borrow().as_ref().and_then(|raft_status| *raft_status.borrow())
    }

    /// Waits until the first start attempt has finished and returns the resulting state.
    pub(crate) async fn wait_first_start(&self) -> State {
        let mut state = self.state.clone();
        match state.wait_for(State::is_settled).await {
            Ok(state) => state.clone(),
            // The lifecycle task ended without publishing a state, which happens only if it panicked.
            Err(_) => State::Failed { reason: "its supervisor panicked, see the log".into(), restart_at: None },
        }
    }

    /// Waits until the broker serves clients, has failed or is being stopped.
    pub(super) async fn wait_online(&self) {
        let mut state = self.state.clone();
        // An error means that the lifecycle task has ended, so there is nothing left to wait for.
        let _wait_result = state.wait_for(|state| state.is_settled() && !state.is_joining()).await;
    }

    /// Returns whether both handles refer to the same lifecycle task.
    pub(crate) fn is_same(&self, other: &LifecycleHandle) -> bool {
        self.state.same_channel(&other.state)
    }

    /// Asks the broker to stop and does not wait.
    pub(super) fn request_stop(&self) {
        self.tasks.cancel();
    }

    /// Stops the broker gracefully, in any state, and returns when all its resources are released.
    pub(crate) async fn stop(&self) {
        self.tasks.cancel();
        self.tasks.ended().await;
    }
}

/// The reason why a broker is no longer running.
enum StopReason {
    Requested,
    /// The stop was requested, but the broker could not save all its data.
    SaveFailed(String),
    /// The broker could not start, or stopped without being asked to.
    Failed(String),
}

/// A serving broker and the resources that must be released when it stops.
struct RunningBroker {
    started: StartedBroker,
    ports: BrokerPorts,
    /// Tells the broker which members its broker group has, as reported by the NameServers.
    members: watch::Sender<Option<Members>>,
    /// The broker's membership in its DLedger group, if any.
    dledger_member: Option<DledgerMember>,
}

struct LifecycleTask {
    shared: Arc<Shared>,
    config: Arc<config::Broker>,
    /// Store directories of the container's other brokers.
    other_store_dirs: Arc<[PathBuf]>,
    /// The broker's name in logs and metrics.
    label: Arc<str>,
    tasks: Tasks,
    state: watch::Sender<State>,
    restarts: watch::Sender<u64>,
    /// Publishes `config` whenever the broker has changed it.
    last_config: watch::Sender<Arc<config::Broker>>,
    upstream: Arc<watch::Sender<MasterAddresses>>,
    raft_status: watch::Sender<Option<RaftStatusReceiver>>,
    /// The master addresses that the NameServers last reported.
    reported_master: Option<MasterAddresses>,
    /// Number of consecutive starts that failed because another master had the same broker name.
    duplicate_master_refusals: u32,
}

impl LifecycleTask {
    async fn run(mut self, policy: FirstFailurePolicy) {
        let mut backoff = RestartBackoff::default();
        let mut should_give_up = policy == FirstFailurePolicy::GiveUp;
        loop {
            let stop_reason = match self.start().await {
                Ok(running) => {
                    should_give_up = false;
                    backoff.apply(self.now(), Event::Started);
                    self.serve(running).await
                }
                Err(stop_reason) => stop_reason,
            };
            let reason = match stop_reason {
                StopReason::Requested => break,
                StopReason::SaveFailed(reason) => {
                    self.state.send_replace(State::Failed { reason: reason.into(), restart_at: None });
                    return;
                }
                StopReason::Failed(reason) => reason,
            };
            if !self.wait_for_restart(&mut backoff, &reason, should_give_up).await {
                return;
            }
            self.restarts.send_modify(|restarts| *restarts += 1);
        }
        self.state.send_replace(State::Stopped);
    }

    /// Publishes the failure and waits for the restart backoff. Returns false if the broker is not to be restarted.
    async fn wait_for_restart(&self, backoff: &mut RestartBackoff, reason: &str, should_give_up: bool) -> bool {
        let now = self.now();
        let Action::StartAt(start_at) = backoff.apply(now, Event::Failed) else { return false };
        let restart_at =
            (!should_give_up && self.duplicate_master_refusals < DUPLICATE_MASTER_STARTS_MAX).then_some(start_at);
        self.state.send_replace(State::Failed { reason: reason.into(), restart_at });
        if should_give_up {
            return false;
        }
        let restart_in = restart_at.map(|start_at| start_at.saturating_sub(now));
        tracing::error!(broker = %self.label, reason, restart_in_s = restart_in.map(|delay| delay.as_secs()), "broker failed");
        tokio::select! {
            () = self.tasks.cancelled() => {
                self.state.send_replace(State::Stopped);
                false
            }
            () = sleep_or_pending(restart_in) => true,
        }
    }

    /// Binds the ports, opens the store, opens the startup gate and registers, in this order. If a step fails, the
    /// earlier steps are undone.
    async fn start(&mut self) -> Result<RunningBroker, StopReason> {
        let started_at = self.now();
        let progress = Arc::new(Progress::default());
        self.state.send_replace(State::Starting { progress: Arc::clone(&progress) });
        self.resolve_config().await.map_err(StopReason::Failed)?;
        let gate = StartupGate::new(&self.config, &progress, &self.shared);
        let weight = usize::try_from(self.config.limits.cpu_weight).unwrap_or(1);
        let env = Env { tasks: self.shared.env.tasks.with_cpu_share(weight), ..self.shared.env.clone() };
        let users = SharedAccessTable::new();
        let ports = self.open_ports(&gate, &users, &env).await.map_err(StopReason::Failed)?;
        let ha_listener = match self.bind_ha_port() {
            Ok(listener) => listener,
            Err(error) => {
                ports.close().await;
                return Err(StopReason::Failed(error.reason()));
            }
        };
        self.update_upstream();
        let (members, members_receiver) = watch::channel(None);
        // Through `escapes`, an acting master forwards messages to another master (Java: `EscapeBridge`).
        let escapes =
            escape::start(|| self.shared.escape_context(&self.config), &self.config, &self.tasks, &self.label);
        let (listener, local_links, mut dledger_member) =
            DledgerMember::prepare(&self.shared.dledger_transport, &self.config, ha_listener);
        let peer_channels = PeerChannels {
            listener,
            link_security: self.shared.link_security.clone(),
            client: self.shared.broker_client(&self.config),
            namesrv_and_controller_client: self.shared.namesrv_and_controller_client(&self.config),
            upstream: Arc::clone(&self.upstream),
            members: members_receiver,
            escapes,
            name_servers: self.shared.registrar.name_servers(),
            outgoing_raft_messages: self.shared.dledger_transport.envelope_sender(),
            local_links,
            access: self.shared.access_context(&self.config, &users),
            archive: self.shared.archive.clone(),
            disk_shares: self.shared.disk_shares.clone(),
        };
        let startup = start_broker(&env, &self.label, (&self.config, &self.other_store_dirs), &progress, peer_channels);
        let mut started = match startup.await {
            Ok(started) => started,
            Err(reason) => {
                ports.close().await;
                return Err(StopReason::Failed(reason));
            }
        };
        // A master with an empty store checks for other brokers with its broker name, because they may hold messages
        // that it lacks. The check is skipped if the only NameServer is the embedded one and has just started, because
        // that NameServer cannot know those brokers yet.
        started.must_check_for_replicas &= self.shared.namesrv_knows_other_brokers();
        if self.tasks.is_cancelled() {
            tokio::join!(ports.close(), started.handle.stop());
            stop_links(&started.replication_tasks).await;
            return Err(StopReason::Requested);
        }
        if let Some(dledger_member) = &mut dledger_member {
            dledger_member.register(&self.shared.env, &self.config, &self.label, &started).await;
        }
        let waiting_for = pre_online_reason(&started);
        if let Err(reason) = self.open_to_clients(&started, &gate, waiting_for.is_none()).await {
            tokio::join!(ports.close(), started.handle.stop(), self.shared.registrar.remove(&self.config.identity));
            stop_replication(&started, dledger_member.as_ref()).await;
            return Err(StopReason::Failed(reason));
        }
        let serving = Serving {
            handle: started.handle.clone(),
            admission: Arc::clone(ports.admission()),
            ports: ports.counters(),
            took: self.now().saturating_sub(started_at),
            recovered: progress.records(),
            messages: started.retained_messages,
            joining: waiting_for,
            // `apart` warns operators that the commit log has, or may have, diverged from that of another broker.
            apart: empty_master_unready_reason(&self.config.identity, &started, &self.shared.registrar),
        };
        log_start(&self.label, &serving);
        let is_pre_online = serving.joining.is_some();
        // Look up the master before publishing the state. A slave with a known master is ready only after it has caught
        // up, so in the opposite order it could briefly be reported as ready.
        self.update_upstream();
        self.state.send_replace(State::Serving(serving));
        // `group.acting_master` is the setting `enableSlaveActingMaster`. Without it, a pre-online master waits for its
        // slaves to connect to it. Slaves in this process must therefore be able to find it before it is online.
        let is_visible_to_local_slaves = !is_pre_online || !self.config.group.acting_master;
        self.shared.masters.register(&self.config, self.shared.bind, &started.local_link, is_visible_to_local_slaves);
        Ok(RunningBroker { started, ports, members, dledger_member })
    }

    /// Resolves the host names and the DLedger peers, and fails if it is not safe to start with those peers.
    async fn resolve_config(&mut self) -> Result<(), String> {
        self.config = startup::resolve_hosts(&self.config, self.shared.bind).await;
        self.config = peers::with_effective_peers(&self.shared.env, &self.config).await;
        first_start::check(&self.shared, &self.config).await
    }

    /// Binds the client ports. A guard applies access control and quotas to each request on them. `users` is the table
    /// in which the broker publishes its ACL users. The container's Proxy is given access to these users too.
    async fn open_ports(
        &self,
        gate: &Arc<StartupGate>,
        users: &SharedAccessTable,
        env: &Env,
    ) -> Result<BrokerPorts, String> {
        let guard = self.shared.access.create_broker_guard(&self.label, &self.config, users, env).await?;
        let proxy_registration = self.shared.access.register_broker(&self.config, users, &guard);
        let port_table = self.shared.port_table.with_tasks(&env.tasks).with_guard(Some(guard));
        BrokerPorts::open(&port_table, self.shared.bind, &self.label, &self.config, gate, proxy_registration)
            .await
            .map_err(|error| error.reason())
    }

    /// Opens the startup gate and, if the broker is online, registers it with the NameServers. If the previous start
    /// found a duplicate master, the gate opens only after the duplicate check has passed, so that no client can send
    /// to this broker before then.
    async fn open_to_clients(
        &mut self,
        started: &StartedBroker,
        gate: &StartupGate,
        is_online: bool,
    ) -> Result<(), String> {
        self.shared.access.set_users_loaded(&self.config.identity);
        // An election can take place before the broker is listed as serving and gets its full placement.
        let is_in_maintenance = self.shared.process_status.maintenance().is_on;
        started.handle.try_set_placement(Placement { is_in_maintenance, successor: None });
        let previous_refusals = std::mem::take(&mut self.duplicate_master_refusals);
        if previous_refusals == 0 {
            gate.open(started.handle.clone());
        }
        let registration = registration(&self.shared, &self.config, started, is_online);
        if is_online {
            self.shared.registrar.update_and_wait(registration).await;
        } else if self.config.group.acting_master {
            // The registrar does not register a pre-online broker. It only queries the members of the broker's group.
            self.shared.registrar.update(registration).await;
        }
        if let Some(reason) = self.check_duplicate_master(previous_refusals) {
            return Err(reason);
        }
        if previous_refusals > 0 {
            gate.open(started.handle.clone());
        }
        Ok(())
    }

    /// Runs until the broker exits or a stop is requested, then releases all its resources.
    async fn serve(&mut self, running: RunningBroker) -> StopReason {
        let RunningBroker { mut started, ports, members, mut dledger_member } = running;
        let (mut reported_masters, mut local_masters) =
            (self.shared.registrar.masters(), self.shared.masters.subscribe());
        let mut upstream_changes = self.upstream.subscribe();
        let mut reported_members = self.shared.registrar.members();
        let mut duplicate_masters = self.shared.registrar.duplicate_masters();
        let mut local_links = self.shared.dledger_transport.local_links();
        // Process any changes that happened while the broker was starting.
        started.raft_status.mark_changed();
        started.is_following.mark_changed();
        local_links.mark_changed();
        self.shared.placement_changed.notify_one();
        let mut is_online = self.is_online();
        self.update_upstream();
        let failure = loop {
            tokio::select! {
                biased;
                () = self.tasks.cancelled() => break None,
                task_result = &mut started.join_handle => break Some(
                    failure_reason(task_result).unwrap_or_else(|| "the broker stopped unexpectedly".to_owned())
                ),
                // The broker's topics or configuration have changed.
                Ok(()) = started.registrations.changed() => {
                    let previous_config = self.keep_updated_config(&started);
                    apply_address_changes(&self.shared, &ports, &previous_config, &self.config).await;
                    if let Some(member) = &mut dledger_member {
                        member.update_peers(&self.shared.env, &self.config).await;
                    }
                    if previous_config.dledger != self.config.dledger {
                        self.shared.placement_changed.notify_one();
                    }
                    // A pre-online broker, such as a DLedger member that has no role yet, is not registered (Java:
                    // `DLedgerRoleChangeHandler`). With `enableSlaveActingMaster`, the update is nevertheless passed to
                    // the registrar (the task that talks to the NameServers), marked as pre-online, so that the
                    // registrar queries the members of this broker's group.
                    if is_online || self.config.group.acting_master {
                        self.shared.registrar.update(registration(&self.shared, &self.config, &started, is_online)).await;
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
                Ok(()) = local_links.changed() => {
                    if let Some(member) = &dledger_member {
                        member.refresh_local_links();
                    }
                }
                Ok(()) = reported_members.changed() => {
                    let current = reported_members.borrow_and_update().get(&self.config.identity).cloned();
                    publish_members(&members, current);
                }
                // While a slave has lost the link to its master, the registrar polls the NameServers for the master.
                Ok(()) = started.is_following.changed(), if self.config.role == config::Role::Slave && !self.config.uses_elections() => {
                    let is_following = *started.is_following.borrow_and_update();
                    self.shared.registrar.set_master_lost(&self.config.identity, !is_following).await;
                }
                // This start has succeeded, so the number of consecutive earlier refusals is 0.
                Ok(()) = duplicate_masters.changed() => if let Some(reason) = self.check_duplicate_master(0) {
                    break Some(reason);
                },
                Ok(()) = reported_masters.changed() => self.update_upstream(),
                Ok(()) = local_masters.changed() => self.update_upstream(),
                // The broker itself changes `upstream` when a master contacts it.
                Ok(()) = upstream_changes.changed() => self.update_upstream(),
            }
        };
        self.keep_updated_config(&started);
        let replication_stopped = stop_replication(&started, dledger_member.as_ref());
        match self.shut_down(failure, &started, ports, replication_stopped).await {
            StopReason::Requested => self.log_stopped(failure_reason(started.join_handle.await)),
            stop_reason => stop_reason,
        }
    }

    /// Returns the reason why the broker must not serve if a NameServer has reported another master with its name, and
    /// counts that refusal. `previous_refusals` is the number of consecutive earlier starts that failed for this
    /// reason. Brokers with an elected role are exempt, because the election decides which one is master.
    fn check_duplicate_master(&mut self, previous_refusals: u32) -> Option<String> {
        let duplicate_masters = self.shared.registrar.duplicate_masters();
        let duplicate = duplicate_masters.borrow().get(&self.config.identity).cloned();
        let DuplicateMaster { reason, has_shorter_log } = duplicate.filter(|_| !self.config.uses_elections())?;
        self.duplicate_master_refusals =
            if has_shorter_log { DUPLICATE_MASTER_STARTS_MAX } else { previous_refusals + 1 };
        Some(reason)
    }

    /// Logs the result of a requested stop and converts it to a `StopReason`.
    fn log_stopped(&self, failure_reason: Option<String>) -> StopReason {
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

    /// Keeps the configuration changes made at runtime, so that they survive a restart of the broker. Returns the
    /// previous configuration.
    fn keep_updated_config(&mut self, started: &StartedBroker) -> Arc<config::Broker> {
        let config = Arc::clone(&started.registrations.borrow().config);
        self.last_config.send_replace(Arc::clone(&config));
        std::mem::replace(&mut self.config, config)
    }

    /// Unregisters the broker, closes its ports and stops it. `failure` is the failure reason, or `None` for a
    /// requested stop.
    async fn shut_down(
        &self,
        failure: Option<String>,
        started: &StartedBroker,
        ports: BrokerPorts,
        stop_replication: impl Future<Output = ()>,
    ) -> StopReason {
        self.shared.masters.unregister(&self.config);
        self.raft_status.send_replace(None);
        self.state.send_replace(match &failure {
            None => State::Stopping,
            Some(reason) => State::Failed { reason: reason.as_str().into(), restart_at: None },
        });
        match failure {
            None => {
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
            Some(reason) => {
                // Close the ports without waiting for the NameServers, so that clients do not wait on a failed broker.
                let unregistration = self.shared.registrar.remove(&self.config.identity);
                tokio::join!(ports.close(), unregistration, async {
                    // A rejected duplicate master is still running. If the broker has ended, `stop` returns at once.
                    started.handle.stop().await;
                    stop_replication.await;
                });
                StopReason::Failed(reason)
            }
        }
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
            self.shared.registrar.update(registration(&self.shared, &self.config, started, is_online)).await;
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
    fn update_upstream(&mut self) {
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

    /// Binds the HA port, to which slaves connect.
    fn bind_ha_port(&self) -> Result<ListeningSocket, ports::Error> {
        let address = SocketAddr::new(self.shared.bind, self.config.ports.ha);
        match remoting::bind(address, BACKLOG) {
            Ok(listener) => Ok(listener.into_socket()),
            Err(source) => Err(ports::Error::Bind { owner: Arc::clone(&self.label), address, source }),
        }
    }

    fn now(&self) -> Duration {
        self.shared.env.clock.monotonic()
    }
}

fn log_start(label: &str, serving: &Serving) {
    let Serving { messages, recovered, .. } = serving;
    let took_ms = serving.took.as_millis();
    tracing::info!(broker = %label, messages, recovered, took_ms, joins = serving.joining.is_some(), "broker started");
}

/// Returns the failure reason of a broker task that has ended, or `None` if it stopped cleanly.
fn failure_reason(task_result: Result<Result<Exit, Panicked>, JoinError>) -> Option<String> {
    match task_result {
        Ok(Ok(Exit::Stopped)) => None,
        Ok(Ok(Exit::Failed(reason))) => Some(reason),
        Ok(Err(panicked)) => Some(panicked.to_string()),
        Err(error) => Some(error.to_string()),
    }
}

/// Stops the replication links of a stopped broker, then notifies the other members of its DLedger group.
async fn stop_replication(started: &StartedBroker, dledger_member: Option<&DledgerMember>) {
    stop_links(&started.replication_tasks).await;
    if let Some(dledger_member) = dledger_member {
        dledger_member.unregister().await;
    }
}

/// Stops a broker's replication links, which also frees its HA port.
async fn stop_links(links: &Tasks) {
    links.cancel();
    links.ended().await;
}

/// Publishes the group's members, waking the broker only if they have changed.
fn publish_members(members: &watch::Sender<Option<Members>>, current: Option<Members>) {
    members.send_if_modified(|members| {
        let changed = *members != current;
        *members = current;
        changed
    });
}

/// Returns what a broker is waiting for before it can go online, or `None` if it is not waiting.
fn pre_online_reason(started: &StartedBroker) -> Option<Arc<str>> {
    match &*started.online_status.borrow() {
        OnlineStatus::PreOnline { waits_for } => Some(waits_for.as_str().into()),
        OnlineStatus::Online | OnlineStatus::Diverged { .. } => {
            group_member::no_leader_reason(started.raft_status.borrow().as_ref())
        }
    }
}
