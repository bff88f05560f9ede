//! The `checksummed` file, which holds the ranges of `checksummed.rs`. It is saved before each checkpoint, and exists
//! only while there are ranges.
//!
//! Java and earlier releases may truncate and rewrite the log without updating the file. It is therefore trusted only
//! as far as one of these signs shows that the log is still the same:
//!
//! - The `abort` file has a note (`checksummed_tail.rs`), so the last run kept the file up to date.
//! - The log still has the newest checksum that was saved.
//! - The store was shut down, and has the checkpoint that was saved. This sign survives damage to that checksum.
//!
//! Forgetting a range is safe, whereas a false one could hide a message.

use std::ops::Range;
use std::path::PathBuf;

use mqcontainer_config::StoreOptions;
use mqcontainer_env::Disk;
use mqcontainer_protocol::ids::{Millis, PhysicalOffset};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::checksummed_tail::Note;
use super::segments::CommitLog;
use crate::checkpoint::Checkpoint;
use crate::error::Error;
use crate::files::faults::read_if_exists;
use crate::files::file_names;
use crate::read_mode::ReadMode;
use crate::record::checksum::{self, TRAILER_BYTES};

/// The content of the file, which is stored as a line of JSON followed by its CRC.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Saved {
    ranges: Vec<Range<PhysicalOffset>>,
    newest_trailer: Option<Trailer>,
    checkpoint_position: PhysicalOffset,
    checkpoint_time: i64,
}

/// The checksum of the record that ends at `end`.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Trailer {
    end: PhysicalOffset,
    text: String,
}

impl Trailer {
    fn read(log: &CommitLog, end: PhysicalOffset) -> Option<Trailer> {
        let start = PhysicalOffset(end.0 - TRAILER_BYTES as i64);
        // An unreadable sector proves nothing, and must not stop the store.
        let bytes = log.read(start, TRAILER_BYTES, ReadMode::Blocking).ok()??;
        checksum::ends_with_trailer(&bytes).then(|| Trailer { end, text: String::from_utf8_lossy(&bytes).into_owned() })
    }
}

impl Saved {
    fn encode(&self) -> String {
        let json = serde_json::to_string(self).unwrap_or_default();
        format!("{json}\n{:08x}\n", crc32fast::hash(json.as_bytes()))
    }

    fn decode(content: &[u8]) -> Option<Saved> {
        let (json, crc) = str::from_utf8(content).ok()?.trim_end().split_once('\n')?;
        serde_json::from_str(json).ok().filter(|_| u32::from_str_radix(crc, 16) == Ok(crc32fast::hash(json.as_bytes())))
    }

    fn end(&self) -> PhysicalOffset {
        self.ranges.last().map_or(PhysicalOffset(0), |range| range.end)
    }

    /// Returns how far the log is known to be unchanged, if another program may have used the store.
    fn unchanged_end(&self, log: &CommitLog, checkpoint: &Checkpoint, has_crashed: bool) -> PhysicalOffset {
        let trailer =
            self.newest_trailer.as_ref().filter(|saved| Trailer::read(log, saved.end).as_ref() == Some(*saved));
        let has_same_checkpoint = checkpoint.queues_flushed_up_to == self.checkpoint_position
            && checkpoint.log_time.0 == self.checkpoint_time;
        let by_checkpoint = (has_same_checkpoint && !has_crashed).then_some(self.checkpoint_position);
        trailer.map(|trailer| trailer.end).max(by_checkpoint).unwrap_or_default()
    }
}

/// Loads and saves a log's checksummed ranges.
pub(crate) struct ChecksummedFile {
    root: PathBuf,
    path: PathBuf,
    abort_path: PathBuf,
    saved: Mutex<Saved>,
}

impl ChecksummedFile {
    pub(crate) fn new(store: &StoreOptions) -> ChecksummedFile {
        let path = store.root.join(file_names::CHECKSUMMED);
        ChecksummedFile { root: store.root.clone(), path, abort_path: store.abort(), saved: Mutex::default() }
    }

    /// Loads the ranges into `log`, before recovery and before `abort` is replaced. The last range may reach beyond the
    /// end of the log, which is not known yet.
    pub(crate) fn load(
        &self,
        log: &CommitLog,
        disk: &dyn Disk,
        checkpoint: &Checkpoint,
        has_crashed: bool,
    ) -> Result<(), Error> {
        let saved = self.read(disk)?;
        saved.ranges.iter().for_each(|range| log.checksummed.add(range.clone()));
        *self.saved.lock() = saved.clone();
        if has_crashed && let Some(note) = Note::read(disk, &self.abort_path)? {
            if note.is_from_this_boot {
                log.checksummed.add(note.range);
            }
            return Ok(());
        }
        self.truncate(log, disk, saved.unchanged_end(log, checkpoint, has_crashed), checkpoint)
    }

    fn read(&self, disk: &dyn Disk) -> Result<Saved, Error> {
        let Some(content) = read_if_exists(disk, &self.path)? else {
            return Ok(Saved::default());
        };
        if let Some(saved) = Saved::decode(&content) {
            return Ok(saved);
        }
        tracing::warn!(path = %self.path.display(), "deleting the corrupt list of records that have a checksum; a wrong checksum in an older record no longer proves damage");
        self.remove(disk).map(|()| Saved::default())
    }

    /// Forgets everything from `end` on, and saves the rest. Must succeed before other records are written there.
    pub(crate) fn truncate(
        &self,
        log: &CommitLog,
        disk: &dyn Disk,
        end: PhysicalOffset,
        checkpoint: &Checkpoint,
    ) -> Result<(), Error> {
        log.checksummed.retain(log.start()..end);
        self.save(log, disk, checkpoint)
    }

    /// Like `save`, between two checkpoints.
    pub(crate) fn save_ranges(&self, log: &CommitLog, disk: &dyn Disk) -> Result<(), Error> {
        let saved = self.saved.lock().clone();
        let checkpoint = Checkpoint {
            queues_flushed_up_to: saved.checkpoint_position,
            log_time: Millis(saved.checkpoint_time),
            ..Checkpoint::default()
        };
        self.save(log, disk, &checkpoint)
    }

    /// Saves the ranges of the durable part of the log, if anything has changed. A full disk is not an error.
    pub(crate) fn save(&self, log: &CommitLog, disk: &dyn Disk, checkpoint: &Checkpoint) -> Result<(), Error> {
        let mut saved = self.saved.lock();
        // Drop what retention has deleted.
        log.checksummed.retain(log.start()..PhysicalOffset(i64::MAX));
        let ranges = log.checksummed.below(log.flushed().max(checkpoint.queues_flushed_up_to));
        if let Some(end) = ranges.last().map(|range| range.end) {
            // A range may end with an end-of-file blank or with damage, instead of a trailer.
            let earlier_trailer = || saved.newest_trailer.clone().filter(|trailer| trailer.end <= end);
            let current = Saved {
                ranges,
                newest_trailer: Trailer::read(log, end).or_else(earlier_trailer),
                checkpoint_position: checkpoint.queues_flushed_up_to,
                checkpoint_time: checkpoint.log_time.0,
            };
            if current == *saved {
                return Ok(());
            }
            match disk.replace(&self.path, current.encode().as_bytes(), None).map_err(Error::io("write", &self.path)) {
                // The old file can stay, unless it covers truncated records.
                Err(error) if error.is_disk_full() && saved.end() <= end => return Ok(()),
                Err(error) if error.is_disk_full() => {}
                result => return result.map(|()| *saved = current),
            }
        }
        if !saved.ranges.is_empty() {
            self.remove(disk)?;
            *saved = Saved::default();
        }
        Ok(())
    }

    fn remove(&self, disk: &dyn Disk) -> Result<(), Error> {
        disk.remove(&self.path).map_err(Error::io("delete", &self.path))?;
        disk.sync_dir(&self.root).map_err(Error::io("sync", &self.root))
    }
}
