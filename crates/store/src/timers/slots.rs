//! The occupied slots of the timer wheel, and the file `timerwheel` (Java: `TimerWheel`). A slot groups the timers that
//! are due in the same interval. A tick is one half of that interval. A unit is one timer's entry in the timer log.
//!
//! The file is written only for Java brokers and never read here, since the snapshot (`snapshot.rs`) holds more
//! information. At startup, Java brings `timerwheel` up to date by replaying the last two timer log files, so it is
//! enough to write `timerwheel` when a timer log file fills up and at shutdown.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::BufMut;
use mqcontainer_env::{Disk, OpenMode};
use mqcontainer_protocol::ids::{Millis, QueueOffset};

use super::progress::{Tick, TimerProgress};
use super::unit::{SPAN_SLOTS, TimerLogOffset, TimerUnit};
use crate::error::Error;
use crate::files::file_names;

const FILE_NAME: &str = file_names::TIMER_WHEEL;
/// As in Java, the file has twice as many slots as the wheel spans (`SPAN_SLOTS`).
const FILE_SLOT_COUNT: i64 = 2 * SPAN_SLOTS;
const SLOT_BYTES: i64 = 32;
/// Maximum size of one write of adjacent slots.
const WRITE_BYTES_MAX: usize = 64 << 10;

/// Slots by their time.
pub(super) type Slots = BTreeMap<Millis, Slot>;

/// A slot of the wheel: the timer log positions of its first and last unit. The units of a slot are linked in a chain.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slot {
    pub(super) first: TimerLogOffset,
    pub(super) last: TimerLogOffset,
    pub(super) unit_count: i32,
    /// For each of the slot's two ticks, the queue offset in the timer topic just after the tick's newest timer.
    pub(super) tick_end_offsets: [QueueOffset; 2],
}

impl Slot {
    pub(super) fn new(first: TimerLogOffset) -> Slot {
        Slot { first, last: first, unit_count: 0, tick_end_offsets: Default::default() }
    }

    pub(super) fn add(&mut self, position: TimerLogOffset, unit: &TimerUnit) {
        (self.last, self.unit_count) = (position, self.unit_count.saturating_add(1));
        self.tick_end_offsets[usize::from(unit.tick.is_second_half())] = unit.queue_offset + 1;
    }

    /// Returns whether `tick`, one half of this slot, has unfinished timers. `progress` records which timers have been
    /// delivered or otherwise finished.
    pub(super) fn has_pending(&self, tick: Tick, progress: &TimerProgress) -> bool {
        progress.done_below(tick) < self.tick_end_offsets[usize::from(tick.is_second_half())]
    }
}

/// Returns the first tick at or after `from` with pending timers.
pub(super) fn next_pending(slots: &Slots, from: Tick, progress: &TimerProgress) -> Option<(Tick, Slot)> {
    let later_slots = slots.range(from.slot_time()..);
    let mut ticks = later_slots
        .flat_map(|(time, slot)| [false, true].map(|is_second_half| (Tick::new(*time, is_second_half), *slot)));
    ticks.find(|(tick, slot)| *tick >= from && slot.has_pending(*tick, progress))
}

/// Writes the `timerwheel` file. Entries of past slots are left in place, because each entry holds its slot's time,
/// from which Java sees that it is stale.
pub(super) fn save(slots: &Slots, disk: &dyn Disk, root: &Path, precision_millis: i64) -> Result<(), Error> {
    let path = root.join(FILE_NAME);
    let write = || {
        let file = disk.open(&path, OpenMode::Create { len: (FILE_SLOT_COUNT * SLOT_BYTES).unsigned_abs() })?;
        let (mut buffer_start, mut buffer) = (0, Vec::new());
        for (time, slot) in slots.iter() {
            let slot_number = time.0 / precision_millis;
            let file_offset = (slot_number % FILE_SLOT_COUNT * SLOT_BYTES).unsigned_abs();
            if file_offset != buffer_start + buffer.len() as u64 || buffer.len() >= WRITE_BYTES_MAX {
                file.write_all_at(buffer_start, &buffer)?;
                buffer.clear();
                buffer_start = file_offset;
            }
            buffer.extend([slot_number, slot.first.0, slot.last.0].into_iter().flat_map(i64::to_be_bytes));
            buffer.put_i32(slot.unit_count);
            // Java reserves the last four bytes of a slot (`Slot.magic`) and does not use them.
            buffer.put_i32(0);
        }
        file.write_all_at(buffer_start, &buffer)?;
        file.sync()?;
        disk.sync_dir(root)
    };
    write().map_err(Error::io("write", &path))
}

/// Deletes the `timerwheel` file and Java's snapshots of it.
pub(super) fn delete(disk: &dyn Disk, root: &Path) -> Result<(), Error> {
    let entries = disk.list(root).map_err(Error::io("list", root))?;
    let mut paths = entries
        .iter()
        .filter(|entry| entry.name.split('.').next() == Some(FILE_NAME))
        .map(|entry| root.join(&entry.name));
    paths.try_for_each(|path| disk.remove(&path).map_err(Error::io("delete", &path)))
}
