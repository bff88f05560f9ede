//! Retention policy: chooses the commit log files to delete (Java: `DefaultMessageStore.CleanCommitLogService`). This
//! module does no I/O.

use chrono::{Local, TimeZone, Timelike};
use mqcontainer_config::Retention;
use mqcontainer_env::{DirEntry, DiskSpace};
use mqcontainer_protocol::ids::{Millis, PhysicalOffset};

use crate::clock::{Age, Cutoff};
use crate::disk_space::shares::Verdict;
use crate::disk_space::{Disks, LOG_DISK_DESCRIPTION};
use crate::files::layout;

/// The position, modification time and size of a log file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentInfo {
    /// Log position of the file's first byte.
    pub(crate) base: i64,
    /// Modification time of the file.
    pub(super) modified: Millis,
    /// Length of the file.
    pub(crate) bytes: u64,
}

/// Returns the log files among the entries of the commit log directory, oldest first.
pub(crate) fn list_segments(entries: &[DirEntry]) -> Vec<SegmentInfo> {
    let to_segment = |entry: &DirEntry| {
        let base = layout::parse_offset_name(&entry.name)?;
        Some(SegmentInfo { base, modified: Millis(entry.modified_millis), bytes: entry.len })
    };
    let mut segments: Vec<_> = entries.iter().filter(|entry| !entry.is_dir).filter_map(to_segment).collect();
    segments.sort_by_key(|segment| segment.base);
    segments
}

/// Returns for each file whether it has expired.
///
/// A file that was written while the clock was ahead expires with the next file that has a credible date. Every other file
/// depends only on its own date. Otherwise, one file written while the clock was behind would make all earlier ones expire.
fn find_expired(segments: &[SegmentInfo], cutoff: &Cutoff) -> Vec<bool> {
    let mut is_expired = false;
    let mut expired = Vec::with_capacity(segments.len());
    for segment in segments.iter().rev() {
        let start = PhysicalOffset(segment.base);
        match cutoff.age(start..=start + (segment.bytes.cast_signed() - 1), segment.modified) {
            Age::DatedAhead => {}
            age => is_expired = age == Age::Expired,
        }
        expired.push(is_expired);
    }
    expired.reverse();
    expired
}

/// Counts the files before `log_start` that have not expired.
pub(crate) fn count_unexpired(segments: &[SegmentInfo], cutoff: &Cutoff, log_start: PhysicalOffset) -> usize {
    let files = segments.iter().zip(find_expired(segments, cutoff));
    files.filter(|(segment, is_expired)| segment.base < log_start.0 && !is_expired).count()
}

/// What the disks and the store's maximum size demand of retention.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SpaceNeeds {
    /// How much of the log forced cleaning should delete.
    pub(crate) log_bytes_to_free: u64,
    /// Whether forced cleaning should free space on the separate disk of the consume queues.
    pub(crate) is_queue_disk_low: bool,
    /// Forced cleaning keeps the files from this position on, because they may hold unread messages.
    pub(crate) held_from: Option<PhysicalOffset>,
    /// Whether expired files are deleted at any hour (`diskMaxUsedSpaceRatio`).
    pub(crate) is_above_max_usage: bool,
    full_disk: Option<&'static str>,
}

impl SpaceNeeds {
    /// Combines the verdicts on the commit log's disk and on the consume queues' disk, if that is a separate one.
    pub(crate) fn new(options: &Retention, disks: Disks, log: Verdict, queues: Option<Verdict>) -> SpaceNeeds {
        let queues = queues.unwrap_or_default();
        let is_above_max_usage = |disk| is_usage_above(disk, options.disk_max_used_percent);
        let full_queue_disk = queues.is_full.then_some("disk of the consume queues and the index");
        SpaceNeeds {
            log_bytes_to_free: log.bytes_to_free,
            is_queue_disk_low: queues.bytes_to_free > 0,
            held_from: None,
            is_above_max_usage: is_above_max_usage(disks.log) || disks.queues.is_some_and(is_above_max_usage),
            full_disk: log.is_full.then_some(LOG_DISK_DESCRIPTION).or(full_queue_disk),
        }
    }
}

/// The result of applying the retention policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RetentionDecision {
    /// Start offsets of the files to delete, oldest first.
    pub(crate) to_delete: Vec<i64>,
    /// Description of the disk that is too full for this store's sends, if any.
    pub(crate) full_disk: Option<&'static str>,
    /// Whether any file, expired or not, was chosen while the store has to free space.
    pub(crate) is_forced: bool,
    /// Whether a file stays that would have expired if a large jump of the clock were believed.
    pub(crate) is_expiry_held_back: bool,
}

impl RetentionDecision {
    /// Returns whether the full disk is the separate disk of the consume queues.
    pub(crate) fn is_queue_disk_full(&self) -> bool {
        self.full_disk.is_some_and(|disk| disk != LOG_DISK_DESCRIPTION)
    }
}

/// Chooses the files to delete from their ages, the local hour and the disk usage. `is_manual` means that an operator
/// has requested the deletion (DELETE_EXPIRED_COMMITLOG), so it need not wait for the `deleteWhen` hour.
///
/// `first_retained_base` is the start of the oldest file that must stay, which is the active file or an older one. That
/// file and later ones are never deleted. The caller must supply this position: the active file has length 0 while it
/// is being created, so it cannot be identified from the lengths in `segments`.
///
/// Unexpired files are deleted only until the `needs` are met, whereas Java deletes a full batch of ten. For a separate
/// queue disk, the space freed per log file is not known in advance, so one file is deleted per check.
pub(crate) fn decide(
    options: &Retention,
    segments: &[SegmentInfo],
    first_retained_base: i64,
    needs: SpaceNeeds,
    (now, cutoff): (Millis, &Cutoff),
    is_manual: bool,
) -> RetentionDecision {
    let SpaceNeeds { log_bytes_to_free, is_queue_disk_low, held_from, is_above_max_usage, full_disk } = needs;
    let is_deletion_time = is_manual || local_hour(now).is_some_and(|hour| options.delete_when.contains(&hour));
    let mut decision =
        RetentionDecision { to_delete: Vec::new(), full_disk, is_forced: false, is_expiry_held_back: false };
    let mut freed_bytes = 0;
    let deletable_count = segments.iter().take_while(|segment| segment.base < first_retained_base).count();
    let expired = find_expired(segments, cutoff);
    let batch = segments.iter().zip(&expired).take(deletable_count.min(options.delete_file_batch_max as usize));
    for (segment, &is_expired) in batch {
        let is_low_on_space = freed_bytes < log_bytes_to_free || decision.to_delete.is_empty() && is_queue_disk_low;
        let may_go_early = options.clean_forcibly && held_from.is_none_or(|held_from| segment.base < held_from.0);
        if !(may_go_early && is_low_on_space || is_expired && (is_deletion_time || is_above_max_usage)) {
            break;
        }
        decision.to_delete.push(segment.base);
        decision.is_forced |= is_low_on_space;
        freed_bytes += segment.bytes;
    }
    if let Some(without_doubt) = cutoff.without_doubt() {
        let count = |expired: &[bool]| expired[..deletable_count].iter().take_while(|is_expired| **is_expired).count();
        let kept_from = count(&expired).max(decision.to_delete.len());
        decision.is_expiry_held_back = count(&find_expired(segments, &without_doubt)) > kept_from;
    }
    decision
}

fn is_usage_above(disk: DiskSpace, percent: u8) -> bool {
    let used = disk.total.saturating_sub(disk.available);
    u128::from(used) * 100 > u128::from(disk.total) * u128::from(percent)
}

/// Limits `to_delete` to the files that lie below `checkpointed_base`, a file boundary up to which the consume queues
/// and the index are durable. If later files were deleted, a crash could lose state that the remaining log cannot
/// restore, such as a queue's max offset.
///
/// If the disk is too full to write a checkpoint (`is_out_of_space`), the oldest file is deleted anyway to make space.
pub(crate) fn limit_to_checkpointed(
    mut to_delete: Vec<i64>,
    checkpointed_base: i64,
    is_out_of_space: bool,
) -> Vec<i64> {
    let count = to_delete.iter().take_while(|base| **base < checkpointed_base).count();
    to_delete.truncate(count.max(usize::from(is_out_of_space)));
    to_delete
}

/// Returns the hour of the day in the local time zone.
fn local_hour(now: Millis) -> Option<u8> {
    let hour = Local.timestamp_millis_opt(now.0).earliest()?.hour();
    u8::try_from(hour).ok()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::disk_space::shares::{Occupant, SharedDisk, Thresholds, judge};
    use crate::{Clock, Expiring};
    use mqcontainer_protocol::ids::{Moment, Now};

    const HOUR: i64 = 3_600_000;

    fn options(delete_when: Vec<u8>) -> Retention {
        Retention {
            delete_when,
            file_reserved: Duration::from_secs(72 * 3600),
            delete_file_batch_max: 3,
            delete_pause: Duration::from_millis(100),
            clean_interval: Duration::from_secs(10),
            destroy_forcibly_after: Duration::from_secs(120),
            disk_max_used_percent: 75,
            disk_clean_forcibly_percent: 85,
            disk_warning_percent: 90,
            clean_forcibly: true,
        }
    }

    fn cutoff(now: Millis) -> Cutoff {
        Clock::at(now).cutoff(Expiring::Files, 72 * HOUR)
    }

    /// Returns six files of 100 bytes, of which the oldest three are older than 72 hours and the newest is being
    /// written. They start at the positions 0, 100 and so on, so the tests pass 500 as `first_retained_base`.
    fn segments(now: i64) -> Vec<SegmentInfo> {
        let ages = [100, 90, 80, 70, 60, 0];
        let segment = |(index, age): (usize, &i64)| SegmentInfo {
            base: i64::try_from(index).unwrap() * 100,
            modified: Millis(now - age * HOUR),
            bytes: 100,
        };
        ages.iter().enumerate().map(segment).collect()
    }

    /// The occasion on which the policy runs.
    #[derive(Clone, Copy, PartialEq)]
    enum Occasion {
        DeleteWhenHour,
        OtherHour,
        /// An operator requests deletion outside the `deleteWhen` hour.
        OperatorRequest,
    }

    /// Runs the policy on `segments()`. Asserts that it deletes the files that start at the `expected` positions, and
    /// that the disk does not count as full.
    fn assert_deleted(occasion: Occasion, used_percent: u64, expected: &[i64]) {
        let (is_delete_hour, is_manual) = (occasion == Occasion::DeleteWhenHour, occasion == Occasion::OperatorRequest);
        let now = Millis(1_700_000_000_000);
        let hour = local_hour(now).unwrap();
        let options = options(vec![if is_delete_hour { hour } else { (hour + 1) % 24 }]);
        let decision = decide(
            &options,
            &segments(now.0),
            500,
            disk_with_used_bytes(used_percent * 100),
            (now, &cutoff(now)),
            is_manual,
        );
        let found = (&*decision.to_delete, decision.full_disk.is_some());
        assert_eq!(found, (expected, false), "in the deleteWhen hour: {is_delete_hour}, disk usage: {used_percent} %");
    }

    /// Returns the needs of a store that is alone on its disks.
    fn needs(disks: Disks) -> SpaceNeeds {
        let verdict = |space| {
            let own = Occupant::default();
            let disk = SharedDisk { space, own, neighbors: Vec::new(), unmeasured_count: 0, has_waited: false };
            judge(&disk, Thresholds { forced_percent: 85, warning_percent: 90 })
        };
        SpaceNeeds::new(&options(vec![]), disks, verdict(disks.log), disks.queues.map(verdict))
    }

    /// Returns the needs on a single disk of 10,000 bytes, of which `bytes` are used.
    fn disk_with_used_bytes(bytes: u64) -> SpaceNeeds {
        needs(Disks { log: DiskSpace { total: 10_000, available: 10_000 - bytes }, queues: None })
    }

    #[test]
    fn expired_files_are_deleted_at_the_configured_hour_on_request_or_when_space_is_low() {
        assert_deleted(Occasion::OtherHour, 50, &[]);
        assert_deleted(Occasion::DeleteWhenHour, 50, &[0, 100, 200]);
        assert_deleted(Occasion::OtherHour, 75, &[]);
        assert_deleted(Occasion::OtherHour, 76, &[0, 100, 200]);
        assert_deleted(Occasion::OperatorRequest, 50, &[0, 100, 200]);
    }

    #[test]
    fn forced_cleaning_deletes_only_as_many_files_as_needed() {
        // There are six files of 100 bytes on a disk of 10,000 bytes, so each is one percent.
        let now = Millis(1_700_000_000_000);
        let fresh: Vec<_> = segments(now.0).into_iter().map(|s| SegmentInfo { modified: now, ..s }).collect();
        // Takes the used bytes. Returns the files to delete, and whether the disk counts as full.
        let decide = |bytes| {
            let decision =
                decide(&options(vec![]), &fresh, 500, disk_with_used_bytes(bytes), (now, &cutoff(now)), false);
            (decision.to_delete, decision.full_disk.is_some())
        };
        assert_eq!(decide(8_500), (vec![], false));
        assert_eq!(decide(8_550), (vec![0], false));
        assert_eq!(decide(8_650), (vec![0, 100], false));
        assert_eq!(decide(9_001), (vec![0, 100, 200], true));
    }

    #[test]
    fn a_separate_queue_disk_also_triggers_deletion() {
        let now = Millis(1_700_000_000_000);
        let fresh: Vec<_> = segments(now.0).into_iter().map(|s| SegmentInfo { modified: now, ..s }).collect();
        let decide = |segments: &[SegmentInfo], percent: u64| {
            let queues = Some(DiskSpace { total: 100, available: 100 - percent });
            let disks = Disks { queues, log: DiskSpace { total: 10_000, available: 5_000 } };
            let decision = decide(&options(vec![]), segments, 500, needs(disks), (now, &cutoff(now)), false);
            (decision.to_delete, decision.full_disk)
        };
        assert_eq!(decide(&segments(now.0), 75), (vec![], None));
        assert_eq!(decide(&segments(now.0), 76), (vec![0, 100, 200], None));
        assert_eq!(decide(&fresh, 85), (vec![], None));
        assert_eq!(decide(&fresh, 86), (vec![0], None), "a full queue disk deletes one file per check");
        assert_eq!(decide(&fresh, 91), (vec![0], Some("disk of the consume queues and the index")));
    }

    #[test]
    fn a_future_modification_time_does_not_block_deletion() {
        // Takes how many hours ago each file was written, by a clock that may have been wrong.
        let expired = |written: &[i64]| {
            let segment = |hours: &i64| SegmentInfo { base: 0, modified: Millis(-hours * HOUR), bytes: 100 };
            find_expired(&written.iter().map(segment).collect::<Vec<_>>(), &cutoff(Millis(0)))
        };
        assert_eq!(expired(&[100, -5_000, -4_000, 80, 0]), [true, true, true, true, false]);
        assert_eq!(expired(&[100, -5_000, 70]), [true, false, false]);
        assert_eq!(expired(&[-2, -1]), [false, false]);
        // A clock that was behind affects only the file written at that time.
        assert_eq!(expired(&[3, 400_000, 1]), [false, true, false]);
    }

    #[test]
    fn a_gap_at_startup_holds_back_expiry_but_not_forced_cleaning() {
        let stopped_at = Millis(1_700_000_000_000);
        let now = stopped_at.plus(1_000 * HOUR);
        let mut clock = Clock::at(stopped_at);
        clock.start(Now { wall: now, steady: Moment(0) }, PhysicalOffset(550));
        let cutoff = clock.cutoff(Expiring::Files, 72 * HOUR);
        let decide = |first_file: usize, first_retained_base, used_bytes| {
            let segments = &segments(stopped_at.0)[first_file..];
            let disks = disk_with_used_bytes(used_bytes);
            let decision = decide(&options(vec![]), segments, first_retained_base, disks, (now, &cutoff), true);
            (decision.to_delete, decision.is_expiry_held_back)
        };
        assert_eq!(decide(2, 500, 5_000), (vec![200], true));
        assert_eq!(decide(2, 300, 5_000), (vec![200], false));
        assert_eq!(decide(3, 500, 8_550), (vec![300], true));
        assert_eq!(decide(3, 500, 8_650), (vec![300, 400], false));
    }

    #[test]
    fn files_are_kept_until_their_queue_entries_are_checkpointed() {
        let limit_to_checkpointed = |checkpointed_base, is_out_of_space| {
            limit_to_checkpointed(vec![100, 200, 300], checkpointed_base, is_out_of_space)
        };
        assert_eq!(limit_to_checkpointed(400, false), [100, 200, 300]);
        assert_eq!(limit_to_checkpointed(300, false), [100, 200]);
        assert!(limit_to_checkpointed(100, false).is_empty());
        assert_eq!(limit_to_checkpointed(100, true), [100]);
        assert_eq!(limit_to_checkpointed(300, true), [100, 200]);
    }

    #[test]
    fn the_active_file_is_never_deleted() {
        let now = Millis(1_700_000_000_000);
        let old: Vec<_> =
            segments(now.0).into_iter().map(|s| SegmentInfo { modified: Millis(0), ..s }).skip(4).collect();
        let decide = |segments: &[SegmentInfo], first_retained_base| {
            decide(
                &options(vec![]),
                segments,
                first_retained_base,
                disk_with_used_bytes(9_900),
                (now, &cutoff(now)),
                false,
            )
            .to_delete
        };
        assert_eq!(decide(&old, 500), [400]);
        // The first file of an empty log has length 0 while it is being created. Deleting it would make every send
        // fail.
        let being_created: Vec<_> = [0, 100].map(|base| SegmentInfo { base, modified: now, bytes: 0 }).into();
        assert!(decide(&being_created[..1], 0).is_empty());
        assert_eq!(decide(&being_created, 100), [0]);
    }
}
