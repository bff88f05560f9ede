//! Detection of a commit log that ends before its known durable end, as after an unfinished copy. No crash causes that.
//!
//! Recovery would take what is left for the whole log. A master would then assign the lost queue offsets again, so that
//! consumers skip the new messages, and its replicas would give up the old ones. The check therefore runs before the store
//! is opened, and changes nothing, so that the operator can still put the files back.

use std::io;
use std::path::{Path, PathBuf};

use mqcontainer_config::{Broker, Role, StoreOptions};
use mqcontainer_env::{Disk, File, OpenMode};
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_protocol::record::{BLANK_SIZE, RecordHeader};

use crate::checkpoint::{Checkpoint, CheckpointExtension};
use crate::commit_log::durable_offset;
use crate::error::Error;
use crate::files::faults::read_if_exists;
use crate::files::{layout, owner};

/// The size of a disk block. The loss of a single one is repaired like other damage, even at the end of the log.
const BLOCK_BYTES: u64 = 4_096;

/// A commit log whose newest files are missing, cut short, or older than the rest of the store.
#[derive(Debug)]
pub struct ShortLog {
    /// The first file that is known to lack data.
    pub path: PathBuf,
    durable_end: PhysicalOffset,
    files: Vec<LogFile>,
}

#[derive(Debug)]
struct LogFile {
    path: PathBuf,
    start: u64,
    len: u64,
}

impl ShortLog {
    /// Returns `None` if the log reaches its durable end. Other checks report a log without any file, and a wrong
    /// `mappedFileSizeCommitLog`.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn find(disk: &dyn Disk, store: &StoreOptions) -> Result<Option<ShortLog>, Error> {
        // The end is read first, because the broker may be running.
        let checkpoint = Checkpoint::load(disk, &store.checkpoint())?;
        let abort = read_if_exists(disk, &store.abort())?;
        // A checkpoint that recovery has lowered looks like Java's, but only mqcontainer writes a boot id.
        let has_boot_id = abort.as_ref().is_some_and(|content| content.contains(&b'\n'));
        let is_from_java = !has_boot_id && checkpoint.may_be_from_java();
        let mut durable_end = checkpoint.queues_flushed_up_to;
        if !is_from_java {
            durable_end = durable_end.max(durable_offset::load(disk, &durable_offset::path(store))?);
        } else if abort.is_some() {
            // Java flushes its queues independently of the log, so after a crash its checkpoint proves nothing.
            return Ok(None);
        }
        let files = list_files(disk, &store.commit_log)?;
        let (end, file_bytes) = (durable_end.0.unsigned_abs(), store.commit_log_file_bytes);
        let Some((newest, older)) = files.split_last() else { return Ok(None) };
        if newest.len > file_bytes || older.iter().any(|file| file.len != file_bytes) {
            return Ok(None);
        }
        let path = match files.iter().find(|file| file.start < end && end < file.start + file.len) {
            // Java does not lower its checkpoint when it truncates a file.
            Some(file) if !is_from_java && file.is_unwritten_before(disk, end - file.start) => file.path.clone(),
            _ if end <= newest.start + newest.len => return Ok(None),
            _ if newest.len < file_bytes => newest.path.clone(),
            _ => store.commit_log.join(layout::file_name_for_offset((newest.start + file_bytes).cast_signed())),
        };
        Ok(Some(ShortLog { path, durable_end, files }))
    }

    /// Like [`ShortLog::find`], for a broker that is about to start. A configured slave may go on, because it fetches the
    /// rest. Any other broker could become a master without it, and needs the consent of `restore --in-place`.
    ///
    /// # Errors
    /// [`Error::ShortCommitLog`], or a file cannot be read.
    pub fn check(disk: &dyn Disk, broker: &Broker) -> Result<Option<ShortLog>, Error> {
        let is_slave = broker.role == Role::Slave && !broker.uses_elections();
        let Some(short_log) = ShortLog::find(disk, &broker.store)? else { return Ok(None) };
        // A start that has accepted the log may have erased the mark of the restore before it was interrupted.
        if is_slave || owner::is_restored(disk, &broker.store) || super::has_recorded_power_loss(&broker.store, disk)? {
            return Ok(Some(short_log));
        }
        let ShortLog { path, durable_end, .. } = short_log;
        Err(Error::ShortCommitLog {
            path,
            durable_end,
            broker: format!("{}/{}", broker.identity.name, broker.identity.id),
        })
    }

    /// Prepares the store to recover as after a power failure, which also removes whatever points beyond the log.
    ///
    /// # Errors
    /// The store is locked, or a file cannot be read or written.
    pub fn accept(self, disk: &dyn Disk, store: &StoreOptions) -> Result<(), Error> {
        let _lock = disk.lock(&store.lock()).map_err(Error::lock(&store.lock(), "storePathRootDir"))?;
        tracing::warn!(path = %self.path.display(), durable_end = %self.durable_end,
            "the end of the commit log is missing; its messages are lost unless another replica supplies them");
        super::record_power_loss(store, disk)?;
        let mut replay_start = PhysicalOffset(0);
        let mut walks = Vec::new();
        for file in self.files.iter().rev() {
            let walk = disk.open_to_read(&file.path).and_then(|opened| walk_headers(opened.as_ref(), file.len));
            let walk = walk.map_err(Error::io("read", &file.path))?;
            replay_start = PhysicalOffset(file.start.cast_signed());
            walks.push((file, walk));
            if walk.records_end > 0 {
                break;
            }
        }
        let old = Checkpoint::load(disk, &store.checkpoint())?;
        let extension = old.extension.map(|_| CheckpointExtension { max_offset_sum: None });
        // The commit offset stays, as evidence that a replica of an elected group has lost data.
        let lowered = Checkpoint { extension, confirm_offset: old.confirm_offset, ..old.lowered_to(replay_start) };
        // Without this, recovery would take a message with a sector of zeros for a torn write.
        durable_offset::save(disk, &durable_offset::path(store), self.durable_end)?;
        lowered.save(disk, &store.checkpoint())?;
        // This comes last, because a file of the full length may hide the loss.
        walks.into_iter().try_for_each(|(file, walk)| {
            file.restore_length(disk, walk, store.commit_log_file_bytes).map_err(Error::io("extend", &file.path))
        })
    }
}

impl LogFile {
    /// Returns whether the records stop before `end`, with only zeros around that position. A read error proves nothing,
    /// and is left to the reads of the open store, which report and repair it.
    fn is_unwritten_before(&self, disk: &dyn Disk, end: u64) -> bool {
        let inspect = || -> io::Result<bool> {
            let file = disk.open_to_read(&self.path)?;
            let range = end.saturating_sub(2 * BLOCK_BYTES)..self.len.min(end + BLOCK_BYTES);
            let mut bytes = vec![0; usize::try_from(range.end - range.start).unwrap_or(0)];
            file.read_exact_at(range.start, &mut bytes)?;
            // The placeholder of a lost message can consist of zeros too.
            Ok(bytes.iter().all(|byte| *byte == 0) && walk_headers(file.as_ref(), self.len)?.records_end < end)
        };
        end > BLOCK_BYTES && inspect().unwrap_or(false)
    }

    /// Extends the file to `len` if it was cut short.
    fn restore_length(&self, disk: &dyn Disk, walk: Walk, len: u64) -> io::Result<()> {
        if self.len == len {
            return Ok(());
        }
        // No CRC covers the properties, so a record that was cut there would look intact.
        if walk.has_partial_record {
            let file = disk.open(&self.path, OpenMode::Existing)?;
            file.zero(walk.records_end, self.len - walk.records_end)?;
            file.sync()?;
        }
        disk.open(&self.path, OpenMode::Create { len })?.sync()
    }
}

#[derive(Clone, Copy)]
struct Walk {
    records_end: u64,
    /// Whether the file ends within the next record.
    has_partial_record: bool,
}

/// Follows the record sizes from the start of a file of `len` bytes.
fn walk_headers(file: &dyn File, len: u64) -> io::Result<Walk> {
    let (mut records_end, mut header) = (0, [0; BLANK_SIZE]);
    while records_end + BLANK_SIZE as u64 <= len {
        file.read_exact_at(records_end, &mut header)?;
        match RecordHeader::parse(&header).map(|header| records_end + header.total_size as u64) {
            Ok(next) if next <= len => records_end = next,
            parsed => return Ok(Walk { records_end, has_partial_record: parsed.is_ok() }),
        }
    }
    Ok(Walk { records_end, has_partial_record: records_end < len })
}

/// Lists the log files, oldest first. A crash can leave an empty last one, which is omitted.
fn list_files(disk: &dyn Disk, dir: &Path) -> Result<Vec<LogFile>, Error> {
    let entries = disk.list(dir).map_err(Error::io("list", dir))?.into_iter().filter(|entry| !entry.is_dir);
    let mut files = Vec::from_iter(entries.filter_map(|entry| {
        let start = layout::parse_offset_name(&entry.name)?.unsigned_abs();
        Some(LogFile { path: dir.join(entry.name), start, len: entry.len })
    }));
    files.pop_if(|newest| newest.len == 0);
    Ok(files)
}

#[cfg(test)]
mod tests {
    use mqcontainer_config::{Config, HostEnv};
    use mqcontainer_env::testing::HostDisk;

    use super::*;
    use crate::record::corruption::filler_record;

    const FILE_BYTES: i64 = 1 << 20;
    const RECORD_BYTES: i64 = 20_000;

    #[derive(Clone, Copy, Debug, PartialEq)]
    enum LastRun {
        Own,
        CrashedInRecovery,
        Java,
        CrashedJava,
    }

    /// Judges a log of one file, whose only record consists of zeros after its header.
    fn is_short(last_run: LastRun, checkpoint_position: i64, saved_durable_end: i64) -> bool {
        let dir = tempfile::tempdir().unwrap();
        let host_env = HostEnv {
            read: Box::new(|path| HostDisk.read(path)),
            var: Box::new(|_| None),
            local_address: std::net::Ipv4Addr::LOCALHOST.into(),
            current_dir: dir.path().to_owned(),
            cores: 1,
        };
        let text = format!("[[broker]]\nbrokerName = 'b'\nstorePathRootDir = {:?}", dir.path());
        let mut store = Config::load(Path::new("test"), text.as_bytes(), &host_env).unwrap().0.brokers.remove(0).store;
        store.commit_log_file_bytes = FILE_BYTES as u64;
        HostDisk.create_dir(&store.commit_log).unwrap();
        let path = store.commit_log.join(layout::file_name_for_offset(0));
        let file = HostDisk.open(&path, OpenMode::Create { len: FILE_BYTES as u64 }).unwrap();
        file.write_all_at(0, &filler_record(&vec![0; RECORD_BYTES as usize], PhysicalOffset(0))).unwrap();
        let checkpoint = Checkpoint {
            queues_flushed_up_to: PhysicalOffset(checkpoint_position),
            extension: (last_run == LastRun::Own).then_some(CheckpointExtension { max_offset_sum: None }),
            ..Checkpoint::default()
        };
        checkpoint.save(&HostDisk, &store.checkpoint()).unwrap();
        durable_offset::save(&HostDisk, &durable_offset::path(&store), PhysicalOffset(saved_durable_end)).unwrap();
        match last_run {
            LastRun::CrashedJava => HostDisk.replace(&store.abort(), b"1", None).unwrap(),
            LastRun::CrashedInRecovery => HostDisk.replace(&store.abort(), b"1\nboot", None).unwrap(),
            LastRun::Own | LastRun::Java => {}
        }
        ShortLog::find(&HostDisk, &store).unwrap().is_some()
    }

    #[test]
    fn only_a_reliable_end_beyond_the_records_makes_a_log_short() {
        let (in_zeros, in_next_file) = (2 * RECORD_BYTES, FILE_BYTES + 100);
        for (last_run, checkpoint, durable, expected) in [
            (LastRun::Own, RECORD_BYTES, 0, false),
            (LastRun::Own, FILE_BYTES, 0, false),
            (LastRun::Own, in_zeros, 0, true),
            (LastRun::Own, in_next_file, 0, true),
            (LastRun::Own, RECORD_BYTES, in_next_file, true),
            (LastRun::CrashedInRecovery, RECORD_BYTES, in_next_file, true),
            (LastRun::Java, RECORD_BYTES, in_next_file, false),
            (LastRun::Java, in_zeros, 0, false),
            (LastRun::Java, in_next_file, 0, true),
            (LastRun::CrashedJava, in_next_file, 0, false),
        ] {
            assert_eq!(is_short(last_run, checkpoint, durable), expected, "{last_run:?} {checkpoint} {durable}");
        }
    }
}
