//! The archived part of one queue.

use std::ops::Range;

use mqcontainer_protocol::headers::offset::Boundary;
use mqcontainer_protocol::ids::{Millis, PhysicalOffset, QueueId, QueueOffset};

use super::ArchiveReader;
use super::blocks::{BlockReader, incomplete};
use crate::archive::catalog::{Chain, RunRef};
use crate::archive::format::entry::Entry;
use crate::consume_queue::queue::{ConsumeQueueEntry, QueueRange};
use crate::error::ReadError;
use crate::options::LiveSettings;
use crate::read::get_message::{FILTERED_ENTRIES_MAX, GetStatus, ReadBatch, ReadRequest};
use crate::read::queue_scan::{QueueScan, ScanEntry, ScanLimit};
use crate::read_mode::ReadMode;

/// A queue that has, or may have, visible messages whose files have left the log.
pub(crate) struct ArchivedQueue {
    chain: Chain,
    /// The runs of `chain` that have such messages.
    visible: Range<usize>,
    pub(super) floor: PhysicalOffset,
    /// Whether the catalog may lack some of the messages.
    is_uncertain: bool,
    /// The offsets of the archive and the log together. The min offset can be too low while a floor is new.
    pub(crate) range: QueueRange,
    /// The offset from which reads go to the log.
    log_from: QueueOffset,
}

/// Where the first message at or after an offset is.
enum Next<'a> {
    /// At the offset itself, which has this index in the run.
    Here(&'a RunRef, u32),
    /// A floor hides the messages before this offset.
    AfterFloor(QueueOffset),
    /// The messages before this offset were never archived.
    AfterGap(QueueOffset),
}

impl ArchiveReader<'_> {
    /// Returns the archived part of a queue, or `None` if it has none. Does not block.
    pub(crate) fn queue(&self, topic: &str, id: QueueId) -> Option<ArchivedQueue> {
        if !self.archive.is_used() {
            return None;
        }
        // The log's start moves before its queues do. With this order, no message seems to be in neither place.
        let local = self.queues.get(topic, id);
        let local_range = local.as_ref().map(|queue| queue.readable_range()).unwrap_or_default();
        let log_start = self.log.start();
        let knowledge = self.archive.knowledge.lock();
        let chain = knowledge.catalog.topics.get(topic).and_then(|queues| queues.get(&id)).cloned();
        // A follower has no offsets for a queue without a message in its log.
        let has_history = local_range.min.0 > 0 || local_range.max.0 == 0 && chain.is_some();
        let is_uncertain = has_history && knowledge.may_lack_messages_of(topic);
        drop(knowledge);
        let chain = chain.or_else(|| is_uncertain.then(Chain::default))?;
        let floor = Some(self.floor(topic)).filter(|floor| *floor < log_start)?;
        let visible = chain.partition_point(|run| run.last_position < floor)
            ..chain.partition_point(|run| run.last_position < log_start);
        let runs = &chain[visible.clone()];
        let end = QueueOffset(runs.last().map_or(0, |run| run.offsets().end));
        // A Java master deletes a topic without a tombstone. The log then reuses the offsets of the archived messages.
        let has_restarted = local.is_some_and(|queue| {
            !queue.needs_new_min(log_start) && Some(queue.range()).is_some_and(|own| own.max.0 > 0 && own.min < end)
        });
        if has_restarted || runs.is_empty() && !is_uncertain {
            return None;
        }
        let min = match runs.first() {
            Some(run) if !is_uncertain => run.first_offset + i64::from(self.archive.hidden_counts.known(run, floor)),
            _ => 0,
        };
        let range = QueueRange { min: QueueOffset(min), max: local_range.max.max(end) };
        Some(ArchivedQueue { chain, visible, floor, is_uncertain, range, log_from: local_range.min.max(end) })
    }
}

impl ArchivedQueue {
    /// Returns whether a read at `offset` goes to the archive.
    pub(crate) fn serves(&self, offset: QueueOffset) -> bool {
        offset < self.log_from
    }

    pub(super) fn runs(&self) -> &[RunRef] {
        &self.chain[self.visible.clone()]
    }

    pub(super) fn check_certain(&self) -> Result<(), ReadError> {
        if self.is_uncertain { Err(incomplete()) } else { Ok(()) }
    }

    /// Returns the first run that ends after `offset`.
    fn run_from(&self, offset: QueueOffset) -> Option<&RunRef> {
        self.runs().get(self.runs().partition_point(|run| run.offsets().end <= offset.0))
    }

    fn next(&self, reader: BlockReader<'_>, offset: QueueOffset) -> Result<Next<'_>, ReadError> {
        if offset < self.range.min {
            return Ok(Next::AfterFloor(self.range.min));
        }
        let run = self.run_from(offset);
        let Some(run) = run.filter(|run| run.first_offset <= offset.0) else {
            self.check_certain()?;
            return Ok(Next::AfterGap(run.map_or(self.log_from, |run| QueueOffset(run.first_offset))));
        };
        let index = u32::try_from(offset.0 - run.first_offset).unwrap_or(0);
        let hidden = reader.hidden_count(run, self.floor)?;
        Ok(match index < hidden {
            true => Next::AfterFloor(QueueOffset(run.first_offset + i64::from(hidden))),
            false => Next::Here(run, index),
        })
    }

    fn entry(&self, reader: BlockReader<'_>, offset: QueueOffset) -> Result<Option<Entry>, ReadError> {
        let Next::Here(run, index) = self.next(reader, offset)? else { return Ok(None) };
        Ok(Some(reader.entry(run, index)?).filter(Entry::has_record))
    }

    pub(crate) fn queue_entry(
        &self,
        archive: &ArchiveReader<'_>,
        offset: QueueOffset,
        read_mode: ReadMode,
    ) -> Result<Option<ConsumeQueueEntry>, ReadError> {
        Ok(self.entry(BlockReader::new(archive, read_mode), offset)?.map(Entry::to_queue_entry))
    }

    pub(crate) fn store_time(
        &self,
        archive: &ArchiveReader<'_>,
        offset: QueueOffset,
        read_mode: ReadMode,
    ) -> Result<Option<Millis>, ReadError> {
        Ok(self.entry(BlockReader::new(archive, read_mode), offset)?.map(|entry| entry.store_time))
    }

    /// Interpolates the store time between the first and the last message of the run. Does not block.
    pub(crate) fn approximate_store_time(&self, offset: QueueOffset) -> Option<Millis> {
        let run = self.run_from(offset).filter(|run| offset >= self.range.min && offset.0 >= run.first_offset);
        run.map(|run| {
            let span = i128::from(run.latest_time.since(run.first_time));
            let elapsed = span * i128::from(offset.0 - run.first_offset) / i128::from(run.count - 1).max(1);
            run.first_time.plus(i64::try_from(elapsed).unwrap_or(0))
        })
    }

    /// Reads from one run. The batch does not count as cold, because that would send the consumer to a slave.
    pub(crate) fn read_batch(
        &self,
        archive: &ArchiveReader<'_>,
        request: &ReadRequest<'_>,
        settings: &LiveSettings,
        read_mode: ReadMode,
    ) -> Result<ReadBatch, ReadError> {
        let reader = BlockReader::new(archive, read_mode);
        let (run, index) = match self.next(reader, request.from)? {
            Next::Here(run, index) => (run, index),
            Next::AfterGap(next) => return Ok(ReadBatch::empty(GetStatus::NoMatchedMessage, next, self.range)),
            Next::AfterFloor(min) => {
                return Ok(ReadBatch::empty(GetStatus::OffsetTooSmall, min, QueueRange { min, ..self.range }));
            }
        };
        let transfer = &settings.get().transfer;
        let messages_max = request.max_messages.min(transfer.memory_messages as usize).max(1);
        let bytes_max = request.max_bytes.min(usize::try_from(transfer.memory_bytes).unwrap_or(usize::MAX));
        let entries_max = if request.filter.is_some() { FILTERED_ENTRIES_MAX.max(messages_max) } else { messages_max };

        let mut batch = ReadBatch::empty(GetStatus::NoMatchedMessage, request.from, self.range);
        let mut selected = Vec::new();
        for entry in reader.entries(run, indexes_from(run, index, entries_max))? {
            let size = entry.size as usize;
            if !selected.is_empty() && (selected.len() >= messages_max || batch.result.bytes + size > bytes_max) {
                break;
            }
            batch.result.next = batch.result.next + 1;
            if entry.has_record() && request.filter.is_none_or(|filter| filter(entry.tags_code)) {
                batch.result.status = GetStatus::Found;
                batch.result.bytes += size;
                batch.lengths.push(size);
                selected.push(entry);
            }
        }
        batch.records = reader.records(run, &selected)?;
        Ok(batch)
    }

    /// Scans one run. The scan is empty if the next message is not at `from`.
    pub(crate) fn scan(
        &self,
        archive: &ArchiveReader<'_>,
        from: QueueOffset,
        limit: ScanLimit,
        read_mode: ReadMode,
    ) -> Result<QueueScan, ReadError> {
        let reader = BlockReader::new(archive, read_mode);
        let (run, index) = match self.next(reader, from)? {
            Next::Here(run, index) => (run, index),
            Next::AfterFloor(next) | Next::AfterGap(next) => return Ok(QueueScan { entries: Vec::new(), next }),
        };
        let mut scan = QueueScan { entries: Vec::new(), next: from };
        let mut bytes = 0;
        for entry in reader.entries(run, indexes_from(run, index, limit.messages))? {
            scan.entries.push(ScanEntry {
                offset: scan.next,
                physical_offset: entry.position,
                tags_code: entry.tags_code,
                is_blank: false,
                record: entry.has_record().then(|| reader.records(run, &[entry])).transpose()?,
            });
            scan.next = scan.next + 1;
            bytes += entry.size as usize;
            if bytes >= limit.bytes {
                break;
            }
        }
        Ok(scan)
    }

    /// Continues `View::offset_by_time` after the log has shown that none of its messages is before the boundary.
    pub(crate) fn offset_by_time(
        &self,
        archive: &ArchiveReader<'_>,
        time: Millis,
        boundary: Boundary,
        read_mode: ReadMode,
    ) -> Result<QueueOffset, ReadError> {
        self.check_certain()?;
        let reader = BlockReader::new(archive, read_mode);
        let is_before = |stored: Millis| stored < time || boundary == Boundary::Upper && stored == time;
        let runs = self.runs();
        let (before, later) = runs.split_at(runs.partition_point(|run| is_before(run.latest_time)));
        let last_before = before.last().map_or(self.range.min, |run| QueueOffset(run.offsets().end - 1));
        let Some(run) = later.first() else {
            return Ok(if boundary == Boundary::Lower { self.log_from } else { last_before });
        };
        let hidden = reader.hidden_count(run, self.floor)?;
        let index = match is_before(run.first_time) {
            true => reader.partition_point(run, |entry| is_before(entry.store_time))?.max(hidden),
            false => hidden,
        };
        let first_later = QueueOffset(run.first_offset + i64::from(index));
        Ok(match boundary {
            Boundary::Upper if index > hidden => first_later + -1,
            Boundary::Upper if !before.is_empty() => last_before,
            _ => first_later,
        })
    }
}

fn indexes_from(run: &RunRef, first: u32, count: usize) -> Range<u32> {
    first..run.count.min(first.saturating_add(u32::try_from(count).unwrap_or(u32::MAX)))
}
