//! Keeps retention from deleting files that hold pending work. Pure.
//!
//! ```text
//! survey: these files go --some are needed--> View::expiring --> the owner appends copies --> next survey: they go
//! ```
//!
//! `disk_limits.rs` keeps room for the copies. Pending work is given up only as a last resort: by a leader whose full disk
//! has allowed no progress for ten minutes, and by a follower that has no room left for its leader's copies.

use crate::protocol::ids::{Moment, PhysicalOffset};

/// An error is logged when the same record has blocked a full disk for this long.
const STALL_REPORT_MILLIS: i64 = 30_000;
/// Its file is deleted after this long.
const STALL_MILLIS_MAX: i64 = 600_000;

/// How urgent it is that files are deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pressure {
    /// They can wait.
    None,
    /// A leader refuses sends until they are gone.
    Full,
    /// A follower is short of space, and waits for its leader's copies.
    Following,
    /// A follower cannot take those copies any more.
    Exhausted,
}

/// The oldest pending record, and the progress of copying it forward.
#[derive(Debug, Default)]
pub(crate) struct Needed {
    from: Option<PhysicalOffset>,
    stall: Option<Stall>,
    lap: Option<Lap>,
    /// A follower has deleted pending work below this position.
    abandoned_until: PhysicalOffset,
}

/// The disk is full, and the oldest pending record does not change.
#[derive(Clone, Copy, Debug)]
struct Stall {
    since: Moment,
    is_reported: bool,
}

/// One pass over all files while a disk stays short. When pending work fills them, another pass would free nothing.
#[derive(Clone, Copy, Debug)]
enum Lap {
    Running { until: PhysicalOffset },
    Over { at: PhysicalOffset, since: Moment },
}

impl Needed {
    pub(crate) fn set(&mut self, from: Option<PhysicalOffset>) {
        if from != self.from {
            (self.from, self.stall) = (from, None);
        }
    }

    /// Whether the file that [`Needed::spare`] has named is to be copied now, in a log that ends at `end`. After a lap,
    /// copying rests for `rest_millis` or until the log has grown by a file.
    pub(super) fn is_worth_copying(
        &mut self,
        expiring: Option<PhysicalOffset>,
        end: PhysicalOffset,
        file_bytes: i64,
        (now, rest_millis): (Moment, i64),
    ) -> bool {
        self.lap = expiring.map(|expiring| match self.lap {
            Some(Lap::Running { until }) if expiring <= until => Lap::Running { until },
            Some(Lap::Running { .. }) => Lap::Over { at: end, since: now },
            Some(over @ Lap::Over { at, since }) if now.since(since) <= rest_millis && end - at < file_bytes => over,
            _ => Lap::Running { until: end },
        });
        if !matches!(self.lap, Some(Lap::Running { .. })) {
            self.stall = None;
        }
        matches!(self.lap, Some(Lap::Running { .. }))
    }

    /// Takes the files that are needed out of those to delete. Returns the end of the first of them: one file is
    /// emptied at a time, so that the copies need no more space than that.
    pub(crate) fn spare(
        &mut self,
        delete: &mut Vec<i64>,
        file_bytes: i64,
        pressure: Pressure,
        now: Moment,
    ) -> Option<PhysicalOffset> {
        let from = self.from?;
        let free = delete.iter().position(|base| from.0 < base + file_bytes)?;
        // A follower that has lost the record anyway gains nothing by filling its disk again.
        if pressure == Pressure::Exhausted || pressure == Pressure::Following && from < self.abandoned_until {
            tracing::error!(%from, "short of disk space: this replica deletes pending messages that its leader has not copied forward; give it a disk as large as the leader's");
            self.abandoned_until = PhysicalOffset(delete.last()? + file_bytes);
            return None;
        }
        if self.has_stalled_too_long(from, pressure, now) {
            tracing::error!(%from, "the disk is still full: a file is deleted with pending messages that could not be copied forward");
            delete.truncate(free + 1);
            return None;
        }
        let end = PhysicalOffset(delete[free] + file_bytes);
        delete.truncate(free);
        Some(end)
    }

    fn has_stalled_too_long(&mut self, from: PhysicalOffset, pressure: Pressure, now: Moment) -> bool {
        if pressure != Pressure::Full {
            self.stall = None;
            return false;
        }
        let stall = self.stall.get_or_insert(Stall { since: now, is_reported: false });
        let stalled = now.since(stall.since);
        if stalled >= STALL_REPORT_MILLIS && !std::mem::replace(&mut stall.is_reported, true) {
            let seconds_left = (STALL_MILLIS_MAX - stalled).max(0) / 1_000;
            tracing::error!(%from, seconds_left, "the disk is full and pending messages are not being copied forward; free some space, or their file will be deleted");
        }
        self.stall.take_if(|_| stalled >= STALL_MILLIS_MAX).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Retention wants three files. Returns how many it may delete, and the end of the one that it waits for.
    fn survey(needed: &mut Needed, from: i64, pressure: Pressure, now: i64) -> (usize, Option<i64>) {
        let mut delete = vec![0, 100, 200];
        needed.set(Some(PhysicalOffset(from)));
        let expiring = needed.spare(&mut delete, 100, pressure, Moment(now));
        (delete.len(), expiring.map(|end| end.0))
    }

    #[test]
    fn a_file_stays_while_it_is_needed() {
        let needed = &mut Needed::default();
        assert_eq!(survey(needed, 99, Pressure::None, 0), (0, Some(100)));
        assert_eq!(survey(needed, 100, Pressure::None, 0), (1, Some(200)));
        assert_eq!(survey(needed, 100, Pressure::None, 2 * STALL_MILLIS_MAX), (1, Some(200)));
        assert_eq!(survey(needed, 300, Pressure::None, 0), (3, None));
    }

    #[test]
    fn a_leader_gives_up_one_file_after_ten_minutes_without_progress() {
        let needed = &mut Needed::default();
        assert_eq!(survey(needed, 1, Pressure::Full, 0), (0, Some(100)));
        assert_eq!(survey(needed, 1, Pressure::Full, STALL_MILLIS_MAX - 1), (0, Some(100)));
        assert_eq!(survey(needed, 2, Pressure::Full, STALL_MILLIS_MAX), (0, Some(100)), "progress resets the time");
        assert_eq!(survey(needed, 2, Pressure::Full, 2 * STALL_MILLIS_MAX), (1, None));
        assert_eq!(survey(needed, 2, Pressure::Full, 2 * STALL_MILLIS_MAX + 1), (0, Some(100)));
    }

    #[test]
    fn a_follower_waits_until_its_disk_is_exhausted_and_only_once_for_a_record() {
        let needed = &mut Needed::default();
        assert_eq!(survey(needed, 1, Pressure::Following, 0), (0, Some(100)));
        assert_eq!(survey(needed, 1, Pressure::Following, 2 * STALL_MILLIS_MAX), (0, Some(100)));
        assert_eq!(survey(needed, 1, Pressure::Exhausted, 0), (3, None));
        assert_eq!(survey(needed, 1, Pressure::Following, 0), (3, None));
    }
}
