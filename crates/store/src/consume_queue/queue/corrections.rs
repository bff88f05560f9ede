//! Changes to existing entries of a queue, after a record has turned out to be damaged or has been repaired.

use std::sync::Arc;

use mqcontainer_protocol::ids::PhysicalOffset;

use super::{ConsumeQueueEntry, GAP_UNITS_MAX, Queue, QueueFloor, QueueWrite, State, WriteLists};
use crate::consume_queue::tail::Slabs;

/// The result of [`Queue::replace_entry`].
pub(crate) enum Replacement {
    InMemory {
        write_lists: WriteLists,
        tail_growth: isize,
    },
    /// The caller must carry out the write, and then call [`Queue::complete_replacement`].
    InFile(QueueWrite),
    /// The offset is too far from the queue's entries, or may have been assigned again.
    Refused,
}

impl Queue {
    /// Drops the entries from `offset` on during dispatch, and returns how many of them were in memory.
    pub(crate) fn drop_entries_from(&self, offset: i64) -> isize {
        self.state.lock().drop_entries_from(offset)
    }

    /// Undoes the dispatch of the record at `position`, if it is the queue's newest and its offset was out of sequence
    /// or `may_reuse_offset` is set. If that drops entries, returns how many of them were in memory.
    pub(crate) fn withdraw(&self, position: PhysicalOffset, may_reuse_offset: bool) -> Option<isize> {
        let mut state = self.state.lock();
        let jump = state.jump.take_if(|jump| jump.position == position);
        if state.last_position != Some(position) || state.next_offset != state.max() {
            return None;
        }
        let end = jump.map(|jump| jump.expected).or(may_reuse_offset.then(|| state.max() - 1))?;
        let dropped = state.drop_entries_from(end);
        state.next_offset = state.max();
        Some(dropped)
    }

    /// Sets the entry at any offset, extending the queue with blanks if needed. No other job may be writing the queue.
    pub(crate) fn replace_entry(self: &Arc<Self>, offset: i64, entry: ConsumeQueueEntry, slabs: &Slabs) -> Replacement {
        let mut state = self.state.lock();
        if state.has_no_data() && offset > state.max() && state.next_offset == state.max() {
            state.restart(offset);
            state.next_offset = offset;
        }
        let first = state.first_file_start.unwrap_or(state.written_end);
        let max = state.max();
        let is_near = (first - GAP_UNITS_MAX..=max + GAP_UNITS_MAX).contains(&offset);
        if state.deleted || !is_near || offset >= max && state.next_offset != max {
            return Replacement::Refused;
        }
        state.jump.take_if(|jump| jump.position == entry.physical_offset);
        let Ok(index) = usize::try_from(offset - state.written_end) else {
            let blanks = ConsumeQueueEntry::BLANK.to_bytes().repeat(usize::try_from(first - offset - 1).unwrap_or(0));
            return Replacement::InFile(QueueWrite {
                queue: Arc::clone(self),
                from: offset,
                bytes: [&entry.to_bytes()[..], &blanks].concat(),
                is_first_write: offset < first,
                truncations: state.truncations,
            });
        };
        let tail_len_before = state.tail.len();
        if offset >= max {
            let is_busy = state.has_high_traffic;
            (max..=offset).for_each(|_| state.tail.push(ConsumeQueueEntry::BLANK, slabs, is_busy));
            state.next_offset = offset + 1;
            state.last_position = Some(entry.physical_offset);
        }
        state.tail.set(index, entry);
        state.make_readable(offset, entry);
        let tail_growth = (state.tail.len() - tail_len_before).cast_signed();
        Replacement::InMemory { write_lists: state.mark_for_write_lists(), tail_growth }
    }

    /// Returns the position of the first message if that begins a file, although the queue has had earlier messages.
    pub(crate) fn first_position_if_at_file_start(&self) -> Option<PhysicalOffset> {
        let state = self.state.lock();
        let is_at_file_start = state.first_file_start == Some(state.min) && (1..state.max()).contains(&state.min);
        is_at_file_start.then_some(PhysicalOffset(state.min_physical))
    }

    /// Lowers the min offset to a blank that a repair may fill. The next retention run looks it up again.
    pub(crate) fn lower_min_to_blank(&self, offset: i64) {
        let mut state = self.state.lock();
        state.min = state.min.min(offset);
        state.min_physical = 0;
        if offset < state.floor.offset {
            state.floor = QueueFloor { offset, ..QueueFloor::default() };
        }
    }

    /// Records that `write` has put `entry` into the file that starts at queue offset `file_start`.
    pub(crate) fn complete_replacement(&self, write: &QueueWrite, entry: ConsumeQueueEntry, file_start: i64) {
        let mut state = self.state.lock();
        if !state.deleted && state.truncations == write.truncations {
            state.first_file_start = Some(state.first_file_start.map_or(file_start, |first| first.min(file_start)));
            state.make_readable(write.from, entry);
        }
    }
}

impl State {
    fn drop_entries_from(&mut self, offset: i64) -> isize {
        let tail_len_before = self.tail.len();
        self.truncate(offset);
        (tail_len_before - self.tail.len()).cast_signed()
    }

    /// Lowers the bounds that have passed the offset while it was blank. Readers still apply the topic's floor.
    fn make_readable(&mut self, offset: i64, entry: ConsumeQueueEntry) {
        if entry.is_blank() {
            return;
        }
        self.min = self.min.min(offset);
        self.min_physical = self.min_physical.min(entry.physical_offset.0);
        if offset < self.floor.offset {
            self.floor = QueueFloor { offset, ..QueueFloor::default() };
        }
    }
}
