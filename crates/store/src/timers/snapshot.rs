//! The file `config/timerslots`: a snapshot of the timer wheel's in-memory state, so that startup reads only the part
//! of the timer log that was written after the snapshot. That log has one entry, called a unit, per timer. The state
//! consists of the slots, each of which groups the timers that are due in the same interval.
//!
//! The timer checkpoint identifies the snapshot by its checksum. If the file is missing or does not match, the slots
//! are rebuilt from the timer log.

use std::io;
use std::ops::Range;
use std::path::PathBuf;

use bytes::Buf;
use mqcontainer_config::StoreOptions;
use mqcontainer_env::{Disk, OpenMode};
use mqcontainer_protocol::ids::{Millis, PhysicalOffset, QueueOffset};

use super::slots::{Slot, Slots};
use super::unit::TimerLogOffset;
use crate::files::faults::read_snapshot;
use crate::files::file_names;

/// Size of one write. The file is not built in a single buffer, because the allocator would retain a buffer of the
/// file's size on every thread that has written a snapshot.
const WRITE_CHUNK_BYTES: usize = 64 << 10;

/// The header of the snapshot file, which precedes the slots.
pub(super) struct SnapshotHeader {
    /// The range of timer log units that the slots cover.
    pub(super) units: Range<TimerLogOffset>,
    /// The commit log position and store time of the newest timer message that `units` covers.
    pub(super) newest_message: (PhysicalOffset, Millis),
    /// Pairs of a topic's hash and the number of its timers that wait for delivery.
    pub(super) waiting_counts: Vec<(i32, i64)>,
}

impl SnapshotHeader {
    /// Writes the whole snapshot file, this header followed by `slots`, and returns its checksum.
    pub(super) fn save(&self, slots: &Slots, store: &StoreOptions, disk: &dyn Disk) -> io::Result<u32> {
        let SnapshotHeader { units, newest_message, waiting_counts } = self;
        let mut header =
            vec![units.start.0, units.end.0, newest_message.0.0, newest_message.1.0, waiting_counts.len() as i64];
        header.extend(waiting_counts.iter().flat_map(|(topic_hash, count)| [i64::from(*topic_hash), *count]));
        // Every field has 8 bytes, and a slot has 6 fields.
        let (path, len) = (path(store), 8 * (header.len() + 6 * slots.len()));
        let mut fields = header.into_iter().chain(slots.iter().flat_map(|(time, slot)| {
            [
                time.0,
                slot.first.0,
                slot.last.0,
                slot.unit_count.into(),
                // A tick is one half of a slot's interval. A tick's end offset is the queue offset of its newest timer
                // in the timer topic, plus one.
                slot.tick_end_offsets[0].0,
                slot.tick_end_offsets[1].0,
            ]
        }));
        disk.remove(&path)?;
        let (file, mut checksum) = (disk.open(&path, OpenMode::Create { len: len as u64 })?, crc32fast::Hasher::new());
        for file_offset in (0..len as u64).step_by(WRITE_CHUNK_BYTES) {
            let chunk: Vec<u8> = fields.by_ref().take(WRITE_CHUNK_BYTES / 8).flat_map(i64::to_be_bytes).collect();
            checksum.update(&chunk);
            file.write_all_at(file_offset, &chunk)?;
        }
        file.sync()?;
        Ok(checksum.finalize())
    }

    /// Loads the snapshot if it exists and has this checksum.
    pub(super) fn load(checksum: u32, store: &StoreOptions, disk: &dyn Disk) -> Option<(SnapshotHeader, Slots)> {
        let bytes = read_snapshot(disk, &path(store)).filter(|bytes| crc32fast::hash(bytes) == checksum)?;
        let mut rest = &bytes[..];
        let mut next_i64 = || rest.try_get_i64().ok();
        let (units, newest_message) = (
            TimerLogOffset(next_i64()?)..TimerLogOffset(next_i64()?),
            (PhysicalOffset(next_i64()?), Millis(next_i64()?)),
        );
        let waiting_counts =
            (0..next_i64()?).map(|_| Some((next_i64()?.try_into().ok()?, next_i64()?))).collect::<Option<_>>()?;
        let mut slots = Slots::new();
        while let Some(time) = next_i64() {
            let (first, last, unit_count) =
                (TimerLogOffset(next_i64()?), TimerLogOffset(next_i64()?), next_i64()?.try_into().ok()?);
            slots.insert(
                Millis(time),
                Slot { first, last, unit_count, tick_end_offsets: [next_i64()?, next_i64()?].map(QueueOffset) },
            );
        }
        Some((SnapshotHeader { units, newest_message, waiting_counts }, slots))
    }
}

fn path(store: &StoreOptions) -> PathBuf {
    store.config_dir().join(file_names::TIMER_SLOTS)
}
