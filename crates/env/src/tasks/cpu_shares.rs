//! Weighted fair sharing of the runtime's threads between brokers.
//!
//! The runtime does not preempt tasks and runs them in wakeup order, so a broker would get CPU time in proportion to
//! its number of busy connections. To prevent that, each broker's tasks are charged to one account, its *share*. As in
//! the I/O pool (`pool/scheduler.rs`), a share's *virtual time* is its tasks' run time divided by its weight. A share
//! with a higher virtual time is *ahead*: it has had more CPU time for its weight. While it is too far ahead of a share
//! with waiting tasks, its own tasks are deferred to the end of the run queue.
//!
//! Only *busy* shares, which have recently used more than a twentieth of a thread, are compared in this way. The others
//! are *quiet*: their tasks run in wakeup order, and busy shares give way to them. The cost of a poll therefore does not
//! depend on the number of brokers, and every deferral ends, because a share that does not run becomes quiet.

use std::sync::atomic::{AtomicBool, AtomicIsize, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use parking_lot::RwLock;

use super::cpu_usage::CpuUsage;
use super::saturation::Saturation;

/// How far a share's virtual time may be ahead of that of a share with waiting tasks. This is roughly the longest that
/// another broker's task waits for a thread, not counting the time until the running tasks yield.
const LEAD_MAX_NANOS: u64 = 500_000;
/// Maximum credit that a lightly loaded share can save up, that is, how far it may be behind the shares with waiting
/// tasks. The value exceeds [`LEAD_MAX_NANOS`], so that the busy shares give way as soon as one of its tasks wakes up.
const CREDIT_MAX_NANOS: u64 = 1_000_000;
/// Maximum debt that a share can run up, that is, how far it may get ahead by running while the others are idle. Any
/// excess is discarded, so that the share is not held back for long afterwards.
const DEBT_MAX_NANOS: u64 = 10_000_000;
/// Maximum time charged for one poll of a task. If a poll takes longer, the kernel has probably descheduled its thread.
const POLL_CHARGE_MAX_NANOS: u64 = 500_000;
/// How often a share compares its virtual time with the others'.
const CHECK_INTERVAL_NANOS: u64 = 100_000;
/// The time that must pass to pay for one nanosecond of run time. A share that runs more than that becomes busy.
const RUN_TIME_PRICE: u64 = 20;
/// The unpaid time above which a share is busy. It lets a quiet share run for [`LEAD_MAX_NANOS`] at once.
const UNPAID_QUIET_MAX_NANOS: u64 = LEAD_MAX_NANOS * RUN_TIME_PRICE;
/// How long a share stays busy without running, and so the longest time for which all its tasks are deferred.
const BUSY_MAX_NANOS: u64 = 20_000_000;

/// All shares of one runtime.
#[derive(Debug, Default)]
pub(super) struct CpuShares {
    /// The busy and the saturated shares. One that is neither any more is removed when the next is added.
    busy: RwLock<Vec<Weak<CpuShare>>>,
    /// The number of shares. It is read on every poll, so it is kept outside the lock.
    count: AtomicUsize,
    /// The number of shares with waiting tasks, whether busy or quiet.
    waiting_shares: AtomicIsize,
    /// The number of urgent tasks (`fair_task.rs`) that were woken and have not run since.
    waiting_urgent_tasks: AtomicIsize,
}

/// The CPU share of one broker's tasks.
#[derive(Debug)]
pub(super) struct CpuShare {
    shares: Arc<CpuShares>,
    weight: AtomicU64,
    /// The total run time of the share's tasks in nanoseconds, divided by the weight.
    virtual_time: AtomicU64,
    /// Number of tasks that were woken and have not run since.
    waiting: AtomicUsize,
    /// The monotonic time in nanoseconds at which the virtual times are next compared.
    next_check_at: AtomicU64,
    /// The monotonic time in nanoseconds at which the share's run time is paid for.
    paid_at: AtomicU64,
    /// Whether the share is in [`CpuShares::busy`]. It changes only under that lock.
    is_listed: AtomicBool,
    saturation: Saturation,
    pub(super) usage: Arc<CpuUsage>,
}

impl CpuShares {
    pub(super) fn add_share(self: &Arc<CpuShares>, weight: usize) -> Arc<CpuShare> {
        let share = Arc::new(CpuShare {
            shares: Arc::clone(self),
            weight: AtomicU64::new(1),
            virtual_time: AtomicU64::new(0),
            waiting: AtomicUsize::new(0),
            next_check_at: AtomicU64::new(0),
            paid_at: AtomicU64::new(0),
            is_listed: AtomicBool::new(false),
            saturation: Saturation::default(),
            usage: Arc::default(),
        });
        share.set_weight(weight);
        self.count.fetch_add(1, Relaxed);
        share
    }

    pub(super) fn add_waiting_urgent_task(&self) {
        self.waiting_urgent_tasks.fetch_add(1, Relaxed);
    }

    pub(super) fn remove_waiting_urgent_task(&self) {
        self.waiting_urgent_tasks.fetch_sub(1, Relaxed);
    }

    /// Adds a share to the busy ones. A starved thread may hold the lock, in which case the share's next poll tries again.
    fn list_as_busy(&self, share: &Arc<CpuShare>, now: u64) {
        let Some(mut busy) = self.busy.try_write() else { return };
        busy.retain(|other| {
            let Some(other) = other.upgrade() else { return false };
            let stays = other.is_busy(now) || other.is_saturated();
            other.is_listed.store(stays, Relaxed);
            stays
        });
        if !share.is_listed.swap(true, Relaxed) {
            busy.push(Arc::downgrade(share));
        }
    }

    /// Returns whether the tasks of any share belong on the second runtime, or false while a share is being listed.
    /// The caller rescues starved threads, so it must not wait for a lock that one of them may hold.
    pub(super) fn has_saturated(&self) -> bool {
        let Some(busy) = self.busy.try_read() else { return false };
        busy.iter().filter_map(Weak::upgrade).any(|share| share.is_saturated())
    }

    /// Returns the most urgent of the other shares that have waiting tasks, or `None` while a share is being listed.
    fn competitor_of(&self, share: &CpuShare, now: u64) -> Option<Competitor> {
        let mut waiting = self.waiting_shares.load(Relaxed) - isize::from(share.has_waiting());
        if waiting <= 0 {
            return None;
        }
        let mut virtual_time = u64::MAX;
        for other in self.busy.try_read()?.iter().filter_map(Weak::upgrade) {
            if !std::ptr::eq(&raw const *other, share) && other.has_waiting() && other.is_busy(now) {
                waiting -= 1;
                virtual_time = virtual_time.min(other.virtual_time.load(Relaxed));
            }
        }
        Some(if waiting > 0 { Competitor::Quiet } else { Competitor::Busy { virtual_time } })
    }
}

/// A share whose tasks wait for a thread.
enum Competitor {
    Quiet,
    Busy { virtual_time: u64 },
}

impl CpuShare {
    /// Sets the weight by which later run time is divided.
    pub(super) fn set_weight(&self, weight: usize) {
        self.weight.store(u64::try_from(weight).unwrap_or(u64::MAX).max(1), Relaxed);
    }

    /// Records that a task of this share was woken.
    pub(super) fn add_waiting(&self) {
        if self.waiting.fetch_add(1, Relaxed) == 0 {
            self.shares.waiting_shares.fetch_add(1, Relaxed);
        }
    }

    /// Records that a woken task has started running or was dropped.
    pub(super) fn remove_waiting(&self) {
        if self.waiting.fetch_sub(1, Relaxed) == 1 {
            self.shares.waiting_shares.fetch_sub(1, Relaxed);
        }
    }

    /// Returns whether one of the share's tasks waits for a thread.
    pub(super) fn has_waiting(&self) -> bool {
        self.waiting.load(Relaxed) > 0
    }

    /// Returns whether an urgent task of the same process waits for a thread.
    pub(super) fn is_urgent_task_waiting(&self) -> bool {
        self.shares.waiting_urgent_tasks.load(Relaxed) > 0
    }

    /// Returns whether this is the only share.
    pub(super) fn is_alone(&self) -> bool {
        self.shares.count.load(Relaxed) == 1
    }

    /// Decides whether a task may run at `now`, the monotonic time in nanoseconds. If not, the task must retry after
    /// the other tasks in its thread's queue. This method also clamps the share's virtual time to the credit and debt
    /// limits, and schedules the next comparison.
    pub(super) fn try_admit_task(&self, now: u64) -> bool {
        if now < self.next_check_at.load(Relaxed) || !self.is_busy(now) {
            return true;
        }
        match self.shares.competitor_of(self, now) {
            None => {}
            Some(Competitor::Quiet) => return false,
            Some(Competitor::Busy { virtual_time: lowest }) => {
                let virtual_time = self.virtual_time.load(Relaxed);
                let clamped = virtual_time.clamp(lowest.saturating_sub(CREDIT_MAX_NANOS), lowest + DEBT_MAX_NANOS);
                if clamped != virtual_time {
                    // This may overwrite a concurrent charge, which is acceptable.
                    self.virtual_time.store(clamped, Relaxed);
                }
                if clamped > lowest + LEAD_MAX_NANOS {
                    return false;
                }
            }
        }
        self.next_check_at.store(now + CHECK_INTERVAL_NANOS, Relaxed);
        true
    }

    /// Charges the share for a poll that began at the monotonic time `started_at` and ran for `nanos`.
    pub(super) fn record_poll(self: &Arc<CpuShare>, started_at: u64, nanos: u64) {
        let nanos = nanos.min(POLL_CHARGE_MAX_NANOS);
        self.virtual_time.fetch_add(nanos / self.weight.load(Relaxed), Relaxed);
        self.saturation.record_poll(started_at, nanos);
        let paid_at = self.paid_at.load(Relaxed).max(started_at) + nanos * RUN_TIME_PRICE;
        self.paid_at.store(paid_at.min(started_at + UNPAID_QUIET_MAX_NANOS + BUSY_MAX_NANOS), Relaxed);
        if !self.is_listed.load(Relaxed) && (self.is_busy(started_at) || self.is_saturated()) {
            self.shares.list_as_busy(self, started_at);
        }
    }

    fn is_busy(&self, now: u64) -> bool {
        self.paid_at.load(Relaxed) > now + UNPAID_QUIET_MAX_NANOS
    }

    /// Returns whether the share's tasks would delay those of other shares on the same runtime.
    pub(super) fn is_saturated(&self) -> bool {
        self.saturation.is_saturated() && !self.is_alone()
    }
}

impl Drop for CpuShare {
    fn drop(&mut self) {
        self.shares.count.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    /// The simulated cost of deferring a task.
    const DEFER_NANOS: u64 = 200;
    const SECOND: u64 = 1_000_000_000;

    /// The tasks of a share: how long each runs, and how long it sleeps between runs.
    #[derive(Clone, Copy)]
    struct Load {
        weight: usize,
        tasks: usize,
        run_nanos: u64,
        sleep_nanos: u64,
    }

    /// A share with this weight and number of tasks. Each task runs for `run_nanos` at a time and never sleeps.
    const fn busy(weight: usize, tasks: usize, run_nanos: u64) -> Load {
        Load { weight, tasks, run_nanos, sleep_nanos: 0 }
    }

    /// Simulates one thread for a second, with one share per load. Returns for each share its percentage of the time,
    /// and the longest wait of its tasks in nanoseconds.
    fn simulate(loads: &[Load]) -> Vec<(u64, u64)> {
        let shares = Arc::new(CpuShares::default());
        let load_shares: Vec<_> = loads.iter().map(|load| shares.add_share(load.weight)).collect();
        let tasks = |(share, load): (usize, &Load)| std::iter::repeat_n((0, share), load.tasks);
        let mut sleeping: Vec<(u64, usize)> = loads.iter().enumerate().flat_map(tasks).collect();
        let (mut queue, mut now) = (VecDeque::new(), 0);
        let (mut usage, mut polls) = (vec![(0, 0); loads.len()], 0);
        while now < SECOND {
            for (woken_at, share) in sleeping.extract_if(.., |(at, _)| *at <= now) {
                load_shares[share].add_waiting();
                queue.push_back((woken_at, share, None));
            }
            let Some((woken_at, share, polls_at_deferral)) = queue.pop_front() else {
                now = sleeping.iter().map(|(at, _)| *at).min().unwrap();
                continue;
            };
            // As in production, a task is not deferred again if no other task has run since its last deferral.
            if polls_at_deferral != Some(polls) && !load_shares[share].try_admit_task(now) {
                queue.push_back((woken_at, share, Some(polls)));
                now += DEFER_NANOS;
                continue;
            }
            polls += 1;
            load_shares[share].remove_waiting();
            let Load { run_nanos, sleep_nanos, .. } = loads[share];
            load_shares[share].record_poll(now, run_nanos);
            usage[share] = (usage[share].0 + run_nanos, usage[share].1.max(now - woken_at));
            now += run_nanos;
            sleeping.push((now + sleep_nanos, share));
        }
        // Round each share's run time to the nearest percent of the second.
        usage.into_iter().map(|(time, wait)| ((time + SECOND / 200) / (SECOND / 100), wait)).collect()
    }

    /// Checks that each share gets its expected percentage of the thread, to within 2 percentage points.
    fn assert_percentages(loads: &[Load], expected_percent: &[u64]) {
        let usage: Vec<u64> = simulate(loads).into_iter().map(|(time, _)| time).collect();
        let is_near = usage.iter().zip(expected_percent).all(|(usage, wanted)| usage.abs_diff(*wanted) <= 2);
        assert!(is_near, "{usage:?} instead of {expected_percent:?}");
    }

    #[test]
    fn a_new_weight_applies_to_later_run_time() {
        let tasks = crate::Tasks::new().with_cpu_share(1);
        let share = tasks.class.share().unwrap();
        share.record_poll(0, 100);
        tasks.child().set_cpu_weight(4);
        share.record_poll(100, 100);
        assert_eq!(share.virtual_time.load(Relaxed), 125);
    }

    #[test]
    fn busy_brokers_share_a_thread_by_weight_whatever_their_number_of_tasks() {
        assert_percentages(&[busy(1, 16, 100_000), busy(1, 16, 100_000)], &[50, 50]);
        assert_percentages(&[busy(1, 200, 100_000), busy(1, 4, 100_000)], &[50, 50]);
        assert_percentages(&[busy(1, 16, 300_000), busy(1, 16, 10_000)], &[50, 50]);
        assert_percentages(&[busy(4, 16, 100_000), busy(1, 16, 100_000)], &[80, 20]);
        assert_percentages(&[busy(1, 4, 100_000), busy(2, 16, 50_000), busy(5, 8, 100_000)], &[12, 25, 62]);
    }

    /// A share whose tasks mostly sleep, and together need 2% of the thread.
    const LIGHT: Load = Load { weight: 1, tasks: 2, run_nanos: 20_000, sleep_nanos: 2_000_000 };

    #[test]
    fn unused_time_goes_to_other_shares() {
        assert_percentages(&[busy(1, 16, 100_000), LIGHT], &[98, 2]);
        assert_percentages(&[busy(1, 16, 100_000)], &[100]);
    }

    #[test]
    fn lightly_loaded_share_runs_first() {
        for tasks in [16, 200] {
            let longest_wait = simulate(&[busy(1, tasks, 100_000), LIGHT])[1].1;
            assert!(
                longest_wait <= LEAD_MAX_NANOS + 2 * CHECK_INTERVAL_NANOS,
                "the light share waited {longest_wait} ns behind {tasks} busy tasks"
            );
        }
    }

    #[test]
    fn weights_apply_beside_quiet_shares() {
        // Deferring 64 tasks again and again takes the remaining time.
        assert_percentages(&[busy(3, 4, 100_000), busy(1, 64, 100_000), LIGHT, LIGHT], &[69, 23, 2, 2]);
    }

    #[test]
    fn quiet_shares_are_neither_compared_nor_deferred() {
        let shares = Arc::new(CpuShares::default());
        let quiet = Vec::from_iter((0..64).map(|_| shares.add_share(1)));
        quiet.iter().for_each(|share| share.add_waiting());
        let mut now = 0;
        // Every third share needs four times as long, as a master does beside slaves.
        for (index, share) in quiet.iter().enumerate().cycle().take(10_000) {
            assert!(share.try_admit_task(now));
            let nanos = if index % 3 == 0 { 80_000 } else { 20_000 };
            share.record_poll(now, nanos);
            now += nanos;
        }
        assert!(shares.busy.read().is_empty());
    }

    #[test]
    fn a_deferral_ends_although_other_shares_keep_waiting() {
        let shares = Arc::new(CpuShares::default());
        let (busy, other) = (shares.add_share(1), shares.add_share(1));
        (0..20_000).for_each(|_| busy.record_poll(0, POLL_CHARGE_MAX_NANOS));
        other.add_waiting();
        assert!(!busy.try_admit_task(BUSY_MAX_NANOS - 1));
        assert!(busy.try_admit_task(BUSY_MAX_NANOS));

        (0..3).for_each(|_| other.record_poll(BUSY_MAX_NANOS, POLL_CHARGE_MAX_NANOS));
        assert_eq!(shares.busy.read().len(), 1, "the share that became quiet is no longer listed");
    }

    #[test]
    fn debt_from_running_alone_is_capped() {
        let shares = Arc::new(CpuShares::default());
        let (early, late) = (shares.add_share(1), shares.add_share(1));
        (0..20_000).for_each(|_| early.record_poll(0, POLL_CHARGE_MAX_NANOS));
        (0..3).for_each(|_| late.record_poll(0, POLL_CHARGE_MAX_NANOS));
        late.add_waiting();
        let refused_polls = (0..).take_while(|poll| {
            late.record_poll(0, 100_000);
            !early.try_admit_task(poll * 100_000)
        });
        // The lead of `early` is capped at 10 ms, and `early` may run again once its lead has fallen to 0.5 ms. `late`
        // catches up by 0.1 ms per poll.
        assert_eq!(refused_polls.count(), 95);
    }
}
