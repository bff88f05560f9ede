//! Behind the end of the log: confirmed bytes become readable (Java: `ReputMessageService`).
//!
//! ```text
//!        dispatched                confirmed   written
//!            |  chunks kept in memory  |  ........|
//!            +--> queues, index, Arrival
//! ```
//!
//! What was just appended is taken from memory. When that had no room for it, the log is read again, by a job.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;

use super::dispatcher::{self, Arrival, Dispatched, QueueGap};
use crate::protocol::ids::{Millis, PhysicalOffset};
use crate::protocol::record::{BodyCrc, RecordView};
use crate::protocol::topic_name;
use crate::store::commit_log::append::{Chunk, DigestedRecord, QueueAssignment};
use crate::store::commit_log::record::{self, RecordParseResult};
use crate::store::consume_queue::queue::{OffsetSource, Queue};
use crate::store::recovery::corruption;
use crate::store::shared::Shared;

/// Bytes of the log kept for dispatch. With SYNC_FLUSH they wait for the sync; at 200 MB/s this is 40 ms of them.
const CHUNK_BYTES_MAX: usize = 8 << 20;
/// Room for chunks that stays when there are none.
const IDLE_CHUNK_CAPACITY: usize = 4;
/// Bytes read when the log must be read again.
const READ_BACK_BYTES: usize = 1 << 20;

/// The state of dispatch.
pub(crate) struct Reput {
    chunks: VecDeque<Chunk>,
    chunk_bytes: usize,
    dispatched: PhysicalOffset,
    /// Store time of the newest record that was dispatched.
    newest_time: Millis,
    /// A read of the log runs, or is wanted for so many bytes.
    read_back: ReadBack,
    /// Topics deleted while records of theirs were not dispatched yet: those before the position have no queue any more.
    deleted_topics: HashMap<String, PhysicalOffset>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadBack {
    None,
    Requested(usize),
    Running,
}

/// Why dispatch cannot go on.
#[derive(Debug)]
pub(crate) enum ReputError {
    /// The log does not hold at this position what was written there.
    Corrupt { position: PhysicalOffset, reason: String },
    /// Messages are missing in a queue.
    Gap(QueueGap),
}

/// Who assigned the numbers of the records to dispatch.
#[derive(Clone, Copy, Debug)]
pub(crate) enum OffsetOrigin {
    /// A master, all of them.
    Replicated,
    /// This store, from a position on; a former master before it.
    LocalFrom(PhysicalOffset),
}

impl OffsetOrigin {
    fn source_at(self, position: PhysicalOffset) -> OffsetSource {
        match self {
            OffsetOrigin::Replicated => OffsetSource::Replicated,
            OffsetOrigin::LocalFrom(start) if position < start => OffsetSource::Inherited,
            OffsetOrigin::LocalFrom(_) => OffsetSource::Local,
        }
    }
}

/// What dispatch did.
pub(crate) struct ReputOutput<'a> {
    pub(crate) arrivals: &'a mut Vec<Arrival>,
    /// Units in memory, more or less than before.
    pub(crate) tail_growth: isize,
    /// Queues whose files hold units that are gone.
    pub(crate) restarted: Vec<Arc<Queue>>,
    /// Changes of the tables of the group to which the log belongs: where each record starts, and the record.
    pub(crate) metadata_changes: &'a mut Vec<(PhysicalOffset, Bytes)>,
    /// Topics that records have deleted: the files of their queues are to go.
    pub(crate) deleted_topics: Vec<String>,
}

impl ReputOutput<'_> {
    fn add(&mut self, dispatched: Dispatched) {
        let Dispatched::Readable(enqueued) = dispatched else { return };
        self.arrivals.push(enqueued.arrival);
        self.tail_growth += enqueued.tail_growth;
        self.restarted.extend(enqueued.restarted);
        if let Some(lite) = enqueued.lite {
            self.add(Dispatched::Readable(*lite));
        }
    }

    /// A record was dispatched that may change the tables or delete queues.
    fn collect_metadata_changes(
        &mut self,
        shared: &Shared,
        record: &RecordView<'_>,
        bytes: &Bytes,
        offset_source: OffsetSource,
    ) {
        // What is left of a damaged one may read as another change.
        if dispatcher::is_metadata_change(shared, record) && !corruption::is_lost(record) {
            self.metadata_changes.push((record.physical_offset, bytes.slice(..record.bytes.len())));
        }
        for (topic, units) in dispatcher::remove_deleted_queues(shared, record, offset_source) {
            self.tail_growth -= units.cast_signed();
            self.deleted_topics.push(topic);
        }
    }
}

/// Whether so many bytes from `start` on lie before `end`.
fn fits(start: PhysicalOffset, bytes: usize, end: PhysicalOffset) -> bool {
    i64::try_from(bytes).is_ok_and(|bytes| start + bytes <= end)
}

impl Reput {
    pub(crate) fn new(dispatched: PhysicalOffset, newest_time: Millis) -> Reput {
        Reput {
            chunks: VecDeque::new(),
            chunk_bytes: 0,
            dispatched,
            newest_time,
            read_back: ReadBack::None,
            deleted_topics: HashMap::new(),
        }
    }

    pub(crate) fn dispatched(&self) -> PhysicalOffset {
        self.dispatched
    }

    pub(crate) fn newest_time(&self) -> Millis {
        self.newest_time
    }

    /// A log without a byte begins elsewhere.
    pub(crate) fn begin_at(&mut self, start: PhysicalOffset) {
        assert!(self.chunks.is_empty() && self.dispatched <= start, "a log without a byte has nothing to dispatch");
        self.dispatched = start;
    }

    /// The log ends here now.
    pub(crate) fn truncate(&mut self, end: PhysicalOffset) {
        assert!(self.read_back != ReadBack::Running, "nobody reads a log that is cut back");
        self.read_back = ReadBack::None;
        self.chunks = VecDeque::new();
        self.chunk_bytes = 0;
        self.dispatched = self.dispatched.min(end);
        self.deleted_topics.values_mut().for_each(|written| *written = end.min(*written));
    }

    /// Topics whose records before a position have no queue.
    pub(crate) fn deleted_topics(&self) -> &HashMap<String, PhysicalOffset> {
        &self.deleted_topics
    }

    /// Keeps what was appended; without room for it, it will be read from the log.
    pub(crate) fn buffer_chunk(&mut self, chunk: Chunk) {
        if self.chunk_bytes + chunk.bytes.len() <= CHUNK_BYTES_MAX {
            self.chunk_bytes += chunk.bytes.len();
            self.chunks.push_back(chunk);
        }
    }

    /// Records of the topic that are already written get no queue.
    pub(crate) fn mark_topic_deleted(&mut self, topic: &str, written: PhysicalOffset) {
        if self.dispatched < written {
            self.deleted_topics.insert(topic.to_owned(), written);
        }
    }

    /// Dispatches up to `confirmed`, at most `room` records.
    pub(crate) fn advance(
        &mut self,
        shared: &Shared,
        confirmed: PhysicalOffset,
        mut records_left: usize,
        origin: OffsetOrigin,
        output: &mut ReputOutput<'_>,
    ) -> Result<(), ReputError> {
        if self.dispatched < confirmed {
            output.arrivals.reserve(self.chunks.front().map_or(0, |chunk| chunk.assignments.len()));
        }
        while self.dispatched < confirmed && records_left > 0 && shared.index.has_capacity() {
            if let Some((assignment, record)) = self.take_digested(confirmed) {
                let dispatched =
                    dispatcher::dispatch_digested(shared, &assignment, &record, origin.source_at(assignment.position));
                output.add(dispatched.map_err(ReputError::Gap)?);
                self.advance_past_record(record.size.into(), record.store_time);
                records_left -= 1;
                continue;
            }
            let Some(bytes) = self.bytes_at_dispatched() else { break };
            let position = self.dispatched;
            match record::parse_at(&bytes, position, BodyCrc::Trust) {
                // Memory may hold what is not confirmed yet.
                RecordParseResult::Record(record) if !fits(position, record.bytes.len(), confirmed) => break,
                RecordParseResult::Record(record) => {
                    if !self.is_deleted(record.topic) {
                        let queue = self.known_queue(position);
                        let dispatched = dispatcher::dispatch(shared, &record, origin.source_at(position), queue);
                        output.add(dispatched.map_err(ReputError::Gap)?);
                    }
                    if record.topic == topic_name::TOPIC_TOMBSTONES {
                        shared.tombstones.add(&record, shared.log.start());
                    }
                    output.collect_metadata_changes(shared, &record, &bytes, origin.source_at(position));
                    self.advance_past_record(i64::try_from(record.bytes.len()).unwrap_or(0), record.store_timestamp);
                    records_left -= 1;
                }
                RecordParseResult::Blank if shared.log.file_end(position) > confirmed => break,
                RecordParseResult::Blank => {
                    self.dispatched = shared.log.file_end(position);
                }
                RecordParseResult::Incomplete { needed } if fits(position, needed, confirmed) => {
                    // Only a piece that was read back ends within a record.
                    self.drop_first_chunk();
                    self.request_read_back(needed);
                    break;
                }
                // A master confirms as far as it has sent, which may be within a record.
                RecordParseResult::Incomplete { needed } if fits(position, needed, shared.log.written()) => break,
                RecordParseResult::Incomplete { .. } => {
                    let reason = "the record goes beyond the end of the log".to_owned();
                    return Err(ReputError::Corrupt { position, reason });
                }
                RecordParseResult::Invalid(reason) => {
                    return Err(ReputError::Corrupt { position, reason: reason.to_string() });
                }
            }
        }
        if self.dispatched >= confirmed && self.chunks.is_empty() {
            // Idle stores keep next to nothing.
            self.chunks.shrink_to(IDLE_CHUNK_CAPACITY);
        }
        self.deleted_topics.retain(|_, written| self.dispatched < *written);
        Ok(())
    }

    /// A record is dispatched. A chunk goes with its last one, so that the next write finds its memory free.
    fn advance_past_record(&mut self, size: i64, store_time: Millis) {
        if store_time.0 > 0 {
            self.newest_time = store_time;
        }
        self.dispatched = self.dispatched + size;
        let is_consumed = |chunk: &Chunk| usize::try_from(self.dispatched - chunk.start) == Ok(chunk.bytes.len());
        if self.chunks.front().is_some_and(is_consumed) {
            self.drop_first_chunk();
        }
    }

    /// What was noted of the next record, if it is confirmed and its queue is still the one that it was written for.
    fn take_digested(&mut self, confirmed: PhysicalOffset) -> Option<(QueueAssignment, DigestedRecord)> {
        let (at, Chunk { assignments, digested, .. }) = (self.dispatched, self.chunks.front_mut()?);
        while digested.pop_front_if(|record| record.position < at).is_some() {}
        let record =
            digested.pop_front_if(|record| record.position == at && at + i64::from(record.size) <= confirmed)?;
        while assignments.pop_front_if(|assignment| assignment.position < at).is_some() {}
        let is_usable = |assignment: &mut QueueAssignment| {
            assignment.position == at && self.deleted_topics.is_empty() && !assignment.queue.is_deleted()
        };
        Some((assignments.pop_front_if(is_usable)?, record))
    }

    fn is_deleted(&self, topic: &str) -> bool {
        !self.deleted_topics.is_empty()
            && self.deleted_topics.get(topic).is_some_and(|written| self.dispatched < *written)
    }

    /// The bytes from `dispatched` on that are in memory.
    fn bytes_at_dispatched(&mut self) -> Option<Bytes> {
        loop {
            let Some(first) = self.chunks.front() else {
                self.request_read_back(READ_BACK_BYTES);
                return None;
            };
            let skip = self.dispatched - first.start;
            if skip < 0 {
                self.request_read_back(READ_BACK_BYTES);
                return None;
            }
            match usize::try_from(skip) {
                Ok(skip) if skip < first.bytes.len() => return Some(first.bytes.slice(skip..)),
                _ => self.drop_first_chunk(),
            }
        }
    }

    /// The queue of the record that starts there, if it was noted when the record was written.
    fn known_queue(&mut self, position: PhysicalOffset) -> Option<Arc<Queue>> {
        let assignments = &mut self.chunks.front_mut()?.assignments;
        while assignments.front()?.position < position {
            assignments.pop_front();
        }
        assignments.pop_front_if(|assignment| assignment.position == position).map(|assignment| assignment.queue)
    }

    fn drop_first_chunk(&mut self) {
        if let Some(chunk) = self.chunks.pop_front() {
            self.chunk_bytes -= chunk.bytes.len();
        }
    }

    fn request_read_back(&mut self, len: usize) {
        if self.read_back == ReadBack::None {
            self.read_back = ReadBack::Requested(len.max(READ_BACK_BYTES));
        }
    }

    /// The read to do now.
    pub(crate) fn start_read_back(&mut self) -> Option<(PhysicalOffset, usize)> {
        let ReadBack::Requested(len) = self.read_back else { return None };
        self.read_back = ReadBack::Running;
        Some((self.dispatched, len))
    }

    /// The read is done.
    pub(crate) fn finish_read_back(&mut self, chunk: Option<Chunk>) {
        self.read_back = ReadBack::None;
        if let Some(chunk) = chunk
            && chunk.start == self.dispatched
        {
            self.chunk_bytes += chunk.bytes.len();
            self.chunks.push_front(chunk);
        }
    }

    pub(crate) fn is_reading(&self) -> bool {
        self.read_back == ReadBack::Running
    }
}
