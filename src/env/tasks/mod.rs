//! Tasks of the shared runtime, each with a kind and an owner.
//!
//! Tasks of brokers take turns (`turns.rs`), so that their brokers share the threads by weight (`fair.rs`). A disk that hangs keeps its
//! own brokers' tasks waiting, not those of others (`disk.rs`, `reserve.rs`).

mod cpu_shares;
mod fair_task;
mod hung_disk;
mod spare_worker;
mod yielding;

use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use cpu_shares::{CpuShare, CpuShares};
use fair_task::FairTask;
use hung_disk::DiskWatchdog;
pub use yielding::{let_others_run, let_sockets_be_polled};

/// What a task is for; the closed list of all tasks of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TaskKind {
    /// Accepts connections on one port. Cancel: stops accepting. Error: its owner stops.
    Listener,
    /// Reads and writes one connection. Cancel: drains its answers, then closes. Error: closes the connection.
    Connection,
    /// Watches the outgoing connections of one client. Cancel: drains and closes them.
    Outgoing,
    /// Opens one broker's store and starts its actor. Cancel: ignored, it ends by itself. Error or panic: the start failed.
    BrokerStart,
    /// Owns one broker. Cancel: ordered stop. Error or panic: the supervisor restarts the broker with back-off.
    BrokerActor,
    /// Follows a slave's master for what is not in the log. Cancel: ends. Error: logged, tried again.
    Slave,
    /// Gives messages of an acting slave to other masters. Cancel: drops them, their broker keeps them. Error: the broker is told.
    Escape,
    /// Reads messages for one pull. Cancel: ignored, it is short. Error: that pull is answered with an error.
    Read,
    /// Carries a log between a leader and a follower. Cancel: closes the link. Error: the follower makes it again.
    Replication,
    /// Brings envelopes between members of DLedger groups. Cancel: closes its stream. Error: the other side is dialed again.
    Members,
    /// Owns the embedded NameServer. Cancel: persists and ends.
    NameServer,
    /// The Controller, its calls and its writes.
    Controller,
    /// Registers brokers at NameServers. Cancel: unregisters and ends. Error: logged, tried again.
    Registration,
    /// Starts, watches and restarts one broker. Cancel: stops it in order.
    Supervisor,
    /// Carries out one request to the container. Cancel: ignored, it ends by itself.
    ContainerRequest,
    /// Serves the HTTP endpoint. Cancel: closes. Error: closes that connection.
    Http,
    /// Looks after the Proxy's sessions or its certificate. Cancel: ends when brokers have answered what it has asked.
    Proxy,
    /// Produces load in `mqcontainer bench`.
    Load,
}

/// Starts tasks and knows when all of them have ended.
#[derive(Clone)]
pub struct Tasks {
    tracker: TaskTracker,
    stop: CancellationToken,
    shares: Arc<CpuShares>,
    disk_watchdog: Arc<DiskWatchdog>,
    /// Whose time its tasks take; the process' own tasks take nobody's.
    share: Option<Arc<CpuShare>>,
}

impl Default for Tasks {
    fn default() -> Self {
        Self::new()
    }
}

/// Why a watched task ended early.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{kind:?} of {owner} panicked: {message}")]
pub struct Panicked {
    /// The task's kind.
    pub kind: TaskKind,
    /// Whose task it was.
    pub owner: Arc<str>,
    /// The panic's text.
    pub message: String,
}

impl Tasks {
    /// No tasks yet.
    #[must_use]
    pub fn new() -> Tasks {
        let (shares, disk_watchdog) = (Arc::default(), Arc::default());
        Tasks { tracker: TaskTracker::new(), stop: CancellationToken::new(), shares, disk_watchdog, share: None }
    }

    /// A group of tasks that ends when this one does, and that can be ended alone.
    #[must_use]
    pub fn child(&self) -> Tasks {
        Tasks { tracker: TaskTracker::new(), stop: self.stop.child_token(), ..self.clone() }
    }

    /// The same group for one of several owners: while threads are short, the tasks that are started by it have a share of them by this weight,
    /// however many they are. So have those of its children.
    #[must_use]
    pub fn with_cpu_share(&self, weight: usize) -> Tasks {
        Tasks { share: Some(self.shares.add_share(weight)), ..self.clone() }
    }

    /// Asks all tasks to end.
    pub fn cancel(&self) {
        self.stop.cancel();
    }

    /// Ends when the group is asked to end.
    pub async fn cancelled(&self) {
        self.stop.cancelled().await;
    }

    /// Whether the group was asked to end.
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        self.stop.is_cancelled()
    }

    /// Waits until every task of the group has ended (ask them first).
    pub async fn ended(&self) {
        self.tracker.close();
        self.tracker.wait().await;
    }

    /// Whether other tasks of the same owner were woken and wait for a thread.
    #[must_use]
    pub fn has_waiting_tasks(&self) -> bool {
        self.share.as_ref().is_none_or(|share| share.has_waiting())
    }

    /// Runs work on the thread of the task that asks, for which a disk may let it wait. However long that takes, other tasks run on if a thread
    /// is kept in reserve by the same [`Tasks`] or one that it is a child of.
    pub fn run_disk_io<T>(&self, work: impl FnOnce() -> T) -> T {
        self.disk_watchdog.run(true, work)
    }

    /// The same for a moment at which there is little to do: no other thread is woken, unless this one keeps a task from the others.
    pub fn run_disk_io_at_low_load<T>(&self, work: impl FnOnce() -> T) -> T {
        self.disk_watchdog.run(false, work)
    }

    /// Keeps one worker thread as a spare for when a disk hangs, as long as the runtime lives. Call it once per runtime,
    /// which needs one more worker than are to run tasks.
    pub fn start_spare_worker(&self) {
        spare_worker::start(Arc::clone(&self.disk_watchdog));
    }

    /// Starts a task; a panic in it is caught, logged and returned to whoever joins it.
    pub fn spawn<F>(&self, kind: TaskKind, owner: &Arc<str>, task: F) -> JoinHandle<Result<F::Output, Panicked>>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        self.spawn_boxed(kind, Arc::clone(owner), Box::pin(task))
    }

    /// The runtime's part of a task is compiled for each type of result, not for each task.
    #[expect(clippy::disallowed_methods, reason = "this is the door")]
    fn spawn_boxed<T: Send + 'static>(
        &self,
        kind: TaskKind,
        owner: Arc<str>,
        task: BoxedTask<T>,
    ) -> JoinHandle<Result<T, Panicked>> {
        let task = FairTask::new(CatchPanic(task), self.share.clone());
        tokio::spawn(self.tracker.track_future(async move {
            task.await.map_err(|message| {
                tracing::error!(?kind, %owner, message, "task panicked");
                Panicked { kind, owner, message }
            })
        }))
    }
}

type BoxedTask<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Polls a future and turns its panic into an error.
struct CatchPanic<T>(BoxedTask<T>);

impl<T> Future for CatchPanic<T> {
    type Output = Result<T, String>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let polled = std::panic::catch_unwind(AssertUnwindSafe(|| self.0.as_mut().poll(context)));
        match polled {
            Ok(poll) => poll.map(Ok),
            Err(panic) => Poll::Ready(Err(panic_text(panic.as_ref()))),
        }
    }
}

fn panic_text(panic: &(dyn std::any::Any + Send)) -> String {
    if let Some(text) = panic.downcast_ref::<&str>() {
        (*text).to_owned()
    } else if let Some(text) = panic.downcast_ref::<String>() {
        text.clone()
    } else {
        "no text".to_owned()
    }
}
