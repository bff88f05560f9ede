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
//! A replica of an elected group asks the others for their generations before it opens its store (`generation.rs`).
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

mod divergence;
mod founding;
mod generation;
mod serve;
mod slave_search;
mod start;
mod stop;

use std::sync::Arc;
use std::time::Duration;

use mqcontainer_broker::{MasterAddresses, Members, RaftStatus, StartedBroker};
use mqcontainer_env::{TaskKind, Tasks, sleep_or_pending};
use mqcontainer_protocol::generation::Generation;
use tokio::sync::watch;

use super::display_name;
use super::ports::BrokerPorts;
use super::restart::{Action, Event, RestartBackoff};
use super::status::State;
use super::store_dirs::StoreRoots;
use crate::container::dledger::group_member::DledgerMember;
use crate::container::generation::Responder;
use crate::container::shared::Shared;

/// Maximum number of start attempts for a master while the NameServers route its broker name to another live master.
///
/// The other master may be about to stop, so retrying is useful. After about a minute this broker gives up, so that it
/// cannot take over the name during a brief outage of the other master. If its commit log is shorter than the other
/// master's, it gives up immediately.
const DUPLICATE_MASTER_STARTS_MAX: u32 = 6;

/// Keeps a replica from restarting in a tight loop if the other replicas give conflicting answers.
const GENERATION_SWITCH_PAUSE: Duration = Duration::from_secs(1);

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
    last_config: watch::Receiver<Arc<mqcontainer_config::Broker>>,
    upstream: watch::Receiver<MasterAddresses>,
    raft_status: watch::Receiver<Option<RaftStatusReceiver>>,
    founding_obstacle: watch::Receiver<Option<Arc<str>>>,
    tasks: Tasks,
}

impl LifecycleHandle {
    /// Spawns the lifecycle task. Its state can be observed immediately.
    pub(crate) fn spawn(
        shared: &Arc<Shared>,
        config: &Arc<mqcontainer_config::Broker>,
        policy: FirstFailurePolicy,
        store_roots: Arc<StoreRoots>,
    ) -> LifecycleHandle {
        let (state, state_receiver) = watch::channel(State::Starting { progress: Arc::default() });
        let (restarts, restarts_receiver) = watch::channel(0);
        let (last_config, last_config_receiver) = watch::channel(Arc::clone(config));
        let (upstream, upstream_receiver) = watch::channel(MasterAddresses::default());
        let (raft_status, raft_status_receiver) = watch::channel(None);
        let (founding_obstacle, founding_obstacle_receiver) = watch::channel(None);
        let tasks = shared.lifecycle_tasks.child();
        let task = LifecycleTask {
            shared: Arc::clone(shared),
            config: Arc::clone(config),
            store_roots,
            label: display_name::display_name(config).into(),
            tasks: tasks.clone(),
            state,
            restarts,
            last_config,
            upstream: Arc::new(upstream),
            raft_status,
            founding_obstacle,
            is_restored: false,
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
            founding_obstacle: founding_obstacle_receiver,
            tasks,
        }
    }

    /// Returns the broker's current state.
    pub(crate) fn state(&self) -> State {
        self.state.borrow().clone()
    }

    /// Returns the broker's last settings, including the changes at run time. A restart after a failure keeps them.
    pub(super) fn last_config(&self) -> Arc<mqcontainer_config::Broker> {
        Arc::clone(&self.last_config.borrow())
    }

    /// Returns whether the broker waits because its name may have data elsewhere.
    pub(super) fn waits_to_found(&self) -> bool {
        self.founding_obstacle.borrow().is_some()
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
    /// The broker must start again to join this generation. That is no failure, so it cannot end a starting process.
    JoinsGeneration(Generation),
}

/// A serving broker and the resources that must be released when it stops.
struct RunningBroker {
    started: StartedBroker,
    ports: BrokerPorts,
    /// Tells the broker which members its broker group has, as reported by the NameServers.
    members: watch::Sender<Option<Members>>,
    /// The broker's membership in its DLedger group, if any.
    dledger_member: Option<DledgerMember>,
    /// What a replica of an elected group says about its generation.
    responder: Option<Arc<Responder>>,
}

struct LifecycleTask {
    shared: Arc<Shared>,
    config: Arc<mqcontainer_config::Broker>,
    store_roots: Arc<StoreRoots>,
    /// The broker's name in logs and metrics.
    label: Arc<str>,
    tasks: Tasks,
    state: watch::Sender<State>,
    restarts: watch::Sender<u64>,
    /// Publishes `config` whenever the broker has changed it.
    last_config: watch::Sender<Arc<mqcontainer_config::Broker>>,
    upstream: Arc<watch::Sender<MasterAddresses>>,
    raft_status: watch::Sender<Option<RaftStatusReceiver>>,
    /// Why the broker must not become the first master of its name, or must stay out because of its generation.
    founding_obstacle: watch::Sender<Option<Arc<str>>>,
    /// Whether a start has found a restored or copied store.
    is_restored: bool,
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
                StopReason::JoinsGeneration(generation) => {
                    tracing::info!(broker = %self.label, %generation, "this replica has no data, and restarts to join another generation of its name");
                    tokio::select! {
                        () = self.tasks.cancelled() => break,
                        () = tokio::time::sleep(GENERATION_SWITCH_PAUSE) => continue,
                    }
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

    fn now(&self) -> Duration {
        self.shared.env.clock.monotonic()
    }
}
