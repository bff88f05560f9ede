//! The shared pool of I/O threads: a fixed number for the whole container, whatever the number of brokers.
//!
//! ```text
//! broker a --share a--> its jobs --\                         /-- thread 1
//! broker b --share b--> its jobs ---> fair: by weight, by ---+-- thread 2
//! broker c --share c--> its jobs --/  the time jobs took     \-- ...
//! ```
//!
//! A share bounds how many jobs of one broker wait or run at a time. Which job is next is decided by weight and by the thread time that
//! each share has had (`fair.rs`), and beside others neither a share nor a disk has all threads: one broker's cold reads hold up a neighbour's
//! sync for no longer than one job takes, and a disk that hangs only its own brokers. Syncs of several brokers that wait for a thread are
//! served by one (`device.rs`).

mod device;
mod scheduler;

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Instant;

use crossbeam_channel::{Receiver, Sender, bounded};

use device::Devices;
use scheduler::{FairScheduler, ShareId};

pub use device::Device;

use super::Disk;

/// Work for a thread of the pool.
pub type Job = Box<dyn FnOnce() + Send>;

/// A job with its place in its share; the place is given back when the job has run, panicked or been dropped.
struct QueuedJob {
    job: Job,
    /// `None` when the job itself holds it.
    permit: Option<JobPermit>,
}

/// Jobs that wait for a thread, and how to wake one.
struct Queue {
    scheduler: Mutex<FairScheduler<QueuedJob>>,
    limit: usize,
    /// One for each job handed in. A thread that finds nothing to take for it waits for the next.
    wake: Sender<()>,
    /// Threads that run a job now.
    running: AtomicUsize,
    /// Jobs that have run.
    completed: AtomicU64,
}

impl Queue {
    fn scheduler(&self) -> MutexGuard<'_, FairScheduler<QueuedJob>> {
        self.scheduler.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn run(&self, (share, work): (ShareId, QueuedJob)) {
        let started_at = now();
        self.running.fetch_add(1, Ordering::Relaxed);
        // A panic in a job must not cost the container a thread; whoever waits for the job sees its answer channel closed and fails
        // its own broker.
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work.job));
        self.running.fetch_sub(1, Ordering::Relaxed);
        self.completed.fetch_add(1, Ordering::Relaxed);
        if outcome.is_err() {
            tracing::error!("a job of the i/o pool panicked");
        }
        let nanos = u64::try_from(started_at.elapsed().as_nanos()).unwrap_or(u64::MAX);
        self.scheduler().finish_job(share, nanos);
        drop(work.permit);
    }
}

#[expect(clippy::disallowed_methods, reason = "this is env: how long a job had a thread, which nobody outside sees")]
fn now() -> Instant {
    Instant::now()
}

/// The pool; a clone is another handle on the same threads. They end when the last handle and the last share are dropped.
#[derive(Clone)]
pub struct IoPool {
    queue: Arc<Queue>,
    devices: Arc<Devices>,
}

/// A job was not taken because the queue or the share is full.
#[derive(Debug, thiserror::Error)]
#[error("the I/O pool is full: {waiting} jobs of this broker wait or run, {limit} may")]
pub struct PoolFull {
    /// Jobs of the share that wait or run.
    pub waiting: usize,
    /// Its limit.
    pub limit: usize,
}

/// A job that was not taken, to be submitted again.
pub struct RejectedJob {
    /// Why.
    pub full: PoolFull,
    /// The job.
    pub job: Job,
}

/// One broker's part of the pool.
#[derive(Clone)]
pub struct PoolShare {
    registration: Arc<ShareRegistration>,
    in_flight: Arc<AtomicUsize>,
    limit: usize,
}

/// The share's name in the queue, given back with its last handle.
struct ShareRegistration {
    queue: Arc<Queue>,
    id: ShareId,
}

impl Drop for ShareRegistration {
    fn drop(&mut self) {
        self.queue.scheduler().close_share(self.id);
    }
}

impl IoPool {
    /// Starts `threads` threads named `io-0`, `io-1`, ... for at most `queue_limit` jobs that wait.
    ///
    /// # Errors
    /// The kernel's, when a thread cannot be started.
    pub fn start(threads: usize, queue_limit: usize) -> io::Result<IoPool> {
        let (threads, limit) = (threads.max(1), queue_limit.max(1));
        let (wake, woken) = bounded::<()>(limit);
        let (scheduler, running) = (Mutex::new(FairScheduler::new(threads)), AtomicUsize::new(0));
        let queue = Arc::new(Queue { scheduler, limit, wake, running, completed: AtomicU64::new(0) });
        for number in 0..threads {
            let (queue, woken) = (Arc::downgrade(&queue), woken.clone());
            thread::Builder::new().name(format!("io-{number}")).spawn(move || run_worker(&queue, &woken))?;
        }
        Ok(IoPool { queue, devices: Arc::default() })
    }

    /// A share of this weight that has at most `limit` jobs waiting or running.
    #[must_use]
    pub fn share(&self, weight: usize, limit: usize) -> PoolShare {
        let id = self.queue.scheduler().add_share(weight);
        PoolShare {
            registration: Arc::new(ShareRegistration { queue: Arc::clone(&self.queue), id }),
            in_flight: Arc::default(),
            limit: limit.max(1),
        }
    }

    /// The device of a path, whose syncs all shares of the pool have in common.
    ///
    /// # Errors
    /// The kernel's, when the path cannot be opened.
    pub fn device(&self, disk: &dyn Disk, path: &Path) -> io::Result<Arc<Device>> {
        self.devices.open(disk, path)
    }

    /// Syncs of devices until now. One may have served several brokers.
    #[must_use]
    pub fn sync_count(&self) -> u64 {
        self.devices.sync_count()
    }

    /// Threads that run a job now.
    #[must_use]
    pub fn running(&self) -> usize {
        self.queue.running.load(Ordering::Relaxed)
    }

    /// Jobs that have run until now: while this grows, some disk works.
    #[must_use]
    pub fn completed_jobs(&self) -> u64 {
        self.queue.completed.load(Ordering::Relaxed)
    }

    /// Jobs that wait for a thread.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.queue.scheduler().waiting()
    }
}

/// One thread. It keeps the queue alive only while it runs a job.
fn run_worker(queue: &std::sync::Weak<Queue>, woken: &Receiver<()>) {
    while woken.recv().is_ok() {
        let Some(queue) = queue.upgrade() else { return };
        // Also what could not be taken when it was handed in, because its share had all the threads it may have.
        loop {
            let next = queue.scheduler().pop();
            let Some(next) = next else { break };
            queue.run(next);
        }
    }
}

impl PoolShare {
    /// Hands a job to the pool.
    ///
    /// # Errors
    /// [`RejectedJob`] with the job when the share's limit or the queue's is reached; it may be submitted again later.
    pub fn submit(&self, job: Job) -> Result<(), RejectedJob> {
        match self.try_acquire() {
            Ok(permit) => self.enqueue(QueuedJob { job, permit: Some(permit) }),
            Err(full) => Err(RejectedJob { full, job }),
        }
    }

    fn try_acquire(&self) -> Result<JobPermit, PoolFull> {
        let waiting = self.in_flight.fetch_add(1, Ordering::AcqRel);
        let permit = JobPermit(Arc::clone(&self.in_flight));
        if waiting >= self.limit { Err(PoolFull { waiting, limit: self.limit }) } else { Ok(permit) }
    }

    fn enqueue(&self, work: QueuedJob) -> Result<(), RejectedJob> {
        let queue = &self.registration.queue;
        {
            let mut scheduler = queue.scheduler();
            if scheduler.waiting() >= queue.limit {
                let full = PoolFull { waiting: self.in_flight(), limit: self.limit };
                return Err(RejectedJob { full, job: work.job });
            }
            scheduler.push(self.registration.id, work);
        }
        // Full: as many threads as there are will look anyway.
        let _full = queue.wake.try_send(());
        Ok(())
    }

    /// Runs a job on the pool and waits for its result.
    ///
    /// # Errors
    /// [`PoolFull`] as with [`PoolShare::submit`]; also when the job panicked.
    pub async fn run<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> Result<T, PoolFull> {
        let (sender, result) = tokio::sync::oneshot::channel();
        let permit = self.try_acquire()?;
        let job = Box::new(move || {
            let outcome = job();
            // Before the answer: who has it may hand in the next job at once and must find the place free.
            drop(permit);
            // The caller may have gone; then nobody wants the result.
            let _unwanted = sender.send(outcome);
        });
        self.enqueue(QueuedJob { job, permit: None }).map_err(|refused| refused.full)?;
        result.await.map_err(|_| PoolFull { waiting: 0, limit: self.limit })
    }

    /// From now on its jobs are for this disk. Should that hang, it leaves threads to others.
    pub fn set_device(&self, device: &Device) {
        self.registration.queue.scheduler().set_device(self.registration.id, device.id);
    }

    /// Jobs of this share that wait or run.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.in_flight.load(Ordering::Acquire)
    }
}

/// Gives the place in the share back, also when the job panics or is dropped unrun.
struct JobPermit(Arc<AtomicUsize>);

impl Drop for JobPermit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Never a measure of speed.
    const TEST_TIMEOUT: Duration = Duration::from_secs(60);

    #[test]
    fn blocked_share_does_not_starve_another() {
        let pool = IoPool::start(3, 100).unwrap();
        let (hog, neighbour) = (pool.share(1, 50), pool.share(1, 50));
        let (release, blocked) = bounded::<()>(0);
        for _ in 0..50 {
            let blocked = blocked.clone();
            assert!(hog.submit(Box::new(move || while blocked.recv().is_ok() {})).is_ok());
        }
        assert!(hog.submit(Box::new(|| {})).is_err_and(|refused| refused.full.limit == 50));
        let (done, ended) = bounded(1);
        assert!(neighbour.submit(Box::new(move || done.send(()).unwrap())).is_ok());
        assert_eq!(ended.recv_timeout(TEST_TIMEOUT), Ok(()));
        drop(release);
        let (done, ended) = bounded(1);
        drop(blocked);
        assert!(neighbour.submit(Box::new(move || done.send(()).unwrap())).is_ok());
        assert_eq!(ended.recv_timeout(TEST_TIMEOUT), Ok(()));
    }

    #[test]
    fn panicking_job_releases_its_thread_and_permit() {
        let pool = IoPool::start(1, 10).unwrap();
        let share = pool.share(1, 1);
        let (done, ended) = bounded(1);
        assert!(share.submit(Box::new(|| panic!("as a test wants"))).is_ok());
        let mut job: Job = Box::new(move || done.send(()).unwrap());
        while let Err(refused) = share.submit(job) {
            job = refused.job;
            thread::yield_now();
        }
        assert_eq!(ended.recv_timeout(TEST_TIMEOUT), Ok(()));
    }
}
