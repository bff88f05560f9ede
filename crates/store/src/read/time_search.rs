//! Lookup of a queue offset by timestamp (Java: `ConsumeQueue.getOffsetInQueueByTime`, `binarySearchInQueueByTime`).

use mqcontainer_protocol::headers::offset::Boundary;
use mqcontainer_protocol::ids::{Millis, QueueId, QueueOffset};

use super::LogReader;
use crate::consume_queue::queue::ConsumeQueueEntry;
use crate::consume_queue::search::{EntryReader, Search};
use crate::error::ReadError;
use crate::read_mode::ReadMode;

#[derive(Default)]
pub(crate) struct FoundInLog {
    pub(crate) offset: QueueOffset,
    /// Whether a message in the log is before the boundary, so that the archive need not be searched.
    pub(crate) has_earlier_message: bool,
}

impl LogReader<'_> {
    /// Finds the queue offset for a timestamp among the messages in the log.
    pub(crate) fn search_by_time(
        &self,
        topic: &str,
        queue: QueueId,
        time: Millis,
        boundary: Boundary,
        read_mode: ReadMode,
    ) -> Result<FoundInLog, ReadError> {
        let Some(queue) = self.queues.get(topic, queue) else { return Ok(FoundInLog::default()) };
        let mut has_earlier_message = false;
        let range = queue.readable_range();
        // An entry whose message was deleted has no store time and counts as older than all remaining messages.
        let is_before = |entry: ConsumeQueueEntry| -> Result<bool, ReadError> {
            let Some(store_time) = self.entry_store_time(&entry, read_mode)? else { return Ok(true) };
            let is_before = store_time < time || boundary == Boundary::Upper && store_time == time;
            has_earlier_message |= is_before;
            Ok(is_before)
        };
        let mut reader = EntryReader::new(self.queues, &queue);
        // `gap` is the range of offsets between the last message for which `is_before` holds and the next message. It
        // is empty unless blank entries (placeholders without a message) lie between the two.
        let gap =
            Search::Binary.boundary(range.min.0..range.max.0, |offset| reader.read(offset, read_mode), is_before)?;
        // A damaged entry that has misled the search lies next to the result.
        for offset in [gap.start - 1, gap.end].into_iter().filter(|offset| *offset >= range.min.0) {
            self.check_entry(&queue, offset, reader.read(offset, read_mode)?, read_mode)?;
        }
        let found = match boundary {
            Boundary::Lower => gap.end,
            Boundary::Upper => (gap.start - 1).max(range.min.0),
        };
        Ok(FoundInLog { offset: QueueOffset(found), has_earlier_message })
    }
}
