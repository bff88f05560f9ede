//! Reads the max offsets of expired queues from the consume queue files, without opening the store.
//!
//! A backup has no consume queues, so it needs these offsets in `queueEnds` (`end_offsets.rs`). Java and release 0.1.0
//! do not save them there.

use std::io;
use std::path::Path;

use mqcontainer_config::StoreOptions;
use mqcontainer_env::Disk;
use mqcontainer_protocol::ids::PhysicalOffset;

use super::end_offsets::PARTIAL_HEADER;
use super::queue::{ConsumeQueueEntry, QUEUE_ENTRY_BYTES};
use super::search::exponential_partition_point;
use crate::error::Error;
use crate::files::layout;

/// Returns `saved`, the content of `queueEnds` if that file exists, with the max offset of each queue whose last message
/// lies before `log_start`. The broker may be running.
pub fn complete_queue_ends(
    disk: &dyn Disk,
    store: &StoreOptions,
    saved: Option<Vec<u8>>,
    log_start: PhysicalOffset,
) -> Result<Option<Vec<u8>>, Error> {
    if log_start == PhysicalOffset(0) {
        return Ok(saved);
    }
    let queues_dir = store.consume_queue();
    let mut lines = String::new();
    for topic in disk.list_dirs(&queues_dir).map_err(Error::io("list", &queues_dir))? {
        let topic_dir = queues_dir.join(&topic);
        for queue in disk.list_dirs(&topic_dir).map_err(Error::io("list", &topic_dir))? {
            let dir = topic_dir.join(&queue);
            match max_offset_if_expired(disk, &dir, log_start) {
                Ok(Some(end)) => lines += &format!("{end} {queue} {topic}\n"),
                Ok(None) => {}
                // The broker has just deleted the topic, or an expired file whose max offset it has saved.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(Error::io("read", &dir)(error)),
            }
        }
    }
    if lines.is_empty() {
        return Ok(saved);
    }
    // A missing file counts as partial. The saved lines come last, because the last line for a queue applies.
    let header = PARTIAL_HEADER.as_bytes();
    let saved = saved.as_deref().unwrap_or(header);
    let (header, saved_lines) = saved.split_at(if saved.starts_with(header) { header.len() } else { 0 });
    Ok(Some([header, lines.as_bytes(), saved_lines].concat()))
}

fn max_offset_if_expired(disk: &dyn Disk, queue_dir: &Path, log_start: PhysicalOffset) -> io::Result<Option<i64>> {
    const ENTRY_BYTES: i64 = QUEUE_ENTRY_BYTES as i64;
    for entry in disk.list(queue_dir)?.iter().rev() {
        let Some(file_start) = layout::parse_offset_name(&entry.name) else { continue };
        let file = disk.open_for_random_reads(&queue_dir.join(&entry.name))?;
        let read_entry = |index: i64| {
            let mut bytes = [0; QUEUE_ENTRY_BYTES];
            file.read_exact_at((index * ENTRY_BYTES).unsigned_abs(), &mut bytes)?;
            io::Result::Ok(ConsumeQueueEntry::from_bytes(&bytes))
        };
        let capacity = entry.len.cast_signed() / ENTRY_BYTES;
        let count =
            exponential_partition_point(0, capacity, |index| read_entry(index).map(|entry| entry.is_written()))?;
        if count > 0 {
            let is_expired = read_entry(count - 1)?.physical_offset < log_start;
            return Ok(is_expired.then_some(file_start / ENTRY_BYTES + count));
        }
    }
    Ok(None)
}
