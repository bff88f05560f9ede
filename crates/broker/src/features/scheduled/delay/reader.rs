//! The store read that fetches the next waiting messages of a delay level.

use bytes::Bytes;
use mqcontainer_protocol::ids::{Millis, QueueOffset};
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_protocol::topic_name;
use mqcontainer_store::{ReadError, ReadMode, ScanEntry, ScanLimit, View};

use super::copies::find_copied_originals;
use super::levels::queue_of;

/// The size of one read of a delay level.
const READ_LIMIT: ScanLimit = ScanLimit { messages: 64, bytes: usize::MAX };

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
/// block the level. The entries end before a record that awaits repair or refutes its due time, and the read fails if that
/// is the first.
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
    let scan = view.scan_queue(topic_name::SCHEDULE, queue, from, READ_LIMIT, read_mode)?;
    // Retention is about to delete the commit log before `expiring_before`. `copied_originals` holds the positions of
    // the messages that were copied forward, and is looked up only when it is first needed.
    let (mut entries, mut copied_originals, expiring_before) = (Vec::new(), None, view.pending_deletion_end());
    for ScanEntry { offset, physical_offset, tags_code, is_blank, record } in scan.entries {
        let position = (!is_blank).then_some(physical_offset);
        let has_expired = || match position {
            Some(position) => position < view.log_range().0,
            None => offset < view.queue_range(topic_name::SCHEDULE, queue).min,
        };
        let is_corrupt = record.is_none() && !has_expired();
        let stored_at = || {
            let record = record.as_deref().and_then(|record| RecordView::parse(record, BodyCrc::Trust).ok());
            record.map_or(Millis(0), |record| record.store_timestamp)
        };
        let due = view.due_time(tags_code, queue, stored_at);
        let expiring_position = position.filter(|position| expiring_before.is_some_and(|end| *position < end));
        if let (Some(expiring_position), None) = (expiring_position, &copied_originals) {
            copied_originals = Some(find_copied_originals(view, level, expiring_position, read_mode)?);
        }
        let is_copied_forward =
            expiring_position.zip(copied_originals.as_ref()).map(|(position, originals)| originals.contains(&position));
        entries.push(DelayedEntry { offset, due, record, is_corrupt, is_copied_forward });
    }
    Ok(entries)
}
