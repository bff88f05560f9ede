//! The life of one broker: started, watched, started again, stopped. One task for each broker, the same for every role.
//!
//! ```text
//!           ports taken -> store opened -> reception open -> (joining its group) -> registered
//! Starting -----------------------------------------------------------------------------> Serving
//!    ^  \--any step fails--> Failed(reason) <--ended by itself, panic----------------------/  |
//!    |                          |                                                            | asked to stop
//!    +------after a pause-------+                                                            v
//!                                        unregistered -> no more requests -> stopped -> Stopped
//! ```
//!
//! A broker with `enableSlaveActingMaster` says itself when it has joined its group; what it waits for is shown until then, and it is
//! registered nowhere. It joins once in a run: one that has joined leaves its group only by ending.
//!
//! Invariant: outside of Starting, Serving and Stopping nothing of the broker is left: no port, no lock, no registration.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinError;

use crate::broker::{Exit, Links, Members, Presence, RaftStatus, Started, Upstream};
use crate::config;
use crate::dispatch;
use crate::env::sleep_if;
use crate::env::{Env, Panicked, TaskKind, Tasks};
use crate::remoting::{self, BACKLOG};
use crate::store::Progress;

use super::announce::{others_named, registration};
use super::display_name;
use super::ports::{Ports, Reception};
use super::restart::{Action, Event, Restart};
use super::startup::{self, start_broker};
use super::status::{Serving, State};
use crate::cluster::escape;
use crate::cluster::masters;
use crate::cluster::registration::Second;
use crate::container::dledger::group_member::{self, MemberLife};
use crate::container::dledger::peers;
use crate::container::shared::Shared;

/// How often a master is started whose name has another one that lives and is served. The other one may be about to stop, but after a minute
/// this one stays out: it must not take the name when the other one is away for a moment. One that has less in its log stays out at once.
const SECOND_STARTS: u32 = 6;

/// What is done when the first start fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FirstFailure {
    /// Try again: the broker is part of the configuration.
    Retry,
    /// Leave nothing behind: somebody waits for the answer of ADD_BROKER.
    GiveUp,
}

/// What a member of a DLedger group says it is, always the newest.
type RaftStatuses = watch::Receiver<Option<RaftStatus>>;

/// What others hold of a life.
#[derive(Clone)]
pub(crate) struct Life {
    state: watch::Receiver<State>,
    restarts: watch::Receiver<u64>,
    upstream: watch::Receiver<Upstream>,
    raft_status: watch::Receiver<Option<RaftStatuses>>,
    tasks: Tasks,
}

impl Life {
    /// Begins; the state can be watched from the first moment on. `others` are the folders of the brokers beside it.
    pub(crate) fn begin(
        shared: &Arc<Shared>,
        config: &Arc<config::Broker>,
        first: FirstFailure,
        others: Vec<PathBuf>,
    ) -> Life {
        let (state, states) = watch::channel(State::Starting { progress: Arc::default() });
        let (restarts, restarted) = watch::channel(0);
        let (upstream, upstreams) = watch::channel(Upstream::default());
        let (raft_status, stands) = watch::channel(None);
        let tasks = shared.lives.child();
        let life = Living {
            shared: Arc::clone(shared),
            config: Arc::clone(config),
            others: others.into(),
            owner: display_name::title(config).into(),
            tasks: tasks.clone(),
            state,
            restarts,
            upstream: Arc::new(upstream),
            raft_status,
            told: None,
            refused: 0,
        };
        let owner = Arc::clone(&life.owner);
        drop(tasks.spawn(TaskKind::Supervisor, &owner, life.run(first)));
        Life { state: states, restarts: restarted, upstream: upstreams, raft_status: stands, tasks }
    }

    /// What it is doing now.
    pub(crate) fn state(&self) -> State {
        self.state.borrow().clone()
    }

    /// How often it was started again.
    pub(crate) fn restarts(&self) -> u64 {
        *self.restarts.borrow()
    }

    /// Where its master is, as far as known; a master knows none.
    pub(crate) fn upstream(&self) -> Upstream {
        self.upstream.borrow().clone()
    }

    /// What a member of a DLedger group is now; none while it does not serve, and of any other broker.
    pub(crate) fn raft_status(&self) -> Option<RaftStatus> {
        self.raft_status.borrow().as_ref().and_then(|raft_status| *raft_status.borrow())
    }

    /// Waits for the end of the first try and returns what came of it.
    pub(crate) async fn settled(&self) -> State {
        let mut state = self.state.clone();
        match state.wait_for(State::is_settled).await {
            Ok(state) => state.clone(),
            // The life ended without a word, which only a panic does.
            Err(_) => State::Failed { reason: "its supervisor panicked, see the log".into(), restart_at: None },
        }
    }

    /// Waits until the broker serves clients or has failed.
    pub(super) async fn joined(&self) {
        let mut state = self.state.clone();
        // An error says that the life has ended.
        let _ended = state.wait_for(|state| state.is_settled() && !state.is_joining()).await;
    }

    /// Whether both are doors to one life.
    pub(crate) fn is(&self, other: &Life) -> bool {
        self.state.same_channel(&other.state)
    }

    /// Asks the broker to stop and does not wait.
    pub(super) fn ask_to_stop(&self) {
        self.tasks.cancel();
    }

    /// Stops the broker in order, whatever it is doing, and returns when nothing of it is left.
    pub(crate) async fn stop(&self) {
        self.tasks.cancel();
        self.tasks.ended().await;
    }
}

/// Why a broker does not run any more.
enum Ended {
    Asked,
    /// Asked too, but it could not save everything.
    Unsaved(String),
    Failed(String),
}

/// A broker that serves, with all that must be taken down again.
struct Running {
    started: Started,
    ports: Ports,
    /// Where the broker learns who is in its group.
    members: watch::Sender<Option<Members>>,
    /// Its seat in its DLedger group.
    member_life: Option<MemberLife>,
}

struct Living {
    shared: Arc<Shared>,
    config: Arc<config::Broker>,
    /// Folders of the brokers beside it.
    others: Arc<[PathBuf]>,
    owner: Arc<str>,
    tasks: Tasks,
    state: watch::Sender<State>,
    restarts: watch::Sender<u64>,
    upstream: Arc<watch::Sender<Upstream>>,
    raft_status: watch::Sender<Option<RaftStatuses>>,
    /// What the NameServers last said of its master.
    told: Option<Upstream>,
    /// How often in a row another master of its name was there.
    refused: u32,
}

impl Living {
    async fn run(mut self, first: FirstFailure) {
        let mut restart = Restart::default();
        let mut gives_up = first == FirstFailure::GiveUp;
        loop {
            let ended = match self.start().await {
                Ok(running) => {
                    gives_up = false;
                    restart.apply(self.now(), Event::Serves);
                    self.serve(running).await
                }
                Err(ended) => ended,
            };
            let reason = match ended {
                Ended::Asked => break,
                Ended::Unsaved(reason) => {
                    self.state.send_replace(State::Failed { reason: reason.into(), restart_at: None });
                    return;
                }
                Ended::Failed(reason) => reason,
            };
            if !self.pause(&mut restart, &reason, gives_up).await {
                return;
            }
            self.restarts.send_modify(|restarts| *restarts += 1);
        }
        self.state.send_replace(State::Stopped);
    }

    /// Shows the failure and waits; false when there is to be no further start.
    async fn pause(&self, restart: &mut Restart, reason: &str, gives_up: bool) -> bool {
        let now = self.now();
        let Action::StartAt(at) = restart.apply(now, Event::Failed) else { return false };
        let restart_at = (!gives_up && self.refused < SECOND_STARTS).then_some(at);
        self.state.send_replace(State::Failed { reason: reason.into(), restart_at });
        if gives_up {
            return false;
        }
        let restart_in = restart_at.map(|at| at.saturating_sub(now));
        tracing::error!(broker = %self.owner, reason, restart_in_s = restart_in.map(|pause| pause.as_secs()), "broker failed");
        tokio::select! {
            () = self.tasks.cancelled() => {
                self.state.send_replace(State::Stopped);
                false
            }
            () = sleep_if(restart_in) => true,
        }
    }

    /// Ports, store, reception, registration, in this order; takes down what it took when a step fails.
    async fn start(&mut self) -> Result<Running, Ended> {
        let began = self.now();
        let progress = Arc::new(Progress::default());
        self.state.send_replace(State::Starting { progress: Arc::clone(&progress) });
        self.config = startup::resolved(&self.config).await.map_err(Ended::Failed)?;
        self.config = peers::known(&self.shared.env, &self.config).await;
        let reception = Reception::new(&self.config.identity, &progress, self.shared.registrar.clone());
        let weight = usize::try_from(self.config.limits.cpu_weight).unwrap_or(1);
        let env = Env { tasks: self.shared.env.tasks.of_share(weight), ..self.shared.env.clone() };
        let dispatch = self.shared.dispatch.served_by(&env.tasks);
        let ports = Ports::open(&dispatch, self.shared.bind, &self.owner, &self.config, &reception, &env.clock)
            .map_err(|error| Ended::Failed(error.reason()))?;
        let ha = match self.ha_listener() {
            Ok(listener) => listener,
            Err(error) => {
                ports.close().await;
                return Err(Ended::Failed(error.reason()));
            }
        };
        self.find_master();
        let (members, known_members) = watch::channel(None);
        let escapes = escape::start(|| self.shared.ways(), &self.config, &self.tasks, &self.owner);
        let (listener, local_links, mut member_life) = MemberLife::take(&self.shared.members, &self.config, ha);
        let links = Links {
            listener,
            client: self.shared.client.clone(),
            upstream: Arc::clone(&self.upstream),
            members: known_members,
            escapes,
            name_servers: self.shared.registrar.name_servers(),
            envelopes: self.shared.members.envelopes(),
            local_links,
        };
        let mut started = match start_broker(&env, &self.owner, (&self.config, &self.others), &progress, links).await {
            Ok(started) => started,
            Err(reason) => {
                ports.close().await;
                return Err(Ended::Failed(reason));
            }
        };
        started.looks_for_others &= self.shared.knows_names();
        if self.tasks.is_cancelled() {
            tokio::join!(ports.close(), started.handle.stop());
            end(&started.links).await;
            return Err(Ended::Asked);
        }
        if let Some(member_life) = &mut member_life {
            member_life.came(&self.owner, &started).await;
        }
        let joining = waits_for(&started);
        if let Err(reason) = self.appear(&started, &reception, joining.is_none()).await {
            let unregistered = self.shared.registrar.remove(&self.config.identity);
            tokio::join!(ports.close(), started.handle.stop(), unregistered);
            leave(&started, member_life.as_ref()).await;
            return Err(Ended::Failed(reason));
        }
        let serving = Serving {
            handle: started.handle.clone(),
            admission: Arc::clone(ports.admission()),
            ports: ports.counters(),
            took: self.now().saturating_sub(began),
            recovered: progress.records(),
            messages: started.messages,
            joining,
            apart: others_named(&self.config.identity, &started, &self.shared.registrar),
        };
        let Serving { messages, recovered, .. } = serving;
        let (took_ms, joins) = (serving.took.as_millis(), serving.joining.is_some());
        tracing::info!(broker = %self.owner, messages, recovered, took_ms, joins, "broker started");
        // A slave whose master is known is ready only when it has caught up.
        self.find_master();
        self.state.send_replace(State::Serving(serving));
        // Without acting slaves those of this process come by themselves, also to a master that waits for them.
        let is_offered = !joins || !self.config.group.acting_master;
        self.shared.masters.came(&self.config, self.shared.bind, &started.local_link, is_offered);
        Ok(Running { started, ports, members, member_life })
    }

    /// Clients may find it. One whose place another master had opens when it has the place: nobody is to send to it before.
    async fn appear(&mut self, started: &Started, reception: &Reception, online: bool) -> Result<(), String> {
        let waits = std::mem::take(&mut self.refused);
        if waits == 0 {
            reception.open(started.handle.clone());
        }
        let registration = registration(&self.config, started, online);
        if online {
            self.shared.registrar.update_and_wait(registration).await;
        } else if self.config.group.acting_master {
            self.shared.registrar.update(registration).await;
        }
        if let Some(reason) = self.second(waits) {
            return Err(reason);
        }
        if waits > 0 {
            reception.open(started.handle.clone());
        }
        Ok(())
    }

    /// Until it ends by itself or is asked to; everything is taken down then.
    async fn serve(&mut self, running: Running) -> Ended {
        let Running { mut started, ports, members, mut member_life } = running;
        let (mut told, mut beside) = (self.shared.registrar.masters(), self.shared.masters.changes());
        let mut found = self.upstream.subscribe();
        let mut groups = self.shared.registrar.members();
        let mut seconds = self.shared.registrar.seconds();
        let mut local_links = self.shared.members.local_links();
        // What has changed while the broker started.
        started.raft.mark_changed();
        started.follows.mark_changed();
        local_links.mark_changed();
        let mut online = self.is_online();
        self.find_master();
        let failed = loop {
            tokio::select! {
                biased;
                () = self.tasks.cancelled() => break None,
                ended = &mut started.ended => break Some(
                    failure(ended).unwrap_or_else(|| "it stopped although nobody asked it to".to_owned())
                ),
                Ok(()) = started.announcements.changed() => {
                    if let Some(member_life) = &mut member_life {
                        let config = Arc::clone(&started.announcements.borrow().config);
                        member_life.meet(&self.shared.env, &config).await;
                    }
                    // A member of a DLedger group that has no role yet is not registered (Java: `DLedgerRoleChangeHandler`).
                    if online || self.config.group.acting_master {
                        self.shared.registrar.update(registration(&self.config, &started, online)).await;
                    }
                }
                Ok(()) = started.presence.changed() => match online {
                    true => self.show_apart(&started),
                    false => online = self.join(&started).await,
                },
                Ok(()) = started.raft.changed(), if member_life.is_some() => {
                    self.raft_status.send_replace(Some(started.raft.clone()));
                    match online {
                        // It stays registered, and says what it waits for.
                        true => self.show(waits_for(&started)),
                        false => online = self.join(&started).await,
                    }
                }
                Ok(()) = local_links.changed() => {
                    if let Some(member_life) = &member_life {
                        member_life.find_others();
                    }
                }
                Ok(()) = groups.changed() => {
                    let known = groups.borrow_and_update().get(&self.config.identity).cloned();
                    inform(&members, known);
                }
                Ok(()) = started.follows.changed(), if self.config.role == config::Role::Slave && !self.config.is_elected() => {
                    let found = *started.follows.borrow_and_update();
                    self.shared.registrar.seek_master(&self.config.identity, !found).await;
                }
                Ok(()) = seconds.changed() => if let Some(reason) = self.second(0) {
                    break Some(reason);
                },
                Ok(()) = told.changed() => self.find_master(),
                Ok(()) = beside.changed() => self.find_master(),
                // By the broker, when a master has spoken to it.
                Ok(()) = found.changed() => self.find_master(),
            }
        };
        self.keep_settings(&started);
        let left = leave(&started, member_life.as_ref());
        match self.take_down(failed, &started, ports, left).await {
            Ended::Asked => self.stopped(failure(started.ended.await)),
            failed => failed,
        }
    }

    /// Why it may not serve, if a NameServer has found another master of its name; that was so `before` times in a row. A DLedger group settles by
    /// itself who leads.
    fn second(&mut self, before: u32) -> Option<String> {
        let seconds = self.shared.registrar.seconds();
        let second = seconds.borrow().get(&self.config.identity).cloned();
        let Second { reason, has_less } = second.filter(|_| !self.config.is_elected())?;
        self.refused = if has_less { SECOND_STARTS } else { before + 1 };
        Some(reason)
    }

    fn stopped(&self, failure: Option<String>) -> Ended {
        match failure {
            None => {
                tracing::info!(broker = %self.owner, "broker stopped");
                Ended::Asked
            }
            Some(reason) => {
                tracing::error!(broker = %self.owner, reason, "broker stopped, and not everything of it was saved");
                Ended::Unsaved(reason)
            }
        }
    }

    /// Should it start again, what was changed while it ran stays in force.
    fn keep_settings(&mut self, started: &Started) {
        self.config = Arc::clone(&started.announcements.borrow().config);
    }

    /// It serves nobody any more.
    async fn take_down(
        &self,
        failed: Option<String>,
        started: &Started,
        ports: Ports,
        leave: impl Future<Output = ()>,
    ) -> Ended {
        self.shared.masters.ended(&self.config);
        self.raft_status.send_replace(None);
        self.state.send_replace(match &failed {
            None => State::Stopping,
            Some(reason) => State::Failed { reason: reason.as_str().into(), restart_at: None },
        });
        match failed {
            None => {
                started.handle.hand_over().await;
                self.shared.registrar.remove(&self.config.identity).await;
                // Closing begins before stopping: what is accepted is answered, nothing new is read.
                tokio::join!(ports.close(), started.handle.stop());
                leave.await;
                Ended::Asked
            }
            Some(reason) => {
                // At once, not after the NameServers: clients must not wait for one that does not answer.
                tokio::join!(ports.close(), self.shared.registrar.remove(&self.config.identity), leave);
                Ended::Failed(reason)
            }
        }
    }

    /// The broker has joined its group, or waits for something else now; returns whether it has joined.
    async fn join(&self, started: &Started) -> bool {
        let joining = waits_for(started);
        let online = joining.is_none();
        if online {
            tracing::info!(broker = %self.owner, "joined its group");
            self.shared.registrar.update(registration(&self.config, started, online)).await;
            self.shared.masters.came(&self.config, self.shared.bind, &started.local_link, online);
        }
        self.show(joining);
        online
    }

    /// That its log and another one's differ, or no more.
    fn show_apart(&self, started: &Started) {
        let apart = match &*started.presence.borrow() {
            Presence::Apart { reason } => Some(Arc::from(reason.as_str())),
            Presence::Joining { .. } | Presence::Online => None,
        };
        self.state.send_if_modified(|state| match state {
            State::Serving(serving) if serving.apart != apart => {
                serving.apart = apart;
                true
            }
            _ => false,
        });
    }

    /// What it waits for, or nothing.
    fn show(&self, joining: Option<Arc<str>>) {
        self.state.send_if_modified(|state| match state {
            State::Serving(serving) if serving.joining != joining => {
                serving.joining = joining;
                true
            }
            _ => false,
        });
    }

    fn is_online(&self) -> bool {
        self.state.borrow().is_ready()
    }

    /// Tells the broker when there is news of its master.
    fn find_master(&mut self) {
        let beside = self.shared.masters.beside(&self.config);
        let told = self.shared.registrar.masters().borrow().get(&self.config.identity).cloned();
        // In a group whose slaves act as master the master speaks itself; what NameServers repeat is older than that.
        let is_news = told != self.told || !self.config.group.acting_master;
        self.told.clone_from(&told);
        let news = told.filter(|_| is_news);
        self.upstream.send_if_modified(|known| {
            let found = masters::upstream(&self.config, beside.as_ref(), news, known.clone());
            let changed = found != *known;
            *known = found;
            changed
        });
    }

    /// The port where slaves connect.
    fn ha_listener(&self) -> Result<TcpListener, dispatch::Error> {
        let address = SocketAddr::new(self.shared.bind, self.config.ports.ha);
        match remoting::bind(address, BACKLOG) {
            Ok(listener) => Ok(listener.into_socket()),
            Err(source) => Err(dispatch::Error::Bind { owner: Arc::clone(&self.owner), address, source }),
        }
    }

    fn now(&self) -> Duration {
        self.shared.env.clock.monotonic()
    }
}

/// What went wrong with a broker that has ended.
fn failure(ended: Result<Result<Exit, Panicked>, JoinError>) -> Option<String> {
    match ended {
        Ok(Ok(Exit::Stopped)) => None,
        Ok(Ok(Exit::Failed(reason))) => Some(reason),
        Ok(Err(panicked)) => Some(panicked.to_string()),
        Err(error) => Some(error.to_string()),
    }
}

/// The broker has ended: its links do, and then the other members of its DLedger group hear of it.
async fn leave(started: &Started, member_life: Option<&MemberLife>) {
    end(&started.links).await;
    if let Some(member_life) = member_life {
        member_life.ended().await;
    }
}

/// Ends a broker's links; its port for the log is free then.
async fn end(links: &Tasks) {
    links.cancel();
    links.ended().await;
}

/// Wakes the broker only when there is something new.
fn inform(members: &watch::Sender<Option<Members>>, known: Option<Members>) {
    members.send_if_modified(|members| {
        let changed = *members != known;
        *members = known;
        changed
    });
}

/// What a broker waits for before it takes part in its group; `None` when it does.
fn waits_for(started: &Started) -> Option<Arc<str>> {
    match &*started.presence.borrow() {
        Presence::Joining { waits_for } => Some(waits_for.as_str().into()),
        Presence::Online | Presence::Apart { .. } => group_member::waits_for(started.raft.borrow().as_ref()),
    }
}
