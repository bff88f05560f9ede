//! Runs whole containers, with real sockets and files, on one thread and in simulated time.
//!
//! Time advances only when no task and no I/O job can run. Work therefore takes no time, and neither the machine's
//! speed nor its load decides how much periodic work falls into a measurement, or which requests share a turn.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use mqcontainer::env::{Clock, Entropy, Env, IoPool, SystemClock, Tasks, let_others_run};
use parking_lot::Mutex;
use tokio::runtime::{Builder, Runtime};

use crate::support::rng::SeededRng;
use crate::support::{DEADLINE, TestContainer, TestResult};

/// The resolution of tokio's timers.
const TICK: Duration = Duration::from_millis(1);
const WAITING_JOBS_MAX: usize = 4_096;
/// The tasks count as spinning if they are still busy after this many passes without an advance of time.
const PASSES_MAX: usize = 100_000;

pub struct Simulation {
    runtime: Runtime,
    clock: Arc<SimulatedClock>,
    entropy: Arc<SeededEntropy>,
    pool: IoPool,
    /// While this is set, only one I/O job runs in each tick.
    pub has_slow_disk: Cell<bool>,
}

impl Simulation {
    pub fn new() -> TestResult<Simulation> {
        let runtime = Builder::new_current_thread().enable_all().start_paused(true).build()?;
        // Real time is never exactly on a tick. If it were, a sleep of zero would end at once instead of at the next one.
        runtime.block_on(tokio::time::advance(TICK / 2));
        // Work that is aligned to the wall clock must have the same phase in every run.
        let start_millis = SystemClock::new().now_millis() / 60_000 * 60_000;
        Ok(Simulation {
            runtime,
            clock: Arc::new(SimulatedClock { start_millis, elapsed_millis: AtomicU64::new(0) }),
            entropy: Arc::new(SeededEntropy(Mutex::new(SeededRng::new(1)))),
            pool: IoPool::without_threads(WAITING_JOBS_MAX),
            has_slow_disk: Cell::new(false),
        })
    }

    /// Puts a container's environment under the control of this simulation.
    pub fn adopt(&self, env: Env) -> Env {
        Env {
            clock: self.clock.clone(),
            entropy: self.entropy.clone(),
            pool: self.pool.clone(),
            tasks: Tasks::new(),
            ..env
        }
    }

    /// Like `TestContainer::start`. It must be awaited within [`Simulation::run`].
    pub async fn start_container(&self, brokers: &str) -> TestResult<TestContainer> {
        TestContainer::start_in(tempfile::tempdir()?, brokers, |env| self.adopt(env)).await
    }

    pub fn now(&self) -> Duration {
        self.clock.monotonic()
    }

    pub fn waiting_jobs(&self) -> usize {
        self.pool.waiting_jobs()
    }

    pub fn completed_jobs(&self) -> u64 {
        self.pool.completed_jobs()
    }

    /// Runs `future` to its end. Whenever it waits, the containers finish all their work before it continues.
    pub fn run<T>(&self, future: impl Future<Output = T>) -> T {
        let mut future = Box::pin(future);
        let deadline = self.now() + DEADLINE;
        loop {
            if let Some(output) = self.runtime.block_on(async { future.as_mut().now_or_never() }) {
                return output;
            }
            if !self.run_until_idle() {
                assert!(self.now() < deadline, "the test has waited for {DEADLINE:?} of simulated time");
                // The future may be waiting for the kernel or another thread, which its timeouts must not overtake.
                std::thread::sleep(TICK);
                self.tick();
            }
        }
    }

    pub fn run_for(&self, duration: Duration) {
        let end = self.now() + duration;
        self.run_until_idle();
        while self.now() < end {
            self.tick();
            self.run_until_idle();
        }
    }

    fn tick(&self) {
        if self.has_slow_disk.get() {
            self.pool.run_next_job();
        }
        self.clock.elapsed_millis.fetch_add(1, Ordering::Relaxed);
        self.runtime.block_on(tokio::time::advance(TICK));
    }

    /// Runs tasks and I/O jobs until none is ready, and returns whether any was.
    fn run_until_idle(&self) -> bool {
        for pass in 0..PASSES_MAX {
            let polls = Tasks::polls_on_this_thread();
            // The runtime checks its sockets and timers in the first yield, and runs the woken tasks in the second.
            // Unlike `yield_now`, these yields allocate nothing.
            self.runtime.block_on(async {
                let_others_run().await;
                let_others_run().await;
            });
            if Tasks::polls_on_this_thread() == polls && !self.run_jobs() {
                return pass > 0;
            }
        }
        panic!("the tasks do not become idle");
    }

    /// Runs all waiting I/O jobs unless the disk is slow, and returns whether any ran.
    fn run_jobs(&self) -> bool {
        let completed = self.completed_jobs();
        while !self.has_slow_disk.get() && self.pool.run_next_job() {}
        self.completed_jobs() > completed
    }
}

struct SimulatedClock {
    start_millis: i64,
    elapsed_millis: AtomicU64,
}

impl Clock for SimulatedClock {
    fn now_millis(&self) -> i64 {
        self.start_millis + self.elapsed_millis.load(Ordering::Relaxed) as i64
    }

    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.elapsed_millis.load(Ordering::Relaxed))
    }
}

struct SeededEntropy(Mutex<SeededRng>);

impl Entropy for SeededEntropy {
    fn next_u64(&self) -> u64 {
        self.0.lock().next()
    }
}
