//! Rebuilding the hash slots of an index file, which every broker does after a crash.
//!
//! The slots take 20 MB by default, and the keys of a few topics may use only a few pages of them. The work is done in
//! blocks, so that a block without keys takes no memory, and is not read if it is a hole in the file.

use std::io;
use std::iter::zip;

use mqcontainer_env::File;

use super::file::{Header, SLOT_BYTES};

/// Blocks start at multiples of this file offset, so the first one includes the header. Keys are scattered, so a larger
/// block would mostly hold zeros.
const BLOCK_BYTES: usize = 4 << 10;

/// The smallest unit in which a file system allocates space.
const SECTOR_BYTES: usize = 512;

static ZEROS: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];

/// The new content of a file's hash slots.
pub(super) struct SlotTable {
    /// A block is `None` while none of its slots is used.
    blocks: Vec<Option<Box<[u8]>>>,
    /// The file offset after the last slot.
    end: usize,
}

impl SlotTable {
    /// Creates a table of unused slots.
    pub(super) fn new(slot_count: u32) -> SlotTable {
        let end = file_offset(slot_count);
        SlotTable { blocks: vec![None; end.div_ceil(BLOCK_BYTES)], end }
    }

    /// Points a slot to an item. Returns whether the slot was unused.
    pub(super) fn insert(&mut self, slot: u32, item_number: i32) -> bool {
        let offset = file_offset(slot);
        let block = self.blocks[offset / BLOCK_BYTES].get_or_insert_with(|| ZEROS[..].into());
        let bytes = &mut block[offset % BLOCK_BYTES..][..SLOT_BYTES as usize];
        let was_unused = is_zero(bytes);
        bytes.copy_from_slice(&item_number.to_be_bytes());
        was_unused
    }

    /// Replaces all slots of the file, and leaves its header as it is.
    pub(super) fn write(&self, file: &dyn File) -> io::Result<()> {
        let mut buffer = vec![0; BLOCK_BYTES.min(self.end)];
        let mut hole_end = 0;
        for (start, block) in zip((0..).step_by(BLOCK_BYTES), &self.blocks) {
            let len = BLOCK_BYTES.min(self.end - start);
            if block.is_none() && hole_end <= start as u64 {
                hole_end = file.hole_end(start as u64);
            }
            if block.is_none() && hole_end >= (start + len) as u64 {
                continue;
            }
            let old = &mut buffer[..len];
            file.read_exact_at(start as u64, old)?;
            write_block(file, start, old, &block.as_deref().unwrap_or(&ZEROS)[..len])?;
        }
        Ok(())
    }
}

/// Replaces the `old` content of the block at the file offset `block_start`.
///
/// Sectors that are zero and stay zero are skipped: writing them might allocate disk space, and the broker has to start
/// on a full disk. Other sectors are written even if they do not change, because after a failed fsync the disk may
/// differ from what was read.
fn write_block(file: &dyn File, block_start: usize, old: &[u8], new: &[u8]) -> io::Result<()> {
    let sectors = zip(old.chunks(SECTOR_BYTES), new.chunks(SECTOR_BYTES));
    let has_data: Vec<bool> = sectors.map(|(old, new)| !is_zero(old) || !is_zero(new)).collect();
    let header_len = Header::BYTES.saturating_sub(block_start);
    let mut start = 0;
    for sector_run in has_data.chunk_by(|one, next| one == next) {
        let end = new.len().min(start + sector_run.len() * SECTOR_BYTES);
        if sector_run[0] {
            let from = start.max(header_len);
            file.write_all_at((block_start + from) as u64, &new[from..end])?;
        }
        start = end;
    }
    Ok(())
}

fn file_offset(slot: u32) -> usize {
    Header::BYTES + slot as usize * SLOT_BYTES as usize
}

/// Returns whether `bytes`, which are at most a block, are all zero.
fn is_zero(bytes: &[u8]) -> bool {
    *bytes == ZEROS[..bytes.len()]
}
