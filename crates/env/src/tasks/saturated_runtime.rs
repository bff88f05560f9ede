//! A second runtime, to which the tasks of saturated brokers move (`saturation.rs`).
//!
//! A runtime does not preempt tasks, and a busy worker polls the sockets only once in many task polls. A request to a quiet
//! broker would therefore wait behind the long polls of a saturated neighbor. Without those, the workers of the *main*
//! runtime are mostly idle and wake up for each request at once. Saturated brokers share the second runtime by weight.
//!
//! A task moves between two polls. Its future is handed to a task of the second runtime, and the original task waits
//! until the future has finished or comes back. Sockets and timers stay registered with the runtime that created them,
//! and wake whichever task polled them last.

use std::future::{Future, poll_fn};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Poll;

use tokio::runtime::{Builder, Handle, Runtime};
use tokio_util::task::AbortOnDropHandle;

use super::cpu_shares::{CpuShare, CpuShares};
use super::fair_task::{Class, FairTask};
use super::hung_disk::DiskWatchdog;
use super::idle_priority::WatchedThreads;
use super::spare_worker;

const THREAD_NAME: &str = "saturated";

/// The second runtime of a container. Its threads start when the first broker is saturated.
#[derive(Debug)]
pub(super) struct SaturatedRuntime {
    worker_threads: usize,
    disk_watchdog: Arc<DiskWatchdog>,
    shares: Arc<CpuShares>,
    /// Holds `None` if the threads could not be started.
    started: OnceLock<Option<Started>>,
}

#[derive(Debug)]
struct Started {
    runtime: Runtime,
    main: Handle,
    /// Whether tasks may run here. They keep away until the spare worker is set aside, at the start and after each hang,
    /// because saturated brokers leave no worker idle. The spare would otherwise work for them too, beyond
    /// `serverWorkerThreads`, and their weights would not apply.
    is_ready: Arc<AtomicBool>,
}

/// The reason why a future is no longer polled where it is.
enum Stop<F: Future> {
    Finished(F::Output),
    MustMove(F),
}

impl SaturatedRuntime {
    pub(super) fn new(
        worker_threads: usize,
        disk_watchdog: Arc<DiskWatchdog>,
        shares: Arc<CpuShares>,
    ) -> SaturatedRuntime {
        SaturatedRuntime { worker_threads, disk_watchdog, shares, started: OnceLock::new() }
    }

    /// Returns the main runtime, or `None` if no broker has been saturated yet.
    pub(super) fn main(&self) -> Option<&Handle> {
        Some(&self.started.get()?.as_ref()?.main)
    }

    /// Returns this runtime, or `None` if no broker has been saturated yet.
    pub(super) fn handle(&self) -> Option<&Handle> {
        Some(self.started.get()?.as_ref()?.runtime.handle())
    }

    /// Runs `future` here while its `share` is saturated, and otherwise in the caller's task, which must belong to the
    /// main runtime. `future` must catch its own panics.
    pub(super) async fn run<F>(self: Arc<Self>, mut future: F, share: Arc<CpuShare>) -> F::Output
    where
        F: Future<Output: Send> + Unpin + Send + 'static,
    {
        loop {
            let may_stay = |share: &CpuShare| !share.is_saturated() || self.ready_runtime().is_none();
            future = match poll_while(future, Arc::clone(&share), may_stay).await {
                Stop::Finished(output) => return output,
                Stop::MustMove(future) => future,
            };
            let Some(started) = self.ready_runtime() else { continue };
            let is_ready = Arc::clone(&started.is_ready);
            let may_stay = move |share: &CpuShare| share.is_saturated() && is_ready.load(Ordering::Relaxed);
            let moved = started.runtime.spawn(poll_while(future, Arc::clone(&share), may_stay));
            future = match AbortOnDropHandle::new(moved).await {
                Ok(Stop::Finished(output)) => return output,
                Ok(Stop::MustMove(future)) => future,
                Err(error) => unreachable!("the runtime outlives this call, and the future catches panics: {error}"),
            };
        }
    }

    /// Starts the runtime if necessary, and returns it once tasks may move to it.
    fn ready_runtime(&self) -> Option<&Started> {
        let started = self.started.get_or_init(|| self.start()).as_ref()?;
        started.is_ready.load(Ordering::Relaxed).then_some(started)
    }

    fn start(&self) -> Option<Started> {
        let has_spare_worker = self.disk_watchdog.has_spare_worker();
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(self.worker_threads + usize::from(has_spare_worker));
        builder.thread_name(THREAD_NAME).enable_all();
        let threads = Arc::new(WatchedThreads::default());
        let [started, stopped] = [&threads; 2].map(Arc::clone);
        builder.on_thread_start(move || started.join()).on_thread_stop(move || stopped.leave());
        // Tokio panics if the system refuses a thread.
        let built = catch_unwind(AssertUnwindSafe(|| builder.build()));
        match built.unwrap_or_else(|_| Err(io::Error::other("the system refused a thread"))) {
            Ok(runtime) => {
                threads.start_watcher(Arc::clone(&self.shares));
                let is_ready = if has_spare_worker {
                    let _context = runtime.enter();
                    spare_worker::start(Arc::clone(&self.disk_watchdog))
                } else {
                    Arc::new(AtomicBool::new(true))
                };
                Some(Started { runtime, main: Handle::current(), is_ready })
            }
            Err(error) => {
                tracing::warn!(
                    %error,
                    "cannot start the threads for saturated brokers, so these delay their neighbors; raise the limits on \
                     threads and open files, and restart"
                );
                None
            }
        }
    }
}

impl Drop for SaturatedRuntime {
    fn drop(&mut self) {
        // An ordinary drop waits for the threads, which a task must not do.
        if let Some(Some(started)) = self.started.take() {
            started.runtime.shutdown_background();
        }
    }
}

/// Polls `future` in the caller's task for as long as `may_stay` holds for its share.
async fn poll_while<F: Future + Unpin>(
    future: F,
    share: Arc<CpuShare>,
    may_stay: impl Fn(&CpuShare) -> bool,
) -> Stop<F> {
    let mut task = FairTask::new(future, Class::Charged(Arc::clone(&share)));
    let output = poll_fn(|context| match may_stay(&share) {
        true => Pin::new(&mut task).poll(context).map(Some),
        false => Poll::Ready(None),
    });
    match output.await {
        Some(output) => Stop::Finished(output),
        None => Stop::MustMove(task.into_inner()),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::sync::mpsc;
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::UnixStream;
    use tokio::sync::oneshot;

    use super::super::fair_task::monotonic_nanos;
    use super::super::{TaskKind, Tasks, let_others_run};
    use super::*;

    const TEST_TIMEOUT: Duration = Duration::from_secs(60);

    #[track_caller]
    fn assert_in_time(start_nanos: u64) {
        assert!(Duration::from_nanos(monotonic_nanos() - start_nanos) < TEST_TIMEOUT, "the task stays on its runtime");
    }

    fn has_moved() -> bool {
        std::thread::current().name() == Some(THREAD_NAME)
    }

    fn work_for_long() {
        let end = monotonic_nanos() + 500_000;
        while monotonic_nanos() < end {}
    }

    async fn work_until_moved() {
        let start = monotonic_nanos();
        while !has_moved() {
            assert_in_time(start);
            work_for_long();
            let_others_run().await;
        }
    }

    /// Returns the task groups of two brokers.
    fn two_brokers() -> [Tasks; 2] {
        let tasks = Tasks::new().with_saturated_runtime(1);
        [tasks.with_cpu_share(1), tasks.with_cpu_share(1)]
    }

    /// The main runtime has one thread, so the neighbor could never run if the blocked task were still on it.
    #[tokio::test]
    async fn a_neighbor_runs_during_a_poll_of_a_saturated_broker() {
        let [saturated, neighbor] = two_brokers();
        let owner = Arc::from("test");
        let (report_blocked, blocked) = oneshot::channel();
        let (release, released) = mpsc::channel();
        let busy = saturated.spawn(TaskKind::BrokerActor, &owner, async move {
            work_until_moved().await;
            report_blocked.send(()).unwrap();
            released.recv_timeout(TEST_TIMEOUT).unwrap();
        });
        let quiet = neighbor.spawn(TaskKind::BrokerActor, &owner, async move {
            blocked.await.unwrap();
            release.send(()).unwrap();
            has_moved()
        });
        assert!(!quiet.await.unwrap().unwrap());
        busy.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn a_connection_keeps_its_socket_when_it_moves_and_returns() {
        let [saturated, _neighbor] = two_brokers();
        let (mut client, mut server) = UnixStream::pair().unwrap();
        let connection = saturated.spawn(TaskKind::Connection, &Arc::from("test"), async move {
            let mut echo = async || {
                let byte = server.read_u8().await.unwrap();
                server.write_u8(byte).await.unwrap();
            };
            echo().await;
            work_until_moved().await;
            echo().await;
            let start = monotonic_nanos();
            while has_moved() {
                assert_in_time(start);
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            echo().await;
        });
        for byte in 0..3 {
            client.write_u8(byte).await.unwrap();
            assert_eq!(client.read_u8().await.unwrap(), byte);
        }
        connection.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn a_moved_task_takes_only_its_reads_along() {
        let [saturated, _neighbor] = two_brokers();
        let tasks = saturated.clone();
        let actor = saturated.spawn(TaskKind::BrokerActor, &Arc::from("test"), async move {
            work_until_moved().await;
            [TaskKind::Read, TaskKind::Listener]
                .map(|kind| tasks.spawn(kind, &Arc::from("test"), async { has_moved() }))
        });
        let [read, listener] = actor.await.unwrap().unwrap();
        assert!(read.await.unwrap().unwrap());
        assert!(!listener.await.unwrap().unwrap());
    }

    #[tokio::test]
    async fn a_panic_after_a_move_is_reported_like_any_other() {
        let [saturated, _neighbor] = two_brokers();
        let actor = saturated.spawn(TaskKind::BrokerActor, &Arc::from("test"), async move {
            work_until_moved().await;
            panic!("after the move");
        });
        saturated.ended().await;
        assert_eq!(actor.await.unwrap().unwrap_err().message, "after the move");
    }

    /// The second runtime has one regular worker, which the first broker blocks.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_hung_disk_does_not_block_another_saturated_broker() {
        let [hung, healthy] = two_brokers();
        hung.start_spare_worker();
        let owner = Arc::from("test");
        let (report_blocked, blocked) = oneshot::channel();
        let (release, released) = mpsc::channel();
        let tasks = hung.clone();
        let append = hung.spawn(TaskKind::BrokerActor, &owner, async move {
            work_until_moved().await;
            tasks.run_disk_io(|| {
                report_blocked.send(()).unwrap();
                released.recv_timeout(TEST_TIMEOUT).unwrap();
            });
        });
        blocked.await.unwrap();
        healthy.spawn(TaskKind::BrokerActor, &owner, work_until_moved()).await.unwrap().unwrap();
        release.send(()).unwrap();
        append.await.unwrap().unwrap();
    }

    /// Brokers that each had a thread would not compete, so their weights would have no effect.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_spare_worker_does_not_work_for_saturated_brokers() {
        let brokers = two_brokers();
        brokers[0].start_spare_worker();
        let actors = brokers.each_ref().map(|broker| {
            broker.spawn(TaskKind::BrokerActor, &Arc::from("test"), async {
                work_until_moved().await;
                let mut threads = HashSet::new();
                for _ in 0..400 {
                    threads.extend(has_moved().then(|| std::thread::current().id()));
                    work_for_long();
                    let_others_run().await;
                }
                threads
            })
        });
        let mut threads = HashSet::new();
        for actor in actors {
            threads.extend(actor.await.unwrap().unwrap());
        }
        assert_eq!(threads.len(), 1);
    }

    #[tokio::test]
    async fn the_only_broker_does_not_move() {
        let tasks = Tasks::new().with_saturated_runtime(1).with_cpu_share(1);
        let actor = tasks.spawn(TaskKind::BrokerActor, &Arc::from("test"), async move {
            for _ in 0..400 {
                work_for_long();
                let_others_run().await;
            }
            has_moved()
        });
        assert!(!actor.await.unwrap().unwrap());
    }

    /// One broker never lets the only regular worker become idle, so the spare worker cannot be set aside after the hang.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_spare_worker_stops_working_for_saturated_brokers_after_a_hang() {
        let [busy, other] = two_brokers();
        busy.start_spare_worker();
        let owner = Arc::from("test");
        let (report_blocked, blocked) = oneshot::channel();
        let (release, released) = mpsc::channel();
        let load = busy.spawn(TaskKind::BrokerActor, &owner, async move {
            work_until_moved().await;
            report_blocked.send(()).unwrap();
            released.recv_timeout(TEST_TIMEOUT).unwrap();
        });
        blocked.await.unwrap();

        let runtime = other.saturated_runtime.clone().unwrap();
        let (report_on_spare, on_spare) = mpsc::channel();
        let (report_recovered, recovered) = oneshot::channel();
        let actor = other.spawn(TaskKind::BrokerActor, &owner, async move {
            work_until_moved().await;
            report_on_spare.send(()).unwrap();
            recovered.await.unwrap();
            // These polls share their thread with the watchdog, and last for at least ten of its checks.
            let mut polls_on_spare = 0;
            while runtime.ready_runtime().is_some() {
                polls_on_spare += usize::from(has_moved());
                assert!(polls_on_spare < 2_000, "the spare worker keeps working");
                work_for_long();
                let_others_run().await;
            }
            for _ in 0..400 {
                let_others_run().await;
                assert!(!has_moved());
                work_for_long();
            }
            release.send(()).unwrap();
            work_until_moved().await;
        });
        busy.run_disk_io(|| on_spare.recv_timeout(TEST_TIMEOUT).unwrap());
        report_recovered.send(()).unwrap();
        actor.await.unwrap().unwrap();
        load.await.unwrap().unwrap();
    }
}
