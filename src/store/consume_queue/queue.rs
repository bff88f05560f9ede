//! One consume queue: where the messages of one queue stand in the log, 20 bytes each (Java: `ConsumeQueue`).
//!
//! ```text
//!   min                 file_end            max
//!    |   units in files    |   units in memory (tail)   |
//!    +---------------------+----------------------------+
//! ```
//!
//! A unit leaves the tail only after it is in the file, so a reader who sees `file_end` under the lock finds every unit
//! on one side or the other and may read the file without the lock.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::tail::{Slabs, Tail};
use crate::protocol::ids::{PhysicalOffset, QueueId, QueueOffset};

/// Bytes of one unit.
pub(crate) const UNIT_BYTES: usize = 20;

/// Units that may be filled with blanks when the log itself jumps; a longer jump starts the queue anew.
pub(crate) const GAP_UNITS_MAX: i64 = 1 << 20;

/// A tail of so many units is long: worth a write of its own. A shorter one waits until the queues are settled, for nothing
/// needs it in the file before.
const TAIL_UNITS_LONG: usize = 64;

/// One entry of a consume queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unit {
    /// Where the record starts.
    pub physical: PhysicalOffset,
    /// Bytes of the record.
    pub size: i32,
    /// Java's hash of the tags, 0 without tags; for the delay topic the time in milliseconds when it is due.
    pub tags_code: i64,
}

impl Unit {
    /// Fills the units before the first one of a queue that does not start at 0.
    pub(super) const BLANK: Unit = Unit { physical: PhysicalOffset(0), size: i32::MAX, tags_code: 0 };

    /// Whether it stands for no message.
    pub(crate) fn is_blank(&self) -> bool {
        *self == Unit::BLANK
    }

    /// Whether somebody wrote it: the space after the last unit is zero.
    pub(super) fn is_written(&self) -> bool {
        self.physical.0 >= 0 && self.size > 0
    }

    pub(crate) fn to_bytes(self) -> [u8; UNIT_BYTES] {
        let mut bytes = [0; UNIT_BYTES];
        bytes[..8].copy_from_slice(&self.physical.0.to_be_bytes());
        bytes[8..12].copy_from_slice(&self.size.to_be_bytes());
        bytes[12..].copy_from_slice(&self.tags_code.to_be_bytes());
        bytes
    }

    pub(crate) fn from_bytes(bytes: &[u8; UNIT_BYTES]) -> Unit {
        let (mut physical, mut size, mut tags_code) = ([0; 8], [0; 4], [0; 8]);
        physical.copy_from_slice(&bytes[..8]);
        size.copy_from_slice(&bytes[8..12]);
        tags_code.copy_from_slice(&bytes[12..]);
        Unit {
            physical: PhysicalOffset(i64::from_be_bytes(physical)),
            size: i32::from_be_bytes(size),
            tags_code: i64::from_be_bytes(tags_code),
        }
    }
}

/// What a queue holds: `min` is the first readable message, `max` the next one to come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Range {
    /// The oldest message whose record is still in the log.
    pub min: QueueOffset,
    /// One after the newest.
    pub max: QueueOffset,
}

/// A consume queue.
pub(crate) struct Queue {
    pub(crate) topic: Arc<str>,
    pub(crate) id: QueueId,
    /// Names its files among the open ones; a queue made anew after its topic was deleted has another number.
    pub(crate) serial: u64,
    state: Mutex<State>,
}

/// Kept small: ten thousand topics have forty thousand of these.
#[derive(Debug)]
struct State {
    min: i64,
    /// Where the record of `min` starts; tells whether retention can have moved `min`.
    min_physical: i64,
    file_end: i64,
    tail: Tail,
    /// First unit of the oldest file; none when there is no file yet.
    first_file: Option<i64>,
    /// The offset for the next message that is appended to the log, at or above `max`.
    next_offset: i64,
    /// Records before `next` were counted that may not be here yet. Not of a queue that was made anew since: it has nothing but what is here.
    has_counted_offsets: bool,
    /// Where it ends as another broker says (end_offsets.rs); 0 when none does.
    reported_end: i64,
    /// Its topic was deleted; jobs that still hold it must leave its files alone.
    deleted: bool,
    /// How often its end went back: what was taken of the queue before must not be put into effect.
    truncations: u32,
    /// It is on the list of queues with units in memory.
    is_dirty: bool,
    /// It is on the list of queues with long tails.
    is_long: bool,
    /// It was last written because its tail was long, not because all were.
    is_busy: bool,
}

/// What recovery found of a queue on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LoadedQueue {
    /// First unit of the oldest file.
    pub(crate) first_file: Option<i64>,
    /// One after the last good unit.
    pub(crate) end: i64,
    /// First unit that points into the log.
    pub(crate) min: i64,
    /// Its record's position; the log's end when there is none.
    pub(super) min_physical: i64,
}

/// Units to write into a queue's files.
pub(crate) struct QueueWrite {
    pub(crate) queue: Arc<Queue>,
    /// Queue offset of the first unit.
    pub(crate) from: i64,
    /// The units as they will stand in the file.
    pub(crate) bytes: Vec<u8>,
    /// The queue has no file yet: units before `from` in its file must become blanks.
    pub(crate) is_first_write: bool,
    /// As of the look at the queue.
    truncations: u32,
}

/// Which tails are to be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TailSelection {
    All,
    /// Those that are worth a write: of ten thousand topics with a message now and then, none.
    Long,
}

/// The lists a queue must be put on, for it is not on them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct WriteLists {
    /// Queues with units in memory.
    pub(crate) dirty: bool,
    /// Queues with long tails.
    pub(crate) long: bool,
}

/// A message behind it would have no place in a file: such a number is damaged.
const QUEUE_OFFSET_MAX: i64 = i64::MAX / UNIT_BYTES as i64;

/// Where the numbers of records come from, and so what a number means that does not follow the last one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OffsetSource {
    /// This store assigned them: none is missing and none comes twice.
    Local,
    /// A master did: its log is what there is.
    Replicated,
    /// A former master did; behind its records this store assigns numbers already.
    Inherited,
    /// Recovery reads it in a log that may be damaged: only 0 needs no second look, for a topic that was made anew.
    Recovered,
}

/// What became of a unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PushOutcome {
    /// It stands at the end.
    Appended,
    /// The queue had older units than its number says: the topic was deleted and made anew; they are gone now, except that
    /// the files still hold them.
    Restarted,
    /// The unit's number does not follow: units are missing, or would come twice. Nothing was changed.
    Gap {
        /// The number that would have followed.
        expected: i64,
    },
}

/// What a push did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PushResult {
    pub(crate) outcome: PushOutcome,
    pub(crate) lists: WriteLists,
    /// Units in memory, more or less than before.
    pub(crate) tail_growth: isize,
}

impl Queue {
    /// A queue without messages.
    pub(crate) fn new(topic: Arc<str>, id: QueueId, serial: u64) -> Queue {
        Self::loaded(topic, id, serial, LoadedQueue { first_file: None, end: 0, min: 0, min_physical: i64::MAX })
    }

    /// A queue as recovery found it.
    pub(crate) fn loaded(topic: Arc<str>, id: QueueId, serial: u64, on_disk: LoadedQueue) -> Queue {
        assert!(on_disk.min <= on_disk.end, "a queue begins before it ends");
        let state = State {
            min: on_disk.min,
            min_physical: on_disk.min_physical,
            file_end: on_disk.end,
            tail: Tail::default(),
            first_file: on_disk.first_file,
            next_offset: on_disk.end,
            has_counted_offsets: false,
            reported_end: 0,
            deleted: false,
            truncations: 0,
            is_dirty: false,
            is_long: false,
            is_busy: false,
        };
        Queue { topic, id, serial, state: Mutex::new(state) }
    }

    pub(crate) fn range(&self) -> Range {
        let state = self.lock();
        Range { min: QueueOffset(state.min), max: QueueOffset(state.max()) }
    }

    /// The offset for the next message of the log; moves on.
    pub(crate) fn assign(&self) -> QueueOffset {
        self.assign_many(1)
    }

    /// The offset for the first of so many.
    pub(crate) fn assign_many(&self, count: usize) -> QueueOffset {
        let mut state = self.lock();
        let first = state.next_offset;
        state.next_offset += i64::try_from(count).unwrap_or(0);
        QueueOffset(first)
    }

    /// The next one, without moving on.
    pub(crate) fn next_offset(&self) -> QueueOffset {
        QueueOffset(self.lock().next_offset)
    }

    /// The next number, if this store may have counted messages that lie behind the record being dispatched.
    pub(super) fn next_offset_if_ahead(&self, offset_source: OffsetSource) -> Option<QueueOffset> {
        let state = self.lock();
        let is_ahead = match offset_source {
            OffsetSource::Replicated | OffsetSource::Recovered => false,
            OffsetSource::Local => state.next_offset != state.max(),
            // A former master may have begun the queue again and reached the same number.
            OffsetSource::Inherited => state.next_offset != state.max() || state.has_counted_offsets,
        };
        is_ahead.then_some(QueueOffset(state.next_offset))
    }

    /// Takes back the newest assignment: its message was not written.
    pub(crate) fn unassign(&self, offset: QueueOffset) {
        let mut state = self.lock();
        assert_eq!(state.next_offset, offset.0 + 1, "offsets are taken back newest first");
        state.next_offset = offset.0;
    }

    /// Adds the unit of message number `offset`.
    pub(crate) fn push(
        &self,
        offset: QueueOffset,
        unit: Unit,
        offset_source: OffsetSource,
        slabs: &Slabs,
    ) -> PushResult {
        let mut state = self.lock();
        let before = state.tail.len();
        let outcome = state.seek_to(offset.0, offset_source, slabs);
        if matches!(outcome, PushOutcome::Gap { .. }) {
            return PushResult { outcome, lists: WriteLists::default(), tail_growth: 0 };
        }
        if state.min == state.max() {
            state.min_physical = unit.physical.0;
        }
        let is_busy = state.is_busy;
        state.tail.push(unit, slabs, is_busy);
        match offset_source {
            OffsetSource::Replicated | OffsetSource::Recovered => state.next_offset = state.max(),
            OffsetSource::Local => {
                assert!(state.next_offset >= state.max(), "numbers are assigned before they are dispatched")
            }
            // A restart that is not dispatched yet may be what is counted from.
            OffsetSource::Inherited if state.has_counted_offsets => {}
            // Its topic was deleted by one of those records: nothing is assigned before the last of them is here.
            OffsetSource::Inherited => state.next_offset = state.max(),
        }
        let tail_growth = state.tail.len().cast_signed() - before.cast_signed();
        PushResult { outcome, lists: state.mark_listed(), tail_growth }
    }

    /// Numbers are assigned from here on: a master's records up to `offset` are in the log, not all of them in the queue.
    pub(super) fn assign_from(&self, offset: QueueOffset) {
        let mut state = self.lock();
        (state.next_offset, state.has_counted_offsets) = (offset.0, true);
    }

    /// The same when all of them are in the queue.
    pub(super) fn assign_from_end(&self) {
        let mut state = self.lock();
        (state.next_offset, state.has_counted_offsets) = (state.max(), false);
    }

    /// Another broker says that the queue ends there; 0 when it says nothing.
    pub(super) fn set_reported_end(&self, end: i64) {
        self.lock().reported_end = end;
    }

    /// What it was told, as long as its files do not say where it ends.
    pub(super) fn reported_end(&self) -> Option<i64> {
        let state = self.lock();
        (state.reported_end > 0 && state.first_file.is_none()).then_some(state.reported_end)
    }

    /// Where it ends, when none of its messages is in the log any more.
    pub(super) fn expired_end(&self) -> Option<i64> {
        let state = self.lock();
        (state.min == state.max() && state.min > 0).then_some(state.min)
    }

    /// Whether it has such an end, and was not told of that one.
    pub(super) fn has_unreported_end(&self) -> bool {
        self.expired_end().is_some_and(|end| end != self.lock().reported_end)
    }

    /// A queue of which nothing is here goes on where it is said to end, once this store numbers its messages. While a master does, it is empty: what is
    /// still to come must not look as if it had expired.
    pub(crate) fn adopt_reported_end(&self, is_leader: bool) {
        let mut state = self.lock();
        if !state.has_no_data() || state.has_counted_offsets {
            return;
        }
        let end = match is_leader {
            true => state.file_end.max(state.reported_end),
            false if state.file_end == state.reported_end => 0,
            false => return,
        };
        (state.min, state.file_end, state.next_offset) = (end, end, end);
    }

    /// Where it ends as far as anybody has said.
    pub(crate) fn known_end(&self) -> i64 {
        let state = self.lock();
        if state.has_no_data() { state.max().max(state.reported_end) } else { state.max() }
    }

    /// Numbers that its messages here have counted.
    pub(crate) fn message_count(&self) -> i64 {
        let state = self.lock();
        if state.has_no_data() { 0 } else { state.max() }
    }

    /// The log was cut back: forgets the units from `offset` on and returns how many of them were in memory.
    pub(crate) fn truncate(&self, offset: i64) -> usize {
        let mut state = self.lock();
        let before = state.tail.len();
        state.truncate(offset);
        state.next_offset = state.max();
        before - state.tail.len()
    }

    /// How often the end went back.
    pub(crate) fn truncations(&self) -> u32 {
        self.lock().truncations
    }

    /// Whether units of the file that starts with `unit` are in the queue.
    pub(crate) fn uses_file(&self, unit: i64) -> bool {
        let state = self.lock();
        state.first_file.is_some_and(|first| first <= unit) && unit < state.file_end
    }

    /// The lists to put the queue on that was taken from one for nothing: a write before its own failed.
    pub(crate) fn relist(&self, taken_from: TailSelection) -> WriteLists {
        let mut state = self.lock();
        match taken_from {
            TailSelection::All => state.is_dirty = false,
            TailSelection::Long => state.is_long = false,
        }
        state.mark_listed()
    }

    /// The units of the tail, for writing them into the file, if there are any and they are due. The queue was taken from the
    /// list and is put there again by the next unit.
    pub(crate) fn prepare_write(self: &Arc<Self>, selection: TailSelection) -> Option<QueueWrite> {
        let mut state = self.lock();
        let min_units = match selection {
            TailSelection::All => {
                state.is_dirty = false;
                1
            }
            TailSelection::Long => {
                state.is_long = false;
                TAIL_UNITS_LONG
            }
        };
        if state.tail.len() < min_units {
            return None;
        }
        state.is_busy = selection == TailSelection::Long;
        Some(QueueWrite {
            queue: Arc::clone(self),
            from: state.file_end,
            bytes: state.tail.as_bytes().to_vec(),
            is_first_write: state.first_file.is_none(),
            truncations: state.truncations,
        })
    }

    /// The units are in files, the first of which starts with unit `file_base`. Returns how many have left memory by this: none
    /// of a queue that was deleted or cut meanwhile.
    pub(crate) fn complete_write(&self, write: &QueueWrite, file_base: i64) -> usize {
        let mut state = self.lock();
        if state.deleted || state.truncations != write.truncations {
            return 0;
        }
        let units = write.bytes.len() / UNIT_BYTES;
        assert!(units <= state.tail.len(), "only units of the tail are written");
        state.tail.remove_first(units);
        state.file_end += i64::try_from(units).unwrap_or(0);
        state.first_file.get_or_insert(file_base);
        units
    }

    /// Its topic was deleted; returns the number of units that memory held for it.
    pub(crate) fn delete(&self) -> usize {
        let mut state = self.lock();
        state.deleted = true;
        let units = state.tail.len();
        state.file_end += i64::try_from(units).unwrap_or(0);
        state.tail.clear();
        units
    }

    pub(crate) fn is_deleted(&self) -> bool {
        self.lock().deleted
    }

    /// Number of units in memory.
    pub(super) fn tail_len(&self) -> usize {
        self.lock().tail.len()
    }

    /// The units from `from` on that are in memory, at most `count`, and how many units to read from the files before.
    pub(crate) fn locate_units(&self, from: i64, count: usize) -> UnitLocations {
        let state = self.lock();
        let in_files = usize::try_from(state.file_end - from).unwrap_or(0).min(count);
        let skip = usize::try_from(from - state.file_end).unwrap_or(0);
        let tail = state.tail.units(skip, count - in_files);
        let valid = from >= state.first_file.unwrap_or(state.file_end);
        let (in_files, tail) = if valid { (in_files, tail) } else { (0, Vec::new()) };
        UnitLocations { in_files, tail, truncations: state.truncations }
    }

    /// Whether `min` may point below `first`, the oldest byte of the log.
    pub(crate) fn needs_new_min(&self, log_start: PhysicalOffset) -> bool {
        let state = self.lock();
        state.min < state.max() && state.min_physical < log_start.0
    }

    /// Retention moved the beginning; never backwards, and not of a queue that was cut since the look at it.
    pub(super) fn set_min(&self, min: i64, min_physical: i64, truncations: u32) {
        let mut state = self.lock();
        if state.truncations != truncations {
            return;
        }
        if min > state.min {
            assert!(min <= state.max(), "a queue begins before it ends");
            state.min = min;
        }
        // Messages that came meanwhile are behind `min`, but where the first of them is was not looked at: look next time.
        let is_position_known = state.min == state.max() || min_physical != i64::MAX;
        state.min_physical = if is_position_known { min_physical } else { 0 };
    }

    /// One after the last unit that is in a file.
    pub(crate) fn file_end(&self) -> i64 {
        self.lock().file_end
    }

    pub(crate) fn first_file(&self) -> Option<i64> {
        self.lock().first_file
    }

    /// Retention is about to delete the files before this one; not of a queue that was cut since the look at it.
    pub(super) fn set_first_file(&self, unit: i64, truncations: u32) -> bool {
        let mut state = self.lock();
        if state.truncations == truncations {
            state.first_file = Some(unit);
        }
        state.truncations == truncations
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Where a range of units is.
pub(crate) struct UnitLocations {
    pub(crate) in_files: usize,
    pub(crate) tail: Vec<Unit>,
    /// As of the look at the queue: what the files hold counts only while it is the same.
    pub(crate) truncations: u32,
}

impl State {
    fn mark_listed(&mut self) -> WriteLists {
        let dirty = !self.tail.is_empty() && !std::mem::replace(&mut self.is_dirty, true);
        let long = self.tail.len() >= TAIL_UNITS_LONG && !std::mem::replace(&mut self.is_long, true);
        WriteLists { dirty, long }
    }

    /// Whether there is neither a unit nor a file that says where it ends.
    fn has_no_data(&self) -> bool {
        self.first_file.is_none() && self.tail.is_empty()
    }

    fn max(&self) -> i64 {
        self.file_end + i64::try_from(self.tail.len()).unwrap_or(0)
    }

    /// Makes `offset` the number of the next unit, as far as the numbering allows.
    fn seek_to(&mut self, offset: i64, offset_source: OffsetSource, slabs: &Slabs) -> PushOutcome {
        let expected = self.max();
        if offset == expected {
            return PushOutcome::Appended;
        }
        if offset_source == OffsetSource::Recovered && offset > QUEUE_OFFSET_MAX {
            return PushOutcome::Gap { expected };
        }
        if offset > expected && self.min == expected {
            // Nothing readable before it: a queue may start anywhere, its older messages were deleted.
            let had_units = self.first_file.is_some() || !self.tail.is_empty();
            self.restart(offset);
            return if had_units { PushOutcome::Restarted } else { PushOutcome::Appended };
        }
        match offset_source {
            OffsetSource::Local => return PushOutcome::Gap { expected },
            OffsetSource::Recovered if offset != 0 => return PushOutcome::Gap { expected },
            _ => {}
        }
        let missing = offset - expected;
        if missing < 0 {
            self.truncate(offset);
            PushOutcome::Restarted
        } else if missing <= GAP_UNITS_MAX {
            (0..missing).for_each(|_| self.tail.push(Unit::BLANK, slabs, self.is_busy));
            PushOutcome::Appended
        } else {
            self.restart(offset);
            PushOutcome::Restarted
        }
    }

    /// Forgets all units; the next one has number `offset`.
    fn restart(&mut self, offset: i64) {
        self.tail.clear();
        self.min = offset;
        self.file_end = offset;
        self.first_file = None;
        self.truncations = self.truncations.wrapping_add(1);
    }

    /// Forgets the units from `offset` on.
    fn truncate(&mut self, offset: i64) {
        let keep = usize::try_from(offset - self.file_end).unwrap_or(0);
        self.tail.truncate(keep);
        self.file_end = self.file_end.min(offset);
        self.min = self.min.min(offset);
        if self.first_file.is_some_and(|first| first > offset) {
            self.first_file = None;
        }
        self.truncations = self.truncations.wrapping_add(1);
    }
}
