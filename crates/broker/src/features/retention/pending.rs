//! Estimates the space of waiting timers, delayed messages and open transactions.
//!
//! Retention copies such pending work forward, so it holds no file, but it keeps its own size. Only its number is known
//! without reading all of it, so the size comes from a sample of the queue entries.

use mqcontainer_protocol::ids::{PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_store::{ReadMode, View};

/// The number of entries that are read from one queue.
const SAMPLES_MAX: i64 = 32;

/// A queue of a system topic that holds pending work.
pub(crate) struct PendingQueue {
    pub(crate) topic: &'static str,
    pub(crate) id: QueueId,
    /// No earlier message is pending.
    pub(crate) from: QueueOffset,
    /// How many of the later ones are pending, or `None` if all are.
    pub(crate) count: Option<i64>,
}

impl PendingQueue {
    /// Returns the approximate size of the pending messages before the log position `end`. Blocks on I/O.
    pub(super) fn bytes_before(&self, view: &View, end: PhysicalOffset) -> u64 {
        let range = view.queue_range(self.topic, self.id);
        let first = self.from.max(range.min);
        let len = range.max.0 - first.0;
        let count = self.count.map_or(len, |count| count.min(len));
        if count <= 0 {
            return 0;
        }
        let samples = len.min(SAMPLES_MAX);
        // An entry that cannot be read only lowers the estimate, which decides no deletion.
        let entry = |index: i64| {
            view.queue_entry(self.topic, self.id, first + index * len / samples, ReadMode::Blocking).ok().flatten()
        };
        let entries = (0..samples).filter_map(entry).filter(|entry| entry.physical_offset < end);
        let sampled_bytes: i64 = entries.map(|entry| i64::from(entry.size)).sum();
        u64::try_from(sampled_bytes.saturating_mul(count) / samples).unwrap_or(0)
    }
}
