//! The shell: one task gives the machine its turns and carries out what it says.

use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::error::{Error, OpenError};
use super::machine::{Input, Machine, Output};
use super::outbound::{self, ReachableBrokers};
use super::status::Status;
use super::storage::{self, LockedDir};
use crate::config;
use crate::env::mailbox::{self, Receiver, Sender};
use crate::env::{Disk, Env, LockGuard, PoolShare, TaskKind};
use crate::protocol::codes::request;
use crate::protocol::command::Command;
use crate::protocol::headers::namesrv::BrokerHeartbeatRequest;
use crate::protocol::ids::Moment;
use crate::remoting::{Client, Connection, ReplySlot, Request, Service, Transport};

/// Inputs that may wait for a turn; further requests are answered with SYSTEM_BUSY.
const WAITING_MAX: usize = 16_384;
/// Inputs of one turn.
const BATCH_MAX: usize = 256;
/// Requests that may wait for one other Controller; further ones are dropped, as Raft says everything again.
const PEER_QUEUE_MAX: usize = 32;
/// Changes of the configuration that may wait for the disk.
const CHANGES_MAX: usize = 16;
/// From a panic to the next start.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// A running Controller; serves any number of ports.
#[derive(Clone)]
pub struct Handle {
    /// Others than its task only look.
    machine: Arc<Mutex<Machine<ReplySlot>>>,
    mailbox: Sender<Input<ReplySlot>>,
    /// From a panic until it has started again.
    has_failed: Arc<AtomicBool>,
    env: Env,
}

/// Reads the Controller's file and starts its task. The port is bound by whoever starts the process.
///
/// # Errors
/// [`OpenError`].
pub async fn start(config: &config::Controller, env: &Env, transport: &Arc<Transport>) -> Result<Handle, OpenError> {
    let env = Env { tasks: env.tasks.child(), ..env.clone() };
    let (share, disk, owned_config) = (env.pool.share(1, 2), Arc::clone(&env.disk), config.clone());
    let pool_error = |full| OpenError::Directory { path: config.store.clone(), source: io::Error::other(full) };
    let LockedDir { lock, content } =
        share.run(move || storage::open(&*disk, &owned_config)).await.map_err(pool_error)??;
    let machine =
        Machine::open(config.clone(), content.as_deref(), env.clock.monotonic().into(), env.entropy.next_u64())?;
    let (mailbox, inputs) = mailbox::bounded(WAITING_MAX);
    let owner = "controller".into();
    let client = Client::new(&owner, transport, Arc::clone(&env.clock), &env.tasks, None);
    let handle = Handle { machine: Arc::new(Mutex::new(machine)), mailbox, has_failed: Arc::default(), env };
    let (changes, pending_changes) = mailbox::bounded(CHANGES_MAX);
    let mut task = ControllerTask {
        handle: handle.clone(),
        owner: Arc::clone(&owner),
        client,
        peers: BTreeMap::new(),
        reachable: ReachableBrokers::default(),
        share,
        file: config.file(),
        lock,
        is_saving: false,
        changes,
    };
    task.spawn(Box::pin(run_config_writer(task.share.clone(), Arc::clone(&handle.env.disk), pending_changes)));
    for peer in config.peers.iter().filter(|peer| peer.member != config.me) {
        let (sender, receiver) = mailbox::bounded(PEER_QUEUE_MAX);
        task.peers.insert(peer.address.clone(), sender);
        task.spawn(Box::pin(outbound::run_peer_sender(task.client.clone(), peer.address.clone(), receiver)));
    }
    drop(handle.env.tasks.spawn(TaskKind::Controller, &owner, task.run(inputs)));
    Ok(handle)
}

impl Handle {
    /// Ends it. Its port is closed afterwards, which tells the others that they need not wait for it.
    pub async fn stop(&self) {
        self.env.tasks.cancel();
        self.env.tasks.ended().await;
    }

    /// False after [`Handle::stop`], and from a panic until it has started again.
    #[must_use]
    pub fn is_running(&self) -> bool {
        !self.mailbox.is_closed() && !self.has_failed.load(Ordering::Relaxed)
    }

    /// What it knows now.
    #[must_use]
    pub fn status(&self) -> Status {
        self.machine().status(self.now())
    }

    fn machine(&self) -> MutexGuard<'_, Machine<ReplySlot>> {
        self.machine.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now(&self) -> Moment {
        self.env.clock.monotonic().into()
    }
}

impl Service for Handle {
    fn request(&self, Request { command, reply, connection }: Request) {
        match self.mailbox.try_reserve() {
            Ok(permit) => permit.send(Input::Request { connection: connection.id().0, command, reply }),
            Err(_) => reply.respond(Error::Busy.to_response()),
        }
    }

    fn closed(&self, connection: &Connection) {
        // Without this news a master is replaced when its lease is over.
        let _full = self.mailbox.try_send(Input::Closed { connection: connection.id().0 });
    }
}

struct ControllerTask {
    handle: Handle,
    owner: Arc<str>,
    client: Client,
    /// By address.
    peers: BTreeMap<String, Sender<Command>>,
    reachable: ReachableBrokers,
    share: PoolShare,
    file: PathBuf,
    lock: Arc<dyn LockGuard>,
    is_saving: bool,
    changes: Sender<(Vec<config::Change>, ReplySlot)>,
}

impl ControllerTask {
    async fn run(mut self, mut receiver: Receiver<Input<ReplySlot>>) {
        let tasks = self.handle.env.tasks.clone();
        tokio::select! {
            biased;
            () = tasks.cancelled() => {}
            () = self.serve(&mut receiver) => {}
        }
        let mut outputs = Vec::new();
        self.handle.machine().reject_pending(&mut outputs);
        outputs.into_iter().for_each(|output| self.execute(output));
    }

    async fn serve(&mut self, receiver: &mut Receiver<Input<ReplySlot>>) {
        loop {
            let mut inputs = Vec::new();
            while let Ok(delay) = catch_unwind(AssertUnwindSafe(|| self.turn(std::mem::take(&mut inputs)))) {
                let _timed_out = tokio::time::timeout(delay, receiver.recv_many(&mut inputs, BATCH_MAX)).await;
            }
            tracing::error!("the Controller has panicked, and starts again from its file");
            self.handle.has_failed.store(true, Ordering::Relaxed);
            while let Err(reason) = self.restart(receiver).await {
                tracing::error!(reason, "the Controller cannot start again, and keeps trying");
            }
            self.handle.has_failed.store(false, Ordering::Relaxed);
        }
    }

    /// Returns how long the next one can wait.
    fn turn(&mut self, inputs: Vec<Input<ReplySlot>>) -> Duration {
        self.is_saving &= !inputs.iter().any(|input| matches!(input, Input::Saved(_)));
        inputs.iter().for_each(|input| self.check_reachability(input));
        let mut outputs = Vec::new();
        self.handle.machine().turn(self.handle.now(), inputs, &mut outputs);
        outputs.into_iter().for_each(|output| self.execute(output));
        Duration::from_millis(self.handle.machine().next_deadline().since(self.handle.now()).max(1).unsigned_abs())
    }

    /// To the others this is a restart of its process. The file is read when the last write of the old machine has ended.
    async fn restart(&mut self, receiver: &mut Receiver<Input<ReplySlot>>) -> Result<(), String> {
        let mut delay = pin!(tokio::time::sleep(RESTART_DELAY));
        loop {
            tokio::select! {
                () = &mut delay, if !self.is_saving => break,
                input = receiver.recv() => match input {
                    Some(Input::Request { reply, .. }) => reply.respond(Error::NoLeader.to_response()),
                    Some(Input::Saved(_)) => self.is_saving = false,
                    _ => {}
                },
            }
        }
        let (disk, file) = (Arc::clone(&self.handle.env.disk), self.file.clone());
        let read = self.share.run(move || storage::read(&*disk, &file)).await.map_err(io::Error::other).flatten();
        let content = read.map_err(|error| format!("{}: {error}", self.file.display()))?;
        let (now, seed) = (self.handle.now(), self.handle.env.entropy.next_u64());
        self.handle.machine().reopen(content.as_deref(), now, seed).map_err(|error| error.to_string())
    }

    fn check_reachability(&self, input: &Input<ReplySlot>) {
        if let Input::Request { command: Command { code: request::BROKER_HEARTBEAT, ext, .. }, .. } = input
            && let Ok(heartbeat) = BrokerHeartbeatRequest::decode(ext)
            && self.handle.machine().has_replica_at(heartbeat.broker_name, heartbeat.broker_address)
            && let Some(attempt) = self.reachable.check_once(heartbeat.broker_address)
        {
            self.spawn(Box::pin(attempt));
        }
    }

    fn execute(&mut self, output: Output<ReplySlot>) {
        match output {
            Output::Respond { reply, command } => reply.respond(command),
            Output::SendToPeer { address, command } => {
                if let Some(peer) = self.peers.get(&address) {
                    let _full = peer.try_send(command);
                }
            }
            Output::Notify { address, command } => {
                self.spawn(Box::pin(outbound::notify_broker(self.client.clone(), address, command)))
            }
            Output::Probe { address, .. }
                if !self.peers.contains_key(&address) && !self.reachable.is_reachable(&address) =>
            {
                tracing::info!(
                    address,
                    "a broker that was never reached from here has hung up: it counts as alive until its timeout"
                );
            }
            Output::Probe { address, probe } => {
                let mailbox = self.handle.mailbox.clone();
                self.spawn(Box::pin(async move {
                    if outbound::is_connection_refused(&address).await {
                        let _stopped = mailbox.send(Input::ProbeRefused { probe }).await;
                    }
                }));
            }
            Output::Save { content } => self.save(content),
            Output::Reconfigured { reply, changes } => match self.changes.try_reserve() {
                Ok(permit) => permit.send((changes, reply)),
                Err(_) => reply
                    .respond(Error::NotPersisted("earlier changes still wait for the disk".to_owned()).to_response()),
            },
        }
    }

    /// A stop waits for it, and the folder stays locked until it has ended.
    fn save(&mut self, content: Vec<u8>) {
        self.is_saving = true;
        let (Handle { mailbox, env, .. }, share) = (self.handle.clone(), self.share.clone());
        let (file, lock) = (self.file.clone(), Arc::clone(&self.lock));
        let write = move || {
            let _lock = lock;
            env.disk.replace(&file, &content, None).map_err(|error| format!("{}: {error}", file.display()))
        };
        drop(self.handle.env.tasks.spawn(TaskKind::Controller, &self.owner, async move {
            let result = share.run(write).await.map_err(|full| full.to_string()).flatten();
            let _stopped = mailbox.send(Input::Saved(result)).await;
        }));
    }

    /// A task that ends with the Controller.
    fn spawn(&self, task: Pin<Box<dyn Future<Output = ()> + Send>>) {
        let tasks = self.handle.env.tasks.clone();
        drop(self.handle.env.tasks.spawn(TaskKind::Controller, &self.owner, async move {
            tokio::select! {
                () = tasks.cancelled() => {}
                () = task => {}
            }
        }));
    }
}

/// One after the other, so that the last change of a key stays.
async fn run_config_writer(
    share: PoolShare,
    disk: Arc<dyn Disk>,
    mut receiver: Receiver<(Vec<config::Change>, ReplySlot)>,
) {
    // Who repeats a command that was not kept changes nothing any more, and still wants it written.
    let mut unwritten: Vec<config::Change> = Vec::new();
    while let Some((changes, reply)) = receiver.recv().await {
        unwritten.retain(|old| changes.iter().all(|new| new.key != old.key));
        unwritten.extend(changes);
        let (disk, changes) = (Arc::clone(&disk), unwritten.clone());
        let result = share
            .run(move || storage::persist_config_changes(&*disk, &changes))
            .await
            .map_err(io::Error::other)
            .flatten();
        if result.is_ok() {
            unwritten.clear();
        }
        reply.respond(
            result.map_or_else(|error| Error::NotPersisted(error.to_string()).to_response(), |()| Command::default()),
        );
    }
}
