//! Weighted fair scheduling of the I/O pool's jobs. Does no I/O.
//!
//! A share is one broker's part of the pool. Every share has a virtual time that advances by its jobs' run time divided
//! by its weight. The share with the lowest virtual time runs next (stride scheduling, Waldspurger and Weihl 1995). An
//! idle share resumes at the current virtual time, so it accumulates no credit.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::env::DeviceId;

/// Thread time charged in advance when a job starts. Without it, many jobs of one share could start before any is
/// charged.
const ESTIMATED_JOB_NANOS: u64 = 100_000;

/// Identifies a share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ShareId(u64);

/// One share's queued jobs and scheduling state.
#[derive(Debug)]
struct ShareQueue<T> {
    weight: u64,
    /// Thread time used in nanoseconds, divided by the weight.
    virtual_time: u64,
    jobs: VecDeque<T>,
    /// Number of the share's jobs that are running.
    running: usize,
    /// The device that the share's jobs use, once it is known.
    device: Option<DeviceId>,
    /// Whether the share's last handle was dropped, so that no more jobs arrive.
    is_closed: bool,
}

/// The queued jobs of all shares.
#[derive(Debug)]
pub(super) struct FairScheduler<T> {
    queues: BTreeMap<ShareId, ShareQueue<T>>,
    /// The shares that have queued jobs, ordered by virtual time.
    ready: BTreeSet<(u64, ShareId)>,
    /// The virtual time of the share that was served last.
    virtual_now: u64,
    last_id: u64,
    /// Number of queued jobs of all shares.
    waiting: usize,
    /// Number of threads in the pool.
    threads: usize,
}

impl<T> FairScheduler<T> {
    pub(super) fn new(threads: usize) -> FairScheduler<T> {
        FairScheduler {
            queues: BTreeMap::new(),
            ready: BTreeSet::new(),
            virtual_now: 0,
            last_id: 0,
            waiting: 0,
            threads,
        }
    }

    pub(super) fn add_share(&mut self, weight: usize) -> ShareId {
        self.last_id += 1;
        let id = ShareId(self.last_id);
        let weight = u64::try_from(weight).unwrap_or(u64::MAX).max(1);
        let (virtual_time, jobs) = (self.virtual_now, VecDeque::new());
        self.queues.insert(id, ShareQueue { weight, virtual_time, jobs, running: 0, device: None, is_closed: false });
        id
    }

    /// Sets the device that the share's jobs use.
    pub(super) fn set_device(&mut self, id: ShareId, device: DeviceId) {
        if let Some(queue) = self.queues.get_mut(&id) {
            queue.device = Some(device);
        }
    }

    /// Closes a share. Its queued jobs still run.
    pub(super) fn close_share(&mut self, id: ShareId) {
        if let Some(queue) = self.queues.get_mut(&id) {
            queue.is_closed = true;
        }
        self.remove_if_done(id);
    }

    pub(super) fn waiting_jobs(&self) -> usize {
        self.waiting
    }

    pub(super) fn push(&mut self, id: ShareId, job: T) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        if queue.jobs.is_empty() {
            queue.virtual_time = queue.virtual_time.max(self.virtual_now);
            self.ready.insert((queue.virtual_time, id));
        }
        queue.jobs.push_back(job);
        self.waiting += 1;
    }

    /// Takes the next job and charges its share an estimate. [`FairScheduler::finish_job`] charges the rest of the
    /// actual time.
    pub(super) fn pop(&mut self) -> Option<(ShareId, T)> {
        let is_eligible =
            |(_, id): &&(u64, ShareId)| self.queues.get(id).is_some_and(|queue| self.may_use_another_thread(queue));
        let (virtual_time, id) = self.ready.iter().find(is_eligible).copied()?;
        let queue = self.queues.get_mut(&id)?;
        let job = queue.jobs.pop_front()?;
        self.waiting -= 1;
        self.virtual_now = self.virtual_now.max(virtual_time);
        queue.running += 1;
        self.charge(id, ESTIMATED_JOB_NANOS);
        Some((id, job))
    }

    /// Returns whether the share may use another thread.
    ///
    /// If other shares exist, one share may not occupy all threads, because jobs cannot be preempted. If other disks
    /// are in use, the shares of one disk may not occupy all threads together, because that disk may hang. A pool of
    /// one or two threads has neither restriction.
    fn may_use_another_thread(&self, queue: &ShareQueue<T>) -> bool {
        let thread_limit = |has_competitors: bool| self.threads - usize::from(has_competitors && self.threads > 2);
        let is_on_other_disk =
            |other: &ShareQueue<T>| queue.device.is_some() && other.device.is_some() && other.device != queue.device;
        let running_on_disk =
            self.queues.values().filter(|other| other.device == queue.device).map(|other| other.running);
        queue.running < thread_limit(self.queues.len() > 1)
            && running_on_disk.sum::<usize>() < thread_limit(self.queues.values().any(is_on_other_disk))
    }

    /// Records that a job of the share has finished after `nanos` of thread time.
    pub(super) fn finish_job(&mut self, id: ShareId, nanos: u64) {
        if let Some(queue) = self.queues.get_mut(&id) {
            queue.running -= 1;
        }
        self.charge(id, nanos.saturating_sub(ESTIMATED_JOB_NANOS));
        self.remove_if_done(id);
    }

    /// Advances the share's virtual time by `nanos` of thread time, divided by its weight.
    fn charge(&mut self, id: ShareId, nanos: u64) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        self.ready.remove(&(queue.virtual_time, id));
        queue.virtual_time = queue.virtual_time.saturating_add(nanos / queue.weight);
        if !queue.jobs.is_empty() {
            self.ready.insert((queue.virtual_time, id));
        }
    }

    fn remove_if_done(&mut self, id: ShareId) {
        let is_done = |queue: &ShareQueue<T>| queue.is_closed && queue.jobs.is_empty() && queue.running == 0;
        if self.queues.get(&id).is_some_and(is_done) {
            self.queues.remove(&id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const JOB_NANOS: u64 = 1_000_000;

    /// Runs `jobs_to_run` jobs on one thread. Each share is given as (weight, number of queued jobs), and `expected` is
    /// the number of jobs that each must have run.
    fn assert_jobs_run_per_share(shares: &[(usize, usize)], jobs_to_run: usize, expected: &[usize]) {
        let mut scheduler = FairScheduler::new(1);
        let ids: Vec<ShareId> = shares.iter().map(|(weight, _)| scheduler.add_share(*weight)).collect();
        for (id, (_, jobs)) in ids.iter().zip(shares) {
            for _ in 0..*jobs {
                scheduler.push(*id, ());
            }
        }
        let mut counts = vec![0; shares.len()];
        for _ in 0..jobs_to_run {
            let (id, ()) = scheduler.pop().unwrap();
            counts[ids.iter().position(|other| *other == id).unwrap()] += 1;
            scheduler.finish_job(id, JOB_NANOS);
        }
        assert_eq!(counts, expected, "{shares:?}");
    }

    #[test]
    fn threads_are_shared_by_weight() {
        assert_jobs_run_per_share(&[(1, 100), (1, 100)], 40, &[20, 20]);
        assert_jobs_run_per_share(&[(3, 100), (1, 100)], 40, &[30, 10]);
        assert_jobs_run_per_share(&[(1, 100), (2, 100), (5, 100)], 80, &[10, 20, 50]);
        // Time that one share does not use goes to the others.
        assert_jobs_run_per_share(&[(5, 2), (1, 100)], 40, &[2, 38]);
    }

    #[test]
    fn idle_share_accumulates_no_credit() {
        let mut scheduler = FairScheduler::new(1);
        let (busy, idle) = (scheduler.add_share(1), scheduler.add_share(1));
        for number in 0..50 {
            scheduler.push(busy, number);
        }
        for _ in 0..30 {
            let (id, _) = scheduler.pop().unwrap();
            scheduler.finish_job(id, JOB_NANOS);
        }
        scheduler.push(idle, 100);
        scheduler.push(idle, 101);
        let order: Vec<i32> = std::iter::from_fn(|| {
            let (id, number) = scheduler.pop()?;
            scheduler.finish_job(id, JOB_NANOS);
            Some(number)
        })
        .take(5)
        .collect();
        assert_eq!(order, [100, 30, 101, 31, 32]);
    }

    #[test]
    fn jobs_are_charged_by_run_time() {
        let mut scheduler = FairScheduler::new(1);
        let (long, short) = (scheduler.add_share(1), scheduler.add_share(1));
        for _ in 0..100 {
            scheduler.push(long, 10 * JOB_NANOS);
            scheduler.push(short, JOB_NANOS);
        }
        let mut counts = [0, 0];
        for _ in 0..44 {
            let (id, nanos) = scheduler.pop().unwrap();
            counts[usize::from(id == short)] += 1;
            scheduler.finish_job(id, nanos);
        }
        assert_eq!(counts, [4, 40]);
    }

    #[test]
    fn one_of_several_shares_cannot_use_all_threads() {
        let mut scheduler = FairScheduler::new(3);
        let busy = scheduler.add_share(1);
        (0..10).for_each(|number| scheduler.push(busy, number));
        let mut start_jobs = || std::iter::from_fn(|| scheduler.pop()).count();
        assert_eq!(start_jobs(), 3);
        let other = scheduler.add_share(1);
        (0..3).for_each(|_| scheduler.finish_job(busy, 1));
        let started = std::iter::from_fn(|| scheduler.pop()).count();
        assert_eq!((started, scheduler.waiting_jobs()), (2, 5));
        scheduler.push(other, 100);
        assert_eq!(scheduler.pop(), Some((other, 100)));
        scheduler.close_share(other);
        assert_eq!(scheduler.queues.len(), 2, "a closed share stays while its last job runs");
        scheduler.finish_job(other, 1);
        assert_eq!(scheduler.queues.len(), 1);
        assert_eq!(scheduler.pop().map(|(id, _)| id), Some(busy), "the remaining share may use the third thread again");
    }

    #[test]
    fn hung_disk_leaves_a_thread_for_other_disks() {
        let mut scheduler = FairScheduler::new(4);
        // The first two shares use disk 1, whose jobs never finish. The third share uses disk 2.
        let ids = [1, 1, 2].map(|disk| {
            let id = scheduler.add_share(1);
            scheduler.set_device(id, DeviceId(disk));
            id
        });
        ids[..2].iter().for_each(|id| (0..5).for_each(|_| scheduler.push(*id, ())));
        assert_eq!(std::iter::from_fn(|| scheduler.pop()).count(), 3);
        scheduler.push(ids[2], ());
        assert_eq!(scheduler.pop(), Some((ids[2], ())));
    }
}
