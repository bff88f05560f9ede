//! The slots that are in use, and the file `timerwheel` (Java: `TimerWheel`).
//!
//! The file is written for Java and never read: it says less than `snapshot.rs`. Java mends it from the last two files of the timer log, so it
//! is enough to write it when one of them is full, and at a stop.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::BufMut;

use super::progress::{Progress, Tick};
use super::unit::{Place, REACH_SLOTS, Unit};
use crate::env::{Disk, OpenMode};
use crate::protocol::ids::{Millis, QueueOffset};
use crate::store::error::Error;

const FILE: &str = "timerwheel";
const FILE_SLOTS: i64 = 2 * REACH_SLOTS;
const SLOT_BYTES: i64 = 32;
/// Neighbours are written together, up to so many bytes.
const WRITE_BYTES_MAX: usize = 64 << 10;

/// Slots by their time.
pub(super) type Slots = BTreeMap<Millis, Slot>;

/// The ends of one chain of units.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slot {
    pub(super) first: Place,
    pub(super) last: Place,
    pub(super) units: i32,
    /// One behind the newest timer of each half.
    pub(super) ends: [QueueOffset; 2],
}

impl Slot {
    pub(super) fn new(first: Place) -> Slot {
        Slot { first, last: first, units: 0, ends: Default::default() }
    }

    pub(super) fn add(&mut self, place: Place, unit: &Unit) {
        (self.last, self.units) = (place, self.units.saturating_add(1));
        self.ends[usize::from(unit.tick.is_late())] = unit.offset + 1;
    }

    /// Whether something of this half is still to be done.
    pub(super) fn waits(&self, tick: Tick, done: &Progress) -> bool {
        done.below(tick) < self.ends[usize::from(tick.is_late())]
    }
}

/// The first tick from `from` on with something to do.
pub(super) fn next_waiting(slots: &Slots, from: Tick, done: &Progress) -> Option<(Tick, Slot)> {
    let later = slots.range(from.slot()..);
    let mut ticks = later.flat_map(|(time, slot)| [false, true].map(|is_late| (Tick::new(*time, is_late), *slot)));
    ticks.find(|(tick, slot)| *tick >= from && slot.waits(*tick, done))
}

/// Writes the file. What it has of slots that are over stays: Java tells those by their time.
pub(super) fn save(slots: &Slots, disk: &dyn Disk, root: &Path, precision_millis: i64) -> Result<(), Error> {
    let path = root.join(FILE);
    let write = || {
        let file = disk.open(&path, OpenMode::Create { len: (FILE_SLOTS * SLOT_BYTES).unsigned_abs() })?;
        let (mut start, mut run) = (0, Vec::new());
        for (time, slot) in slots.iter() {
            let number = time.0 / precision_millis;
            let at = (number % FILE_SLOTS * SLOT_BYTES).unsigned_abs();
            if at != start + run.len() as u64 || run.len() >= WRITE_BYTES_MAX {
                file.write_all_at(start, &run)?;
                run.clear();
                start = at;
            }
            run.extend([number, slot.first.0, slot.last.0].into_iter().flat_map(i64::to_be_bytes));
            run.put_i32(slot.units);
            run.put_i32(0);
        }
        file.write_all_at(start, &run)?;
        file.sync()?;
        disk.sync_dir(root)
    };
    write().map_err(Error::io("write", &path))
}

/// Deletes the file and Java's snapshots of it.
pub(super) fn delete(disk: &dyn Disk, root: &Path) -> Result<(), Error> {
    let entries = disk.list(root).map_err(Error::io("list", root))?;
    let mut paths =
        entries.iter().filter(|entry| entry.name.split('.').next() == Some(FILE)).map(|entry| root.join(&entry.name));
    paths.try_for_each(|path| disk.remove(&path).map_err(Error::io("delete", &path)))
}
