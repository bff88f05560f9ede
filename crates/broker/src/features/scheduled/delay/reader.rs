//! The store read that fetches the next waiting messages of a delay level.

use bytes::Bytes;
use mqcontainer_protocol::ids::{Millis, QueueOffset};
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_protocol::topic_name;
use mqcontainer_store::{ReadError, ReadMode, View};

use super::copies::find_copied_originals;
use super::levels::queue_of;

/// The maximum number of entries in one read of a delay level.
const DELAYED_ENTRIES_MAX: i64 = 64;

/// A message that waits in a delay level.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DelayedEntry {
    /// The message's offset in the delay level's queue.
    pub offset: QueueOffset,
    /// The due time recorded in the consume queue.
    pub due: Millis,
    /// The record, or `None` if the commit log no longer has it.
    pub record: Option<Bytes>,
    /// Whether the record is missing although it has not expired. Another replica may still have it.
    pub is_corrupt: bool,
    /// Whether the message has been copied forward and the copy is on disk. To copy a waiting message forward is to
    /// append it again as a timer message, so that retention can delete its commit log file. `None` means that the
    /// reader did not check, because the file was not about to be deleted.
    pub is_copied_forward: Option<bool>,
}

/// Reads the next entries of a delay level, including those whose record is missing, so that a corrupt record cannot
/// block the level. The entries end before a record that awaits repair, and the read fails if that is the first.
///
/// Before retention deletes a commit log file, its undelivered messages are *copied forward*, that is, appended to the
/// log again. For a message in such a file, the entry says whether that copy exists.
///
/// # Errors
/// [`ReadError`].
pub fn read_delayed_entries(
    view: &View,
    level: usize,
    from: QueueOffset,
    read_mode: ReadMode,
) -> Result<Vec<DelayedEntry>, ReadError> {
    let queue = queue_of(level);
    let range = view.queue_range(topic_name::SCHEDULE, queue);
    let first = from.max(range.min);
    // Retention is about to delete the commit log before `expiring_before`. `copied_originals` holds the positions of
    // the messages that were copied forward, and is looked up only when it is first needed.
    let (mut entries, mut copied_originals, expiring_before) = (Vec::new(), None, view.pending_deletion_end());
    for index in 0..DELAYED_ENTRIES_MAX.min(range.max - first) {
        let offset = first + index;
        let entry = match view.queue_entry(topic_name::SCHEDULE, queue, offset, read_mode) {
            Err(error) if error.is_awaiting_repair() && index > 0 => break,
            entry => entry?,
        };
        let record = match entry.map_or(Ok(None), |entry| view.record_at(entry.physical_offset, read_mode)) {
            Err(error) if error.is_awaiting_repair() && index > 0 => break,
            record => record?,
        };
        let has_expired = || match entry {
            Some(entry) => entry.physical_offset < view.log_range().0,
            None => offset < view.queue_range(topic_name::SCHEDULE, queue).min,
        };
        let is_corrupt = record.is_none() && !has_expired();
        let stored_at = || {
            let record = record.as_deref().and_then(|record| RecordView::parse(record, BodyCrc::Trust).ok());
            record.map_or(Millis(0), |record| record.store_timestamp)
        };
        let due = view.due_time(entry.map_or(0, |entry| entry.tags_code), queue, stored_at);
        let expiring_position = entry
            .map(|entry| entry.physical_offset)
            .filter(|position| expiring_before.is_some_and(|end| *position < end));
        if let (Some(expiring_position), None) = (expiring_position, &copied_originals) {
            copied_originals = Some(find_copied_originals(view, level, expiring_position, read_mode)?);
        }
        let is_copied_forward =
            expiring_position.zip(copied_originals.as_ref()).map(|(position, originals)| originals.contains(&position));
        entries.push(DelayedEntry { offset, due, record, is_corrupt, is_copied_forward });
    }
    Ok(entries)
}
