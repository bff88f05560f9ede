//! The size of a range of a queue. Queue entries hold no running total, so the sums of whole chunks of entries are kept
//! in memory, for those queues whose size has been asked for.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::consume_queue::queue::Queue;
use crate::consume_queue::table::QueueTable;
use crate::error::ReadError;
use crate::read_mode::ReadMode;

/// The entries of a chunk. Its sum takes about a thousandth of their size.
const CHUNK_ENTRIES: i64 = 1_024;

/// The number of new chunks (80 MiB of entries) that one search may sum, so that it does not hold an I/O thread for long.
pub(crate) const CHUNKS_PER_SEARCH_MAX: usize = 4_096;

/// The sums of each measured queue, by its serial.
#[derive(Default)]
pub(crate) struct QueueSizes(Mutex<BTreeMap<u64, ChunkSums>>);

struct ChunkSums {
    queue: Arc<Queue>,
    /// The queue's truncation count for which the sums hold.
    truncations: u32,
    by_first_offset: BTreeMap<i64, i64>,
}

impl QueueSizes {
    /// Returns the total size of the records at `offsets`, or `None` if that needs more new sums than `chunks_left`.
    /// The next call then continues the work. Blocks on I/O.
    pub(crate) fn bytes(
        &self,
        queues: &QueueTable,
        queue: &Arc<Queue>,
        offsets: Range<i64>,
        chunks_left: &mut usize,
    ) -> Result<Option<i64>, ReadError> {
        let mut total = 0;
        let mut from = offsets.start;
        while from < offsets.end {
            let count = (CHUNK_ENTRIES - from % CHUNK_ENTRIES).min(offsets.end - from);
            let is_whole_chunk = count == CHUNK_ENTRIES;
            let truncations = queue.truncations();
            total += match is_whole_chunk.then(|| self.get(queue, truncations, from)).flatten() {
                Some(sum) => sum,
                None if is_whole_chunk && *chunks_left == 0 => return Ok(None),
                None => {
                    let entries = queues.read(queue, from, usize::try_from(count).unwrap_or(0), ReadMode::Blocking)?;
                    let sum = entries.iter().filter(|entry| !entry.is_blank()).map(|entry| i64::from(entry.size)).sum();
                    if i64::try_from(entries.len()) == Ok(CHUNK_ENTRIES) {
                        *chunks_left -= 1;
                        self.insert(queue, truncations, from, sum);
                    }
                    sum
                }
            };
            from += count;
        }
        Ok(Some(total))
    }

    /// Drops the sums of deleted queues and of expired messages.
    pub(super) fn forget_unreadable(&self) {
        self.0.lock().retain(|_, sums| {
            sums.by_first_offset = sums.by_first_offset.split_off(&sums.queue.readable_range().min.0);
            !sums.queue.is_deleted() && !sums.by_first_offset.is_empty()
        });
    }

    fn get(&self, queue: &Queue, truncations: u32, first_offset: i64) -> Option<i64> {
        let all_sums = self.0.lock();
        let sums = all_sums.get(&queue.serial).filter(|sums| sums.truncations == truncations)?;
        sums.by_first_offset.get(&first_offset).copied()
    }

    fn insert(&self, queue: &Arc<Queue>, truncations: u32, first_offset: i64, sum: i64) {
        let empty = || ChunkSums { queue: Arc::clone(queue), truncations, by_first_offset: BTreeMap::new() };
        let mut all_sums = self.0.lock();
        let sums = all_sums.entry(queue.serial).or_insert_with(empty);
        if sums.truncations != truncations {
            *sums = empty();
        }
        sums.by_first_offset.insert(first_offset, sum);
    }
}
