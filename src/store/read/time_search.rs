//! Lookup of a queue offset by timestamp (Java: `ConsumeQueue.getOffsetInQueueByTime`, `binarySearchInQueueByTime`).

use super::view::View;
use crate::protocol::headers::offset::Boundary;
use crate::protocol::ids::{Millis, QueueId, QueueOffset};
use crate::store::commit_log::segments::ReadMode;
use crate::store::consume_queue::queue::ConsumeQueueEntry;
use crate::store::consume_queue::search::{EntryReader, Search};
use crate::store::error::ReadError;

#[derive(Default)]
struct FoundInLog {
    offset: QueueOffset,
    /// Whether a message in the log is before the boundary, so that the archive need not be searched.
    has_earlier_message: bool,
}

impl View {
    /// Returns the queue offset for a timestamp: the first message stored at or after `time` for `Boundary::Lower`, and
    /// the last one stored at or before it for `Boundary::Upper`. If there is no such message, the result is the
    /// queue's max offset for `Lower` and its min offset for `Upper`. The binary search assumes that store times
    /// increase along the queue, which holds unless the clock was set back.
    ///
    /// The result is never below the queue's min offset. Java can return a lower offset: 0, or the start of a consume
    /// queue file whose first messages have expired.
    ///
    /// # Errors
    /// Fails for the same reasons as [`View::record_at`].
    pub fn offset_by_time(
        &self,
        topic: &str,
        queue: QueueId,
        time: Millis,
        boundary: Boundary,
        read_mode: ReadMode,
    ) -> Result<QueueOffset, ReadError> {
        self.read_across_archive(|| {
            let in_log = self.search_log_by_time(topic, queue, time, boundary, read_mode)?;
            match self.archived_queue(topic, queue).filter(|_| !in_log.has_earlier_message) {
                Some(archived) => archived.offset_by_time(self, time, boundary, read_mode),
                None => Ok(in_log.offset),
            }
        })
    }

    fn search_log_by_time(
        &self,
        topic: &str,
        queue: QueueId,
        time: Millis,
        boundary: Boundary,
        read_mode: ReadMode,
    ) -> Result<FoundInLog, ReadError> {
        let Some(queue) = self.shared.queues.get(topic, queue) else { return Ok(FoundInLog::default()) };
        let mut has_earlier_message = false;
        let range = queue.readable_range();
        // An entry whose message was deleted has no store time and counts as older than all remaining messages.
        let is_before = |entry: ConsumeQueueEntry| -> Result<bool, ReadError> {
            let Some(store_time) = self.entry_store_time(&entry, read_mode)? else { return Ok(true) };
            let is_before = store_time < time || boundary == Boundary::Upper && store_time == time;
            has_earlier_message |= is_before;
            Ok(is_before)
        };
        let mut reader = EntryReader::new(&self.shared.queues, &queue);
        // `gap` is the range of offsets between the last message for which `is_before` holds and the next message. It
        // is empty unless blank entries (placeholders without a message) lie between the two.
        let gap =
            Search::Binary.boundary(range.min.0..range.max.0, |offset| reader.read(offset, read_mode), is_before)?;
        let found = match boundary {
            Boundary::Lower => gap.end,
            Boundary::Upper => (gap.start - 1).max(range.min.0),
        };
        Ok(FoundInLog { offset: QueueOffset(found), has_earlier_message })
    }
}
