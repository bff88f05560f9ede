//! Lookup of a queue offset by timestamp (Java: `ConsumeQueue.getOffsetInQueueByTime`, `binarySearchInQueueByTime`).

use super::view::View;
use crate::protocol::headers::offset::Boundary;
use crate::protocol::ids::{Millis, QueueId, QueueOffset};
use crate::store::commit_log::segments::ReadMode;
use crate::store::consume_queue::queue::ConsumeQueueEntry;
use crate::store::consume_queue::search::{EntryReader, Search};
use crate::store::error::ReadError;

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
        let Some(queue) = self.shared.queues.get(topic, queue) else { return Ok(QueueOffset(0)) };
        let range = queue.readable_range();
        // An entry whose message was deleted has no store time and counts as older than all remaining messages.
        let is_before = |entry: ConsumeQueueEntry| -> Result<bool, ReadError> {
            Ok(self.entry_store_time(&entry, read_mode)?.is_none_or(|store_time| match boundary {
                Boundary::Lower => store_time < time,
                Boundary::Upper => store_time <= time,
            }))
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
        Ok(QueueOffset(found))
    }
}
