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

use super::dispatcher::{self, Arrival, Dispatched, Gap};
use crate::protocol::ids::{Millis, PhysicalOffset};
use crate::protocol::record::{BodyCrc, RecordView};
use crate::protocol::topic_name;
use crate::store::commit_log::append::{Chunk, Digested, Place};
use crate::store::commit_log::record::{self, Found};
use crate::store::consume_queue::queue::{Numbering, Queue};
use crate::store::recovery::corruption;
use crate::store::shared::Shared;

/// Bytes of the log kept for dispatch. With SYNC_FLUSH they wait for the sync; at 200 MB/s this is 40 ms of them.
const CHUNK_BYTES_MAX: usize = 8 << 20;
/// Room for chunks that stays when there are none.
const CHUNKS_KEPT: usize = 4;
/// Bytes read when the log must be read again.
const READ_BACK_BYTES: usize = 1 << 20;

/// The state of dispatch.
pub(crate) struct Follow {
    chunks: VecDeque<Chunk>,
    chunk_bytes: usize,
    dispatched: PhysicalOffset,
    /// Store time of the newest record that was dispatched.
    newest_time: Millis,
    /// A read of the log runs, or is wanted for so many bytes.
    read_back: ReadBack,
    /// Topics deleted while records of theirs were not dispatched yet: those before the position have no queue any more.
    deleted: HashMap<String, PhysicalOffset>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadBack {
    None,
    Wanted(usize),
    Running,
}

/// Why dispatch cannot go on.
#[derive(Debug)]
pub(crate) enum Stuck {
    /// The log does not hold at this position what was written there.
    Damaged { position: PhysicalOffset, reason: String },
    /// Messages are missing in a queue.
    Gap(Gap),
}

/// Who assigned the numbers of the records to dispatch.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Numbers {
    /// A master, all of them.
    Followed,
    /// This store, from a position on; a former master before it.
    OwnFrom(PhysicalOffset),
}

impl Numbers {
    fn of(self, position: PhysicalOffset) -> Numbering {
        match self {
            Numbers::Followed => Numbering::Followed,
            Numbers::OwnFrom(start) if position < start => Numbering::Inherited,
            Numbers::OwnFrom(_) => Numbering::Own,
        }
    }
}

/// What dispatch did.
pub(crate) struct News<'a> {
    pub(crate) arrivals: &'a mut Vec<Arrival>,
    /// Units in memory, more or less than before.
    pub(crate) grown: isize,
    /// Queues whose files hold units that are gone.
    pub(crate) restarted: Vec<Arc<Queue>>,
    /// Changes of the tables of the group to which the log belongs: where each record starts, and the record.
    pub(crate) changes: &'a mut Vec<(PhysicalOffset, Bytes)>,
    /// Topics that records have deleted: the files of their queues are to go.
    pub(crate) gone: Vec<String>,
}

impl News<'_> {
    fn add(&mut self, dispatched: Dispatched) {
        let Dispatched::Readable(enqueued) = dispatched else { return };
        self.arrivals.push(enqueued.arrival);
        self.grown += enqueued.grown;
        self.restarted.extend(enqueued.restarted);
        if let Some(lite) = enqueued.lite {
            self.add(Dispatched::Readable(*lite));
        }
    }

    /// A record was dispatched that may change the tables or delete queues.
    fn note_changes(&mut self, shared: &Shared, record: &RecordView<'_>, bytes: &Bytes, numbering: Numbering) {
        // What is left of a damaged one may read as another change.
        if dispatcher::is_change(shared, record) && !corruption::is_lost(record) {
            self.changes.push((record.physical_offset, bytes.slice(..record.bytes.len())));
        }
        for (topic, units) in dispatcher::forget_gone(shared, record, numbering) {
            self.grown -= units.cast_signed();
            self.gone.push(topic);
        }
    }
}

/// Whether so many bytes from `start` on lie before `end`.
fn fits(start: PhysicalOffset, bytes: usize, end: PhysicalOffset) -> bool {
    i64::try_from(bytes).is_ok_and(|bytes| start + bytes <= end)
}

impl Follow {
    pub(crate) fn new(dispatched: PhysicalOffset, newest_time: Millis) -> Follow {
        Follow {
            chunks: VecDeque::new(),
            chunk_bytes: 0,
            dispatched,
            newest_time,
            read_back: ReadBack::None,
            deleted: HashMap::new(),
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
    pub(crate) fn cut_back(&mut self, end: PhysicalOffset) {
        assert!(self.read_back != ReadBack::Running, "nobody reads a log that is cut back");
        self.read_back = ReadBack::None;
        self.chunks = VecDeque::new();
        self.chunk_bytes = 0;
        self.dispatched = self.dispatched.min(end);
        self.deleted.values_mut().for_each(|written| *written = end.min(*written));
    }

    /// Topics whose records before a position have no queue.
    pub(crate) fn deleted(&self) -> &HashMap<String, PhysicalOffset> {
        &self.deleted
    }

    /// Keeps what was appended; without room for it, it will be read from the log.
    pub(crate) fn keep(&mut self, chunk: Chunk) {
        if self.chunk_bytes + chunk.bytes.len() <= CHUNK_BYTES_MAX {
            self.chunk_bytes += chunk.bytes.len();
            self.chunks.push_back(chunk);
        }
    }

    /// Records of the topic that are already written get no queue.
    pub(crate) fn forget_topic(&mut self, topic: &str, written: PhysicalOffset) {
        if self.dispatched < written {
            self.deleted.insert(topic.to_owned(), written);
        }
    }

    /// Dispatches up to `confirmed`, at most `room` records.
    pub(crate) fn advance(
        &mut self,
        shared: &Shared,
        confirmed: PhysicalOffset,
        mut room: usize,
        numbers: Numbers,
        news: &mut News<'_>,
    ) -> Result<(), Stuck> {
        if self.dispatched < confirmed {
            news.arrivals.reserve(self.chunks.front().map_or(0, |chunk| chunk.places.len()));
        }
        while self.dispatched < confirmed && room > 0 && shared.index.has_room() {
            if let Some((place, record)) = self.take_digested(confirmed) {
                let dispatched = dispatcher::dispatch_digested(shared, &place, &record, numbers.of(place.position));
                news.add(dispatched.map_err(Stuck::Gap)?);
                self.pass(record.size.into(), record.store_time);
                room -= 1;
                continue;
            }
            let Some(bytes) = self.bytes_at_dispatched() else { break };
            let position = self.dispatched;
            match record::find(&bytes, position, BodyCrc::Trust) {
                // Memory may hold what is not confirmed yet.
                Found::Record(record) if !fits(position, record.bytes.len(), confirmed) => break,
                Found::Record(record) => {
                    if !self.is_deleted(record.topic) {
                        let queue = self.known_queue(position);
                        let dispatched = dispatcher::dispatch(shared, &record, numbers.of(position), queue);
                        news.add(dispatched.map_err(Stuck::Gap)?);
                    }
                    if record.topic == topic_name::TOPIC_TOMBSTONES {
                        shared.tombstones.add(&record, shared.log.first());
                    }
                    news.note_changes(shared, &record, &bytes, numbers.of(position));
                    self.pass(i64::try_from(record.bytes.len()).unwrap_or(0), record.store_timestamp);
                    room -= 1;
                }
                Found::Blank if shared.log.file_end(position) > confirmed => break,
                Found::Blank => {
                    self.dispatched = shared.log.file_end(position);
                }
                Found::Incomplete { needed } if fits(position, needed, confirmed) => {
                    // Only a piece that was read back ends within a record.
                    self.drop_first();
                    self.want(needed);
                    break;
                }
                // A master confirms as far as it has sent, which may be within a record.
                Found::Incomplete { needed } if fits(position, needed, shared.log.written()) => break,
                Found::Incomplete { .. } => {
                    let reason = "the record goes beyond the end of the log".to_owned();
                    return Err(Stuck::Damaged { position, reason });
                }
                Found::Invalid(reason) => return Err(Stuck::Damaged { position, reason: reason.to_string() }),
            }
        }
        if self.dispatched >= confirmed && self.chunks.is_empty() {
            // Idle stores keep next to nothing.
            self.chunks.shrink_to(CHUNKS_KEPT);
        }
        self.deleted.retain(|_, written| self.dispatched < *written);
        Ok(())
    }

    /// A record is dispatched. A chunk goes with its last one, so that the next write finds its memory free.
    fn pass(&mut self, size: i64, store_time: Millis) {
        if store_time.0 > 0 {
            self.newest_time = store_time;
        }
        self.dispatched = self.dispatched + size;
        let is_over = |chunk: &Chunk| usize::try_from(self.dispatched - chunk.start) == Ok(chunk.bytes.len());
        if self.chunks.front().is_some_and(is_over) {
            self.drop_first();
        }
    }

    /// What was noted of the next record, if it is confirmed and its queue is still the one that it was written for.
    fn take_digested(&mut self, confirmed: PhysicalOffset) -> Option<(Place, Digested)> {
        let (at, Chunk { places, digested, .. }) = (self.dispatched, self.chunks.front_mut()?);
        while digested.pop_front_if(|record| record.position < at).is_some() {}
        let record =
            digested.pop_front_if(|record| record.position == at && at + i64::from(record.size) <= confirmed)?;
        while places.pop_front_if(|place| place.position < at).is_some() {}
        let is_there = |place: &mut Place| place.position == at && self.deleted.is_empty() && !place.queue.is_deleted();
        Some((places.pop_front_if(is_there)?, record))
    }

    fn is_deleted(&self, topic: &str) -> bool {
        !self.deleted.is_empty() && self.deleted.get(topic).is_some_and(|written| self.dispatched < *written)
    }

    /// The bytes from `dispatched` on that are in memory.
    fn bytes_at_dispatched(&mut self) -> Option<Bytes> {
        loop {
            let Some(first) = self.chunks.front() else {
                self.want(READ_BACK_BYTES);
                return None;
            };
            let skip = self.dispatched - first.start;
            if skip < 0 {
                self.want(READ_BACK_BYTES);
                return None;
            }
            match usize::try_from(skip) {
                Ok(skip) if skip < first.bytes.len() => return Some(first.bytes.slice(skip..)),
                _ => self.drop_first(),
            }
        }
    }

    /// The queue of the record that starts there, if it was noted when the record was written.
    fn known_queue(&mut self, position: PhysicalOffset) -> Option<Arc<Queue>> {
        let places = &mut self.chunks.front_mut()?.places;
        while places.front()?.position < position {
            places.pop_front();
        }
        places.pop_front_if(|place| place.position == position).map(|place| place.queue)
    }

    fn drop_first(&mut self) {
        if let Some(chunk) = self.chunks.pop_front() {
            self.chunk_bytes -= chunk.bytes.len();
        }
    }

    fn want(&mut self, len: usize) {
        if self.read_back == ReadBack::None {
            self.read_back = ReadBack::Wanted(len.max(READ_BACK_BYTES));
        }
    }

    /// The read to do now.
    pub(crate) fn start_read_back(&mut self) -> Option<(PhysicalOffset, usize)> {
        let ReadBack::Wanted(len) = self.read_back else { return None };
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
