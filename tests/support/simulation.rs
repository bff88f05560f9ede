//! Runs whole containers, with real sockets and files, on one thread and in simulated time.
//!
//! Time follows the work that has been done, so neither the machine's speed nor its load decides whether a timeout
//! expires, how much periodic work falls into a measurement, or which requests share a turn.
//!
//! | Entry point | For | Work takes | Waiting takes |
//! |---|---|---|---|
//! | [`simulated_test`](crate::simulated_test) | Tests of behavior | Time by the number of polls | A fraction of real time |
//! | [`Simulation::run`] | Measurements of cost | No time | Real time |

use std::cell::Cell;
use std::pin::pin;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use futures_util::FutureExt;
use mqcontainer_env::{Clock, Entropy, Env, IoPool, SystemClock, Tasks, let_others_run};
use tokio::runtime::{Builder, Runtime};

use crate::rng::SeededRng;
use crate::{DEADLINE, LONG_DEADLINE, TestContainer, TestResult};

/// The resolution of tokio's timers.
const TICK: Duration = Duration::from_millis(1);
const WAITING_JOBS_MAX: usize = 4_096;
/// The tasks count as spinning if they are still busy after this many passes without an advance of time.
const PASSES_MAX: usize = 100_000;
/// The speed of the machine in a simulated test, which is about that of a debug build. Without a speed, time would stand
/// still under a load that never pauses.
const POLLS_PER_TICK: u64 = 4;
/// How much faster than real time a test may run. TCP's timers stay real, so a delayed ACK of 40 ms must remain shorter than
/// the product's timeouts on any machine.
const SPEED_UP_MAX: u32 = 20;
/// The time that passes at once while a simulated test is idle. Single ticks would cost more CPU than the containers do.
const IDLE_STEP: Duration = Duration::from_millis(5);

tokio::task_local! {
    static CURRENT: Rc<Simulation>;
}

/// Turns an async function into a test that runs in simulated time: `#[apply(simulated_test!)]`.
///
/// The containers and clients of this crate join the simulation, and tokio's timers follow it. Other code must pass its
/// environment to [`join`], get its time from [`clock::current`](crate::clock::current), and block only within
/// [`blocking`]. `Container::launch` creates an environment of its own, so call [`launch`](crate::launch) instead.
#[macro_export]
macro_rules! simulated_test {
    ($(#[$attribute:meta])* async fn $name:ident() $(-> $result:ty)? $body:block) => {
        $(#[$attribute])*
        #[test]
        fn $name() $(-> $result)? {
            async fn body() $(-> $result)? $body
            $crate::simulation::run_test(body())
        }
    };
}

/// Runs the body of a [`simulated_test`](crate::simulated_test).
pub fn run_test<T>(body: impl Future<Output = T>) -> T {
    let simulation = Rc::new(Simulation::starting_at(SystemClock::new().now_millis()).unwrap());
    let woken = Arc::new(Woken(AtomicBool::new(true)));
    let waker = Waker::from(Arc::clone(&woken));
    // The body is polled outside `block_on`, so that `blocking` can drive the runtime from within it.
    let _context = simulation.runtime.enter();
    CURRENT.sync_scope(Rc::clone(&simulation), || {
        let mut body = pin!(body);
        loop {
            if woken.0.swap(false, Ordering::SeqCst)
                && let Poll::Ready(output) = body.as_mut().poll(&mut Context::from_waker(&waker))
            {
                return output;
            }
            let needs_real_time = false;
            simulation.step(needs_real_time, || woken.0.load(Ordering::SeqCst));
        }
    })
}

/// Puts an environment under the control of the calling test's simulation, if it has one.
pub fn join(env: Env) -> Env {
    match current() {
        Some(simulation) => simulation.adopt(env),
        None => env,
    }
}

/// Runs `work`, which may wait for another process. In a simulated test, the containers keep serving meanwhile, and their
/// time passes no faster than real time.
pub fn blocking<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    let Some(simulation) = current() else { return work() };
    std::thread::scope(|scope| {
        let thread = scope.spawn(work);
        while !thread.is_finished() {
            let needs_real_time = true;
            simulation.step(needs_real_time, || false);
        }
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Fails a simulated test. `what` runs beside the test in real time, so the test's timeouts would overtake it.
#[track_caller]
pub(crate) fn require_real_time(what: &str) {
    assert!(current().is_none(), "{what} needs real time; use #[tokio::test] for this test");
}

/// Returns the simulation of the calling test, if it is a simulated test.
pub(crate) fn current() -> Option<Rc<Simulation>> {
    CURRENT.try_with(Rc::clone).ok()
}

/// Records that the body of a test can continue.
struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::SeqCst);
    }
}

pub struct Simulation {
    runtime: Runtime,
    clock: Arc<SimulatedClock>,
    entropy: Arc<SeededEntropy>,
    pool: IoPool,
    /// While this is set, only one I/O job runs in each tick.
    pub has_slow_disk: Cell<bool>,
    /// The polls of a simulated test for which no tick has passed yet.
    untimed_polls: Cell<u64>,
}

impl Simulation {
    pub fn new() -> TestResult<Simulation> {
        // Work that is aligned to the wall clock must have the same phase in every measurement.
        Simulation::starting_at(SystemClock::new().now_millis() / 60_000 * 60_000)
    }

    fn starting_at(start_millis: i64) -> TestResult<Simulation> {
        let runtime = Builder::new_current_thread().enable_all().start_paused(true).build()?;
        // Real time is never exactly on a tick. If it were, a sleep of zero would end at once instead of at the next one.
        runtime.block_on(tokio::time::advance(TICK / 2));
        Ok(Simulation {
            runtime,
            clock: Arc::new(SimulatedClock { start_millis, elapsed_millis: AtomicU64::new(0) }),
            entropy: Arc::new(SeededEntropy(Mutex::new(SeededRng::new(1)))),
            pool: IoPool::without_threads(WAITING_JOBS_MAX),
            has_slow_disk: Cell::new(false),
            untimed_polls: Cell::new(0),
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

    pub(crate) fn clock(&self) -> Arc<dyn Clock> {
        self.clock.clone()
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
        self.advance(TICK);
    }

    fn advance(&self, duration: Duration) {
        self.clock.elapsed_millis.fetch_add(duration.as_millis() as u64, Ordering::Relaxed);
        self.runtime.block_on(tokio::time::advance(duration));
    }

    /// Runs tasks and I/O jobs until none is ready, and returns whether any was.
    fn run_until_idle(&self) -> bool {
        for pass in 0..PASSES_MAX {
            if !self.run_tasks() && !self.run_jobs() {
                return pass > 0;
            }
        }
        panic!("the tasks do not become idle");
    }

    /// Runs one pass of a simulated test, and lets the time pass that its polls have taken. Time also passes if
    /// neither the containers nor the test have anything to do.
    fn step(&self, needs_real_time: bool, is_test_ready: impl Fn() -> bool) {
        assert!(self.now() < LONG_DEADLINE, "the test has not ended in {LONG_DEADLINE:?} of simulated time");
        let polls_before = Tasks::polls_on_this_thread();
        let has_run_tasks = self.run_tasks();
        let has_run_jobs = self.run_jobs();
        let needs_real_time = needs_real_time || Tasks::waits_for_another_thread();
        let tick = || {
            if needs_real_time {
                std::thread::sleep(TICK);
            }
            self.tick();
        };
        if has_run_tasks || has_run_jobs || is_test_ready() {
            // The test itself counts as one poll.
            let polls = self.untimed_polls.get() + Tasks::polls_on_this_thread() - polls_before + 1;
            self.untimed_polls.set(polls % POLLS_PER_TICK);
            (0..polls / POLLS_PER_TICK).for_each(|_| tick());
        } else if needs_real_time {
            tick();
        } else {
            std::thread::sleep(IDLE_STEP / SPEED_UP_MAX);
            self.advance(IDLE_STEP);
        }
    }

    /// Runs the tasks that are ready, and returns whether any was.
    fn run_tasks(&self) -> bool {
        let polls = Tasks::polls_on_this_thread();
        // The runtime checks its sockets and timers in the first yield, and runs the woken tasks in the second.
        // Unlike `yield_now`, these yields allocate nothing.
        self.runtime.block_on(async {
            let_others_run().await;
            let_others_run().await;
        });
        Tasks::polls_on_this_thread() > polls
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
        self.0.lock().unwrap().next()
    }
}
