//! The rules of `limits.max_store_size`, which apply however full the disk is. This module does no I/O.

use super::shares::{MAX_SIZE_TOLERANCE_DIVISOR, scale};

/// The tolerated excess is at least this many commit log files: the active one, and one for copies of pending work.
const TOLERANCE_FILES: u64 = 2;

/// A store checks its size again when the log has grown by this fraction of the maximum, or by one file if that is more.
const CHECK_INTERVAL_DIVISOR: u64 = 100;

/// The size of a store that has a maximum.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StoreSize {
    pub(crate) max_bytes: u64,
    /// The size of one commit log file.
    pub(crate) file_bytes: u64,
    pub(crate) log_bytes: u64,
    /// The consume queues, the index and the timer log, which shrink with the commit log.
    pub(crate) derived_bytes: u64,
    /// What remains when commit log files are deleted, such as the archive directory.
    pub(crate) fixed_bytes: u64,
}

/// What forced cleaning does about a store's size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cleaning {
    /// `cleanFileForciblyEnable = false`.
    Disabled,
    /// Files are being deleted, or none needs to be.
    KeepsUp,
    /// Files should go, but none can: they hold pending work, unread or unarchived messages, or only the active one
    /// is left.
    HeldBack,
}

impl StoreSize {
    pub(crate) fn used(&self) -> u64 {
        self.log_bytes + self.counted_derived_bytes() + self.fixed_bytes
    }

    /// The newest file of each queue and of the index is never deleted. If such files counted in full, they could fill
    /// the maximum, and the store would delete its whole log and then refuse sends forever.
    fn counted_derived_bytes(&self) -> u64 {
        self.derived_bytes.min(self.log_bytes)
    }

    /// Returns how much of the commit log must go for the store to meet its maximum.
    pub(crate) fn log_bytes_to_free(&self) -> u64 {
        let excess = self.used().saturating_sub(self.max_bytes);
        scale(excess, self.log_bytes, self.log_bytes + self.counted_derived_bytes()).max(excess.min(1))
    }

    /// Returns how many more bytes sends may write, or `None` if the size does not limit them.
    pub(crate) fn bytes_for_sends(&self, cleaning: Cleaning) -> Option<u64> {
        let tolerance = (self.max_bytes / MAX_SIZE_TOLERANCE_DIVISOR).max(TOLERANCE_FILES * self.file_bytes);
        match cleaning {
            Cleaning::Disabled => Some(self.max_bytes.saturating_sub(self.used())),
            Cleaning::KeepsUp => None,
            Cleaning::HeldBack => Some((self.max_bytes + tolerance).saturating_sub(self.used())),
        }
    }

    /// Returns by how much the log may grow before the size must be checked again.
    pub(crate) fn bytes_until_check(&self) -> u64 {
        let interval = self.file_bytes.max(self.max_bytes / CHECK_INTERVAL_DIVISOR);
        self.max_bytes.checked_sub(self.used()).map_or(self.file_bytes / 2, |free| interval.min(free + 1))
    }

    /// Returns whether the store would stay above its maximum if it had only the active commit log file.
    pub(crate) fn is_beyond_cleaning(&self) -> bool {
        self.fixed_bytes + self.file_bytes > self.max_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A store with a maximum of 1,000 bytes and files of 10 bytes.
    fn size(log_bytes: u64, derived_bytes: u64, fixed_bytes: u64) -> StoreSize {
        StoreSize { max_bytes: 1_000, file_bytes: 10, log_bytes, derived_bytes, fixed_bytes }
    }

    #[test]
    fn the_log_gives_up_its_part_of_the_excess() {
        assert_eq!(size(800, 100, 100).log_bytes_to_free(), 0);
        assert_eq!(size(801, 100, 100).log_bytes_to_free(), 1);
        assert_eq!(size(500, 0, 600).log_bytes_to_free(), 100);
        assert_eq!(size(1_500, 500, 0).log_bytes_to_free(), 750, "the queues shrink too");
    }

    #[test]
    fn an_index_file_that_cannot_be_deleted_does_not_displace_the_log() {
        assert_eq!(size(500, 5_000, 0).log_bytes_to_free(), 0);
        assert_eq!(size(600, 5_000, 0).log_bytes_to_free(), 100);
        assert_eq!(size(10, 5_000, 0).bytes_for_sends(Cleaning::Disabled), Some(980));
    }

    #[test]
    fn sends_stop_at_the_maximum_without_cleaning_and_beyond_it_if_cleaning_is_held_back() {
        assert_eq!(size(900, 40, 10).bytes_for_sends(Cleaning::Disabled), Some(50));
        assert_eq!(size(1_001, 0, 0).bytes_for_sends(Cleaning::Disabled), Some(0));
        assert_eq!(size(5_000, 0, 0).bytes_for_sends(Cleaning::KeepsUp), None);
        assert_eq!(size(1_030, 0, 0).bytes_for_sends(Cleaning::HeldBack), Some(70));
        assert_eq!(StoreSize { file_bytes: 400, ..size(1_030, 0, 0) }.bytes_for_sends(Cleaning::HeldBack), Some(770));
    }

    #[test]
    fn a_check_is_due_as_soon_as_the_maximum_is_passed() {
        assert_eq!([0, 997, 1_000, 1_001].map(|log| size(log, 0, 0).bytes_until_check()), [10, 4, 1, 5]);
    }

    #[test]
    fn only_fixed_files_put_a_store_beyond_cleaning() {
        assert!(!size(5_000, 5_000, 990).is_beyond_cleaning());
        assert!(size(0, 0, 991).is_beyond_cleaning());
    }
}
