//! Divides a file system among the stores on it, and decides which of them pay when it fills up. This module does no I/O.
//!
//! The *room* is the space up to `diskSpaceCleanForciblyRatio`, less what other programs use. The shares add up to at
//! most the room, so a disk above that ratio has a store above its share. With the default thresholds:
//!
//! | Disk usage | A store above its share | A store within its share |
//! |---|---|---|
//! | Above 85% | Deletes unexpired files, if no neighbor that is further above its share can | |
//! | Above 90% | Refuses sends, and deletes without waiting for its neighbors | |
//! | Above 92% | Stops pending work and replication | |
//! | Above 93% for a minute | | Deletes unexpired files, the largest store first |
//! | Above 95% | | Refuses sends |
//!
//! The stores above their share have stopped writing before 93%. If the disk stays above that level, they have therefore
//! shown that they cannot keep it from filling. By default, a store deletes only consumed files, and `unread.rs` keeps the
//! others within its share.
//!
//! A store within its share does not ask why its neighbors free nothing, because a hung neighbor cannot tell.

use mqcontainer_env::DiskSpace;

use crate::options::SpaceLimits;

/// The last three levels of the table, in tenths of the space above `diskSpaceWarningLevelRatio`.
pub(super) const ABOVE_SHARE_PENDING_WORK_TENTHS: u64 = 2;
pub(super) const LAST_RESORT_TENTHS: u64 = 3;
pub(super) const WITHIN_SHARE_SEND_TENTHS: u64 = 5;

/// How long the disk must stay above the level of last resort before a store within its share deletes anything.
pub(crate) const LAST_RESORT_DELAY_MILLIS: i64 = 60_000;

/// A store passes its maximum size each time before it deletes a file. An excess of up to this fraction is normal.
pub(super) const MAX_SIZE_TOLERANCE_DIVISOR: u64 = 10;

/// What one store has on one file system.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Occupant {
    pub(crate) used: u64,
    /// The part of `used` that forced cleaning may delete.
    pub(crate) reclaimable: u64,
    /// What the store has deleted, but the file system still reports as used (`late_freeing.rs`).
    pub(crate) being_freed: u64,
    pub(crate) limits: SpaceLimits,
    /// The store's `diskSpaceCleanForciblyRatio`.
    pub(crate) forced_percent: u8,
    /// The store's `diskSpaceWarningLevelRatio`.
    pub(crate) warning_percent: u8,
}

/// One file system, as one of its stores sees it.
#[derive(Clone, Debug)]
pub(crate) struct SharedDisk {
    pub(crate) space: DiskSpace,
    pub(crate) own: Occupant,
    pub(crate) neighbors: Vec<Occupant>,
    /// The number of further stores that may be on this file system, but have not been measured.
    pub(crate) unmeasured_count: u64,
    /// Whether the disk passed the level of last resort at least [`LAST_RESORT_DELAY_MILLIS`] ago, and has stayed above
    /// the warning level since.
    pub(crate) has_waited: bool,
}

/// `diskSpaceCleanForciblyRatio` and `diskSpaceWarningLevelRatio`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Thresholds {
    pub(crate) forced_percent: u8,
    pub(crate) warning_percent: u8,
}

/// How a store's use of a file system compares with its share.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Standing {
    /// There is nothing to divide: the store has no neighbor, or other programs have taken all the room.
    #[default]
    Unshared,
    /// The thresholds apply to the store's neighbors first.
    WithinShare,
    /// The thresholds apply to the store.
    AboveShare,
}

/// What a file system demands of one store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Verdict {
    pub(crate) share: u64,
    pub(crate) standing: Standing,
    /// What forced cleaning should free, if it is enabled.
    pub(crate) bytes_to_free: u64,
    /// Whether the store must refuse sends.
    pub(crate) is_full: bool,
    /// The warning level that applies to the store. Within its share, that is the highest one on the disk, because the
    /// neighbors see no reason to stop earlier.
    pub(crate) warning_percent: u8,
    pub(crate) is_above_warning: bool,
    /// Whether the disk is above the level at which stores within their share will have to delete files.
    pub(crate) is_above_last_resort: bool,
}

/// Decides what `disk.own` has to do.
pub(crate) fn judge(disk: &SharedDisk, thresholds: Thresholds) -> Verdict {
    let Thresholds { forced_percent, warning_percent } = thresholds;
    let total = disk.space.total;
    let being_freed: u64 = disk.neighbors.iter().chain([&disk.own]).map(|store| store.being_freed).sum();
    let used = total.saturating_sub(disk.space.available).saturating_sub(being_freed);
    let excess = used.saturating_sub(level(total, forced_percent, 0));
    let division = Division::new(disk, used, level(total, forced_percent.min(warning_percent), 0));
    let standing = division.standing_of(&disk.own);
    let warning_percent = match standing {
        Standing::WithinShare => {
            disk.neighbors.iter().map(|store| store.warning_percent).fold(warning_percent, u8::max)
        }
        Standing::Unshared | Standing::AboveShare => warning_percent,
    };
    let is_above_warning = used > level(total, warning_percent, 0);
    let last_resort_excess = used.saturating_sub(level(total, warning_percent.max(forced_percent), LAST_RESORT_TENTHS));

    let bytes_to_free = match standing {
        Standing::Unshared => excess,
        // The neighbors that should have gone first may be held back by pending work or by their archive.
        Standing::AboveShare if is_above_warning => excess.min(division.surplus_of(&disk.own)),
        Standing::AboveShare => own_part(disk, excess, |store| division.surplus_of(store)),
        Standing::WithinShare if disk.has_waited => {
            own_part(disk, last_resort_excess, |store| if division.surplus_of(store) == 0 { store.used } else { 0 })
        }
        Standing::WithinShare => 0,
    };
    let is_full = match standing {
        Standing::WithinShare => used > level(total, warning_percent, WITHIN_SHARE_SEND_TENTHS),
        Standing::Unshared | Standing::AboveShare => is_above_warning,
    };
    let share = division.share_of(&disk.own);
    Verdict {
        share,
        standing,
        bytes_to_free,
        is_full,
        warning_percent,
        is_above_warning,
        is_above_last_resort: last_resort_excess > 0,
    }
}

/// The shares of one file system.
///
/// A store *claims* its maximum size, or the part that `replicasPerDiskPartition` states, or else an equal part. A claim
/// above the equal part is met only from what the others leave, so that no setting of a neighbor can reduce a share.
struct Division {
    is_shared: bool,
    room: u64,
    equal_part: u64,
    /// The sum of all claims beyond the equal part.
    wanted: u64,
    /// How much of `wanted` fits into the room.
    granted: u64,
}

impl Division {
    fn new(disk: &SharedDisk, used: u64, capacity: u64) -> Division {
        let stores = || disk.neighbors.iter().chain([&disk.own]);
        let count = stores().count() as u64;
        // The space that no measured store accounts for may then be a broker's, and so must not reduce the shares.
        // Nor does an unmeasured store get a part, because it may be on another disk.
        let has_unseen_stores =
            disk.unmeasured_count > 0 || stores().any(|store| store.limits.brokers_per_disk > count);
        let used_by_stores: u64 = stores().map(|store| store.used).sum();
        let used_by_others = if has_unseen_stores { 0 } else { used.saturating_sub(used_by_stores) };
        let room = capacity.saturating_sub(used_by_others);
        let equal_part = room / count;
        let is_shared = room > 0 && (count > 1 || has_unseen_stores);
        let claims = Division { is_shared, room, equal_part, wanted: 0, granted: 0 };
        let wanted: u64 = stores().map(|store| claims.claim_of(store).saturating_sub(equal_part)).sum();
        let guaranteed: u64 = stores().map(|store| claims.claim_of(store).min(equal_part)).sum();
        Division { wanted, granted: wanted.min(room - guaranteed), ..claims }
    }

    fn claim_of(&self, store: &Occupant) -> u64 {
        match store.limits {
            SpaceLimits { max_bytes: Some(max_bytes), .. } => max_bytes.min(self.room),
            SpaceLimits { brokers_per_disk: count @ 2.., .. } => self.room / count,
            _ => self.equal_part,
        }
    }

    fn share_of(&self, store: &Occupant) -> u64 {
        let claim = self.claim_of(store);
        claim.min(self.equal_part) + scale(claim.saturating_sub(self.equal_part), self.granted, self.wanted)
    }

    /// Returns by how much a store is above its share.
    fn surplus_of(&self, store: &Occupant) -> u64 {
        let share = self.share_of(store);
        let is_max_size = store.limits.max_bytes == Some(share);
        let tolerance = if is_max_size { share / MAX_SIZE_TOLERANCE_DIVISOR } else { 0 };
        store.used.saturating_sub(share + tolerance)
    }

    fn standing_of(&self, store: &Occupant) -> Standing {
        if !self.is_shared {
            Standing::Unshared
        } else if self.surplus_of(store) == 0 {
            Standing::WithinShare
        } else {
            Standing::AboveShare
        }
    }
}

/// Returns how much of `excess` falls to `disk.own`, if it is taken from the stores with the highest `surplus` until
/// they are level with the next one.
fn own_part(disk: &SharedDisk, excess: u64, surplus: impl Fn(&Occupant) -> u64) -> u64 {
    let freed_down_to = |kept: u64| -> u64 {
        let stores = disk.neighbors.iter().chain([&disk.own]);
        stores.map(|store| surplus(store).saturating_sub(kept).min(store.reclaimable)).sum()
    };
    // Search for the highest surplus that the stores can keep.
    let mut kept = 0;
    let mut upper_bound = surplus(&disk.own);
    while kept < upper_bound {
        let middle = upper_bound - (upper_bound - kept) / 2;
        if freed_down_to(middle) >= excess {
            kept = middle;
        } else {
            upper_bound = middle - 1;
        }
    }
    (surplus(&disk.own) - kept).min(excess)
}

/// Returns `percent` percent of `total`, plus `tenths` tenths of the rest.
pub(crate) fn level(total: u64, percent: u8, tenths: u64) -> u64 {
    let threshold = scale(total, percent.into(), 100);
    threshold + scale(total.saturating_sub(threshold), tenths, 10)
}

/// Returns `value * numerator / denominator`, or 0 if the denominator is 0.
pub(super) fn scale(value: u64, numerator: u64, denominator: u64) -> u64 {
    let product = u128::from(value) * u128::from(numerator);
    u64::try_from(product.checked_div(denominator.into()).unwrap_or(0)).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::Standing::{AboveShare, Unshared, WithinShare};
    use super::*;

    const DEFAULTS: Thresholds = Thresholds { forced_percent: 85, warning_percent: 90 };
    const ACCEPTS: bool = false;
    const REFUSES: bool = true;

    /// A store that can delete all its files.
    fn store(used: u64) -> Occupant {
        Occupant { used, reclaimable: used, forced_percent: 85, warning_percent: 90, ..Occupant::default() }
    }

    /// A store that is stopped, or has disabled forced cleaning.
    fn keeping(used: u64) -> Occupant {
        Occupant { reclaimable: 0, ..store(used) }
    }

    fn one_of(brokers_per_disk: u64, used: u64) -> Occupant {
        Occupant { limits: SpaceLimits { brokers_per_disk, ..SpaceLimits::default() }, ..store(used) }
    }

    fn sized(max_bytes: u64, used: u64) -> Occupant {
        Occupant { limits: SpaceLimits { max_bytes: Some(max_bytes), ..SpaceLimits::default() }, ..store(used) }
    }

    /// A disk of 1,000 bytes, on which other programs use `foreign` bytes.
    fn disk(own: Occupant, neighbors: &[Occupant], foreign: u64) -> SharedDisk {
        let used = own.used + foreign + neighbors.iter().map(|store| store.used).sum::<u64>();
        let space = DiskSpace { total: 1_000, available: 1_000 - used };
        SharedDisk { space, own, neighbors: neighbors.to_vec(), unmeasured_count: 0, has_waited: false }
    }

    fn waited(disk: SharedDisk) -> SharedDisk {
        SharedDisk { has_waited: true, ..disk }
    }

    fn with_unmeasured(disk: SharedDisk) -> SharedDisk {
        SharedDisk { unmeasured_count: 1, ..disk }
    }

    #[test]
    fn only_stores_above_their_share_pay_while_that_is_enough() {
        // The columns after the disk: share, standing, bytes to free, and whether sends are refused.
        let rows = [
            ("below the thresholds", disk(store(800), &[store(50)], 0), 425, AboveShare, 0, ACCEPTS),
            ("busy", disk(store(760), &[store(100)], 0), 425, AboveShare, 10, ACCEPTS),
            ("quiet", disk(store(100), &[store(760)], 0), 425, WithinShare, 0, ACCEPTS),
            ("busy at 90%", disk(store(800), &[store(100)], 0), 425, AboveShare, 50, ACCEPTS),
            ("busy above 90%", disk(store(801), &[store(100)], 0), 425, AboveShare, 51, REFUSES),
            ("quiet above 90%", disk(store(100), &[keeping(850)], 0), 425, WithinShare, 0, ACCEPTS),
            ("quiet above 95%", disk(store(101), &[keeping(850)], 0), 425, WithinShare, 0, REFUSES),
            ("exactly its share", disk(store(425), &[store(480)], 0), 425, WithinShare, 0, ACCEPTS),
            ("a larger one pays", disk(store(300), &[store(570), store(0)], 0), 283, AboveShare, 0, ACCEPTS),
            ("equals split it", disk(store(435), &[store(435), store(0)], 0), 283, AboveShare, 10, ACCEPTS),
            ("the larger cannot", disk(store(300), &[keeping(560), store(0)], 0), 283, AboveShare, 10, ACCEPTS),
            ("not below its share", disk(store(300), &[keeping(590), store(0)], 0), 283, AboveShare, 17, ACCEPTS),
            ("the larger is stuck", disk(store(300), &[store(610), store(0)], 0), 283, AboveShare, 17, REFUSES),
            ("last resort at 93%", waited(disk(store(100), &[store(830)], 0)), 425, WithinShare, 0, ACCEPTS),
            ("last resort", waited(disk(store(110), &[store(830)], 0)), 425, WithinShare, 10, ACCEPTS),
            ("largest first", waited(disk(store(40), &[store(100), store(800)], 0)), 283, WithinShare, 0, ACCEPTS),
            ("a program, busy", disk(store(400), &[store(100)], 370), 240, AboveShare, 20, ACCEPTS),
            ("a program, quiet", disk(store(100), &[store(400)], 420), 215, WithinShare, 0, ACCEPTS),
            ("a program, both", disk(store(100), &[store(110)], 670), 90, AboveShare, 10, ACCEPTS),
            ("a program takes all", disk(store(10), &[store(50)], 850), 0, Unshared, 60, REFUSES),
            ("a starting neighbor", with_unmeasured(disk(store(100), &[], 820)), 850, WithinShare, 0, ACCEPTS),
            ("another process, quiet", disk(one_of(2, 100), &[], 820), 425, WithinShare, 0, ACCEPTS),
            ("another process, busy", disk(one_of(4, 760), &[], 100), 212, AboveShare, 10, ACCEPTS),
            ("all in this process", disk(one_of(2, 100), &[one_of(2, 110)], 670), 90, AboveShare, 10, ACCEPTS),
            ("unequal parts", disk(one_of(2, 400), &[one_of(4, 400), one_of(4, 60)], 0), 425, WithinShare, 0, ACCEPTS),
            ("too few are declared", disk(one_of(2, 400), &[one_of(2, 230); 2], 0), 283, AboveShare, 10, ACCEPTS),
            ("a size that fits", disk(sized(600, 590), &[sized(200, 0)], 0), 600, WithinShare, 0, ACCEPTS),
            ("about to delete", disk(sized(100, 110), &[keeping(810)], 0), 100, WithinShare, 0, ACCEPTS),
            ("far above its size", disk(sized(100, 120), &[keeping(800)], 0), 100, AboveShare, 10, REFUSES),
            ("a neighbor's size", disk(store(400), &[sized(9_000, 520)], 0), 425, WithinShare, 0, ACCEPTS),
        ];
        for (name, disk, share, standing, bytes_to_free, is_full) in rows {
            let verdict = judge(&disk, DEFAULTS);
            assert_eq!(verdict, Verdict { share, standing, bytes_to_free, is_full, ..verdict }, "{name}");
        }
    }

    #[test]
    fn a_store_with_low_thresholds_does_not_pay_for_a_neighbor_with_high_ones() {
        let low = Thresholds { forced_percent: 60, warning_percent: 70 };
        let verdict = judge(&waited(disk(store(100), &[store(760)], 0)), low);
        assert_eq!(verdict, Verdict { standing: WithinShare, bytes_to_free: 0, is_full: false, ..verdict });
        assert_eq!(verdict.warning_percent, 90);
    }

    #[test]
    fn a_store_without_neighbors_follows_the_thresholds() {
        for (used, foreign) in (0..=500).flat_map(|used| [0, 400, 500].map(|foreign| (used, foreign))) {
            let verdict = judge(&disk(store(used), &[], foreign), DEFAULTS);
            assert_eq!(verdict.standing, Unshared);
            assert_eq!(verdict.bytes_to_free, (used + foreign).saturating_sub(850));
            assert_eq!(verdict.is_full, used + foreign > 900);
        }
    }

    #[test]
    fn the_stores_together_free_the_excess_and_nothing_below_the_thresholds() {
        let amounts = || (0..=1_000).step_by(37);
        let triples = amounts().flat_map(|a| amounts().flat_map(move |b| amounts().map(move |c| [a, b, c])));
        for [a, b, foreign] in triples.filter(|amounts| amounts.iter().sum::<u64>() <= 1_000) {
            let used = a + b + foreign;
            let verdicts =
                [[a, b], [b, a]].map(|[own, other]| judge(&disk(store(own), &[store(other)], foreign), DEFAULTS));
            let freed: u64 = verdicts.iter().map(|verdict| verdict.bytes_to_free).sum();
            assert!(freed >= used.saturating_sub(850).min(a + b), "{a}, {b}, {foreign}");
            assert!(freed == 0 || used > 850, "{a}, {b}, {foreign}");
            assert!(verdicts.iter().all(|verdict| !verdict.is_full) || used > 900, "{a}, {b}, {foreign}");
        }
    }

    #[test]
    fn a_file_system_that_reports_no_size_demands_nothing() {
        let unknown = SharedDisk { space: DiskSpace { total: 0, available: 0 }, ..disk(store(5), &[store(5)], 0) };
        assert_eq!(judge(&unknown, DEFAULTS), Verdict { warning_percent: 90, ..Verdict::default() });
    }
}
