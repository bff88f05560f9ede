//! Whose job is next: pure.
//!
//! Every share has a clock that goes on by the thread time its jobs took, divided by its weight; the job of the share whose clock is behind
//! all others is next (stride scheduling, Waldspurger and Weihl 1995). A share that was idle begins where the others are: it has saved up
//! nothing.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::env::DeviceId;

/// Nanoseconds of thread time that a job is thought to take until it has run; so many jobs of one share do not begin at one time because none
/// was charged yet.
const GUESS_NANOS: u64 = 100_000;

/// Which share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ShareId(u64);

#[derive(Debug)]
struct Queue<T> {
    weight: u64,
    /// Its clock: nanoseconds divided by the weight.
    clock: u64,
    jobs: VecDeque<T>,
    running: usize,
    /// Where its jobs read and write, once that is known.
    disk: Option<DeviceId>,
    /// Nobody hands in jobs any more.
    left: bool,
}

/// Jobs that wait, by share.
#[derive(Debug)]
pub(super) struct Fair<T> {
    queues: BTreeMap<ShareId, Queue<T>>,
    /// Those with jobs, by their clocks.
    ready: BTreeSet<(u64, ShareId)>,
    /// The clock of the share that was served last.
    now: u64,
    joined: u64,
    waiting: usize,
    threads: usize,
}

impl<T> Fair<T> {
    pub(super) fn new(threads: usize) -> Fair<T> {
        Fair { queues: BTreeMap::new(), ready: BTreeSet::new(), now: 0, joined: 0, waiting: 0, threads }
    }

    pub(super) fn join(&mut self, weight: usize) -> ShareId {
        self.joined += 1;
        let id = ShareId(self.joined);
        let weight = u64::try_from(weight).unwrap_or(u64::MAX).max(1);
        let (clock, jobs) = (self.now, VecDeque::new());
        self.queues.insert(id, Queue { weight, clock, jobs, running: 0, disk: None, left: false });
        id
    }

    /// Its jobs are for this disk.
    pub(super) fn settle(&mut self, id: ShareId, disk: DeviceId) {
        if let Some(queue) = self.queues.get_mut(&id) {
            queue.disk = Some(disk);
        }
    }

    /// Its last jobs are still run.
    pub(super) fn leave(&mut self, id: ShareId) {
        if let Some(queue) = self.queues.get_mut(&id) {
            queue.left = true;
        }
        self.forget_if_done(id);
    }

    pub(super) fn waiting(&self) -> usize {
        self.waiting
    }

    pub(super) fn push(&mut self, id: ShareId, job: T) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        if queue.jobs.is_empty() {
            queue.clock = queue.clock.max(self.now);
            self.ready.insert((queue.clock, id));
        }
        queue.jobs.push_back(job);
        self.waiting += 1;
    }

    /// The next job. Its share is charged a guess, and the truth by [`Fair::ran`].
    pub(super) fn pop(&mut self) -> Option<(ShareId, T)> {
        let may = |(_, id): &&(u64, ShareId)| self.queues.get(id).is_some_and(|queue| self.leaves_a_thread(queue));
        let (clock, id) = self.ready.iter().find(may).copied()?;
        let queue = self.queues.get_mut(&id)?;
        let job = queue.jobs.pop_front()?;
        self.waiting -= 1;
        self.now = self.now.max(clock);
        queue.running += 1;
        self.charge(id, GUESS_NANOS);
        Some((id, job))
    }

    /// Beside others no share may have all threads: a job cannot be interrupted, and theirs would wait for one to end. Nor may all shares of a
    /// disk beside those of another one: it may hang. Of one or two threads none is set aside.
    fn leaves_a_thread(&self, queue: &Queue<T>) -> bool {
        let most = |is_beside: bool| self.threads - usize::from(is_beside && self.threads > 2);
        let is_beside = |other: &Queue<T>| queue.disk.is_some() && other.disk.is_some() && other.disk != queue.disk;
        let of_disk = self.queues.values().filter(|other| other.disk == queue.disk).map(|other| other.running);
        queue.running < most(self.queues.len() > 1)
            && of_disk.sum::<usize>() < most(self.queues.values().any(is_beside))
    }

    /// A job has run for so long.
    pub(super) fn ran(&mut self, id: ShareId, nanos: u64) {
        if let Some(queue) = self.queues.get_mut(&id) {
            queue.running -= 1;
        }
        self.charge(id, nanos.saturating_sub(GUESS_NANOS));
        self.forget_if_done(id);
    }

    fn charge(&mut self, id: ShareId, nanos: u64) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        self.ready.remove(&(queue.clock, id));
        queue.clock = queue.clock.saturating_add(nanos / queue.weight);
        if !queue.jobs.is_empty() {
            self.ready.insert((queue.clock, id));
        }
    }

    fn forget_if_done(&mut self, id: ShareId) {
        let is_done = |queue: &Queue<T>| queue.left && queue.jobs.is_empty() && queue.running == 0;
        if self.queues.get(&id).is_some_and(is_done) {
            self.queues.remove(&id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const JOB_NANOS: u64 = 1_000_000;

    /// Shares with these weights and so many jobs each, on one thread: how many jobs of each were among the first `ran`.
    fn check(shares: &[(usize, usize)], ran: usize, expected: &[usize]) {
        let mut fair = Fair::new(1);
        let ids: Vec<ShareId> = shares.iter().map(|(weight, _)| fair.join(*weight)).collect();
        for (id, (_, jobs)) in ids.iter().zip(shares) {
            for _ in 0..*jobs {
                fair.push(*id, ());
            }
        }
        let mut counts = vec![0; shares.len()];
        for _ in 0..ran {
            let (id, ()) = fair.pop().unwrap();
            counts[ids.iter().position(|other| *other == id).unwrap()] += 1;
            fair.ran(id, JOB_NANOS);
        }
        assert_eq!(counts, expected, "{shares:?}");
    }

    #[test]
    fn threads_are_shared_by_weight() {
        check(&[(1, 100), (1, 100)], 40, &[20, 20]);
        check(&[(3, 100), (1, 100)], 40, &[30, 10]);
        check(&[(1, 100), (2, 100), (5, 100)], 80, &[10, 20, 50]);
        // What one does not want the others have.
        check(&[(5, 2), (1, 100)], 40, &[2, 38]);
    }

    #[test]
    fn a_share_that_was_idle_has_saved_nothing_and_waits_for_one_job() {
        let mut fair = Fair::new(1);
        let (hog, quiet) = (fair.join(1), fair.join(1));
        for number in 0..50 {
            fair.push(hog, number);
        }
        for _ in 0..30 {
            let (id, _) = fair.pop().unwrap();
            fair.ran(id, JOB_NANOS);
        }
        fair.push(quiet, 100);
        fair.push(quiet, 101);
        let order: Vec<i32> = std::iter::from_fn(|| {
            let (id, number) = fair.pop()?;
            fair.ran(id, JOB_NANOS);
            Some(number)
        })
        .take(5)
        .collect();
        assert_eq!(order, [100, 30, 101, 31, 32]);
    }

    #[test]
    fn long_jobs_count_for_what_they_take() {
        let mut fair = Fair::new(1);
        let (long, short) = (fair.join(1), fair.join(1));
        for _ in 0..100 {
            fair.push(long, 10 * JOB_NANOS);
            fair.push(short, JOB_NANOS);
        }
        let mut counts = [0, 0];
        for _ in 0..44 {
            let (id, nanos) = fair.pop().unwrap();
            counts[usize::from(id == short)] += 1;
            fair.ran(id, nanos);
        }
        assert_eq!(counts, [4, 40]);
    }

    #[test]
    fn beside_others_nobody_has_all_threads() {
        let mut fair = Fair::new(3);
        let hog = fair.join(1);
        (0..10).for_each(|number| fair.push(hog, number));
        let mut begun = || std::iter::from_fn(|| fair.pop()).count();
        assert_eq!(begun(), 3);
        let other = fair.join(1);
        (0..3).for_each(|_| fair.ran(hog, 1));
        let begun = std::iter::from_fn(|| fair.pop()).count();
        assert_eq!((begun, fair.waiting()), (2, 5));
        fair.push(other, 100);
        assert_eq!(fair.pop(), Some((other, 100)));
        fair.leave(other);
        assert_eq!(fair.queues.len(), 2, "its last job runs");
        fair.ran(other, 1);
        assert_eq!(fair.queues.len(), 1);
        assert_eq!(fair.pop().map(|(id, _)| id), Some(hog), "the third thread is its again");
    }

    #[test]
    fn a_disk_that_hangs_leaves_a_thread_to_another_one() {
        let mut fair = Fair::new(4);
        let ids = [1, 1, 2].map(|disk| {
            let id = fair.join(1);
            fair.settle(id, DeviceId(disk));
            id
        });
        ids[..2].iter().for_each(|id| (0..5).for_each(|_| fair.push(*id, ())));
        assert_eq!(std::iter::from_fn(|| fair.pop()).count(), 3);
        fair.push(ids[2], ());
        assert_eq!(fair.pop(), Some((ids[2], ())));
    }
}
