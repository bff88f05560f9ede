//! Inspection of the store's files before recovery. It changes nothing, except that it deletes empty files, such as the
//! newest log file after a crash between creating and sizing it.

use std::sync::Arc;

use mqcontainer_env::{Disk, OpenMode};
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_protocol::record::BodyCrc;

use super::plan::{AtCheckpoint, DiskState};
use crate::checkpoint::Checkpoint;
use crate::commit_log::durable_offset;
use crate::consume_queue::end_offsets::QueueEndsFile;
use crate::consume_queue::queue_files::LmqFileSearch;
use crate::consume_queue::table::QueueTable;
use crate::error::Error;
use crate::files::layout;
use crate::files::open_files::OpenFiles;
use crate::options::Options;
use crate::record::{self, RecordParseResult, store_time_of};

/// Size of the fixed-length fields of a record. Reading this many bytes is enough to get its magic, position and store
/// time.
const RECORD_HEADER_BYTES: usize = 91;

/// Collects the facts from which recovery chooses where to start replaying the log. Normally that is the position in
/// the checkpoint. If the checkpoint has no usable position, this function collects a fallback: the highest log
/// position in the consume queues or, if the store crashed or has no queues, the store time of the first record in each
/// log file (segment).
pub(crate) fn scan(options: &Options, shared_disk: &Arc<dyn Disk>) -> Result<DiskState, Error> {
    let disk = shared_disk.as_ref();
    let store = &options.store;
    let segment_starts = list_segment_starts(options, disk)?;
    let checkpoint = Checkpoint::load(disk, &store.checkpoint())?;
    let queues = disk.list_dirs(&store.consume_queue()).map_err(Error::io("list", &store.consume_queue()))?;
    let mut disk_state = DiskState {
        crashed: disk.exists(&store.abort()),
        power_lost: super::has_lost_power(options, disk)?,
        durable_end: durable_offset::load(disk, &durable_offset::path(store))?.max(checkpoint.queues_flushed_up_to),
        log_start: segment_starts.first().copied().unwrap_or(0),
        files_end: segment_starts.last().map_or(0, |last| last + options.segment_bytes()),
        segment_bytes: options.segment_bytes(),
        at_checkpoint: AtCheckpoint::NoUsablePosition,
        segment_times: Vec::new(),
        max_position_in_queues: None,
        has_queues: !queues.is_empty(),
        has_lost_queues: false,
        lacks_light_queues: store.multi_dispatch && checkpoint.lacks_light_queues,
        checkpoint,
    };
    let position = checkpoint.queues_flushed_up_to;
    if position.0 > 0 && disk_state.is_within_log_files(position) {
        disk_state.at_checkpoint = classify_data_at_checkpoint(options, disk, position)?;
    } else if !disk_state.crashed && disk_state.has_queues {
        disk_state.max_position_in_queues =
            load_separate_queues(options, shared_disk, disk_state.log_start)?.max_physical_offset()?;
    } else {
        for segment_start in segment_starts {
            let header = read_header(options, disk, PhysicalOffset(segment_start))?;
            disk_state.segment_times.push((segment_start, store_time_of(&header)));
        }
    }
    Ok(disk_state)
}

/// Returns the start positions of the log files. The files must be contiguous and have the configured length.
fn list_segment_starts(options: &Options, disk: &dyn Disk) -> Result<Vec<i64>, Error> {
    let dir = &options.store.commit_log;
    let mut entries = disk.list(dir).map_err(Error::io("list", dir))?;
    entries.retain(|entry| !entry.is_dir && layout::parse_offset_name(&entry.name).is_some());
    if let Some(newest) = entries.pop_if(|newest| newest.len == 0) {
        let path = dir.join(newest.name);
        disk.remove(&path).map_err(Error::io("delete", &path))?;
    }
    let mut segment_starts: Vec<i64> = Vec::with_capacity(entries.len());
    for entry in entries {
        if entry.len != options.store.commit_log_file_bytes {
            return Err(Error::FileSize {
                path: dir.join(entry.name),
                actual: entry.len,
                expected: options.store.commit_log_file_bytes,
                key: "mappedFileSizeCommitLog",
            });
        }
        let segment_start = layout::parse_offset_name(&entry.name).unwrap_or(0);
        if let Some(last) = segment_starts.last()
            && last + options.segment_bytes() != segment_start
        {
            return Err(Error::MissingFile {
                path: dir.join(layout::file_name_for_offset(last + options.segment_bytes())),
            });
        }
        segment_starts.push(segment_start);
    }
    Ok(segment_starts)
}

/// Loads the queues with all their entries, into a table that shares nothing with the store's.
pub(super) fn load_separate_queues(
    options: &Options,
    disk: &Arc<dyn Disk>,
    log_start: i64,
) -> Result<QueueTable, Error> {
    let store = &options.store;
    let files = Arc::new(OpenFiles::new(Arc::clone(disk), options.open_files_max));
    let ends_file = QueueEndsFile::new(store.queue_ends());
    let queues = QueueTable::new(files, store.consume_queue(), store.consume_queue_file_bytes, ends_file);
    let range = PhysicalOffset(log_start)..PhysicalOffset(i64::MAX);
    queues.load(disk.as_ref(), &range, LmqFileSearch::ListAll)?;
    Ok(queues)
}

/// Determines whether a record or an end-of-file blank starts at the checkpoint's position.
fn classify_data_at_checkpoint(
    options: &Options,
    disk: &dyn Disk,
    position: PhysicalOffset,
) -> Result<AtCheckpoint, Error> {
    let header = read_header(options, disk, position)?;
    Ok(match record::parse_at(&header, position, BodyCrc::Trust) {
        RecordParseResult::Record(_) | RecordParseResult::Blank => AtCheckpoint::Record,
        // Only the header was read, so a record normally parses as incomplete. It is accepted if its PHYSICALOFFSET
        // field (bytes 28 to 36) equals this position.
        RecordParseResult::Incomplete { .. } if header.get(28..36) == Some(&position.0.to_be_bytes()[..]) => {
            AtCheckpoint::Record
        }
        _ => AtCheckpoint::Unknown,
    })
}

/// Reads up to `RECORD_HEADER_BYTES` at `position`, stopping at the end of the file.
fn read_header(options: &Options, disk: &dyn Disk, position: PhysicalOffset) -> Result<Vec<u8>, Error> {
    let segment_bytes = options.segment_bytes();
    let file_offset = position.0.rem_euclid(segment_bytes);
    let segment_start = position.0 - file_offset;
    let path = options.store.commit_log.join(layout::file_name_for_offset(segment_start));
    if !disk.exists(&path) {
        return Ok(Vec::new());
    }
    let file = disk.open(&path, OpenMode::Existing).map_err(Error::io("open", &path))?;
    let len = usize::try_from(segment_bytes - file_offset).unwrap_or(RECORD_HEADER_BYTES).min(RECORD_HEADER_BYTES);
    let mut bytes = vec![0; len];
    file.read_exact_at(file_offset.unsigned_abs(), &mut bytes).map_err(Error::io("read", &path))?;
    Ok(bytes)
}
