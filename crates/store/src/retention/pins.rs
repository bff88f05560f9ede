//! Retention pins, which keep retention from deleting files that hold pending work. This module does no I/O.
//!
//! Pending work is a message that the broker has accepted but not finished with, such as a timer message or a half
//! message. The broker releases a pinned file by copying these messages forward, which means appending them again.
//!
//! ```text
//! disk usage check finds a pinned file --> the broker is notified (View::pending_deletion_end) and appends copies
//!     --> the next check deletes the file
//! ```
//!
//! `disk_space/limits.rs` reserves space for the copies. Only a leader (master) makes copies, and its followers (slaves)
//! replicate them. Pending work is dropped only with `cleanFileForciblyEnable = true`, and as a last resort. A leader
//! drops it when its disk is full and copying has made no progress for ten minutes. A follower drops it when it has no
//! space left for the copies.

use mqcontainer_protocol::ids::{Moment, PhysicalOffset};

/// An error is logged when the same pending record has prevented deletion on a full disk for this long.
const STALL_REPORT_MILLIS: i64 = 30_000;
/// After a pending record has prevented deletion on a full disk for this long, its file is deleted anyway.
const STALL_MILLIS_MAX: i64 = 600_000;

/// The urgency of deleting log files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiskPressure {
    /// Deletion can wait, or must.
    None,
    /// The disk of a leader is full, so the leader rejects sends until files are deleted.
    Full,
    /// A follower is short of space, but keeps pinned files until it has replicated its leader's copies.
    FollowerLow,
    /// A follower has no space left for its leader's copies.
    FollowerExhausted,
}

/// The oldest pending record, and the progress of copying it forward.
#[derive(Debug, Default)]
pub(crate) struct RetentionPins {
    /// Log position of the oldest pending record.
    oldest_pinned: Option<PhysicalOffset>,
    stall: Option<Stall>,
    copy_pass: Option<CopyPass>,
    /// The log position up to which this follower has deleted pinned files for lack of space.
    pending_work_dropped_below: PhysicalOffset,
}

/// A period in which the disk is full and the oldest pending record does not change.
#[derive(Clone, Copy, Debug)]
struct Stall {
    since: Moment,
    /// Whether the error that is due after `STALL_REPORT_MILLIS` has been logged.
    is_reported: bool,
}

/// One pass in which the pending work of all files is copied forward, one file after another, while disk space stays
/// low. A pause follows each pass, because another one would free nothing if the files hold only pending work.
#[derive(Clone, Copy, Debug)]
enum CopyPass {
    /// The pass covers the files up to `until`, the end of the log when it began.
    Running { until: PhysicalOffset },
    /// The pass finished at the time `finished_at`, when the log ended at `log_end`.
    Finished { log_end: PhysicalOffset, finished_at: Moment },
}

impl RetentionPins {
    pub(crate) fn set_oldest_pinned(&mut self, oldest_pinned: Option<PhysicalOffset>) {
        if oldest_pinned != self.oldest_pinned {
            (self.oldest_pinned, self.stall) = (oldest_pinned, None);
        }
    }

    /// Starts, continues or ends the copy pass, and returns whether the pinned file should be copied forward now.
    /// `pinned_file_end` is the end of the first pinned file that is due for deletion, as
    /// [`RetentionPins::exclude_pinned`] returns it.
    ///
    /// After a full pass, copying pauses for `pause_millis` or until the log has grown by one file. The pause resets
    /// the timeout after which pending work is dropped (`STALL_MILLIS_MAX`).
    pub(crate) fn advance_copy_pass(
        &mut self,
        pinned_file_end: Option<PhysicalOffset>,
        log_end: PhysicalOffset,
        file_bytes: i64,
        (now, pause_millis): (Moment, i64),
    ) -> bool {
        self.copy_pass = pinned_file_end.map(|pinned_file_end| match self.copy_pass {
            Some(CopyPass::Running { until }) if pinned_file_end <= until => CopyPass::Running { until },
            Some(CopyPass::Running { .. }) => CopyPass::Finished { log_end, finished_at: now },
            Some(finished @ CopyPass::Finished { log_end: end_at_finish, finished_at })
                if now.since(finished_at) <= pause_millis && log_end - end_at_finish < file_bytes =>
            {
                finished
            }
            _ => CopyPass::Running { until: log_end },
        });
        if !matches!(self.copy_pass, Some(CopyPass::Running { .. })) {
            self.stall = None;
        }
        matches!(self.copy_pass, Some(CopyPass::Running { .. }))
    }

    /// Removes the first pinned file and all later ones from `to_delete`, the start offsets of the files to delete, and
    /// returns the end of that pinned file. Files are copied forward one at a time, so that the copies need at most one
    /// file's worth of space.
    ///
    /// Returns `None` if none of the files is pinned, or if the pending work is dropped as a last resort. In the latter
    /// case the pinned file stays in `to_delete`.
    pub(crate) fn exclude_pinned(
        &mut self,
        to_delete: &mut Vec<i64>,
        file_bytes: i64,
        pressure: DiskPressure,
        now: Moment,
    ) -> Option<PhysicalOffset> {
        let oldest_pinned = self.oldest_pinned?;
        let unpinned_count = to_delete.iter().position(|base| oldest_pinned.0 < base + file_bytes)?;
        // If this follower has already deleted the pinned record, waiting for its copy would only fill the disk again.
        if pressure == DiskPressure::FollowerExhausted
            || pressure == DiskPressure::FollowerLow && oldest_pinned < self.pending_work_dropped_below
        {
            tracing::error!(from = %oldest_pinned, "short of disk space: this replica deletes pending messages that its leader has not copied forward; \
                 give it a disk as large as the leader's");
            self.pending_work_dropped_below = PhysicalOffset(to_delete.last()? + file_bytes);
            return None;
        }
        if self.track_stall_and_check_timeout(oldest_pinned, pressure, now) {
            tracing::error!(from = %oldest_pinned, "the disk is still full: a file is deleted with pending messages that could not be copied forward");
            to_delete.truncate(unpinned_count + 1);
            return None;
        }
        let end = PhysicalOffset(to_delete[unpinned_count] + file_bytes);
        to_delete.truncate(unpinned_count);
        Some(end)
    }

    /// Tracks how long the record at `oldest_pinned` has prevented deletion on a full disk. Returns `true` once that
    /// has lasted `STALL_MILLIS_MAX`, so that its file must be deleted.
    fn track_stall_and_check_timeout(
        &mut self,
        oldest_pinned: PhysicalOffset,
        pressure: DiskPressure,
        now: Moment,
    ) -> bool {
        if pressure != DiskPressure::Full {
            self.stall = None;
            return false;
        }
        let stall = self.stall.get_or_insert(Stall { since: now, is_reported: false });
        let stalled_millis = now.since(stall.since);
        if stalled_millis >= STALL_REPORT_MILLIS && !std::mem::replace(&mut stall.is_reported, true) {
            let seconds_left = (STALL_MILLIS_MAX - stalled_millis).max(0) / 1_000;
            tracing::error!(from = %oldest_pinned, seconds_left, "the disk is full and pending messages are not being copied forward; free some space, or their file \
                 will be deleted");
        }
        self.stall.take_if(|_| stalled_millis >= STALL_MILLIS_MAX).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates a disk usage check at time `now` that wants to delete three files of 100 bytes, while the record at
    /// offset `oldest_pinned` is pinned. Returns how many it may delete, and the end of the pinned file.
    fn check_disk(
        pins: &mut RetentionPins,
        oldest_pinned: i64,
        pressure: DiskPressure,
        now: i64,
    ) -> (usize, Option<i64>) {
        let mut to_delete = vec![0, 100, 200];
        pins.set_oldest_pinned(Some(PhysicalOffset(oldest_pinned)));
        let pinned_file_end = pins.exclude_pinned(&mut to_delete, 100, pressure, Moment(now));
        (to_delete.len(), pinned_file_end.map(|end| end.0))
    }

    #[test]
    fn a_pinned_file_is_not_deleted() {
        let pins = &mut RetentionPins::default();
        assert_eq!(check_disk(pins, 99, DiskPressure::None, 0), (0, Some(100)));
        assert_eq!(check_disk(pins, 100, DiskPressure::None, 0), (1, Some(200)));
        assert_eq!(check_disk(pins, 100, DiskPressure::None, 2 * STALL_MILLIS_MAX), (1, Some(200)));
        assert_eq!(check_disk(pins, 300, DiskPressure::None, 0), (3, None));
    }

    #[test]
    fn a_leader_deletes_one_pinned_file_after_ten_minutes_without_progress() {
        let pins = &mut RetentionPins::default();
        assert_eq!(check_disk(pins, 1, DiskPressure::Full, 0), (0, Some(100)));
        assert_eq!(check_disk(pins, 1, DiskPressure::Full, STALL_MILLIS_MAX - 1), (0, Some(100)));
        assert_eq!(
            check_disk(pins, 2, DiskPressure::Full, STALL_MILLIS_MAX),
            (0, Some(100)),
            "the timeout restarts when the pin moves"
        );
        assert_eq!(check_disk(pins, 2, DiskPressure::Full, 2 * STALL_MILLIS_MAX), (1, None));
        assert_eq!(check_disk(pins, 2, DiskPressure::Full, 2 * STALL_MILLIS_MAX + 1), (0, Some(100)));
    }

    #[test]
    fn a_follower_honors_a_pin_until_its_disk_is_exhausted_and_ignores_it_afterwards() {
        let pins = &mut RetentionPins::default();
        assert_eq!(check_disk(pins, 1, DiskPressure::FollowerLow, 0), (0, Some(100)));
        assert_eq!(check_disk(pins, 1, DiskPressure::FollowerLow, 2 * STALL_MILLIS_MAX), (0, Some(100)));
        assert_eq!(check_disk(pins, 1, DiskPressure::FollowerExhausted, 0), (3, None));
        assert_eq!(check_disk(pins, 1, DiskPressure::FollowerLow, 0), (3, None));
    }

    #[test]
    fn copying_resumes_after_the_pause_or_once_the_log_has_grown_by_a_file() {
        const PAUSE_MILLIS: i64 = 1_000;
        for (log_end, now, expected) in [(599, PAUSE_MILLIS, false), (600, 0, true), (500, PAUSE_MILLIS + 1, true)] {
            let mut pins = RetentionPins::default();
            let mut is_copying = |pinned_file_end, log_end, now| {
                let pinned_file_end = Some(PhysicalOffset(pinned_file_end));
                pins.advance_copy_pass(pinned_file_end, PhysicalOffset(log_end), 100, (Moment(now), PAUSE_MILLIS))
            };
            assert!(is_copying(100, 300, 0));
            assert!(!is_copying(400, 500, 0), "the pass ends at the copies that it has written");
            assert_eq!(is_copying(400, log_end, now), expected, "the log ends at {log_end} at time {now}");
        }
    }
}
