//! Keeps forced cleaning from deleting unread messages, unless `cleanFileForciblyEnable` is set.
//!
//! Only the broker knows what its groups have consumed. While space is short, the store therefore asks it for a search
//! before each disk usage check. A check without one deletes nothing early. `disk_space/unread.rs` has the rules.

use mqcontainer_config::Retention;
use mqcontainer_protocol::ids::PhysicalOffset;

use super::Store;
use crate::disk_space::max_size::StoreSize;
use crate::disk_space::shares::Verdict;
use crate::disk_space::unread::StoreSpace;
use crate::retention::disk_usage::{DiskReport, UnreadSearch};
use crate::retention::policy::SpaceNeeds;

impl Store {
    /// Returns whether the next disk usage check needs [`Store::set_unread_search`].
    #[must_use]
    pub fn wants_unread_search(&self) -> bool {
        self.retention.wants_unread_search
    }

    /// Sets the search that the next disk usage check runs.
    pub fn set_unread_search(&mut self, search: UnreadSearch) {
        self.retention.unread_search = Some(search);
    }

    /// Returns whether the operator prefers sends to unread messages and, as a last resort, to pending work.
    pub(super) fn may_delete_unread(&self) -> bool {
        self.shared.settings.get().retention.clean_forcibly && !self.shares.limits.cleans_only_consumed
    }

    /// Returns the start of the first file that may hold an unread message.
    fn held_from(&self, report: &DiskReport) -> PhysicalOffset {
        let log = &self.shared.log;
        report
            .unread
            .as_ref()
            .map_or(log.start(), |unread| PhysicalOffset(log.file_start(unread.from)).max(log.start()))
    }

    /// Returns the size of the files that hold no unread message, or `None` while that makes no difference.
    pub(super) fn consumed_bytes(&self, report: &DiskReport) -> Option<u64> {
        self.wants_unread_search().then(|| (self.held_from(report) - self.shared.log.start()).unsigned_abs())
    }

    /// Restricts `needs` to consumed files, and publishes who holds the others if that leaves too little space. Returns
    /// how much of the log they may hold besides the pending work, if the store's share limits that.
    pub(super) fn keep_unread(
        &mut self,
        report: &DiskReport,
        retention: &Retention,
        (verdict, size): (Verdict, Option<StoreSize>),
        needs: &mut SpaceNeeds,
    ) -> Option<u64> {
        if !self.shares.limits.cleans_only_consumed {
            self.retention.wants_unread_search = false;
            self.shared.disk_status.set_space_holder(None);
            return None;
        }
        let space = StoreSpace {
            disks: report.disks,
            verdict,
            size,
            log_bytes: self.log_bytes(report),
            file_bytes: self.shared.log.segment_bytes().unsigned_abs(),
            filling_percent: retention.disk_max_used_percent.min(retention.disk_clean_forcibly_percent),
        };
        let (log_start, held_from) = (self.shared.log.start(), self.held_from(report));
        needs.held_from = Some(held_from);
        let deletable_bytes = (held_from - log_start).unsigned_abs();
        let pending_bytes = report.unread.as_ref().map_or(0, |unread| unread.pending_bytes).min(deletable_bytes);
        // The active file is never deleted, so nobody holds it.
        let active_file = PhysicalOffset(self.shared.log.file_start(report.input.written));
        let is_held = (held_from < active_file || pending_bytes > space.file_bytes)
            && space.is_short_without(deletable_bytes - pending_bytes);
        let holder = report.unread.as_ref().filter(|_| is_held).and_then(|unread| unread.holder.clone());
        self.shared.disk_status.set_space_holder(holder);

        let is_short = space.is_short_without(0)
            || needs.is_above_max_usage
            || needs.log_bytes_to_free > 0
            || needs.is_queue_disk_low;
        let wants_search = is_short && log_start < active_file;
        if !std::mem::replace(&mut self.retention.wants_unread_search, wants_search) && wants_search {
            self.request_disk_check();
        }
        space.held_bytes_max().filter(|_| report.unread.is_some()).map(|max| max.saturating_sub(pending_bytes))
    }
}
