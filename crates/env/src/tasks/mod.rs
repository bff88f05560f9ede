//! Tasks of the shared runtime, each with a kind and an owner. The owner is the name of a broker or another component,
//! for log lines.
//!
//! Brokers' tasks are wrapped (`fair_task.rs`) so that the brokers share the threads by weight (`cpu_shares.rs`).
//! The tasks of a saturated broker move to a second runtime, away from its neighbors (`saturated_runtime.rs`), whose
//! threads give way to all others unless they starve (`idle_priority.rs`, `starvation.rs`). A hung disk
//! stalls only the tasks of its own brokers (`hung_disk.rs`, `spare_worker.rs`).
//!
//! These modules are tuned to details of tokio's scheduler that any release may change. Such a change must cost only
//! speed: every wakeup reaches tokio, and no thread blocks for good while it holds another task.
//!
//! | Detail | If it changes |
//! |---|---|
//! | The sockets are polled every 61 task polls, and a poll has a budget of 128 operations | `let_sockets_be_polled` yields too often or too seldom. |
//! | A spawned task displaces the one in the LIFO slot | That task waits for the append on its thread, however long it takes. A test in `hung_disk.rs` notices this. |
//! | Idle workers steal the oldest task first | The remaining tasks wait for a later steal. If none is stolen, the spare worker keeps running tasks, and appends use `block_in_place`. |
//!
//! Only the program starts a spare worker. A user of the library, who chooses the version of tokio, therefore depends on
//! the first row alone.

mod compute;
mod cpu_shares;
mod cpu_usage;
mod fair_task;
mod hung_disk;
mod idle_priority;
mod saturated_runtime;
mod saturation;
mod spare_worker;
mod starvation;
mod thread_activity;
mod waiting_threads;
mod yielding;

use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::Either;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use compute::ComputeQueue;
pub use compute::{Computation, ComputePool, INLINE_ITEMS_MAX};
use cpu_shares::CpuShares;
pub use cpu_usage::CpuUsage;
use fair_task::{Class, FairTask};
use hung_disk::DiskWatchdog;
use saturated_runtime::SaturatedRuntime;
pub(crate) use thread_activity::ThreadWait;
pub use waiting_threads::WaitingThreads;
pub use yielding::let_others_run;
pub use yielding::let_sockets_be_polled;

/// The purpose of a task. This lists every kind of task in the process. In the comments, "Cancel" is the task's
/// reaction to cancellation, and "Error" is what follows when it fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TaskKind {
    /// Accepts connections on one port, or reloads the TLS files of ports. Cancel: ends. Error: its owner stops.
    Listener,
    /// Reads and writes one connection. Cancel: drains its responses, then closes. Error: closes the connection.
    Connection,
    /// Watches the outgoing connections of one remoting client in this process, or resolves the peers' names in advance.
    /// Cancel: drains and closes the connections.
    Outgoing,
    /// Opens one broker's store and starts its actor. Cancel: ignored, it ends by itself. Error or panic: the start
    /// failed.
    BrokerStart,
    /// The actor of one broker: the task that owns its state. Cancel: graceful shutdown. Error or panic: the supervisor
    /// restarts the broker with backoff.
    BrokerActor,
    /// Copies the metadata that is not in the commit log from the master to a slave. Cancel: ends. Error: logged and
    /// retried.
    SlaveMetadataSync,
    /// Serves or replicates a broker's users and policies. Cancel: ends once any write in progress has finished. Error:
    /// that request fails, or replication is retried.
    Users,
    /// Forwards an acting master's messages to other masters (Java: escape). Cancel: abandons the forwarding; the
    /// messages remain in the broker's store. Error: reported to the broker.
    Escape,
    /// Waits for one step of a broker's archive, or for one read from it. Cancel: ignored, the broker ends the step when it
    /// stops. Error: the step is repeated, or the read fails.
    Archive,
    /// Reads messages for one pull. Cancel: ignored, it is short. Error: that pull gets an error response.
    Read,
    /// Makes one call from a broker to a client or another server. Cancel: ignored, the call has a timeout. Error: the
    /// call fails.
    RemoteCall,
    /// Waits for a computation on a large table. Cancel: ignored, it ends by itself. Panic: the request that needed the
    /// computation gets an error response. If the computation was for saving a file, the broker fails.
    Compute,
    /// Replicates a commit log between two brokers. Cancel: closes the link. Error: the receiving replica reconnects.
    Replication,
    /// Carries messages between members of DLedger groups. Cancel: closes its stream. Error: reconnects to the peer.
    RaftPeers,
    /// Owns the embedded NameServer. Cancel: persists and ends.
    NameServer,
    /// Runs the Controller, one of its outgoing requests or one of its disk writes.
    Controller,
    /// Registers brokers at NameServers. Cancel: unregisters and ends. Error: logged, tried again.
    Registration,
    /// Starts, watches and restarts one broker, or measures what all brokers use. Cancel: shuts the broker down
    /// gracefully, or ends.
    Supervisor,
    /// Carries out one request to the container. Cancel: ignored, it ends by itself.
    ContainerRequest,
    /// Tells the brokers whether they should lead, and rebalances the masters. Cancel: ends. Error: logged, tried again.
    Placement,
    /// Serves the HTTP endpoint. Cancel: closes. Error: closes that connection.
    Http,
    /// Maintains the sessions of the Proxy's clients. Cancel: ends once the brokers have responded to its pending
    /// requests.
    Proxy,
    /// Reloads ACL files, applies changed access rules to open connections, or writes the audit log's summaries of
    /// repeated events. Cancel: ends.
    Access,
    /// Produces load in `mqcontainer bench`.
    Load,
}

/// A group of tasks that can be cancelled and awaited together.
#[derive(Clone)]
pub struct Tasks {
    tracker: TaskTracker,
    cancellation: CancellationToken,
    shares: Arc<CpuShares>,
    disk_watchdog: Arc<DiskWatchdog>,
    compute_pool: ComputePool,
    /// `None` if all tasks stay on the caller's runtime.
    saturated_runtime: Option<Arc<SaturatedRuntime>>,
    class: Class,
}

impl Default for Tasks {
    fn default() -> Self {
        Self::new()
    }
}

/// The error of a task that panicked.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{kind:?} of {owner} panicked: {message}")]
pub struct Panicked {
    /// The task's kind.
    pub kind: TaskKind,
    /// The name of the task's owner.
    pub owner: Arc<str>,
    /// The panic's text.
    pub message: String,
}

impl Tasks {
    /// Creates an empty task group.
    #[must_use]
    pub fn new() -> Tasks {
        let (shares, disk_watchdog) = (Arc::default(), Arc::default());
        Tasks {
            tracker: TaskTracker::new(),
            cancellation: CancellationToken::new(),
            shares,
            disk_watchdog,
            compute_pool: ComputePool::default(),
            saturated_runtime: None,
            class: Class::Plain,
        }
    }

    /// Moves the actors, connections and replication links of saturated brokers to a second runtime with this many
    /// worker threads.
    #[must_use]
    pub fn with_saturated_runtime(self, worker_threads: usize) -> Tasks {
        let runtime = SaturatedRuntime::new(worker_threads, Arc::clone(&self.disk_watchdog), Arc::clone(&self.shares));
        Tasks { saturated_runtime: Some(Arc::new(runtime)), ..self }
    }

    /// Creates a child group, which is cancelled with this group and can also be cancelled on its own.
    #[must_use]
    pub fn child(&self) -> Tasks {
        Tasks { tracker: TaskTracker::new(), cancellation: self.cancellation.child_token(), ..self.clone() }
    }

    /// Returns a handle to the same group with a new CPU share. The share covers the tasks that are spawned through
    /// this handle or its children. When the runtime's threads are contended, these tasks together get CPU time in
    /// proportion to `weight`, regardless of their number.
    #[must_use]
    pub fn with_cpu_share(&self, weight: usize) -> Tasks {
        Tasks { class: Class::Charged(self.shares.add_share(weight)), ..self.clone() }
    }

    /// Returns a handle to the same group whose tasks, and those of its children, run before the brokers' tasks. It is
    /// for the short work on which a leadership depends.
    #[must_use]
    pub fn urgent(&self) -> Tasks {
        Tasks { class: Class::Urgent(Arc::clone(&self.shares)), ..self.clone() }
    }

    /// Changes the weight of this handle's CPU share, if it has one.
    pub fn set_cpu_weight(&self, weight: usize) {
        if let Some(share) = self.class.share() {
            share.set_weight(weight);
        }
    }

    /// Returns the CPU usage of this handle's share. Without a share, it stays zero.
    pub fn cpu_usage(&self) -> Arc<CpuUsage> {
        self.class.share().map(|share| Arc::clone(&share.usage)).unwrap_or_default()
    }

    /// Signals cancellation to all tasks of the group.
    pub fn cancel(&self) {
        self.cancellation.cancel();
    }

    /// Waits until the group is cancelled.
    pub async fn cancelled(&self) {
        self.cancellation.cancelled().await;
    }

    /// Returns whether the group has been cancelled.
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        self.cancellation.is_cancelled()
    }

    /// Waits until every task of the group has ended, not counting those of child groups. Call `cancel` first.
    pub async fn ended(&self) {
        self.tracker.close();
        self.tracker.wait().await;
    }

    /// Returns whether other tasks of this CPU share were woken and wait for a thread. A group without a CPU share does
    /// not track this, and always returns true.
    #[must_use]
    pub fn has_waiting_tasks(&self) -> bool {
        self.class.share().is_none_or(|share| share.has_waiting())
    }

    /// Returns the pool for long computations, which this group shares with its ancestors and descendants.
    #[must_use]
    pub fn compute_pool(&self) -> &ComputePool {
        &self.compute_pool
    }

    /// Runs `work`, which may block on a disk, on the calling thread. However long it blocks, other tasks keep running
    /// on other threads, provided that `start_spare_worker` was called on this [`Tasks`] or an ancestor.
    pub fn run_disk_io<T>(&self, work: impl FnOnce() -> T) -> T {
        let always_wake_worker = true;
        self.disk_watchdog.run(always_wake_worker, work)
    }

    /// Like `run_disk_io`, but cheaper at low load. `run_disk_io` always wakes another thread to take over the tasks of
    /// this one. This variant does so only if a task waits in this thread's LIFO slot, where tokio keeps the most
    /// recently woken task and no other thread can steal it.
    pub fn run_disk_io_at_low_load<T>(&self, work: impl FnOnce() -> T) -> T {
        let always_wake_worker = false;
        self.disk_watchdog.run(always_wake_worker, work)
    }

    /// Reserves one worker thread as a spare for when a disk hangs, for as long as the runtime lives. Call it once per
    /// runtime, and give the runtime one extra worker for this purpose.
    pub fn start_spare_worker(&self) {
        spare_worker::start(Arc::clone(&self.disk_watchdog));
    }

    /// Spawns a task. A panic in it is caught, logged and returned through the join handle.
    pub fn spawn<F>(&self, kind: TaskKind, owner: &Arc<str>, task: F) -> JoinHandle<Result<F::Output, Panicked>>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        self.spawn_boxed(kind, Arc::clone(owner), Box::pin(task))
    }

    /// Takes a boxed future, so that the runtime's task code is instantiated once per result type and not once per
    /// task.
    #[expect(clippy::disallowed_methods, reason = "env wraps the operating system")]
    fn spawn_boxed<T: Send + 'static>(
        &self,
        kind: TaskKind,
        owner: Arc<str>,
        task: BoxedTask<T>,
    ) -> JoinHandle<Result<T, Panicked>> {
        let carries_messages = matches!(kind, TaskKind::BrokerActor | TaskKind::Connection | TaskKind::Replication);
        let task = match (&self.saturated_runtime, self.class.share()) {
            (Some(runtime), Some(share)) if carries_messages => {
                // The box keeps the many short tasks of the other kinds small.
                Either::Left(Box::pin(Arc::clone(runtime).run(CatchPanic(task), Arc::clone(share))))
            }
            _ => Either::Right(FairTask::new(CatchPanic(task), self.class.clone())),
        };
        let task = self.tracker.track_future(async move {
            task.await.map_err(|message| {
                tracing::error!(?kind, %owner, message, "task panicked");
                Panicked { kind, owner, message }
            })
        });
        // A read is short and runs beside the actor that starts it. Any other task may outlast a broker's saturation.
        match self.saturated_runtime.as_ref().and_then(|runtime| runtime.main()) {
            Some(main) if kind != TaskKind::Read => main.spawn(task),
            _ => tokio::spawn(task),
        }
    }
}

type BoxedTask<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Polls a future and turns its panic into an error.
struct CatchPanic<T>(BoxedTask<T>);

impl<T> Future for CatchPanic<T> {
    type Output = Result<T, String>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        thread_activity::record_poll();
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
