//! Lookup of a queue offset by timestamp (Java: `ConsumeQueue.getOffsetInQueueByTime`, `binarySearchInQueueByTime`).

use super::view::View;
use crate::protocol::headers::offset::Boundary;
use crate::protocol::ids::{Millis, QueueId, QueueOffset};
use crate::store::commit_log::segments::ReadMode;
use crate::store::consume_queue::table::partition_point;
use crate::store::error::ReadError;

impl View {
    /// Returns the queue offset for a timestamp: the first message stored at or after `time` for `Boundary::Lower`, and
    /// the last one stored at or before it for `Boundary::Upper`. The binary search assumes that store times increase
    /// along the queue, which holds unless the clock was set back.
    ///
    /// The result is never below the queue's min offset. Java can return a lower one: 0, or the start of a consume
    /// queue file whose first messages have expired.
    ///
    /// # Errors
    /// As [`View::record_at`].
    pub fn offset_by_time(
        &self,
        topic: &str,
        queue: QueueId,
        time: Millis,
        boundary: Boundary,
        read_mode: ReadMode,
    ) -> Result<QueueOffset, ReadError> {
        let Some(queue) = self.shared.queues.get(topic, queue) else { return Ok(QueueOffset(0)) };
        let range = queue.range();
        // A deleted message (`None`) counts as older than all remaining ones.
        let store_time_at = |offset: i64| -> Result<Option<Millis>, ReadError> {
            match self.shared.queues.read(&queue, offset, 1, read_mode)?.first() {
                Some(unit) if !unit.is_blank() => self.unit_store_time(unit, read_mode),
                _ => Ok(None),
            }
        };
        let (min, max) = (range.min.0, range.max.0);
        let found = match boundary {
            Boundary::Lower => partition_point(min, max, |at| {
                store_time_at(at).map(|store_time| store_time.is_none_or(|store_time| store_time < time))
            })?,
            Boundary::Upper => {
                let after = partition_point(min, max, |at| {
                    store_time_at(at).map(|store_time| store_time.is_none_or(|store_time| store_time <= time))
                })?;
                (after - 1).max(min)
            }
        };
        Ok(QueueOffset(found))
    }
}
