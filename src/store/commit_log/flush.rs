//! When the log is synced, and how far it may be relied on. Pure.
//!
//! ```text
//!   dispatched <= confirmed <= written          flushed <= written
//!   SYNC_FLUSH: confirmed = flushed             ASYNC_FLUSH: confirmed = written
//!   a member of a DLedger group: no more than what its group has committed
//! ```
//!
//! One sync runs at a time. What is appended meanwhile waits for the next one, so the batch grows with the load
//! and with the time the device takes (group commit).

use super::durable_offset::SAVE_INTERVAL_BYTES;
use crate::config::{Flush as Policy, FlushDiskType};
use crate::protocol::ids::{Moment, PhysicalOffset, millis};

/// Java counts dirty bytes in pages.
const PAGE_BYTES: i64 = 4096;
/// So much is synced without waiting for the interval. While the 60 MiB that a busy broker would gather in it are written, all who write
/// to the device wait.
const DIRTY_BYTES_MAX: i64 = 8 << 20;

/// What a group has agreed on, for a log that belongs to one.
#[derive(Clone, Copy, Debug)]
struct CommitState {
    /// No leader of the group will ever have other bytes below.
    committed: PhysicalOffset,
    /// What may be shown: all that is committed, and what was shown already when the store was opened. A directory that a master or slave
    /// has left behind shows what it showed then, although no group has agreed on it yet.
    visible: PhysicalOffset,
}

/// Positions of the log and the clock of its syncs.
#[derive(Clone, Debug)]
pub(crate) struct FlushState {
    policy: Policy,
    written: PhysicalOffset,
    flushed: PhysicalOffset,
    /// The sync that runs covers the log up to here.
    running: Option<PhysicalOffset>,
    last_started: Moment,
    last_thorough: Moment,
    /// Somebody waits for everything that is written now.
    is_requested: bool,
    /// End of the newest record that lacks a sector.
    zero_sector_end: PhysicalOffset,
    /// How far the log was durable when that was last written down.
    durable_saved: PhysicalOffset,
    commit_state: Option<CommitState>,
}

impl FlushState {
    /// A log that is flushed up to its end.
    pub(crate) fn new(policy: Policy, end: PhysicalOffset, now: Moment) -> FlushState {
        FlushState {
            policy,
            written: end,
            flushed: end,
            running: None,
            last_started: now,
            last_thorough: now,
            is_requested: false,
            zero_sector_end: end,
            durable_saved: end,
            commit_state: None,
        }
    }

    /// The log belongs to a group, which has committed so much of it at least; so much was dispatched before.
    pub(crate) fn enable_commits(&mut self, committed: PhysicalOffset, dispatched: PhysicalOffset) {
        let committed = committed.min(self.written);
        self.commit_state = Some(CommitState { committed, visible: committed.max(dispatched) });
    }

    /// The group has committed everything below; what it said before stays true. Only bytes that are here count.
    pub(crate) fn commit(&mut self, to: PhysicalOffset) {
        let to = to.min(self.written);
        if let Some(commit_state) = &mut self.commit_state {
            commit_state.committed = commit_state.committed.max(to);
            commit_state.visible = commit_state.visible.max(to);
        }
    }

    /// Nothing from there on counts as committed any more.
    pub(crate) fn revoke(&mut self, from: PhysicalOffset) {
        if let Some(commit_state) = &mut self.commit_state {
            commit_state.committed = commit_state.committed.min(from);
        }
    }

    /// What is below is never cut away; the beginning for a log that belongs to no group.
    pub(crate) fn committed(&self) -> PhysicalOffset {
        self.commit_state.map_or(PhysicalOffset(0), |commit_state| commit_state.committed)
    }

    /// Takes over new intervals; how acknowledgements wait (`flushDiskType`) stays as it was at the start.
    pub(crate) fn reconfigure(&mut self, policy: Policy) {
        self.policy = Policy { disk: self.policy.disk, ..policy };
    }

    pub(crate) fn written(&self) -> PhysicalOffset {
        self.written
    }

    pub(crate) fn flushed(&self) -> PhysicalOffset {
        self.flushed
    }

    /// What may be dispatched and read.
    pub(crate) fn confirmed(&self) -> PhysicalOffset {
        let local = match self.policy.disk {
            FlushDiskType::Sync => self.flushed,
            FlushDiskType::Async => self.written,
        };
        self.commit_state.map_or(local, |commit_state| commit_state.visible.min(local))
    }

    pub(crate) fn on_appended(&mut self, written: PhysicalOffset) {
        assert!(written >= self.written, "the log only grows");
        self.written = written;
    }

    /// A record that ends there looks as if a sector of it had never been written.
    pub(crate) fn note_zero_sector(&mut self, end: Option<PhysicalOffset>) {
        self.zero_sector_end = self.zero_sector_end.max(end.unwrap_or_default());
    }

    /// A log without a byte begins elsewhere.
    pub(crate) fn begin_at(&mut self, start: PhysicalOffset) {
        assert!(self.running.is_none() && self.flushed == self.written, "a log without a byte has nothing to sync");
        (self.written, self.flushed) = (start, start);
        // What comes before was deleted by whoever sends this: only what is committed is.
        self.commit(start);
    }

    /// The log ends here now.
    pub(crate) fn truncate(&mut self, end: PhysicalOffset) {
        assert!(self.running.is_none() && end <= self.written, "nothing is synced while the log is cut back");
        assert!(self.committed() <= end, "what a group has committed stays");
        (self.written, self.flushed) = (end, self.flushed.min(end));
        (self.zero_sector_end, self.durable_saved) = (self.zero_sector_end.min(end), self.durable_saved.min(end));
        if let Some(commit_state) = &mut self.commit_state {
            commit_state.visible = commit_state.visible.min(end);
        }
        self.is_requested = false;
    }

    /// Asks for a sync of all that is written, whatever the policy.
    pub(crate) fn request(&mut self) {
        self.is_requested = self.flushed < self.written;
    }

    /// The range to sync now.
    pub(crate) fn due(&self, now: Moment) -> Option<(PhysicalOffset, PhysicalOffset)> {
        let at = self.deadline()?;
        (now >= at).then_some((self.flushed, self.written))
    }

    /// When the next sync is due; none while one runs or when there is nothing to sync.
    pub(crate) fn deadline(&self) -> Option<Moment> {
        let dirty = self.written - self.flushed;
        if self.running.is_some() || dirty == 0 {
            return None;
        }
        if self.is_requested || self.policy.disk == FlushDiskType::Sync || dirty >= DIRTY_BYTES_MAX {
            return Some(Moment(0));
        }
        let thorough = self.last_thorough.plus(millis(self.policy.commit_log_thorough_interval));
        if dirty >= i64::from(self.policy.commit_log_least_pages) * PAGE_BYTES {
            return Some(thorough.min(self.last_started.plus(millis(self.policy.commit_log_interval))));
        }
        Some(thorough)
    }

    /// A sync begins. Whether it is to be written down how far it goes.
    pub(crate) fn on_sync_started(&mut self, upto: PhysicalOffset, now: Moment) -> bool {
        assert!(self.running.is_none(), "one sync at a time");
        assert!(upto <= self.written, "only what is written is synced");
        self.running = Some(upto);
        self.last_started = now;
        self.last_thorough = now;
        self.is_requested = false;
        let saves_durable = self.zero_sector_end > self.flushed || upto - self.durable_saved >= SAVE_INTERVAL_BYTES;
        if saves_durable {
            self.durable_saved = upto;
        }
        saves_durable
    }

    /// The sync that ran is done; returns how far the log is flushed now.
    pub(crate) fn on_synced(&mut self) -> PhysicalOffset {
        let upto = self.running.take().unwrap_or(self.flushed);
        assert!(self.flushed <= upto && upto <= self.written, "flushed <= written");
        self.flushed = upto;
        upto
    }

    /// The sync that ran failed: nothing is known of what it covered.
    pub(crate) fn on_sync_failed(&mut self) {
        self.running = None;
    }

    pub(crate) fn is_running(&self) -> bool {
        self.running.is_some()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn flush(disk: FlushDiskType) -> FlushState {
        let policy = Policy {
            disk,
            commit_log_interval: Duration::from_millis(500),
            commit_log_least_pages: 4,
            commit_log_thorough_interval: Duration::from_secs(10),
            consume_queue_interval: Duration::from_secs(1),
            consume_queue_least_pages: 2,
            consume_queue_thorough_interval: Duration::from_secs(60),
            sync_timeout: Duration::from_secs(5),
        };
        FlushState::new(policy, PhysicalOffset(100), Moment(1_000))
    }

    fn check(flush: &FlushState, now: i64, due: Option<(i64, i64)>) {
        let expected = due.map(|(from, to)| (PhysicalOffset(from), PhysicalOffset(to)));
        assert_eq!(flush.due(Moment(now)), expected, "at {now}");
    }

    #[test]
    fn sync_flush_starts_immediately_and_batches_concurrent_appends() {
        let mut flush = flush(FlushDiskType::Sync);
        check(&flush, 1_000, None);
        flush.on_appended(PhysicalOffset(200));
        assert_eq!(flush.confirmed(), PhysicalOffset(100));
        check(&flush, 1_000, Some((100, 200)));
        flush.on_sync_started(PhysicalOffset(200), Moment(1_000));
        flush.on_appended(PhysicalOffset(300));
        flush.on_appended(PhysicalOffset(400));
        check(&flush, 1_001, None);
        assert_eq!(flush.on_synced(), PhysicalOffset(200));
        assert_eq!(flush.confirmed(), PhysicalOffset(200));
        check(&flush, 1_001, Some((200, 400)));
    }

    #[test]
    fn async_flush_waits_for_pages_and_the_interval_below_the_dirty_limit() {
        let mut flush = flush(FlushDiskType::Async);
        flush.on_appended(PhysicalOffset(200));
        assert_eq!(flush.confirmed(), PhysicalOffset(200));
        assert_eq!(flush.deadline(), Some(Moment(11_000)));
        check(&flush, 1_500, None);
        check(&flush, 11_000, Some((100, 200)));
        flush.on_appended(PhysicalOffset(100 + 4 * 4096));
        assert_eq!(flush.deadline(), Some(Moment(1_500)));
        check(&flush, 1_499, None);
        check(&flush, 1_500, Some((100, 100 + 4 * 4096)));
        flush.on_appended(PhysicalOffset(99 + DIRTY_BYTES_MAX));
        check(&flush, 1_000, None);
        flush.on_appended(PhysicalOffset(100 + DIRTY_BYTES_MAX));
        check(&flush, 1_000, Some((100, 100 + DIRTY_BYTES_MAX)));
    }

    #[test]
    fn confirmed_covers_committed_and_previously_visible_data() {
        let check = |flush: &FlushState, committed: i64, confirmed: i64| {
            assert_eq!((flush.committed().0, flush.confirmed().0), (committed, confirmed));
        };
        let mut flush = flush(FlushDiskType::Async);
        flush.enable_commits(PhysicalOffset(40), PhysicalOffset(60));
        check(&flush, 40, 60);
        flush.on_appended(PhysicalOffset(300));
        flush.commit(PhysicalOffset(50));
        check(&flush, 50, 60);
        flush.commit(PhysicalOffset(200));
        check(&flush, 200, 200);
        flush.commit(PhysicalOffset(100));
        check(&flush, 200, 200);
        flush.truncate(PhysicalOffset(250));
        flush.commit(PhysicalOffset(900));
        check(&flush, 250, 250);
    }

    #[test]
    #[should_panic(expected = "what a group has committed stays")]
    fn committed_data_is_never_truncated() {
        let mut flush = flush(FlushDiskType::Async);
        flush.enable_commits(PhysicalOffset(40), PhysicalOffset(60));
        flush.truncate(PhysicalOffset(39));
    }

    #[test]
    fn a_requested_flush_is_due_immediately() {
        let mut flush = flush(FlushDiskType::Async);
        flush.request();
        check(&flush, 1_000, None);
        flush.on_appended(PhysicalOffset(200));
        flush.request();
        check(&flush, 1_000, Some((100, 200)));
    }
}
