//! Choice of the position from which recovery replays the commit log. This module does no I/O.
//!
//! A segment is one log file. The checkpoint's position is the log offset below which the consume queues are on disk.
//! The checkpoint's extension is the part of the `checkpoint` file that only mqcontainer writes, so it is absent after
//! a Java broker has used the store.

use mqcontainer_protocol::ids::{Millis, PhysicalOffset};

use crate::checkpoint::Checkpoint;
use crate::consume_queue::queue_files::LmqFileSearch;

/// The state of the store's files, as recovery finds them at startup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DiskState {
    /// Whether the `abort` file exists, which means that the last shutdown was not graceful.
    pub(crate) crashed: bool,
    /// Whether the machine went down, not just the process, so that data that was not fsynced may be partly lost.
    pub(super) power_lost: bool,
    /// The log is known to have been durable below this position.
    pub(super) durable_end: PhysicalOffset,
    /// Start of the oldest log file.
    pub(crate) log_start: i64,
    /// End of the newest log file; equal to `log_start` if there is none.
    pub(crate) files_end: i64,
    /// Length of each log file.
    pub(super) segment_bytes: i64,
    pub(crate) checkpoint: Checkpoint,
    /// What the log holds at the checkpoint's position.
    pub(super) at_checkpoint: AtCheckpoint,
    /// Start position and first store time of each log file. Collected only when the checkpoint has no usable position.
    pub(super) segment_times: Vec<(i64, Option<Millis>)>,
    /// The highest log position that any consume queue entry points to. Collected only after a graceful shutdown that
    /// left no position in the checkpoint. A Java 5.5 broker leaves none if it ran for less than a minute.
    pub(super) max_position_in_queues: Option<PhysicalOffset>,
    /// Whether the consume queue directory has at least one topic directory.
    pub(super) has_queues: bool,
    /// Whether `after_java` has found live messages that are in no queue.
    pub(crate) has_lost_queues: bool,
    /// Whether light message queues are enabled, and the checkpoint says that they may be incomplete.
    pub(super) lacks_light_queues: bool,
}

impl DiskState {
    /// Returns whether a position lies within the log files, including their end.
    pub(super) fn is_within_log_files(&self, position: PhysicalOffset) -> bool {
        self.log_start <= position.0 && position.0 <= self.files_end
    }
}

/// The kind of data found at the checkpoint's position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AtCheckpoint {
    /// The checkpoint has no usable position: it is 0 or lies outside the log.
    NoUsablePosition,
    /// A record whose stored physical offset equals this position, or the marker that ends a log file.
    Record,
    /// Anything else: zeros after the log's end, or the middle of a record.
    Unknown,
}

/// The starting point of recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Plan {
    /// The log is replayed from here. Queue entries that point at or after this position are rebuilt from the log.
    pub(super) start: PhysicalOffset,
    /// What the max offsets of all queues must add up to, counting only the entries for records before `start`. A
    /// different sum reveals a lost queue directory.
    pub(super) expected_offset_sum: Option<i64>,
    /// Whether there is no commit log, in which case the queues and the index are deleted.
    pub(super) is_log_empty: bool,
}

/// Chooses where the replay starts: the highest log position below which all queues are known to be complete.
///
/// Java always replays from the start of a log file, to be sure of a record boundary. If the checkpoint's position is
/// known to be a boundary, this plan starts there instead, which avoids rereading up to 1 GiB.
pub(super) fn plan(disk_state: &DiskState) -> Plan {
    let position = disk_state.checkpoint.queues_flushed_up_to;
    let plan_from = |start: i64| Plan { start: PhysicalOffset(start), expected_offset_sum: None, is_log_empty: false };
    if disk_state.log_start == disk_state.files_end {
        return Plan { is_log_empty: true, ..plan_from(disk_state.log_start) };
    }
    if !disk_state.has_queues || disk_state.has_lost_queues || disk_state.lacks_light_queues {
        return plan_from(disk_state.log_start);
    }
    match (disk_state.at_checkpoint, disk_state.checkpoint.extension) {
        // Without a sum, nothing shows that the queues are complete.
        (AtCheckpoint::Record | AtCheckpoint::Unknown, Some(extension)) if extension.max_offset_sum.is_none() => {
            plan_from(disk_state.log_start)
        }
        // The checkpoint extension guarantees that the position is the start of a record or the end of the log.
        (AtCheckpoint::Record | AtCheckpoint::Unknown, Some(extension)) => {
            Plan { expected_offset_sum: extension.max_offset_sum, ..plan_from(position.0) }
        }
        (AtCheckpoint::Record, None) => plan_from(position.0),
        (AtCheckpoint::Unknown, None) => plan_from(segment_start_before(disk_state, position)),
        (AtCheckpoint::NoUsablePosition, _) => match disk_state.max_position_in_queues {
            Some(newest) => plan_from(segment_start_before(disk_state, newest + 1)),
            None => plan_from(segment_start_by_time(disk_state)),
        },
    }
}

/// Chooses how recovery finds the files of light message queues in its first attempt to load them. `AssumeSingleFile`
/// is faster than listing each queue's directory, but may overlook entries. It is therefore used only if there was no
/// power loss, and either `expected_offset_sum` would reveal missing entries or a replay from offset 0 restores them.
pub(super) fn choose_lmq_file_search(disk_state: &DiskState, plan: &Plan) -> LmqFileSearch {
    let is_omission_harmless = plan.expected_offset_sum.is_some() || plan.start == PhysicalOffset(0);
    if is_omission_harmless && !disk_state.power_lost {
        LmqFileSearch::AssumeSingleFile
    } else {
        LmqFileSearch::ListAll
    }
}

/// Returns a plan that replays the whole log.
pub(super) fn full_replay_plan(disk_state: &DiskState) -> Plan {
    Plan { start: PhysicalOffset(disk_state.log_start), expected_offset_sum: None, is_log_empty: false }
}

/// Returns the start of the existing file that is nearest to the byte before `position`.
fn segment_start_before(disk_state: &DiskState, position: PhysicalOffset) -> i64 {
    let previous_byte = (position.0.min(disk_state.files_end) - 1).max(disk_state.log_start);
    previous_byte - previous_byte.rem_euclid(disk_state.segment_bytes)
}

/// Returns the start of the newest file whose first message has a flushed queue entry. This is decided by store time,
/// because Java checkpoints before 5.5 hold no position.
fn segment_start_by_time(disk_state: &DiskState) -> i64 {
    let queues_flushed_time = disk_state.checkpoint.queues_flushed_time;
    let starts_before_flush = |(_, time): &&(i64, Option<Millis>)| time.is_some_and(|time| time <= queues_flushed_time);
    let newest = disk_state.segment_times.iter().rev().find(starts_before_flush);
    newest.map_or(disk_state.log_start, |(base, _)| *base)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkpoint::CheckpointExtension;

    /// Describes a crashed store with three log files of 100 bytes, the oldest of which starts at 100. `position` is
    /// the checkpoint's position. `max_offset_sum` is the value in its extension, or `None` for a Java checkpoint
    /// without one.
    fn disk_state(position: i64, max_offset_sum: Option<i64>, at_checkpoint: AtCheckpoint) -> DiskState {
        let queues_flushed_up_to = PhysicalOffset(position);
        let extension =
            max_offset_sum.map(|max_offset_sum| CheckpointExtension { max_offset_sum: Some(max_offset_sum) });
        let checkpoint =
            Checkpoint { queues_flushed_up_to, extension, queues_flushed_time: Millis(50), ..Checkpoint::default() };
        DiskState {
            crashed: true,
            power_lost: false,
            durable_end: queues_flushed_up_to,
            log_start: 100,
            files_end: 400,
            segment_bytes: 100,
            checkpoint,
            at_checkpoint,
            segment_times: vec![(100, Some(Millis(40))), (200, Some(Millis(50))), (300, Some(Millis(51)))],
            max_position_in_queues: None,
            has_queues: true,
            has_lost_queues: false,
            lacks_light_queues: false,
        }
    }

    /// Asserts that the replay begins at `start`, and which sum of max offsets the queues must have there.
    fn assert_plan(disk_state: &DiskState, start: i64, expected_offset_sum: Option<i64>) {
        assert_eq!(
            plan(disk_state),
            Plan { start: PhysicalOffset(start), expected_offset_sum, is_log_empty: false },
            "{disk_state:?}"
        );
    }

    #[test]
    fn starts_at_the_checkpoint_if_it_is_a_record_or_has_the_extension() {
        assert_plan(&disk_state(250, None, AtCheckpoint::Record), 250, None);
        assert_plan(&disk_state(250, Some(7), AtCheckpoint::Record), 250, Some(7));
        assert_plan(&disk_state(250, Some(7), AtCheckpoint::Unknown), 250, Some(7));
    }

    #[test]
    fn starts_at_a_file_start_if_a_java_checkpoint_is_not_at_a_record() {
        assert_plan(&disk_state(250, None, AtCheckpoint::Unknown), 200, None);
        assert_plan(&disk_state(200, None, AtCheckpoint::Unknown), 100, None);
        assert_plan(&disk_state(400, None, AtCheckpoint::Unknown), 300, None);
        assert_plan(&disk_state(100, None, AtCheckpoint::Unknown), 100, None);
    }

    #[test]
    fn starts_by_store_time_without_a_position() {
        assert_plan(&disk_state(0, None, AtCheckpoint::NoUsablePosition), 200, None);
        let mut no_file_old_enough = disk_state(0, None, AtCheckpoint::NoUsablePosition);
        no_file_old_enough.segment_times = vec![(100, Some(Millis(60))), (200, None), (300, None)];
        assert_plan(&no_file_old_enough, 100, None);
    }

    #[test]
    fn starts_from_the_newest_queue_entry_after_a_graceful_shutdown() {
        let mut clean = disk_state(0, None, AtCheckpoint::NoUsablePosition);
        clean.max_position_in_queues = Some(PhysicalOffset(300));
        assert_plan(&clean, 300, None);
        clean.max_position_in_queues = Some(PhysicalOffset(299));
        assert_plan(&clean, 200, None);
        clean.max_position_in_queues = Some(PhysicalOffset(550));
        assert_plan(&clean, 300, None);
    }

    #[test]
    fn replays_the_whole_log_without_queues() {
        let without_queues = DiskState { has_queues: false, ..disk_state(250, Some(7), AtCheckpoint::Record) };
        assert_plan(&without_queues, 100, None);
    }

    #[test]
    fn replays_the_whole_log_if_its_own_checkpoint_has_no_sum() {
        let mut without_sum = disk_state(250, Some(7), AtCheckpoint::Record);
        without_sum.checkpoint.extension = Some(CheckpointExtension { max_offset_sum: None });
        assert_plan(&without_sum, 100, None);
    }

    #[test]
    fn the_plan_is_empty_without_a_log() {
        let empty = DiskState { log_start: 0, files_end: 0, ..disk_state(250, None, AtCheckpoint::NoUsablePosition) };
        assert_eq!(plan(&empty), Plan { start: PhysicalOffset(0), expected_offset_sum: None, is_log_empty: true });
    }
}
