//! Estimates how many messages of a queue match a tag filter (Java: `ConsumeQueue.estimateMessageCount`).

use std::ops::Range;

use mqcontainer_protocol::filter::TagFilter;
use mqcontainer_protocol::ids::{QueueId, QueueOffset};

use super::LogReader;
use crate::error::ReadError;
use crate::read_mode::ReadMode;

/// The sample ends after this many queue entries (Java: `maxConsumeQueueScan`).
const SAMPLED_ENTRIES_MAX: i64 = 20_000;

/// The sample also ends once it has this many matches, which are enough for an estimate.
const SAMPLED_MATCHES_MAX: i64 = 1_000;

const ENTRIES_PER_READ: i64 = 1_024;

/// The messages of a range that match a filter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Matches {
    /// The number of matches, which may be extrapolated from a sample.
    pub count: i64,
    /// The offset of the first known or presumed match, or `None` if none was found.
    pub first: Option<QueueOffset>,
}

impl Matches {
    /// Counts every offset of the range as a match, without reading anything.
    pub fn all(offsets: Range<QueueOffset>) -> Matches {
        Matches { count: (offsets.end - offsets.start).max(0), first: (!offsets.is_empty()).then_some(offsets.start) }
    }
}

impl LogReader<'_> {
    /// Counts the matches among the first messages of `offsets` that are in the commit log, and extrapolates from them.
    /// It never reads the archive, so all messages count as matches if all are archived.
    pub(crate) fn estimate_matches(
        &self,
        topic: &str,
        queue: QueueId,
        offsets: Range<QueueOffset>,
        tags: &TagFilter,
        read_mode: ReadMode,
    ) -> Result<Matches, ReadError> {
        let is_filtered = *tags != TagFilter::All && !offsets.is_empty();
        let Some(queue) = is_filtered.then(|| self.queues.get(topic, queue)).flatten() else {
            return Ok(Matches::all(offsets));
        };
        let in_log = queue.readable_range();
        let start = offsets.start.max(in_log.min);
        let end = offsets.end.min(in_log.max).min(start + SAMPLED_ENTRIES_MAX);
        let mut sample = Matches::default();
        let mut next = start;
        while next < end && sample.count < SAMPLED_MATCHES_MAX {
            let count = (end - next).min(ENTRIES_PER_READ);
            let entries = self.visible_entries(&queue, next, usize::try_from(count).unwrap_or(0), read_mode)?;
            if entries.is_empty() {
                break;
            }
            for entry in entries {
                if !entry.is_blank() && tags.matches(entry.tags_code) {
                    sample.count += 1;
                    sample.first.get_or_insert(next);
                }
                next = next + 1;
            }
        }
        if next == start {
            return Ok(Matches::all(offsets));
        }
        let count = sample.count.saturating_mul(offsets.end - offsets.start) / (next - start);
        // The unsampled messages in the archive probably include a match too.
        let first = sample.first.map(|first| if start > offsets.start { offsets.start } else { first });
        Ok(Matches { count, first })
    }
}
