//! Reads the records of topics, groups and consumer offsets that a starting member must apply to its saved tables.
//!
//! The records apply only in log order. If one awaits repair, the member starts nevertheless, because the repair needs a
//! running broker. Scans then continue the replay, and the member neither dispatches nor leads until it is complete.

use bytes::Bytes;
use mqcontainer_protocol::ids::{Moment, PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::topic_name::{DLEDGER_OFFSETS, DLEDGER_TABLES};
use mqcontainer_store::{ReadError, ReadMode, View};

use crate::basics::scan::Scan;

/// A chunk ends once its records have this size. It is parsed in one turn.
const CHUNK_BYTES_MAX: usize = 64 << 10;

/// The pause before a record that could not be read is tried again.
const RETRY_MILLIS: i64 = 500;

/// The next record to read in one topic.
#[derive(Clone, Copy, Debug)]
struct TopicCursor {
    topic: &'static str,
    offset: QueueOffset,
}

impl TopicCursor {
    /// Starts behind the last record that is known to lie before `position`.
    fn at(view: &View, topic: &'static str, position: PhysicalOffset) -> Result<TopicCursor, ReadError> {
        let range = view.queue_range(topic, QueueId(0));
        let mut offsets = range.min..range.max;
        while !offsets.is_empty() {
            let middle = offsets.start + (offsets.end - offsets.start) / 2;
            let mut probe = TopicCursor { topic, offset: middle };
            let found = loop {
                match probe.peek(view) {
                    Err(error) if error.is_awaiting_repair() => probe.advance(),
                    found => break found?,
                }
            };
            match found.is_some_and(|start| start < position) {
                true => offsets.start = probe.offset + 1,
                false => offsets.end = middle,
            }
        }
        Ok(TopicCursor { topic, offset: offsets.start })
    }

    /// Moves past blank entries, and returns the position of the next record.
    fn peek(&mut self, view: &View) -> Result<Option<PhysicalOffset>, ReadError> {
        while self.offset < view.queue_range(self.topic, QueueId(0)).max {
            if let Some(entry) = view.queue_entry(self.topic, QueueId(0), self.offset, ReadMode::Blocking)? {
                return Ok(Some(entry.physical_offset));
            }
            self.advance();
        }
        Ok(None)
    }

    fn advance(&mut self) {
        self.offset = self.offset + 1;
    }
}

/// The progress of the replay. Its methods block on disk I/O.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplayCursor {
    tables: TopicCursor,
    offsets: TopicCursor,
}

#[derive(Debug)]
pub(crate) struct ReplayedRecord {
    pub(crate) start: PhysicalOffset,
    pub(crate) bytes: Bytes,
}

/// Consecutive records of the replay.
#[derive(Debug, Default)]
pub struct ReplayChunk {
    pub(crate) records: Vec<ReplayedRecord>,
    /// Where the replay continues, unless it is complete.
    pub(crate) next: Option<ReplayCursor>,
    /// Whether the record at `next` cannot be read yet.
    pub(crate) must_wait: bool,
}

impl ReplayCursor {
    /// Starts at the positions of the saved tables and consumer offsets.
    pub(crate) fn at(view: &View, tables: PhysicalOffset, offsets: PhysicalOffset) -> Result<ReplayCursor, ReadError> {
        Ok(ReplayCursor {
            tables: TopicCursor::at(view, DLEDGER_TABLES, tables)?,
            offsets: TopicCursor::at(view, DLEDGER_OFFSETS, offsets)?,
        })
    }

    pub(crate) fn read_chunk(mut self, view: &View) -> Result<ReplayChunk, ReadError> {
        let must_wait = [DLEDGER_TABLES, DLEDGER_OFFSETS].iter().any(|topic| view.may_repair_extend(topic, QueueId(0)));
        let mut chunk = ReplayChunk { must_wait, ..ReplayChunk::default() };
        let mut bytes = 0;
        while bytes < CHUNK_BYTES_MAX && !chunk.must_wait {
            match self.next_record(view) {
                Ok(Some(record)) => {
                    bytes += record.bytes.len();
                    chunk.records.push(record);
                }
                Ok(None) => return Ok(chunk),
                Err(error) if error.is_awaiting_repair() => chunk.must_wait = true,
                Err(error) => return Err(error),
            }
        }
        Ok(ReplayChunk { next: Some(self), ..chunk })
    }

    /// Reads the older of the two topics' next records. After an error, the cursor is still before that record.
    fn next_record(&mut self, view: &View) -> Result<Option<ReplayedRecord>, ReadError> {
        loop {
            let next_change = self.tables.peek(view)?;
            let Some(start) = next_change.into_iter().chain(self.offsets.peek(view)?).min() else { return Ok(None) };
            let record = view.record_at(start, ReadMode::Blocking)?;
            let cursor = if next_change == Some(start) { &mut self.tables } else { &mut self.offsets };
            cursor.advance();
            if let Some(bytes) = record {
                return Ok(Some(ReplayedRecord { start, bytes }));
            }
        }
    }
}

impl<E: From<ReplayChunk>> Scan<E> for ReplayCursor {
    fn read(&self, view: &View, read_mode: ReadMode) -> Result<E, ReadError> {
        if read_mode == ReadMode::CacheOnly {
            return Err(ReadError::WouldBlock);
        }
        Ok(E::from(self.read_chunk(view)?))
    }

    fn failure_event(&self, reason: String) -> E {
        tracing::warn!(
            reason,
            "cannot read the changes of topics and groups; the member cannot lead until a retry succeeds"
        );
        E::from(ReplayChunk { records: Vec::new(), next: Some(*self), must_wait: true })
    }
}

impl ReplayChunk {
    /// Returns what is left of the replay after this chunk.
    pub(crate) fn remainder(&self, now: Moment) -> Option<UnfinishedReplay> {
        let due = Some(if self.must_wait { now.plus(RETRY_MILLIS) } else { now });
        self.next.map(|cursor| UnfinishedReplay { cursor, due })
    }
}

/// A replay that continues while the broker runs.
#[derive(Debug)]
pub(crate) struct UnfinishedReplay {
    cursor: ReplayCursor,
    /// The time of the next read, or `None` while one is running.
    due: Option<Moment>,
}

impl UnfinishedReplay {
    pub(crate) fn next_deadline(&self) -> Option<Moment> {
        self.due
    }

    pub(crate) fn start_read_if_due(&mut self, now: Moment) -> Option<ReplayCursor> {
        self.due.take_if(|due| *due <= now)?;
        Some(self.cursor)
    }
}
