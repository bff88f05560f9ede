//! Records of a queue, gathered from the log into one piece of memory that holds nothing else: an answer keeps no more than it carries.

use std::sync::Arc;

use super::block_cache::{BLOCK_BYTES, Block, Blocks, Looked};
use crate::protocol::ids::PhysicalOffset;
use crate::store::commit_log::segments::{Log, Patience};
use crate::store::consume_queue::queue::Unit;
use crate::store::error::ReadError;

/// Neighbours of so many bytes together are read by themselves: a second copy would cost more than the read of the file.
const ALONE_BYTES: usize = 8 << 10;

/// Gathers records.
pub(crate) struct Gather<'a> {
    log: &'a Log,
    blocks: &'a Blocks,
    patience: Patience,
    /// How often the log had been cut back at the beginning.
    cuts: u64,
    /// Where the last record ended.
    block: Option<Arc<Block>>,
    pub(crate) bytes: Vec<u8>,
}

impl<'a> Gather<'a> {
    /// For `len` bytes in all.
    pub(crate) fn new(log: &'a Log, blocks: &'a Blocks, patience: Patience, len: usize) -> Gather<'a> {
        Gather { log, blocks, patience, cuts: log.cuts(), block: None, bytes: Vec::with_capacity(len) }
    }

    /// Adds `len` bytes of one file, where the first of `units` starts; the others may be wanted next. `false`, and nothing added, when they are
    /// not (or no longer) all in the log.
    pub(crate) fn add(&mut self, start: PhysicalOffset, len: usize, units: &[Unit]) -> Result<bool, ReadError> {
        if !self.log.has(start, len) {
            return Ok(false);
        }
        if self.log.newest.copy(start, len, &mut self.bytes) {
            return Ok(true);
        }
        let before = self.bytes.len();
        if len < ALONE_BYTES && self.copy(start, len, units) {
            return Ok(true);
        }
        self.bytes.truncate(before);
        self.bytes.resize(before + len, 0);
        let read = self.log.read_into(start, &mut self.bytes[before..], self.patience);
        if !matches!(read, Ok(true)) {
            self.bytes.truncate(before);
        }
        read
    }

    /// Copies out of blocks; `false` when one is not there, and perhaps only a part was copied.
    fn copy(&mut self, start: PhysicalOffset, len: usize, units: &[Unit]) -> bool {
        let (mut at, mut left) = (start, len);
        while left > 0 {
            let piece = match &self.block {
                Some(block) => block.from(at, left),
                None => &[],
            };
            if piece.is_empty() {
                self.block = self.find(at, units);
                if self.block.is_none() {
                    return false;
                }
                continue;
            }
            self.bytes.extend_from_slice(piece);
            at = at + i64::try_from(piece.len()).unwrap_or(0);
            left -= piece.len();
        }
        true
    }

    /// The block that holds a byte, read if it is worth it.
    fn find(&self, at: PhysicalOffset, units: &[Unit]) -> Option<Arc<Block>> {
        let base = self.log.base_of(at);
        let start = PhysicalOffset(at.0 - (at.0 - base) % BLOCK_BYTES);
        let end = (start + BLOCK_BYTES).min(self.log.file_end(at));
        let len = usize::try_from(end - start).unwrap_or(0);
        if !self.log.has(start, len) {
            // The end of the log is in it.
            return None;
        }
        let next = units.iter().skip(1).take_while(|unit| unit.physical < end).count();
        match self.blocks.look(start, self.cuts, next) {
            Looked::Here(block) => Some(block),
            Looked::Left => None,
            Looked::Wanted(spare) => {
                let mut block = Block::new(start, len, spare)?;
                // Whatever went wrong: it may be in a part of the block that is not wanted.
                let read = self.log.read_into(start, block.bytes_mut(), self.patience);
                let is_good = matches!(read, Ok(true)) && self.log.cuts() == self.cuts;
                is_good.then(|| self.blocks.keep(block, self.cuts))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;
    use crate::env::{Disk, SystemDisk};
    use crate::store::files::open_files::OpenFiles;

    /// Three blocks and a half in files of two; each byte is its position, as far as it fits.
    const FILE: i64 = 2 * BLOCK_BYTES;
    const END: i64 = 3 * BLOCK_BYTES + 5_000;

    fn content(from: i64, len: i64) -> Vec<u8> {
        (from..from + len).map(|at| (at / 251 + at) as u8).collect()
    }

    fn log(folder: &tempfile::TempDir) -> Log {
        let disk: Arc<dyn Disk> = Arc::new(SystemDisk);
        let log = Log::new(Arc::new(OpenFiles::new(disk, 8)), PathBuf::from(folder.path()), FILE, 0, END);
        log.create(0).unwrap().write_all_at(0, &content(0, FILE)).unwrap();
        log.create(FILE).unwrap().write_all_at(0, &content(FILE, END - FILE)).unwrap();
        log
    }

    fn units(places: &[(i64, i32)]) -> Vec<Unit> {
        places.iter().map(|(at, size)| Unit { physical: PhysicalOffset(*at), size: *size, tags_code: 0 }).collect()
    }

    /// Gathers records one by one; which of them are there, after comparing them with the log.
    fn gather(log: &Log, blocks: &Blocks, places: &[(i64, i32)]) -> Vec<bool> {
        let units = units(places);
        let mut gather = Gather::new(log, blocks, Patience::MayBlock, 0);
        let (mut there, mut expected) = (Vec::new(), Vec::new());
        for (number, unit) in units.iter().enumerate() {
            let len = usize::try_from(unit.size).unwrap();
            let is_there = gather.add(unit.physical, len, &units[number..]).unwrap();
            if is_there {
                expected.extend(content(unit.physical.0, i64::from(unit.size)));
            }
            there.push(is_there);
        }
        assert!(gather.bytes == expected, "{places:?}");
        there
    }

    #[test]
    fn records_are_what_the_log_has_wherever_they_lie() {
        let folder = tempfile::tempdir().unwrap();
        let (log, blocks) = (log(&folder), Blocks::default());
        let size = 1_000;
        let scattered: Vec<(i64, i32)> =
            (0..).map(|number| (number * 3_777, size)).take_while(|(at, _)| at + 1_000 <= END).collect();
        let within = |(at, _): &(i64, i32)| at / FILE == (at + 999) / FILE;
        let expected: Vec<bool> = scattered.iter().map(within).collect();
        // The second time out of the blocks of the first.
        for _ in 0..2 {
            assert_eq!(gather(&log, &blocks, &scattered), expected);
        }
        assert!(matches!(blocks.look(PhysicalOffset(0), 0, 0), Looked::Here(_)));
        assert!(matches!(blocks.look(PhysicalOffset(3 * BLOCK_BYTES), 0, 0), Looked::Left), "the log ends in it");
        assert_eq!(
            gather(&log, &blocks, &[(10, 60_000), (END - 5, 5), (END - 5, 6), (100, 0)]),
            [true, true, false, true]
        );
    }

    #[test]
    fn nothing_is_taken_for_the_log_that_it_has_not_any_more() {
        let folder = tempfile::tempdir().unwrap();
        let (log, blocks) = (log(&folder), Blocks::default());
        let records = [(100, 50), (1_000, 50), (2_000, 50), (3_000, 50)];
        assert_eq!(gather(&log, &blocks, &records), [true; 4]);
        // Other bytes come to the same place.
        log.cut_back(PhysicalOffset(500));
        log.open(0).unwrap().write_all_at(500, &[9; 5_000]).unwrap();
        log.set_written(PhysicalOffset(END));
        let mut again = Gather::new(&log, &blocks, Patience::MayBlock, 0);
        let units = units(&records);
        assert!(again.add(units[1].physical, 50, &units[1..]).unwrap());
        assert_eq!(again.bytes, [9; 50]);
        // Retention has deleted the first file, of which there is a block.
        assert_eq!(gather(&log, &blocks, &[(100, 50)]), [true]);
        log.set_first(PhysicalOffset(FILE));
        assert_eq!(gather(&log, &blocks, &[(100, 50)]), [false]);
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "the store has no way to shorten a file")]
    fn a_part_that_cannot_be_read_fails_nobody_who_does_not_want_it() {
        let folder = tempfile::tempdir().unwrap();
        let (log, blocks) = (log(&folder), Blocks::default());
        // The file ends early, as after a failure of the device.
        let file = std::fs::File::options().write(true).open(log.path_of(0)).unwrap();
        file.set_len(10_000).unwrap();
        assert_eq!(gather(&log, &blocks, &[(0, 50), (1_000, 50), (2_000, 50), (3_000, 50), (9_950, 50)]), [true; 5]);
        let mut gather = Gather::new(&log, &blocks, Patience::MayBlock, 0);
        assert!(gather.add(PhysicalOffset(9_990), 50, &[]).is_err());
        assert!(gather.bytes.is_empty());
    }
}
