//! The `checkpoint` file (Java: `StoreCheckpoint`), which tells recovery where to start replaying the commit log.
//!
//! ```text
//! byte  field
//!    0  store time of the newest flushed message
//!    8  store time of the newest flushed queue entry
//!   16  store time of the newest flushed index key
//!   24  flushed offset of the master (on slaves)
//!   32  confirm offset in Controller mode, or commit offset in a DLedger group
//!   40  log position up to which the queues are flushed (since RocketMQ 5.5)
//! 4064  mqcontainer extension: "MQC1", CRC, copy of the field at 40, sum of all queues' max offsets or -1
//! 4088  "LMQ1" if the light message queues match the log, or "LMQ0" if they may not; earlier releases write zeros
//! ```
//!
//! The position at byte 40 is never ahead of what is durable. With `ASYNC_FLUSH`, the store times can be: they may be
//! those of a record that is dispatched but not yet fsynced in the log. A Java broker updates the position at byte 40
//! but not the extension, so the extension is valid only while its copy of the position matches. A valid extension
//! guarantees that the position is a record boundary. Its sum of max offsets lets recovery notice that a queue's files
//! are missing.

use std::path::Path;

use mqcontainer_env::{Disk, OpenMode};
use mqcontainer_protocol::ids::{Millis, PhysicalOffset};

use super::error::Error;
use super::files::faults::read_if_exists;

/// The file is one memory page long, because Java maps one page.
const FILE_BYTES: usize = 4096;
const EXTENSION_OFFSET: usize = 4064;
const EXTENSION_MAGIC: [u8; 4] = *b"MQC1";
const LMQ_MARKER_OFFSET: usize = 4088;
const LMQS_COMPLETE: &[u8] = b"LMQ1";
const LMQS_INCOMPLETE: &[u8] = b"LMQ0";

/// The content of the file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Checkpoint {
    /// In Java, the store time of the newest flushed message. mqcontainer saves that of the newest dispatched one.
    pub(crate) log_time: Millis,
    /// The store time of the newest flushed consume queue entry.
    pub(crate) queues_flushed_time: Millis,
    /// The store time of the newest flushed index key.
    pub(crate) index_time: Millis,
    /// On a Java slave, the commit log offset up to which its master has flushed. mqcontainer only preserves the value,
    /// and lowers it in `lowered_to`.
    pub(crate) master_flushed_offset: i64,
    /// The confirm offset in Controller mode, or the commit offset in a DLedger group.
    pub confirm_offset: i64,
    /// All records before this log position are in flushed consume queues. It is 0 when unknown.
    pub queues_flushed_up_to: PhysicalOffset,
    /// The mqcontainer extension. It is `None` after `lowered_to`, and if the file has no valid extension, for example
    /// because a Java broker has changed `queues_flushed_up_to`.
    pub(crate) extension: Option<CheckpointExtension>,
    /// Whether the light message queues (LMQs) may lack entries. That is so if an earlier release without LMQ support
    /// has used the store since the queues were last rebuilt: it stored messages that name LMQs, but did not add them
    /// to those queues.
    pub(crate) lacks_light_queues: bool,
}

/// The mqcontainer extension. Its presence guarantees that `queues_flushed_up_to` is the start of a record or the end
/// of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CheckpointExtension {
    /// Sum of the max offsets of all consume queues at `queues_flushed_up_to`. If it is unknown, recovery replays
    /// the whole log.
    pub(crate) max_offset_sum: Option<i64>,
}

impl Checkpoint {
    /// Returns the store time of the newest message that the checkpoint covers, if there is one.
    #[must_use]
    pub fn newest_store_time(&self) -> Option<Millis> {
        Some(self.log_time).filter(|time| time.0 > 0)
    }

    /// Encodes the whole checkpoint file, with big-endian fields and zero padding.
    pub fn to_bytes(self) -> Vec<u8> {
        let mut bytes = vec![0; FILE_BYTES];
        let fields = [
            self.log_time.0,
            self.queues_flushed_time.0,
            self.index_time.0,
            self.master_flushed_offset,
            self.confirm_offset,
            self.queues_flushed_up_to.0,
        ];
        for (index, field) in fields.into_iter().enumerate() {
            bytes[index * 8..index * 8 + 8].copy_from_slice(&field.to_be_bytes());
        }
        if let Some(extension) = self.extension {
            let offset_sum = extension.max_offset_sum.unwrap_or(-1);
            let extension_bytes = &mut bytes[EXTENSION_OFFSET..];
            extension_bytes[8..16].copy_from_slice(&self.queues_flushed_up_to.0.to_be_bytes());
            extension_bytes[16..24].copy_from_slice(&offset_sum.to_be_bytes());
            let crc = crc32fast::hash(&extension_bytes[8..24]);
            extension_bytes[..4].copy_from_slice(&EXTENSION_MAGIC);
            extension_bytes[4..8].copy_from_slice(&crc.to_be_bytes());
        }
        let marker = if self.lacks_light_queues { LMQS_INCOMPLETE } else { LMQS_COMPLETE };
        bytes[LMQ_MARKER_OFFSET..][..marker.len()].copy_from_slice(marker);
        bytes
    }

    /// Parses a checkpoint. Missing bytes read as zeros, and a negative `queues_flushed_up_to` reads as 0 (unknown).
    pub(crate) fn from_bytes(bytes: &[u8]) -> Checkpoint {
        let read_i64 = |at: usize| bytes.get(at..).and_then(<[u8]>::first_chunk).map_or(0, |c| i64::from_be_bytes(*c));
        let position = read_i64(40).max(0);
        let crc = bytes.get(EXTENSION_OFFSET + 8..EXTENSION_OFFSET + 24).map(crc32fast::hash).unwrap_or_default();
        let has_extension = bytes.get(EXTENSION_OFFSET..EXTENSION_OFFSET + 4) == Some(&EXTENSION_MAGIC[..])
            && bytes.get(EXTENSION_OFFSET + 4..EXTENSION_OFFSET + 8) == Some(&crc.to_be_bytes()[..])
            && read_i64(EXTENSION_OFFSET + 8) == position;
        let marker = bytes.get(LMQ_MARKER_OFFSET..).unwrap_or_default();
        Checkpoint {
            log_time: Millis(read_i64(0)),
            queues_flushed_time: Millis(read_i64(8)),
            index_time: Millis(read_i64(16)),
            master_flushed_offset: read_i64(24),
            confirm_offset: read_i64(32),
            queues_flushed_up_to: PhysicalOffset(position),
            extension: has_extension.then(|| CheckpointExtension {
                max_offset_sum: Some(read_i64(EXTENSION_OFFSET + 16)).filter(|offset_sum| *offset_sum >= 0),
            }),
            lacks_light_queues: marker.starts_with(LMQS_INCOMPLETE)
                || (has_extension && !marker.starts_with(LMQS_COMPLETE)),
        }
    }

    /// Returns a checkpoint that declares queues and log durable only below `position`. `queues_flushed_time` is reset
    /// to 0, because no store time separates the records before `position` from later ones of the same millisecond. A
    /// recovery that chooses its start by `queues_flushed_time` then starts at the oldest log file.
    pub(crate) fn lowered_to(self, position: PhysicalOffset) -> Checkpoint {
        Checkpoint {
            queues_flushed_up_to: self.queues_flushed_up_to.min(position),
            queues_flushed_time: Millis(0),
            master_flushed_offset: self.master_flushed_offset.min(position.0),
            confirm_offset: self.confirm_offset.min(position.0),
            extension: None,
            ..self
        }
    }

    /// Returns whether Java may have written the checkpoint. One that recovery has lowered looks the same.
    #[must_use]
    pub fn may_be_from_java(&self) -> bool {
        self.extension.is_none() && *self != Checkpoint::default()
    }

    pub(crate) fn max_offset_sum(&self) -> Option<i64> {
        self.extension?.max_offset_sum
    }

    /// Loads the checkpoint, or returns an empty one if the file does not exist.
    pub fn load(disk: &dyn Disk, path: &Path) -> Result<Checkpoint, Error> {
        Ok(read_if_exists(disk, path)?.map(|bytes| Checkpoint::from_bytes(&bytes)).unwrap_or_default())
    }

    /// Writes the file in place, as Java does. That is safe because the file is a single page, and a torn write loses
    /// at most the extension.
    pub(crate) fn save(self, disk: &dyn Disk, path: &Path) -> Result<(), Error> {
        let is_new = !disk.exists(path);
        let file = disk.open(path, OpenMode::Create { len: FILE_BYTES as u64 }).map_err(Error::io("open", path))?;
        file.write_all_at(0, &self.to_bytes()).map_err(Error::io("write", path))?;
        file.sync().map_err(Error::io("sync", path))?;
        match path.parent() {
            Some(dir) if is_new => disk.sync_dir(dir).map_err(Error::io("sync", dir)),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> Checkpoint {
        Checkpoint {
            log_time: Millis(1_700_000_000_001),
            queues_flushed_time: Millis(1_700_000_000_000),
            index_time: Millis(1_600_000_000_000),
            master_flushed_offset: 7,
            confirm_offset: 8,
            queues_flushed_up_to: PhysicalOffset(4096),
            extension: Some(CheckpointExtension { max_offset_sum: Some(12) }),
            lacks_light_queues: false,
        }
    }

    #[test]
    fn round_trips() {
        assert_eq!(Checkpoint::from_bytes(&sample().to_bytes()), sample());
        for extension in [
            None,
            Some(CheckpointExtension { max_offset_sum: None }),
            Some(CheckpointExtension { max_offset_sum: Some(0) }),
        ] {
            let other = Checkpoint { extension, ..sample() };
            assert_eq!(Checkpoint::from_bytes(&other.to_bytes()), other);
        }
    }

    #[test]
    fn the_extension_is_ignored_after_java_moved_the_position() {
        let mut bytes = sample().to_bytes();
        bytes[40..48].copy_from_slice(&8192i64.to_be_bytes());
        let expected = Checkpoint { queues_flushed_up_to: PhysicalOffset(8192), extension: None, ..sample() };
        assert_eq!(Checkpoint::from_bytes(&bytes), expected);
    }

    #[test]
    fn a_corrupt_extension_is_ignored() {
        let mut bytes = sample().to_bytes();
        bytes[EXTENSION_OFFSET + 20] ^= 1;
        assert_eq!(Checkpoint::from_bytes(&bytes), Checkpoint { extension: None, ..sample() });
    }

    #[test]
    fn short_and_empty_files_read_as_zeros() {
        assert_eq!(Checkpoint::from_bytes(&[]), Checkpoint::default());
        assert_eq!(Checkpoint::from_bytes(&[0xFF; 48]).queues_flushed_up_to, PhysicalOffset(0));
    }
}
