//! Decides which commit log files the store may delete. This module does no I/O.
//!
//! A file that retention wants is released once it and all earlier files are safe: none has a message that awaits
//! archiving, or one whose upload the backend is not known to have. With `on_full_disk = "drop"`, the other wanted files
//! are released too if the disk is full, or if it is above `diskSpaceCleanForciblyRatio` while the archive fails.

use mqcontainer_env::DiskSpace;
use mqcontainer_protocol::ids::PhysicalOffset;

use crate::archive::Pressure;

/// Everything that the decision depends on.
pub(super) struct Facts {
    pub(super) log_start: PhysicalOffset,
    /// The end of the files that retention wants to delete.
    pub(super) wanted_end: PhysicalOffset,
    pub(super) first_unarchived_file: Option<PhysicalOffset>,
    pub(super) first_unverified_file: Option<PhysicalOffset>,
    pub(super) pressure: Pressure,
    pub(super) is_archive_failing: bool,
    /// `on_full_disk = "drop"`.
    pub(super) may_drop: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    KeepAll,
    /// The files before `end` are safe.
    Release {
        end: PhysicalOffset,
    },
    /// The files before `end` go, although only those before `safe_end` are safe.
    Drop {
        safe_end: PhysicalOffset,
        end: PhysicalOffset,
    },
}

pub(super) fn decide(facts: &Facts) -> Decision {
    let unsafe_files = [facts.first_unarchived_file, facts.first_unverified_file];
    let safe_end = unsafe_files.into_iter().flatten().fold(facts.wanted_end, Ord::min);
    let is_urgent = match facts.pressure {
        Pressure::None => false,
        Pressure::Low => facts.is_archive_failing,
        Pressure::Full => true,
    };
    let end = if facts.may_drop && is_urgent { facts.wanted_end } else { safe_end };
    if end <= facts.log_start {
        Decision::KeepAll
    } else if end == safe_end {
        Decision::Release { end }
    } else {
        Decision::Drop { safe_end, end }
    }
}

/// Returns whether the commit log's disk would stay above `forced_percent` even if cleaning deleted all `closed_bytes`.
/// With `on_full_disk = "drop"`, an archive on that disk must then stop growing.
pub(super) fn is_disk_beyond_cleaning(space: DiskSpace, closed_bytes: u64, forced_percent: u8) -> bool {
    let kept_bytes = (space.total - space.available).saturating_sub(closed_bytes);
    kept_bytes > space.total / 100 * u64::from(forced_percent)
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn file(base: i64) -> Option<PhysicalOffset> {
        Some(PhysicalOffset(base))
    }

    /// Retention wants the three files from 100 to 400, and all of them are safe.
    const SAFE: Facts = Facts {
        log_start: PhysicalOffset(100),
        wanted_end: PhysicalOffset(400),
        first_unarchived_file: None,
        first_unverified_file: None,
        pressure: Pressure::None,
        is_archive_failing: false,
        may_drop: false,
    };
    /// Only the first of them is archived.
    const BEHIND: Facts = Facts { first_unarchived_file: file(200), ..SAFE };

    fn release(end: i64) -> Decision {
        Decision::Release { end: PhysicalOffset(end) }
    }

    #[test]
    fn only_wanted_files_before_the_first_unsafe_one_are_released() {
        for (row, (facts, expected)) in [
            (SAFE, release(400)),
            (Facts { wanted_end: PhysicalOffset(100), ..SAFE }, Decision::KeepAll),
            (BEHIND, release(200)),
            (Facts { first_unarchived_file: file(100), ..SAFE }, Decision::KeepAll),
            (Facts { first_unarchived_file: file(500), ..SAFE }, release(400)),
            (Facts { first_unverified_file: file(300), ..SAFE }, release(300)),
            (Facts { first_unverified_file: file(300), ..BEHIND }, release(200)),
            (Facts { first_unverified_file: file(100), ..BEHIND }, Decision::KeepAll),
            (Facts { pressure: Pressure::Full, is_archive_failing: true, ..BEHIND }, release(200)),
        ]
        .into_iter()
        .enumerate()
        {
            assert_eq!(decide(&facts), expected, "row {row}");
        }
    }

    #[test]
    fn unsafe_files_are_dropped_only_for_a_full_disk_or_a_low_one_with_a_failing_archive() {
        let dropped = || Decision::Drop { safe_end: PhysicalOffset(200), end: PhysicalOffset(400) };
        for (pressure, is_archive_failing, expected) in [
            (Pressure::None, false, release(200)),
            (Pressure::None, true, release(200)),
            (Pressure::Low, false, release(200)),
            (Pressure::Low, true, dropped()),
            (Pressure::Full, false, dropped()),
            (Pressure::Full, true, dropped()),
        ] {
            let behind = Facts { pressure, is_archive_failing, may_drop: true, ..BEHIND };
            assert_eq!(decide(&behind), expected, "{pressure:?}, failing: {is_archive_failing}");
            assert_eq!(decide(&Facts { first_unarchived_file: None, ..behind }), release(400));
        }
    }

    #[test]
    fn a_disk_is_beyond_cleaning_if_more_than_the_limit_would_stay() {
        for (used, closed_bytes, expected) in [(850, 0, false), (851, 0, true), (950, 100, false), (950, 99, true)] {
            let space = DiskSpace { total: 1_000, available: 1_000 - used };
            assert_eq!(is_disk_beyond_cleaning(space, closed_bytes, 85), expected, "{used}, {closed_bytes}");
        }
    }
}
