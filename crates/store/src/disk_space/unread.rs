//! The space for unread messages, in a store whose forced cleaning deletes only consumed ones. This module does no I/O.
//!
//! The commit log is deleted from its start, so the oldest unread message holds everything after it. A store could not
//! return that space to a neighbor. It therefore borrows beyond its share only for what it may delete, and refuses sends
//! when the held part of its log and the pending work before it fill the share.

use mqcontainer_env::DiskSpace;

use super::Disks;
use super::max_size::StoreSize;
use super::shares::{Standing, Verdict, level};

/// A share always has room for this many commit log files, because consumers that keep up can hold two.
const SHARE_FILES_MIN: u64 = 2;

/// A store's space at a disk usage check.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StoreSpace {
    pub(crate) disks: Disks,
    /// The verdict on the commit log's disk.
    pub(crate) verdict: Verdict,
    pub(crate) size: Option<StoreSize>,
    pub(crate) log_bytes: u64,
    /// The size of one commit log file.
    pub(crate) file_bytes: u64,
    /// The part of a disk, share or maximum size above which space counts as short.
    pub(crate) filling_percent: u8,
}

impl StoreSpace {
    /// Returns how much of the log unread messages may hold, or `None` if only the disk or the maximum size limits that.
    pub(crate) fn held_bytes_max(&self) -> Option<u64> {
        let Verdict { share, standing, .. } = self.verdict;
        let is_limited_by_share = standing != Standing::Unshared && self.size.is_none_or(|size| size.max_bytes > share);
        is_limited_by_share.then(|| share.max(SHARE_FILES_MIN * self.file_bytes))
    }

    /// Returns whether space would be short even without the first `consumed_bytes` of the log.
    pub(crate) fn is_short_without(&self, consumed_bytes: u64) -> bool {
        let fills = |used: u64, max| used.saturating_sub(consumed_bytes) > level(max, self.filling_percent, 0);
        let fills_disk = |disk: DiskSpace| fills(disk.total.saturating_sub(disk.available), disk.total);
        self.verdict.standing == Standing::Unshared && fills_disk(self.disks.log)
            || self.held_bytes_max().is_some_and(|max| fills(self.log_bytes, max))
            || self.size.is_some_and(|size| fills(size.used(), size.max_bytes))
            // What a log file frees on the disk of the consume queues is not known.
            || consumed_bytes == 0 && self.disks.queues.is_some_and(fills_disk)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk(used: u64) -> DiskSpace {
        DiskSpace { total: 1_000, available: 1_000 - used }
    }

    /// A store that is alone on its disk.
    fn alone(log_bytes: u64) -> StoreSpace {
        StoreSpace {
            disks: Disks { log: disk(log_bytes), queues: None },
            verdict: Verdict { share: 850, ..Verdict::default() },
            size: None,
            log_bytes,
            file_bytes: 10,
            filling_percent: 75,
        }
    }

    fn sharing(share: u64, log_bytes: u64) -> StoreSpace {
        let verdict = Verdict { share, standing: Standing::WithinShare, ..Verdict::default() };
        StoreSpace { verdict, disks: Disks { log: disk(900), queues: None }, ..alone(log_bytes) }
    }

    fn sized(max_bytes: u64, space: StoreSpace) -> StoreSpace {
        let StoreSpace { log_bytes, file_bytes, .. } = space;
        let size = StoreSize { max_bytes, file_bytes, log_bytes, derived_bytes: 0, fixed_bytes: 0 };
        StoreSpace { size: Some(size), ..space }
    }

    #[test]
    fn unread_messages_may_fill_a_share_but_no_more() {
        assert_eq!(alone(0).held_bytes_max(), None);
        assert_eq!(sharing(400, 0).held_bytes_max(), Some(400));
        assert_eq!(sharing(5, 0).held_bytes_max(), Some(20));
        assert_eq!(sized(400, sharing(400, 0)).held_bytes_max(), None);
        assert_eq!(sized(900, sharing(400, 0)).held_bytes_max(), Some(400));
    }

    #[test]
    fn space_is_short_if_what_cannot_be_deleted_fills_three_quarters_of_it() {
        let with_queue_disk = StoreSpace { disks: Disks { log: disk(100), queues: Some(disk(800)) }, ..alone(100) };
        // Each store with the most consumed bytes at which it is still short.
        let rows = [(alone(800), 49), (sharing(400, 350), 49), (sized(200, alone(200)), 49), (with_queue_disk, 0)];
        for (space, consumed_bytes) in rows {
            assert!(space.is_short_without(consumed_bytes), "{space:?}");
            assert!(!space.is_short_without(consumed_bytes + 1), "{space:?}");
        }
        assert!(!sharing(400, 300).is_short_without(0), "a neighbor has filled the disk");
    }
}
