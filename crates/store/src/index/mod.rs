//! Message key index (Java: `IndexService`). It maps the hash of `topic#key` to commit log positions.
//!
//! ```text
//! records -> push -> pending keys --write (a job)--> index files
//!                         \---- query, newest first ----/
//! ```
//!
//! An index file is a hash table: each hash slot points to a chain of items, and an item is one key. Java memory-maps
//! its 420 MB files and touches two random pages for every key. Here keys are buffered in memory, and a job writes them
//! in batches (`write`). `load` reads the files at startup, and truncates them, for which `slots` rebuilds
//! the hash slots.

mod file;
pub(super) mod load;
mod rebuild;
mod slots;
mod write;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use chrono::{Local, TimeZone};
use mqcontainer_config::KeyIndex;
use mqcontainer_env::{Disk, File, OpenMode};
use mqcontainer_protocol::ids::{Millis, PhysicalOffset};
use mqcontainer_protocol::java_hash;
use parking_lot::Mutex;

use super::error::Error;
use super::files::open_files::{FileId, OpenFiles};
use file::{HEADER_BYTES, Header, Item, SLOT_BYTES, slot_of};

use rebuild::Rebuild;
pub(super) use write::IndexWriteResult;

/// Maximum number of keys buffered in memory, at 24 bytes each. A write starts at half this number.
///
/// The number is high because large batches are cheaper per key. With thousands of topics, the keys are spread over all
/// hash slots, so a batch touches all 4,900 memory pages of the slot table whether it has 10,000 keys or 200,000. With
/// a single topic, a batch may touch fewer pages, because its keys often hash to neighbouring slots.
pub(super) const PENDING_KEYS_MAX: usize = 512 * 1024;

/// The index type in tag keys, which have the form `topic#T#tag` (RocketMQ 5.5).
const TAG_INDEX: &str = "T";

/// One key of one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Key {
    /// Hash of `topic#key`, computed by `java_hash::index_key_hash`.
    pub(super) hash: i32,
    /// Commit log position of the message.
    pub(super) physical_offset: PhysicalOffset,
    pub(super) store_time: Millis,
}

/// A file with its header as of the last finished write.
#[derive(Clone, Copy, Debug)]
pub(super) struct IndexFile {
    /// The file name, which is the local time of creation as `yyyyMMddHHmmssSSS`.
    pub(super) name: u64,
    pub(super) header: Header,
}

/// All index files of a store.
pub(super) struct Index {
    open_files: Arc<OpenFiles>,
    dir: PathBuf,
    options: KeyIndex,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The index files, sorted by name and therefore oldest first.
    files: Vec<IndexFile>,
    /// Keys that have not been written to a file yet.
    pending: Vec<Key>,
    /// Commit log position of the newest indexed record, or -1 if there is none. Keys at or before this position are
    /// not added again.
    newest_physical_offset: i64,
    rebuild: Option<Rebuild>,
}

/// The positions that a query found, with the store time and position of the newest indexed message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct IndexLookup {
    pub(super) positions: Vec<PhysicalOffset>,
    pub(super) last_update_time: Millis,
    pub(super) last_physical_offset: PhysicalOffset,
}

impl Index {
    pub(super) fn new(open_files: Arc<OpenFiles>, dir: PathBuf, options: KeyIndex) -> Index {
        let state = State { newest_physical_offset: -1, ..State::default() };
        Index { open_files, dir, options, state: Mutex::new(state) }
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.options.enabled
    }

    pub(super) fn dir(&self) -> &PathBuf {
        &self.dir
    }

    /// Returns the number of hash slots per file.
    pub(super) fn slot_count(&self) -> u32 {
        self.options.hash_slots
    }

    /// Returns the file offset at which the items begin.
    fn items_start(&self) -> u64 {
        HEADER_BYTES + u64::from(self.slot_count()) * SLOT_BYTES
    }

    /// Returns the fixed length of an index file.
    pub(super) fn file_bytes(&self) -> u64 {
        self.items_start() + u64::from(self.options.entries) * Item::BYTES as u64
    }

    /// Returns the file offset of an item.
    pub(super) fn item_offset(&self, item_number: i32) -> u64 {
        self.items_start() + u64::from(item_number.unsigned_abs()) * Item::BYTES as u64
    }

    /// Returns the number of the newest item in the slot of `hash`.
    fn read_slot(&self, file: &dyn File, hash: i32) -> io::Result<i32> {
        let mut slot_bytes = [0; SLOT_BYTES as usize];
        let slot = slot_of(hash, self.slot_count());
        file.read_exact_at(HEADER_BYTES + u64::from(slot) * SLOT_BYTES, &mut slot_bytes)?;
        Ok(i32::from_be_bytes(slot_bytes))
    }

    fn read_item(&self, file: &dyn File, item_number: i32) -> io::Result<Item> {
        let mut bytes = [0; Item::BYTES];
        file.read_exact_at(self.item_offset(item_number), &mut bytes)?;
        Ok(Item::from_bytes(&bytes))
    }

    /// Returns the exclusive upper bound of the item numbers in a file.
    pub(super) fn item_number_limit(&self) -> i32 {
        i32::try_from(self.options.entries).unwrap_or(i32::MAX)
    }

    /// Returns whether a file is full (Java: `isWriteFull`). The last item has number `item_number_limit() - 1`.
    fn is_full(&self, header: &Header) -> bool {
        header.next_item_number >= self.item_number_limit()
    }

    /// Opens the index file `name`. With `create`, a missing file is created at its full length.
    pub(super) fn open(&self, name: u64, create: bool) -> Result<Arc<dyn File>, Error> {
        let mode = if create { OpenMode::Create { len: self.file_bytes() } } else { OpenMode::Existing };
        self.open_files.get_or_open(FileId::Index(name), &self.path_of(name), mode)
    }

    pub(super) fn path_of(&self, name: u64) -> PathBuf {
        self.dir.join(format!("{name:017}"))
    }

    /// Replaces the file list and discards all pending keys. Each file must hold at least one item.
    pub(super) fn set_files(&self, files: Vec<IndexFile>) {
        let newest = files.last().map_or(-1, |file| file.header.end_physical_offset);
        *self.state.lock() = State { files, pending: Vec::new(), newest_physical_offset: newest, rebuild: None };
    }

    /// Returns the files with their headers, oldest first.
    pub(super) fn files(&self) -> Vec<IndexFile> {
        self.state.lock().files.clone()
    }

    /// Replaces the file list and drops the pending keys that point at or after `end`.
    pub(super) fn truncate(&self, files: Vec<IndexFile>, end: PhysicalOffset) {
        let mut state = self.state.lock();
        state.pending.retain(|key| key.physical_offset < end);
        let newest_in_files = files.last().map_or(-1, |file| file.header.end_physical_offset);
        state.newest_physical_offset = state.pending.last().map_or(newest_in_files, |key| key.physical_offset.0);
        state.files = files;
        if let Some(rebuild) = &mut state.rebuild {
            rebuild.next = rebuild.next.min(end);
            rebuild.last = rebuild.last.min(end + -1);
        }
    }

    pub(super) fn close(&self, name: u64) {
        self.open_files.close(|id| id == FileId::Index(name));
    }

    /// Adds the keys of one record, unless the record is already indexed.
    pub(super) fn push(&self, keys: impl Iterator<Item = Key>) {
        let mut state = self.state.lock();
        match &mut state.rebuild {
            Some(rebuild) => rebuild.last = keys.last().map_or(rebuild.last, |key| key.physical_offset),
            None => state.push(keys),
        }
    }

    pub(super) fn pending_count(&self) -> usize {
        self.state.lock().pending.len()
    }

    /// Returns whether the buffer can take the keys of one more record.
    pub(super) fn has_capacity(&self) -> bool {
        !self.options.enabled || self.pending_count() < PENDING_KEYS_MAX
    }

    /// Returns the store time in milliseconds of the newest key that is in a file, or 0 if there is no file.
    pub(super) fn newest_written_time(&self) -> i64 {
        self.state.lock().files.last().map_or(0, |file| file.header.end_time)
    }

    /// Returns the total length of the index files, including the parts that are not written yet.
    pub(super) fn total_file_bytes(&self) -> u64 {
        self.state.lock().files.len() as u64 * self.file_bytes()
    }

    /// Applies the result of a finished write and drops the written keys from memory.
    pub(super) fn complete_write(&self, written: IndexWriteResult) {
        let mut state = self.state.lock();
        state.pending.drain(..written.key_count);
        if state.pending.is_empty() {
            // Free the buffer's memory.
            state.pending = Vec::new();
        }
        state.files = written.files;
    }

    /// Fsyncs one index file.
    pub(super) fn sync(&self, name: u64) -> Result<(), Error> {
        self.open(name, false)?.sync().map_err(Error::io("sync", &self.path_of(name)))
    }

    /// Deletes the files whose items all refer to records before `log_start`. The newest file is always kept.
    pub(super) fn delete_before(&self, disk: &dyn Disk, log_start: PhysicalOffset) -> Result<(), Error> {
        let expired: Vec<u64> = {
            let mut state = self.state.lock();
            let older_file_count = state.files.len().saturating_sub(1);
            let count = state.files[..older_file_count]
                .iter()
                .take_while(|file| file.header.end_physical_offset < log_start.0)
                .count();
            state.files.drain(..count).map(|file| file.name).collect()
        };
        for name in expired {
            self.close(name);
            disk.remove(&self.path_of(name)).map_err(Error::io("delete", &self.path_of(name)))?;
        }
        Ok(())
    }

    /// Returns the positions of at most `max_positions` records that have this key hash and were stored between `begin`
    /// and `end`, newest first (Java: `IndexService.queryOffset`).
    pub(super) fn query(
        &self,
        hash: i32,
        max_positions: usize,
        begin: Millis,
        end: Millis,
    ) -> Result<IndexLookup, Error> {
        let (files, mut lookup) = {
            let state = self.state.lock();
            if state.rebuild.is_some() {
                return Err(Error::AwaitingRebuild { path: self.dir.clone() });
            }
            (state.files.clone(), state.query_pending(hash, max_positions, begin, end))
        };
        for file in files.iter().rev() {
            if lookup.positions.len() >= max_positions {
                break;
            }
            if file.header.overlaps(begin.0, end.0) {
                let handle = self.open(file.name, false).map_err(|error| self.on_read_failed(file, error))?;
                let path = self.path_of(file.name);
                let search_result = self.search_slot_chain(
                    handle.as_ref(),
                    &file.header,
                    hash,
                    (begin.0, end.0),
                    max_positions,
                    &mut lookup.positions,
                );
                search_result.map_err(|error| self.on_read_failed(file, Error::io("read", &path)(error)))?;
            }
            if file.header.begin_time < begin.0 {
                break;
            }
        }
        Ok(lookup)
    }

    /// Follows one slot's chain, newest item first (Java: `IndexFile.selectPhyOffset`).
    fn search_slot_chain(
        &self,
        file: &dyn File,
        header: &Header,
        hash: i32,
        (begin, end): (i64, i64),
        max_positions: usize,
        found: &mut Vec<PhysicalOffset>,
    ) -> io::Result<()> {
        let mut item_number = self.read_slot(file, hash)?;
        while item_number > 0 && item_number < self.item_number_limit() && found.len() < max_positions {
            let item = self.read_item(file, item_number)?;
            let time = header.begin_time + i64::from(item.seconds_since_begin) * 1000;
            let position = PhysicalOffset(item.physical_offset);
            if item.seconds_since_begin < 0 {
                break;
            }
            // Skip duplicates, because a key written during this query may already have been found among the pending
            // keys.
            if item.hash == hash && time >= begin && time <= end && !found.contains(&position) {
                found.push(position);
            }
            // An item must point to an older item. Any other link could form a cycle.
            if item.previous >= item_number || time < begin {
                break;
            }
            item_number = item.previous;
        }
        Ok(())
    }
}

/// Returns the name for an index file created at `now`: the local time as the number `yyyyMMddHHmmssSSS`.
pub(super) fn index_file_name(now: Millis) -> u64 {
    let local = Local.timestamp_millis_opt(now.0).earliest();
    local.and_then(|time| time.format("%Y%m%d%H%M%S%3f").to_string().parse().ok()).unwrap_or(0)
}

/// The index hash of `topic#T#tag`.
pub(super) fn tag_hash(topic: &str, tag: &str) -> i32 {
    java_hash::index_key_hash_of(topic, [TAG_INDEX, "#", tag])
}

impl State {
    fn push(&mut self, keys: impl Iterator<Item = Key>) {
        let newest = self.newest_physical_offset;
        let before = self.pending.len();
        self.pending.extend(keys.filter(|key| key.physical_offset.0 > newest));
        if self.pending.len() > before
            && let Some(last) = self.pending.last()
        {
            self.newest_physical_offset = last.physical_offset.0;
        }
    }

    /// Runs the part of `Index::query` that searches the keys in memory.
    fn query_pending(&self, hash: i32, max_positions: usize, begin: Millis, end: Millis) -> IndexLookup {
        let matches = |key: &&Key| key.hash == hash && key.store_time >= begin && key.store_time <= end;
        let mut found: Vec<_> = self.pending.iter().rev().filter(matches).map(|key| key.physical_offset).collect();
        found.dedup();
        found.truncate(max_positions);
        let newest_in_files = self.files.last().map(|file| (file.header.end_time, file.header.end_physical_offset));
        let newest = self.pending.last().map(|key| (key.store_time.0, key.physical_offset.0)).or(newest_in_files);
        let (last_update, last_physical_offset) = newest.unwrap_or_default();
        IndexLookup {
            positions: found,
            last_update_time: Millis(last_update),
            last_physical_offset: PhysicalOffset(last_physical_offset),
        }
    }
}

#[cfg(test)]
mod tests;
