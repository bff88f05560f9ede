//! Loading and truncation of the key index (Java: `IndexService.load`). An index file is a hash table: each key is an
//! item, and each hash slot points to its newest item. Items are numbered from 1, so a file whose `next_item_number` is
//! 1 is empty.
//!
//! After a crash, Java deletes every file newer than the last full one, and so loses the keys of messages that recovery
//! does not replay. Here the newest file is truncated to the part known to be durable. This works because its items are
//! in log order and the slots can be rebuilt from the items.

use std::path::Path;

use mqcontainer_env::{Disk, File};
use mqcontainer_protocol::ids::PhysicalOffset;

use super::file::{Header, Item, slot_of};
use super::slots::SlotTable;
use super::{Index, IndexFile};
use crate::error::Error;

/// Number of items that are read at a time.
const ITEMS_PER_READ: i32 = 8 * 1024;

/// Loads the index files and returns the names of those that it truncated and kept. A file name is a 17-digit
/// timestamp, held as a `u64`. After a crash, keys of records at or after `durable_end` are dropped, because the log
/// replay adds them again.
pub(crate) fn load_index(
    index: &Index,
    disk: &dyn Disk,
    crashed: bool,
    durable_end: PhysicalOffset,
) -> Result<Vec<u64>, Error> {
    let dir = index.dir();
    let entries = disk.list(dir).map_err(Error::io("list", dir))?;
    let is_index_file_name = |name: &str| name.len() == 17 && name.bytes().all(|byte| byte.is_ascii_digit());
    let mut files: Vec<IndexFile> = Vec::new();
    let mut changed = Vec::new();
    // Go from newest to oldest. Once a file holds durable keys, all older files are known to be complete and durable.
    for entry in entries.iter().rev().filter(|entry| !entry.is_dir && is_index_file_name(&entry.name)) {
        let path = dir.join(&entry.name);
        let name = entry.name.parse().unwrap_or(0);
        if entry.len != index.file_bytes() {
            // The file was created with other size settings or never finished, or has been truncated.
            tracing::warn!(path = %path.display(), bytes = entry.len, expected = index.file_bytes(), "deleting an index file of the wrong size; its keys are rebuilt from the commit log");
            remove_file(index, disk, name, &path)?;
            continue;
        }
        let truncate_at = (crashed && files.is_empty()).then_some(durable_end);
        let header = match load_header(index, name, truncate_at) {
            Err(error) if error.is_file_damaged() => {
                tracing::error!(%error, "deleting an unreadable index file; its keys are rebuilt from the commit log. Check the disk");
                index.open_files.faults.count_failed_read();
                Header::default()
            }
            header => header?,
        };
        if header.next_item_number <= 1 {
            remove_file(index, disk, name, &path)?;
        } else {
            changed.extend(truncate_at.map(|_| name));
            files.push(IndexFile { name, header });
        }
    }
    files.reverse();
    index.set_files(files);
    Ok(changed)
}

fn load_header(index: &Index, name: u64, truncate_at: Option<PhysicalOffset>) -> Result<Header, Error> {
    let path = index.path_of(name);
    let file = index.open(name, /* create */ false)?;
    let mut bytes = [0; Header::BYTES];
    file.read_exact_at(0, &mut bytes).map_err(Error::io("read", &path))?;
    let header = Header::from_bytes(&bytes);
    truncate_at.map_or(Ok(header), |end| {
        truncate_file(index, file.as_ref(), header, end).map_err(Error::io("truncate", &path))
    })
}

/// Truncates the index of a running store by removing the keys of records at or after `end`. Returns the names of the
/// changed files and of the deleted files.
pub(crate) fn truncate_index(
    index: &Index,
    disk: &dyn Disk,
    end: PhysicalOffset,
) -> Result<(Vec<u64>, Vec<u64>), Error> {
    let mut files = index.files();
    let (mut changed, mut deleted) = (Vec::new(), Vec::new());
    while let Some(last) = files.pop_if(|last| last.header.end_physical_offset >= end.0) {
        let path = index.path_of(last.name);
        let file = index.open(last.name, /* create */ false)?;
        let header = truncate_file(index, file.as_ref(), last.header, end).map_err(Error::io("truncate", &path))?;
        if header.next_item_number > 1 {
            changed.push(last.name);
            files.push(IndexFile { header, ..last });
            break;
        }
        remove_file(index, disk, last.name, &path)?;
        deleted.push(last.name);
    }
    if !deleted.is_empty() {
        disk.sync_dir(index.dir()).map_err(Error::io("sync", index.dir()))?;
    }
    index.truncate(files, end);
    Ok((changed, deleted))
}

pub(super) fn remove_file(index: &Index, disk: &dyn Disk, name: u64, path: &Path) -> Result<(), Error> {
    disk.remove(path).map_err(Error::io("delete", path))?;
    index.close(name);
    Ok(())
}

/// Keeps the items of records before `log_end` and rebuilds the slots. Returns the new header. If no item remains, the
/// file is left unchanged and the caller must delete it.
fn truncate_file(index: &Index, file: &dyn File, old: Header, log_end: PhysicalOffset) -> std::io::Result<Header> {
    let mut slots = SlotTable::new(index.slot_count());
    let mut header = Header { used_slots: 0, next_item_number: 1, ..old };
    let mut last_physical_offset = old.begin_physical_offset;
    'items: while header.next_item_number < index.item_number_limit() {
        let batch_items = ITEMS_PER_READ.min(index.item_number_limit() - header.next_item_number);
        let mut bytes = vec![0; usize::try_from(batch_items).unwrap_or(0) * Item::BYTES];
        file.read_exact_at(index.item_offset(header.next_item_number), &mut bytes)?;
        for bytes in bytes.as_chunks::<{ Item::BYTES }>().0 {
            let item = Item::from_bytes(bytes);
            let is_ordered_and_in_log =
                item.physical_offset >= last_physical_offset && item.physical_offset < log_end.0;
            if !is_ordered_and_in_log || item.hash < 0 || item.seconds_since_begin < 0 || *bytes == [0; Item::BYTES] {
                break 'items;
            }
            let slot = slot_of(item.hash, index.slot_count());
            let was_unused = slots.insert(slot, header.next_item_number);
            header.used_slots += i32::from(was_unused);
            header.next_item_number += 1;
            last_physical_offset = item.physical_offset;
            header.end_physical_offset = item.physical_offset;
            // An item stores whole seconds, so its message may be up to 999 ms newer.
            header.end_time = old.end_time.min(header.begin_time + i64::from(item.seconds_since_begin) * 1000 + 999);
        }
    }
    if header.next_item_number > 1 {
        slots.write(file)?;
        file.write_all_at(0, &header.to_bytes())?;
        // Zero the stale items, which would look valid once the log has grown past the offsets that they point to. No
        // fsync is needed here, because the index is fsynced before the store's checkpoint next advances.
        let items_end = index.item_offset(header.next_item_number);
        file.zero(items_end, index.file_bytes() - items_end)?;
    }
    Ok(header)
}
