//! Batched writing of the pending keys, which so far are only in memory, to an index file. The file is a hash table:
//! each key becomes an item, each hash slot points to its newest item, and each item points to the previous one of its
//! slot.
//!
//! ```text
//! keys, oldest first -> sort by slot -> read slots (previous items) -> write items -> write slots -> write header
//! ```
//!
//! A large batch touches slots all over the 20 MB slot table. The slots are visited in file order, one block at a time,
//! so a write needs only 12 extra bytes of memory per key. Queries and the task that owns the store keep running,
//! because the lock on the pending keys is held only while a chunk of keys is copied.

use std::io;
use std::iter::zip;
use std::ops::Range;

use mqcontainer_env::{Disk, File};

use super::file::{HEADER_BYTES, Header, Item, SLOT_BYTES, slot_of};
use super::{Index, IndexFile, Key};
use crate::error::Error;

/// Slots per 4 KiB page. A small batch reads and writes the slot table in blocks of this size.
const PAGE_SLOTS: u32 = 1 << 10;
/// Slots per 64 KiB, the block size for a batch so large that nearly every page gets a key.
const LARGE_BLOCK_SLOTS: u32 = 1 << 14;
/// With fewer keys per page of slots than this, most keys of a batch need reads and a write of their own.
const FULL_BATCH_KEYS_PER_PAGE: usize = 2;
/// Number of keys copied, and of items written, at a time.
const KEYS_PER_CHUNK: usize = 4096;

/// The result of writing the pending keys.
pub(crate) struct IndexWriteResult {
    /// Number of keys, counted from the front of the pending keys, that were written.
    pub(super) key_count: usize,
    /// All index files after the write, including those that it did not change.
    pub(super) files: Vec<IndexFile>,
    /// The names (creation timestamps) of the files to which keys were written.
    pub(crate) written_files: Vec<u64>,
}

impl IndexWriteResult {
    /// Store time of the newest key in the files.
    pub(crate) fn newest_time(&self) -> i64 {
        self.files.last().map_or(0, |file| file.header.end_time)
    }
}

/// A key's hash slot and its index in the batch. Sorting groups the keys by slot, oldest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct SlottedKey {
    slot: u32,
    key_index: u32,
}

/// A batch of keys that is written to one file, with their hash slots.
struct Batch<'f> {
    index: &'f Index,
    file: &'f dyn File,
    /// Item number of the first key. The other keys get consecutive numbers.
    first_item: i32,
    keys_by_slot: Vec<SlottedKey>,
    /// The most slots that are read or written at a time.
    block_slots: u32,
}

impl Index {
    /// Returns whether enough keys are pending to share the pages that a write touches.
    pub(crate) fn has_full_batch(&self) -> bool {
        self.pending_count() > FULL_BATCH_KEYS_PER_PAGE * (self.slot_count() / PAGE_SLOTS) as usize
    }

    /// Writes the pending keys. If a new file is needed, it is named after `new_file_timestamp` (`yyyyMMddHHmmssSSS`),
    /// increased if necessary to keep the names in order.
    pub(crate) fn write(&self, disk: &dyn Disk, new_file_timestamp: u64) -> Result<IndexWriteResult, Error> {
        let (pending_count, mut files) = (self.pending_count(), self.files());
        let mut written = IndexWriteResult { key_count: 0, files: Vec::new(), written_files: Vec::new() };
        while written.key_count < pending_count {
            if files.last().is_none_or(|file| self.is_full(&file.header)) {
                files.push(self.create_next_file(disk, files.last(), new_file_timestamp)?);
            }
            let Some(file) = files.last_mut() else { break };
            let free_items = usize::try_from(self.item_number_limit() - file.header.next_item_number).unwrap_or(0);
            let key_range = written.key_count..pending_count.min(written.key_count + free_items);
            let create = false;
            let handle = self.open(file.name, create)?;
            written.key_count = key_range.end;
            let path = self.path_of(file.name);
            self.write_keys(handle.as_ref(), &mut file.header, key_range).map_err(Error::io("write", &path))?;
            written.written_files.push(file.name);
        }
        written.files = files;
        Ok(written)
    }

    fn create_next_file(&self, disk: &dyn Disk, previous: Option<&IndexFile>, name: u64) -> Result<IndexFile, Error> {
        disk.create_dir(&self.dir).map_err(Error::io("create", &self.dir))?;
        // Two files within a millisecond, or a clock that went back, must not break the order of the names.
        let name = previous.map_or(name, |previous| name.max(previous.name + 1));
        let create = true;
        self.open(name, create)?;
        let previous_header = previous.map(|previous| previous.header).unwrap_or_default();
        let header = Header {
            begin_time: previous_header.end_time,
            end_time: previous_header.end_time,
            begin_physical_offset: previous_header.end_physical_offset,
            end_physical_offset: previous_header.end_physical_offset,
            used_slots: 0,
            next_item_number: 1,
        };
        Ok(IndexFile { name, header })
    }

    /// Writes the items, then the slots, then the header, so that a concurrent reader never follows a link to an
    /// unwritten item.
    pub(super) fn write_keys(&self, file: &dyn File, header: &mut Header, keys: Range<usize>) -> io::Result<()> {
        let batch = Batch::new(self, file, header.next_item_number, self.sort_by_slot(keys.clone()));
        let previous_items = batch.previous_items()?;
        let mut previous_items = previous_items.iter();
        for keys in self.pending_chunks(keys) {
            let file_offset = self.item_offset(header.next_item_number);
            let items: Vec<u8> =
                zip(&keys, &mut previous_items).flat_map(|(key, previous)| add_item(header, key, *previous)).collect();
            file.write_all_at(file_offset, &items)?;
        }
        batch.write_slots()?;
        file.write_all_at(0, &header.to_bytes())
    }

    /// Returns copies of the pending keys in this range, in chunks. The range stays valid between chunks because only
    /// `complete_write` removes keys from the front, and it runs after this write has ended.
    fn pending_chunks(&self, keys: Range<usize>) -> impl Iterator<Item = Vec<Key>> {
        let end = keys.end;
        keys.step_by(KEYS_PER_CHUNK)
            .map(move |start| self.state.lock().pending[start..end.min(start + KEYS_PER_CHUNK)].to_vec())
    }

    fn sort_by_slot(&self, keys: Range<usize>) -> Vec<SlottedKey> {
        let mut keys_by_slot = Vec::with_capacity(keys.len());
        for keys in self.pending_chunks(keys) {
            let slots = keys.iter().map(|key| slot_of(key.hash, self.options.hash_slots));
            keys_by_slot.extend(
                zip(keys_by_slot.len() as u32.., slots).map(|(key_index, slot)| SlottedKey { slot, key_index }),
            );
        }
        keys_by_slot.sort_unstable();
        keys_by_slot
    }
}

/// Updates the header for a new key and returns the key's encoded item. `previous` is the number of the preceding item
/// in the key's slot, or 0 if there is none.
fn add_item(header: &mut Header, key: &Key, previous: i32) -> [u8; Item::BYTES] {
    if header.next_item_number <= 1 {
        header.begin_physical_offset = key.physical_offset.0;
        header.begin_time = key.store_time.0;
    }
    header.end_physical_offset = key.physical_offset.0;
    header.end_time = key.store_time.0;
    header.used_slots += i32::from(previous == 0);
    header.next_item_number += 1;
    let seconds = ((key.store_time.0 - header.begin_time) / 1000).clamp(0, i64::from(i32::MAX));
    let seconds = i32::try_from(seconds).unwrap_or(i32::MAX);
    Item { hash: key.hash, physical_offset: key.physical_offset.0, seconds_since_begin: seconds, previous }.to_bytes()
}

impl<'f> Batch<'f> {
    fn new(index: &'f Index, file: &'f dyn File, first_item: i32, keys_by_slot: Vec<SlottedKey>) -> Batch<'f> {
        let may_touch_every_page = keys_by_slot.len() >= (index.slot_count() / PAGE_SLOTS) as usize;
        let block_slots = if may_touch_every_page { LARGE_BLOCK_SLOTS } else { PAGE_SLOTS };
        Batch { index, file, first_item, keys_by_slot, block_slots }
    }

    fn item_number(&self, key: &SlottedKey) -> i32 {
        self.first_item + key.key_index.cast_signed()
    }

    /// Returns, for each key, the number of the preceding item in its slot, or 0 if there is none.
    fn previous_items(&self) -> io::Result<Vec<i32>> {
        let mut previous = vec![0; self.keys_by_slot.len()];
        let write_back = false;
        self.for_each_slot_block(write_back, |block_keys, slots| {
            for same_slot in block_keys.chunk_by(|a, b| a.slot == b.slot) {
                let mut newest = self.newest_item_before_batch(i32::from_be_bytes(
                    slots[(same_slot[0].slot - block_keys[0].slot) as usize],
                ))?;
                for key in same_slot {
                    previous[key.key_index as usize] = newest;
                    newest = self.item_number(key);
                }
            }
            Ok(())
        })?;
        Ok(previous)
    }

    /// Follows a slot's chain from `item_number` to the first item that is older than the batch. Returns its number, or
    /// 0 if there is none. Items need skipping only after a partly failed write, which can leave a slot pointing to
    /// items that this batch is about to rewrite.
    fn newest_item_before_batch(&self, mut item_number: i32) -> io::Result<i32> {
        while (self.first_item..self.index.item_number_limit()).contains(&item_number) {
            let previous = self.index.read_item(self.file, item_number)?.previous;
            item_number = if previous < item_number { previous } else { 0 };
        }
        Ok(if (1..self.first_item).contains(&item_number) { item_number } else { 0 })
    }

    /// Points each affected slot to its newest item.
    fn write_slots(&self) -> io::Result<()> {
        let write_back = true;
        self.for_each_slot_block(write_back, |block_keys, slots| {
            for key in block_keys {
                slots[(key.slot - block_keys[0].slot) as usize] = self.item_number(key).to_be_bytes();
            }
            Ok(())
        })
    }

    /// For each block that the batch touches, calls `visit` with its keys and with the slots from that of the first key
    /// to that of the last. Writes those slots back if `write_back` is set.
    fn for_each_slot_block(
        &self,
        write_back: bool,
        mut visit: impl FnMut(&[SlottedKey], &mut [[u8; SLOT_BYTES as usize]]) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut buffer = Vec::new();
        for block_keys in self.keys_by_slot.chunk_by(|a, b| a.slot / self.block_slots == b.slot / self.block_slots) {
            let first_slot = block_keys[0].slot;
            let slot_count = block_keys[block_keys.len() - 1].slot - first_slot + 1;
            let file_offset = HEADER_BYTES + u64::from(first_slot) * SLOT_BYTES;
            buffer.resize(slot_count as usize * SLOT_BYTES as usize, 0);
            self.file.read_exact_at(file_offset, &mut buffer)?;
            visit(block_keys, buffer.as_chunks_mut().0)?;
            if write_back {
                self.file.write_all_at(file_offset, &buffer)?;
            }
        }
        Ok(())
    }
}
