//! The disk space for a *first copy*: what a replica with an empty log replicates until it has caught up once. This
//! module does no I/O.
//!
//! Forced cleaning sacrifices old messages to keep a broker writable. No client depends on a first copy, so it waits for
//! space instead of making its own store or a neighbor delete anything.

use mqcontainer_env::DiskSpace;

use super::Disks;
use super::shares::{Occupant, level};

/// A copy stays this far below `diskSpaceCleanForciblyRatio`, because its consume queues and index are written later.
const MARGIN_PERCENT: u8 = 2;

/// A log of up to this fraction of the disk is always copied, so that a new group can form on a disk that is nearly full.
const SMALL_LOG_DIVISOR: u64 = 1_000;

/// How far a first copy may go until the next disk usage check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CopyLimit {
    /// Nothing on the disk can be deleted by force.
    Unlimited,
    /// The log may grow to this size.
    LogBytes(u64),
    /// The copy waits, because the disk lacks this many bytes.
    Shortfall(u64),
}

/// A first copy at a disk usage check.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CopyProgress<'a> {
    pub(crate) disks: Disks,
    /// `diskSpaceCleanForciblyRatio`.
    pub(crate) forced_percent: u8,
    pub(crate) copied_bytes: u64,
    /// What remains to be copied, or 0 if that is unknown.
    pub(crate) remaining_bytes: u64,
    /// Whether forced cleaning could delete a part of the complete copy.
    pub(crate) is_reclaimable: bool,
    pub(crate) neighbors: &'a [Occupant],
    /// The number of further stores that may be on the disk.
    pub(crate) unmeasured_count: u64,
}

/// Returns the size of a log that is too small to matter on `disk`.
pub(crate) fn small_log_bytes(disk: DiskSpace) -> u64 {
    disk.total / SMALL_LOG_DIVISOR
}

impl CopyProgress<'_> {
    pub(crate) fn limit(&self) -> CopyLimit {
        let endangers_messages = self.is_reclaimable
            || self.unmeasured_count > 0
            || self.neighbors.iter().any(|store| store.reclaimable > 0);
        let disk = self.disks.log;
        if !endangers_messages || disk.total == 0 {
            return CopyLimit::Unlimited;
        }
        let endangered = self.neighbors.iter().filter(|store| store.reclaimable > 0);
        let forced_percent = endangered.map(|store| store.forced_percent).fold(self.forced_percent, u8::min);
        let capacity = |disk: DiskSpace| level(disk.total, forced_percent.saturating_sub(MARGIN_PERCENT), 0);
        let used = |disk: DiskSpace| disk.total.saturating_sub(disk.available);
        // Stopping as soon as the rest is known not to fit leaves the free space to the neighbors.
        let log_shortfall = used(disk).saturating_add(self.remaining_bytes).saturating_sub(capacity(disk));
        let queues_shortfall = self.disks.queues.map_or(0, |disk| used(disk).saturating_sub(capacity(disk)));
        let shortfall = log_shortfall.max(queues_shortfall);
        if shortfall == 0 {
            // Each neighbor may be a first copy too, and see the same free space.
            let store_count = self.neighbors.len() as u64 + self.unmeasured_count + 1;
            CopyLimit::LogBytes(self.copied_bytes + (capacity(disk) - used(disk)) / store_count)
        } else if self.copied_bytes.saturating_add(self.remaining_bytes) <= small_log_bytes(disk) {
            CopyLimit::LogBytes(small_log_bytes(disk))
        } else {
            CopyLimit::Shortfall(shortfall)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::CopyLimit::{LogBytes, Shortfall, Unlimited};
    use super::*;

    fn disk(used: u64) -> DiskSpace {
        DiskSpace { total: 100_000, available: 100_000 - used }
    }

    fn copy(used: u64, remaining_bytes: u64) -> CopyProgress<'static> {
        CopyProgress {
            disks: Disks { log: disk(used), queues: None },
            forced_percent: 85,
            copied_bytes: 1_000,
            remaining_bytes,
            is_reclaimable: true,
            neighbors: &[],
            unmeasured_count: 0,
        }
    }

    #[test]
    fn a_copy_waits_as_soon_as_its_rest_does_not_fit() {
        assert_eq!(copy(55_000, 28_000).limit(), LogBytes(29_000));
        assert_eq!(copy(55_000, 54_000).limit(), Shortfall(26_000));
        assert_eq!(copy(83_500, 0).limit(), Shortfall(500));
        let disks = Disks { log: disk(0), queues: Some(disk(84_000)) };
        assert_eq!(CopyProgress { disks, ..copy(0, 0) }.limit(), Shortfall(1_000));
    }

    #[test]
    fn simultaneous_copies_divide_the_free_space() {
        let neighbors = [Occupant::default(); 2];
        let one_of_four = CopyProgress { neighbors: &neighbors, unmeasured_count: 1, ..copy(55_000, 20_000) };
        assert_eq!(one_of_four.limit(), LogBytes(8_000));
    }

    #[test]
    fn a_copy_waits_only_if_a_store_could_lose_messages() {
        let harmless = CopyProgress { is_reclaimable: false, ..copy(86_000, 0) };
        assert_eq!(harmless.limit(), Unlimited);
        let neighbors = [Occupant { reclaimable: 1, forced_percent: 85, ..Occupant::default() }];
        assert_eq!(CopyProgress { neighbors: &neighbors, ..harmless }.limit(), Shortfall(3_000));
        assert_eq!(CopyProgress { unmeasured_count: 1, ..harmless }.limit(), Shortfall(3_000));
    }

    #[test]
    fn the_lowest_threshold_of_a_store_that_could_lose_messages_applies() {
        let neighbors = [(1, 90), (1, 70), (0, 30)].map(|(reclaimable, forced_percent)| Occupant {
            reclaimable,
            forced_percent,
            ..Occupant::default()
        });
        assert_eq!(CopyProgress { neighbors: &neighbors, ..copy(55_000, 20_000) }.limit(), Shortfall(7_000));
    }

    #[test]
    fn a_new_group_can_form_on_a_nearly_full_disk() {
        assert_eq!(CopyProgress { copied_bytes: 10, ..copy(95_000, 10) }.limit(), LogBytes(100));
    }
}
