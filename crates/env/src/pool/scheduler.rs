//! Weighted fair scheduling of the I/O pool's jobs. Does no I/O.
//!
//! A share is one broker's part of the pool. Every share has a virtual time that advances by its jobs' run time divided
//! by its weight. The share with the lowest virtual time runs next (stride scheduling, Waldspurger and Weihl 1995). An
//! idle share resumes at the current virtual time, so it accumulates no credit.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::DeviceId;

/// Thread time charged in advance when a job starts. Without it, many jobs of one share could start before any is
/// charged.
const ESTIMATED_JOB_NANOS: u64 = 100_000;

/// Identifies a share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ShareId(u64);

/// How long a job can occupy its thread on a healthy disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobLength {
    /// A few reads, writes or fsyncs. A request is often waiting for the result.
    Short,
    /// Seconds or more, as when a job visits the files of thousands of queues.
    Long,
}

/// One share's queued jobs and scheduling state.
#[derive(Debug)]
struct ShareQueue<T> {
    weight: u64,
    /// Thread time used in nanoseconds, divided by the weight.
    virtual_time: u64,
    jobs: VecDeque<(JobLength, T)>,
    /// Number of the share's jobs that are running.
    running: usize,
    /// Number of long jobs among them.
    running_long: usize,
    /// The device that the share's jobs use, once it is known.
    device: Option<DeviceId>,
    /// Whether the share's last handle was dropped, so that no more jobs arrive.
    is_closed: bool,
}

impl<T> ShareQueue<T> {
    /// Subtracts the share from the load of its disk, and forgets a disk without shares.
    fn leave_disk(&self, disks: &mut BTreeMap<Option<DeviceId>, DiskLoad>) {
        let Some(disk) = disks.get_mut(&self.device) else { return };
        disk.share_count -= 1;
        disk.running -= self.running;
        disk.running_long -= self.running_long;
        if disk.share_count == 0 {
            disks.remove(&self.device);
        }
    }
}

/// The shares on one disk, and their running jobs.
#[derive(Debug, Default)]
struct DiskLoad {
    share_count: usize,
    running: usize,
    running_long: usize,
}

/// The queued jobs of all shares.
#[derive(Debug)]
pub(super) struct FairScheduler<T> {
    queues: BTreeMap<ShareId, ShareQueue<T>>,
    /// Sums over `queues`, so that choosing a job does not visit every share. The key `None` covers the shares whose
    /// device is not known yet.
    disks: BTreeMap<Option<DeviceId>, DiskLoad>,
    /// The shares that have queued jobs, ordered by virtual time.
    ready: BTreeSet<(u64, ShareId)>,
    /// Those of `ready` that have a short job. While long jobs must wait, as when all brokers start, no other is visited.
    ready_with_short_job: BTreeSet<(u64, ShareId)>,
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
            disks: BTreeMap::new(),
            ready: BTreeSet::new(),
            ready_with_short_job: BTreeSet::new(),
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
        self.queues.insert(
            id,
            ShareQueue { weight, virtual_time, jobs, running: 0, running_long: 0, device: None, is_closed: false },
        );
        self.disks.entry(None).or_default().share_count += 1;
        id
    }

    /// Sets the weight by which the share's later run time is divided.
    pub(super) fn set_weight(&mut self, id: ShareId, weight: usize) {
        if let Some(queue) = self.queues.get_mut(&id) {
            queue.weight = u64::try_from(weight).unwrap_or(u64::MAX).max(1);
        }
    }

    /// Sets the device that the share's jobs use.
    pub(super) fn set_device(&mut self, id: ShareId, device: DeviceId) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        queue.leave_disk(&mut self.disks);
        queue.device = Some(device);
        let disk = self.disks.entry(queue.device).or_default();
        disk.share_count += 1;
        disk.running += queue.running;
        disk.running_long += queue.running_long;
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

    pub(super) fn push(&mut self, id: ShareId, length: JobLength, job: T) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        if queue.jobs.is_empty() {
            queue.virtual_time = queue.virtual_time.max(self.virtual_now);
            self.ready.insert((queue.virtual_time, id));
        }
        if length == JobLength::Short {
            self.ready_with_short_job.insert((queue.virtual_time, id));
        }
        queue.jobs.push_back((length, job));
        self.waiting += 1;
    }

    /// Takes the next job and charges its share an estimate. [`FairScheduler::finish_job`] charges the rest of the
    /// actual time.
    pub(super) fn pop(&mut self) -> Option<(ShareId, JobLength, T)> {
        let candidates = if self.has_thread_for_long_job() { &self.ready } else { &self.ready_with_short_job };
        let (virtual_time, id, index) = candidates.iter().find_map(|&(virtual_time, id)| {
            Some((virtual_time, id, self.first_startable_job(self.queues.get(&id)?)?))
        })?;
        let queue = self.queues.get_mut(&id)?;
        let (length, job) = queue.jobs.remove(index)?;
        self.waiting -= 1;
        self.virtual_now = self.virtual_now.max(virtual_time);
        queue.running += 1;
        queue.running_long += usize::from(length == JobLength::Long);
        let disk = self.disks.entry(queue.device).or_default();
        disk.running += 1;
        disk.running_long += usize::from(length == JobLength::Long);
        self.charge(id, ESTIMATED_JOB_NANOS);
        Some((id, length, job))
    }

    /// Returns the index of the share's oldest job that may start now. Short jobs overtake a long one that must wait.
    fn first_startable_job(&self, queue: &ShareQueue<T>) -> Option<usize> {
        if !self.may_use_another_thread(queue) {
            return None;
        }
        queue.jobs.iter().position(|(length, _)| *length == JobLength::Short || self.may_start_long_job(queue))
    }

    /// Returns whether the share may use another thread.
    ///
    /// If other shares exist, one share may not occupy all threads, because jobs cannot be preempted. If other disks
    /// are in use, the shares of one disk may not occupy all threads together, because that disk may hang. A pool of
    /// one or two threads has neither restriction.
    fn may_use_another_thread(&self, queue: &ShareQueue<T>) -> bool {
        queue.running < self.thread_limit(self.queues.len() > 1)
            && self.disks.get(&queue.device).map_or(0, |disk| disk.running) < self.disk_thread_limit(queue)
    }

    /// Returns whether the share may start a long job.
    ///
    /// Long jobs of several shares could otherwise occupy every thread, and delay the fsyncs of all brokers for as long
    /// as they run. They leave one of the pool's threads to short jobs, and also one of the threads that their disk may
    /// use. A pool of one or two threads has no such restriction.
    fn may_start_long_job(&self, queue: &ShareQueue<T>) -> bool {
        let on_disk = self.disks.get(&queue.device).map_or(0, |disk| disk.running_long);
        self.has_thread_for_long_job() && (self.threads <= 2 || on_disk < self.disk_thread_limit(queue) - 1)
    }

    /// Returns whether the pool as a whole permits another long job.
    fn has_thread_for_long_job(&self) -> bool {
        self.threads <= 2 || self.disks.values().map(|disk| disk.running_long).sum::<usize>() < self.threads - 1
    }

    /// Returns how many threads a share or a disk may use.
    pub(super) fn thread_limit(&self, has_competitors: bool) -> usize {
        self.threads - usize::from(has_competitors && self.threads > 2)
    }

    /// Returns how many threads the shares on the disk of `queue` may use together.
    fn disk_thread_limit(&self, queue: &ShareQueue<T>) -> usize {
        let is_other_disk = |device: &Option<DeviceId>| device.is_some() && *device != queue.device;
        self.thread_limit(queue.device.is_some() && self.disks.keys().any(is_other_disk))
    }

    /// Records that a job of the share has finished after `nanos` of thread time.
    pub(super) fn finish_job(&mut self, id: ShareId, length: JobLength, nanos: u64) {
        if let Some(queue) = self.queues.get_mut(&id) {
            queue.running -= 1;
            queue.running_long -= usize::from(length == JobLength::Long);
            let disk = self.disks.entry(queue.device).or_default();
            disk.running -= 1;
            disk.running_long -= usize::from(length == JobLength::Long);
        }
        self.charge(id, nanos.saturating_sub(ESTIMATED_JOB_NANOS));
        self.remove_if_done(id);
    }

    /// Advances the share's virtual time by `nanos` of thread time, divided by its weight.
    fn charge(&mut self, id: ShareId, nanos: u64) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        self.ready.remove(&(queue.virtual_time, id));
        self.ready_with_short_job.remove(&(queue.virtual_time, id));
        queue.virtual_time = queue.virtual_time.saturating_add(nanos / queue.weight);
        if !queue.jobs.is_empty() {
            self.ready.insert((queue.virtual_time, id));
        }
        if queue.jobs.iter().any(|(length, _)| *length == JobLength::Short) {
            self.ready_with_short_job.insert((queue.virtual_time, id));
        }
    }

    fn remove_if_done(&mut self, id: ShareId) {
        let is_done = |queue: &ShareQueue<T>| queue.is_closed && queue.jobs.is_empty() && queue.running == 0;
        if self.queues.get(&id).is_some_and(is_done)
            && let Some(queue) = self.queues.remove(&id)
        {
            queue.leave_disk(&mut self.disks);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::JobLength::{Long, Short};
    use super::*;

    const JOB_NANOS: u64 = 1_000_000;

    /// Runs `jobs_to_run` jobs on one thread. Each share is given as (weight, number of queued jobs), and `expected` is
    /// the number of jobs that each must have run.
    fn assert_jobs_run_per_share(shares: &[(usize, usize)], jobs_to_run: usize, expected: &[usize]) {
        let mut scheduler = FairScheduler::new(1);
        let ids: Vec<ShareId> = shares.iter().map(|(weight, _)| scheduler.add_share(*weight)).collect();
        for (id, (_, jobs)) in ids.iter().zip(shares) {
            for _ in 0..*jobs {
                scheduler.push(*id, Short, ());
            }
        }
        let mut counts = vec![0; shares.len()];
        for _ in 0..jobs_to_run {
            let (id, _, ()) = scheduler.pop().unwrap();
            counts[ids.iter().position(|other| *other == id).unwrap()] += 1;
            scheduler.finish_job(id, Short, JOB_NANOS);
        }
        assert_eq!(counts, expected, "{shares:?}");
    }

    #[test]
    fn a_new_weight_applies_to_later_run_time() {
        let mut scheduler = FairScheduler::<()>::new(1);
        let id = scheduler.add_share(1);
        scheduler.charge(id, 100);
        scheduler.set_weight(id, 4);
        scheduler.charge(id, 100);
        assert_eq!(scheduler.queues[&id].virtual_time, 125);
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
            scheduler.push(busy, Short, number);
        }
        for _ in 0..30 {
            let (id, ..) = scheduler.pop().unwrap();
            scheduler.finish_job(id, Short, JOB_NANOS);
        }
        scheduler.push(idle, Short, 100);
        scheduler.push(idle, Short, 101);
        let order: Vec<i32> = std::iter::from_fn(|| {
            let (id, _, number) = scheduler.pop()?;
            scheduler.finish_job(id, Short, JOB_NANOS);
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
            scheduler.push(long, Short, 10 * JOB_NANOS);
            scheduler.push(short, Short, JOB_NANOS);
        }
        let mut counts = [0, 0];
        for _ in 0..44 {
            let (id, _, nanos) = scheduler.pop().unwrap();
            counts[usize::from(id == short)] += 1;
            scheduler.finish_job(id, Short, nanos);
        }
        assert_eq!(counts, [4, 40]);
    }

    #[test]
    fn one_of_several_shares_cannot_use_all_threads() {
        let mut scheduler = FairScheduler::new(3);
        let busy = scheduler.add_share(1);
        (0..10).for_each(|number| scheduler.push(busy, Short, number));
        let mut start_jobs = || std::iter::from_fn(|| scheduler.pop()).count();
        assert_eq!(start_jobs(), 3);
        let other = scheduler.add_share(1);
        (0..3).for_each(|_| scheduler.finish_job(busy, Short, 1));
        let started = std::iter::from_fn(|| scheduler.pop()).count();
        assert_eq!((started, scheduler.waiting_jobs()), (2, 5));
        scheduler.push(other, Short, 100);
        assert_eq!(scheduler.pop(), Some((other, Short, 100)));
        scheduler.close_share(other);
        assert_eq!(scheduler.queues.len(), 2, "a closed share stays while its last job runs");
        scheduler.finish_job(other, Short, 1);
        assert_eq!(scheduler.queues.len(), 1);
        assert_eq!(
            scheduler.pop().map(|(id, ..)| id),
            Some(busy),
            "the remaining share may use the third thread again"
        );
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
        ids[..2].iter().for_each(|id| (0..5).for_each(|_| scheduler.push(*id, Short, ())));
        assert_eq!(std::iter::from_fn(|| scheduler.pop()).count(), 3);
        scheduler.push(ids[2], Short, ());
        assert_eq!(scheduler.pop(), Some((ids[2], Short, ())));
    }

    #[test]
    fn a_disk_counts_running_jobs_that_move_to_it_and_is_forgotten_with_its_last_share() {
        let mut scheduler = FairScheduler::new(4);
        let [first, second, other] = [(); 3].map(|()| scheduler.add_share(1));
        (0..3).for_each(|_| scheduler.push(first, Short, ()));
        assert_eq!(std::iter::from_fn(|| scheduler.pop()).count(), 3);
        for (id, disk) in [(first, 1), (second, 1), (other, 2)] {
            scheduler.set_device(id, DeviceId(disk));
        }
        scheduler.push(second, Short, ());
        assert_eq!(scheduler.pop(), None, "the last thread is kept for the other disk");
        scheduler.close_share(other);
        assert_eq!(scheduler.pop(), Some((second, Short, ())));
    }

    /// Returns a scheduler of four threads with one share for each entry of `disks`. Every share has queued a long job.
    fn with_long_jobs(disks: &[u64]) -> (FairScheduler<()>, Vec<ShareId>) {
        let mut scheduler = FairScheduler::new(4);
        let ids: Vec<ShareId> = disks.iter().map(|_| scheduler.add_share(1)).collect();
        for (id, disk) in ids.iter().zip(disks) {
            scheduler.set_device(*id, DeviceId(*disk));
            scheduler.push(*id, Long, ());
        }
        (scheduler, ids)
    }

    #[test]
    fn long_jobs_leave_a_thread_for_short_jobs_on_any_disk() {
        for disks in [[1, 1, 1, 1], [1, 1, 1, 2], [1, 1, 2, 2], [1, 2, 3, 4]] {
            let (mut scheduler, ids) = with_long_jobs(&disks);
            assert_eq!(std::iter::from_fn(|| scheduler.pop()).count(), 3, "{disks:?}");
            // This includes the share whose long job is still waiting.
            for id in ids {
                scheduler.push(id, Short, ());
                assert_eq!(scheduler.pop(), Some((id, Short, ())), "{disks:?}");
                scheduler.finish_job(id, Short, JOB_NANOS);
            }
        }
    }

    #[test]
    fn a_waiting_long_job_starts_when_another_finishes() {
        let (mut scheduler, ids) = with_long_jobs(&[1; 4]);
        while scheduler.pop().is_some() {}
        scheduler.finish_job(ids[0], Long, JOB_NANOS);
        scheduler.push(ids[0], Long, ());
        assert_eq!(scheduler.pop(), Some((ids[3], Long, ())));
        assert_eq!(scheduler.pop(), None);
    }

    #[test]
    fn long_jobs_on_a_hung_disk_do_not_block_those_on_another() {
        let (mut scheduler, ids) = with_long_jobs(&[1, 1, 1, 1, 2]);
        let started: Vec<ShareId> = std::iter::from_fn(|| scheduler.pop()).map(|(id, ..)| id).collect();
        assert_eq!(started, [ids[0], ids[1], ids[4]]);
    }
}
