//! Retention policy: chooses the commit log files to delete (Java: `DefaultMessageStore.CleanCommitLogService`). This
//! module does no I/O.

use chrono::{Local, TimeZone, Timelike};

use super::admission::LOG_DISK_DESCRIPTION;
use crate::config::Retention;
use crate::env::{DirEntry, DiskSpace};
use crate::protocol::ids::{Millis, Now, millis};
use crate::store::files::layout;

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

/// How much the wall clock may gain on the monotonic clock between two checks. A larger gain counts as a jump: the wall
/// clock was set, or the machine was suspended.
const CLOCK_JUMP_MILLIS: i64 = 60_000;

/// Forward jumps of the wall clock since the store was opened, found by comparing it with the monotonic (steady) clock.
/// They do not count towards a file's age.
#[derive(Debug, Default)]
pub(crate) struct ClockJumps {
    last_observed: Option<Now>,
    /// The wall time before and after each jump, oldest first.
    forward: Vec<(Millis, Millis)>,
}

impl ClockJumps {
    /// Samples both clocks to detect a jump. Jumps older than `retention_millis` (`fileReservedTime`) are forgotten,
    /// since they affect no unexpired file.
    pub(crate) fn observe(&mut self, now: Now, retention_millis: i64) {
        let expected = self
            .last_observed
            .map_or(now.wall, |last_observed| last_observed.wall.plus(now.steady.since(last_observed.steady)));
        self.last_observed = Some(now);
        // A backward jump cancels earlier forward jumps, newest first.
        let mut backward_millis = expected.since(now.wall);
        while backward_millis > 0
            && let Some((before, after)) = self.forward.pop()
        {
            let remaining_millis = after.since(before) - backward_millis;
            backward_millis = -remaining_millis;
            if remaining_millis > 0 {
                self.forward.push((before, before.plus(remaining_millis)));
            }
        }
        if now.wall.since(expected) > CLOCK_JUMP_MILLIS {
            self.forward.push((expected, now.wall));
        }
        let expired_jump_count =
            self.forward.iter().take_while(|(_, after)| self.age(*after, now.wall) > retention_millis).count();
        self.forward.drain(..expired_jump_count);
    }

    /// Limits `now` to the wall time of the last `observe` call, so that a forward jump that has not been detected yet
    /// cannot make files expire.
    pub(crate) fn clamp_to_observed(&self, now: Millis) -> Millis {
        self.last_observed.map_or(now, |last_observed| last_observed.wall.min(now))
    }

    /// Returns the time before which data is older than `age_millis`, not counting the clock jumps since then.
    pub(crate) fn time_before(&self, now: Millis, age_millis: i64) -> Millis {
        self.forward.iter().rev().fold(now.plus(-age_millis), |time, (before, after)| match time < *after {
            true => time.plus(-after.since(*before)),
            false => time,
        })
    }

    /// Returns the age in milliseconds of a file that was modified at `modified`, not counting later clock jumps.
    fn age(&self, modified: Millis, now: Millis) -> i64 {
        let later_jumps = self.forward.iter().filter(|(before, _)| modified <= *before);
        now.since(modified) - later_jumps.map(|(before, after)| after.since(*before)).sum::<i64>()
    }

    /// Returns a lower bound for the age of each file.
    ///
    /// A file with a modification time in the future was written while the clock was ahead. It gets the age of the next
    /// file in the log that is not dated in the future. Every other file's age depends only on its own modification
    /// time. Otherwise, one file written while the clock was behind would make all earlier files expire.
    fn ages(&self, segments: &[SegmentInfo], now: Millis) -> Vec<i64> {
        let mut newer_file_age = 0;
        let mut ages: Vec<i64> = Vec::with_capacity(segments.len());
        for segment in segments.iter().rev() {
            if segment.modified <= now {
                newer_file_age = self.age(segment.modified, now);
            }
            ages.push(newer_file_age);
        }
        ages.reverse();
        ages
    }
}

/// The disks of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Disks {
    /// The disk of the commit log.
    pub(crate) log: DiskSpace,
    /// The disk of the consume queues and the index, if it is a separate one.
    pub(crate) queues: Option<DiskSpace>,
}

/// The result of applying the retention policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RetentionDecision {
    /// Start offsets of the files to delete, oldest first.
    pub(crate) to_delete: Vec<i64>,
    /// Description of the disk that is above `diskSpaceWarningLevelRatio`, if any. Writes are rejected until that
    /// disk has more space.
    pub(crate) full_disk: Option<&'static str>,
    /// Whether any file, expired or not, was chosen while a disk is above `diskSpaceCleanForciblyRatio`.
    pub(super) is_forced: bool,
}

impl RetentionDecision {
    /// Returns whether the full disk is the separate disk of the consume queues.
    pub(super) fn is_queue_disk_full(&self) -> bool {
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
/// Above `diskSpaceCleanForciblyRatio`, unexpired files are deleted only until the disk usage is back at that ratio,
/// whereas Java deletes a full batch of ten. For a separate queue disk, the space freed per log file is not known in
/// advance, so one file is deleted per check.
pub(crate) fn decide(
    options: &Retention,
    segments: &[SegmentInfo],
    first_retained_base: i64,
    disks: Disks,
    (now, jumps): (Millis, &ClockJumps),
    is_manual: bool,
) -> RetentionDecision {
    let Disks { log, queues } = disks;
    let is_queue_disk_above = |limit| queues.is_some_and(|queues| is_usage_above(queues, limit));
    let is_deletion_time = is_manual || local_hour(now).is_some_and(|hour| options.delete_when.contains(&hour));
    let is_above_max_usage =
        is_usage_above(log, options.disk_max_used_percent) || is_queue_disk_above(options.disk_max_used_percent);
    let full_disk = match options.disk_warning_percent {
        limit if is_usage_above(log, limit) => Some(LOG_DISK_DESCRIPTION),
        limit if is_queue_disk_above(limit) => Some("disk of the consume queues and the index"),
        _ => None,
    };
    let mut decision = RetentionDecision { to_delete: Vec::new(), full_disk, is_forced: false };
    let mut space_after_deletion = log;
    let deletable =
        segments.iter().zip(jumps.ages(segments, now)).filter(|(segment, _)| segment.base < first_retained_base);
    for (segment, age) in deletable.take(options.delete_file_batch_max as usize) {
        let expired = age > millis(options.file_reserved);
        let limit = options.disk_clean_forcibly_percent;
        let is_low_on_space =
            is_usage_above(space_after_deletion, limit) || decision.to_delete.is_empty() && is_queue_disk_above(limit);
        if !(options.clean_forcibly && is_low_on_space || expired && (is_deletion_time || is_above_max_usage)) {
            break;
        }
        decision.to_delete.push(segment.base);
        decision.is_forced |= is_low_on_space;
        space_after_deletion.available =
            space_after_deletion.available.saturating_add(segment.bytes).min(space_after_deletion.total);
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
            (now, &ClockJumps::default()),
            is_manual,
        );
        let found = (&*decision.to_delete, decision.full_disk.is_some());
        assert_eq!(found, (expected, false), "in the deleteWhen hour: {is_delete_hour}, disk usage: {used_percent} %");
    }

    /// Returns a single disk of 10,000 bytes, of which `bytes` are used.
    fn disk_with_used_bytes(bytes: u64) -> Disks {
        Disks { log: DiskSpace { total: 10_000, available: 10_000 - bytes }, queues: None }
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
            let decision = decide(
                &options(vec![]),
                &fresh,
                500,
                disk_with_used_bytes(bytes),
                (now, &ClockJumps::default()),
                false,
            );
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
            let (disks, now) = (Disks { queues, ..disk_with_used_bytes(5_000) }, (now, &ClockJumps::default()));
            let decision = decide(&options(vec![]), segments, 500, disks, now, false);
            (decision.to_delete, decision.full_disk)
        };
        assert_eq!(decide(&segments(now.0), 75), (vec![], None));
        assert_eq!(decide(&segments(now.0), 76), (vec![0, 100, 200], None));
        assert_eq!(decide(&fresh, 85), (vec![], None));
        assert_eq!(decide(&fresh, 86), (vec![0], None), "a full queue disk deletes one file per check");
        assert_eq!(decide(&fresh, 91), (vec![0], Some("disk of the consume queues and the index")));
    }

    /// Asserts that files whose modification times lie `written` hours ago get the `expected` ages in hours. The files
    /// are listed oldest first, and the clock may have been wrong when they were written.
    fn assert_ages(jumps: &ClockJumps, written: &[i64], expected: &[i64]) {
        let now = jumps.last_observed.unwrap_or_default().wall;
        let segment = |hours: &i64| SegmentInfo { base: 0, modified: Millis(now.0 - hours * HOUR), bytes: 100 };
        let segments: Vec<_> = written.iter().map(segment).collect();
        let ages: Vec<i64> = jumps.ages(&segments, now).iter().map(|age| age / HOUR).collect();
        assert_eq!(ages, expected, "{written:?}");
    }

    #[test]
    fn a_future_modification_time_does_not_block_deletion() {
        let jumps = ClockJumps::default();
        assert_ages(&jumps, &[100, 90, 80], &[100, 90, 80]);
        assert_ages(&jumps, &[100, -5_000, -4_000, 80, 0], &[100, 80, 80, 80, 0]);
        assert_ages(&jumps, &[-2, -1], &[0, 0]);
        // A clock that was behind affects only the age of the file written at that time.
        assert_ages(&jumps, &[3, 400_000, 1], &[3, 400_000, 1]);
    }

    #[test]
    fn a_forward_clock_jump_does_not_age_files() {
        let (mut jumps, mut now) = (ClockJumps::default(), Now::default());
        let mut advance = |jumps: &mut ClockJumps, elapsed_hours: i64, jump_hours: i64| {
            now = now.plus(elapsed_hours * HOUR);
            now.wall = now.wall.plus(jump_hours * HOUR);
            jumps.observe(now, 72 * HOUR);
        };
        advance(&mut jumps, 1_000, 0);
        advance(&mut jumps, 1, 500);
        assert_ages(&jumps, &[571, 501, 0], &[71, 1, 0]);
        advance(&mut jumps, 10, 300);
        assert_ages(&jumps, &[811, 310, 5], &[11, 10, 5]);
        advance(&mut jumps, 1, -150);
        assert_ages(&jumps, &[662, 5], &[12, 5]);
        advance(&mut jumps, 1, -600);
        assert_ages(&jumps, &[63, 5], &[13, 5]);
        // The backward jumps cancelled all but 50 hours of the first jump. That remainder is forgotten once it is older
        // than the retention period.
        advance(&mut jumps, 100, 0);
        assert_eq!(jumps.forward, []);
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
                (now, &ClockJumps::default()),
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
