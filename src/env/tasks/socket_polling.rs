//! A bound on how long a saturated broker keeps a runtime thread from polling the sockets.
//!
//! A request cannot compete for a thread (`cpu_shares.rs`) until the runtime has polled the sockets and noticed it. A
//! busy tokio worker does that once in [`EVENT_INTERVAL`] task polls, however long they take. The tasks of a saturated
//! broker run for up to half a millisecond each, so the requests of its neighbors would go unnoticed for 10 ms or more.
//!
//! A thread therefore measures how long it has worked on a backlog. After [`BACKLOG_NANOS_MAX`], it starts a *skip
//! round*: for at least [`EVENT_INTERVAL`] task polls, each task goes back to the end of the run queue without running.
//! This takes microseconds and completes the interval. A shorter interval would have the same effect, but it would add
//! system calls to every load with short polls, such as synchronous sends.

/// The number of task polls after which a busy worker polls the sockets. The program configures its runtime with this
/// value. It is also tokio's default, which the runtime of an embedding program is likely to have.
pub const EVENT_INTERVAL: u32 = 61;

/// How long a thread may work on a backlog before it has the sockets polled.
const BACKLOG_NANOS_MAX: u64 = 200_000;

/// The most skips in one round, which is the capacity of a worker's run queue. This limit ends a round whose first task
/// does not come back, because another worker has stolen it.
const ROUND_SKIPS_MAX: u32 = 256;

/// One thread's progress towards its next forced poll of the sockets.
#[derive(Debug, Default)]
pub(super) struct SocketPolling {
    /// The total run time of the latest consecutive task polls that left a backlog.
    backlog_nanos: u64,
    round: Option<SkipRound>,
}

#[derive(Debug, Default)]
struct SkipRound {
    /// The id of the task that was at the front of the run queue when the round began.
    first_task: Option<usize>,
    skips: u32,
}

impl SocketPolling {
    /// Records a task poll that took `nanos`. `has_backlog` says whether further tasks of the same broker wait for a
    /// thread. If none does, the thread is likely to become idle, and an idle thread polls the sockets anyway.
    pub(super) fn record_poll(&mut self, nanos: u64, has_backlog: bool) {
        self.backlog_nanos = if has_backlog { self.backlog_nanos.saturating_add(nanos) } else { 0 };
        if self.backlog_nanos >= BACKLOG_NANOS_MAX {
            *self = SocketPolling { backlog_nanos: 0, round: Some(SkipRound::default()) };
        }
    }

    /// Decides whether to skip the task that the thread is about to poll, and returns true if so.
    ///
    /// A round lasts until its first task is at the front of the queue again, so that the tasks keep their order.
    /// After a fixed number of skips, the same few tasks could be at the front every time, and the others would starve.
    pub(super) fn try_skip(&mut self, task_id: usize) -> bool {
        let Some(round) = &mut self.round else { return false };
        let is_first_task = *round.first_task.get_or_insert(task_id) == task_id;
        if (is_first_task && round.skips >= EVENT_INTERVAL) || round.skips == ROUND_SKIPS_MAX {
            self.round = None;
            return false;
        }
        round.skips += 1;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the state after polls that each took half of the limit.
    fn after_polls(has_backlog_by_poll: &[bool]) -> SocketPolling {
        let mut polling = SocketPolling::default();
        for has_backlog in has_backlog_by_poll {
            polling.record_poll(BACKLOG_NANOS_MAX / 2, *has_backlog);
        }
        polling
    }

    #[test]
    fn only_an_uninterrupted_backlog_starts_a_round() {
        assert!(after_polls(&[true, true]).try_skip(0));
        assert!(!after_polls(&[true]).try_skip(0));
        assert!(!after_polls(&[true, false, true]).try_skip(0));
        assert!(!after_polls(&[false; 4]).try_skip(0));
    }

    #[test]
    fn a_round_completes_the_interval_and_keeps_the_order_of_the_queue() {
        for queue_length in 1..=ROUND_SKIPS_MAX as usize {
            let mut polling = after_polls(&[true, true]);
            let skips = (0..queue_length).cycle().take_while(|task_id| polling.try_skip(*task_id)).count();
            assert!(skips >= EVENT_INTERVAL as usize, "{skips} skips of {queue_length} tasks");
            assert_eq!(skips % queue_length, 0, "{skips} skips of {queue_length} tasks");
            assert!(!polling.try_skip(1), "the round has ended");
        }
    }

    #[test]
    fn a_round_ends_even_if_its_first_task_was_stolen() {
        let mut polling = after_polls(&[true, true]);
        let skips = (0..).take_while(|task_id| polling.try_skip(*task_id)).count();
        assert_eq!(skips, ROUND_SKIPS_MAX as usize);
    }
}
