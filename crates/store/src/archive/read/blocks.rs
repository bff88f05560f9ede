//! Reads the entries and records of a run in cached blocks, and verifies each before it is used.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use mqcontainer_config::advice::Advice;
use mqcontainer_env::ObjectStore;

use super::ArchiveReader;
use crate::archive::Archive;
use crate::archive::catalog::RunRef;
use crate::archive::format::entry::{ENTRY_BYTES, Entry};
use crate::archive::format::names::{Part, UploadName};
use crate::archive::format::{corrupt, is_damage};
use crate::archive::outage::Extent;
use crate::archive_cache::BlockId;
use crate::error::{Error, ReadError};
use crate::read_mode::ReadMode;

/// The size of one request for records. Larger blocks replay faster from a bucket, but fewer queues fit in the cache.
const RECORD_BLOCK_BYTES: u64 = 512 << 10;

/// The size of one request for entries, which searches read sparsely.
const ENTRY_BLOCK_BYTES: u64 = 2_048 * ENTRY_BYTES as u64;

/// A part of an object that is read in blocks of one size.
struct Region {
    upload: UploadName,
    part: Part,
    bytes: Range<u64>,
    block_bytes: u64,
}

impl Region {
    /// Returns the blocks that hold `range`, which is relative to the region.
    fn blocks(&self, range: &Range<u64>) -> impl Iterator<Item = BlockId> {
        let numbers = range.start / self.block_bytes..range.end.div_ceil(self.block_bytes);
        let UploadName { base, archive, writer, random } = self.upload;
        let upload = [base.cast_unsigned(), archive.0, writer, random];
        let object = match self.part {
            Part::Data(number) => Some(number),
            Part::Locator => None,
        };
        numbers.map(move |number| BlockId { upload, object, start: self.bytes.start + number * self.block_bytes })
    }
}

/// Reads archived data for one request.
#[derive(Clone, Copy)]
pub(super) struct BlockReader<'a> {
    pub(super) archive: &'a Archive,
    may_fetch: bool,
}

impl<'a> BlockReader<'a> {
    pub(super) fn new(reader: &ArchiveReader<'a>, read_mode: ReadMode) -> BlockReader<'a> {
        BlockReader { archive: reader.archive, may_fetch: reader.may_wait && read_mode == ReadMode::Blocking }
    }

    pub(super) fn entries(self, run: &RunRef, indexes: Range<u32>) -> Result<Vec<Entry>, ReadError> {
        let region = run_region(run, run.entries(), ENTRY_BLOCK_BYTES);
        let range = u64::from(indexes.start) * ENTRY_BYTES as u64..u64::from(indexes.end) * ENTRY_BYTES as u64;
        self.read(&region, range, |bytes| {
            let encoded = bytes.as_chunks::<ENTRY_BYTES>().0.iter().zip(indexes);
            encoded.map(|(bytes, index)| Entry::decode(bytes, region.upload, run, index)).collect()
        })
    }

    pub(super) fn entry(self, run: &RunRef, index: u32) -> Result<Entry, ReadError> {
        Ok(self.entries(run, index..index + 1)?[0])
    }

    /// Returns the index of the first entry for which `is_before` is false, or the number of entries.
    pub(super) fn partition_point(self, run: &RunRef, is_before: impl Fn(Entry) -> bool) -> Result<u32, ReadError> {
        let mut candidates = 0..run.count;
        while !candidates.is_empty() {
            let middle = candidates.start.midpoint(candidates.end);
            match is_before(self.entry(run, middle)?) {
                true => candidates.start = middle + 1,
                false => candidates.end = middle,
            }
        }
        Ok(candidates.start)
    }

    /// Returns the concatenated records of these entries, which must be in order.
    pub(super) fn records(self, run: &RunRef, entries: &[Entry]) -> Result<Bytes, ReadError> {
        let region = run_region(run, run.records(), RECORD_BLOCK_BYTES);
        // Entries that a filter has left apart still share a read while they start in one block.
        let block_of = |entry: &Entry| u64::from(entry.start) / RECORD_BLOCK_BYTES;
        let mut records = Vec::with_capacity(entries.iter().map(|entry| entry.size as usize).sum());
        for group in entries.chunk_by(|a, b| block_of(a) == block_of(b) && a.bytes_in_run().end <= b.start.into()) {
            let span = group[0].bytes_in_run().start..group[group.len() - 1].bytes_in_run().end;
            self.read(&region, span, |bytes| {
                group.iter().try_for_each(|entry| {
                    let record = &bytes[(entry.start - group[0].start) as usize..][..entry.size as usize];
                    (crc32fast::hash(record) == entry.record_checksum).then(|| records.extend_from_slice(record))
                })
            })?;
        }
        Ok(records.into())
    }

    pub(super) fn locator_page<T>(
        self,
        upload: UploadName,
        page: Range<u64>,
        decode: impl FnOnce(&[u8]) -> Option<T>,
    ) -> Result<T, ReadError> {
        let len = page.end - page.start;
        self.read(&Region { upload, part: Part::Locator, bytes: page, block_bytes: len }, 0..len, decode)
    }

    /// Passes a range of a region to `decode`, which returns `None` if the bytes are corrupt.
    fn read<T>(
        self,
        region: &Region,
        range: Range<u64>,
        decode: impl FnOnce(&[u8]) -> Option<T>,
    ) -> Result<T, ReadError> {
        let archive = self.archive;
        let wanted = region.bytes.start + range.start..region.bytes.start + range.end;
        let mut bytes = Vec::with_capacity((range.end - range.start) as usize);
        for id in region.blocks(&range) {
            let block_end = region.bytes.end.min(id.start + region.block_bytes);
            let within_block = |at: u64| at.min(block_end).saturating_sub(id.start) as usize;
            let part = within_block(wanted.start)..within_block(wanted.end);
            if !archive.cache.copy_to(&id, part.clone(), &mut bytes) {
                bytes.extend_from_slice(&self.fetch(region, id, block_end)?[part]);
            }
        }
        decode(&bytes).ok_or_else(|| {
            // The next read must see an object that was restored meanwhile.
            region.blocks(&range).for_each(|id| archive.cache.remove(&id));
            archive.outage.note_corruption(Extent { upload: region.upload, part: region.part, bytes: wanted }, &bytes);
            let name = region.upload.path_of(region.part);
            self.fail(name.clone(), &corrupt(name))
        })
    }

    fn fetch(self, region: &Region, id: BlockId, end: u64) -> Result<Bytes, ReadError> {
        if !self.may_fetch {
            return Err(ReadError::WouldBlock);
        }
        let archive = self.archive;
        let extent = Extent { upload: region.upload, part: region.part, bytes: id.start..end };
        let name = extent.object();
        let block = archive.outage.attempt(&extent, || archive.backend.get(&name, id.start..end));
        let block = block.map_err(|error| self.fail(name, &error))?;
        archive.cache.insert(id, &block);
        Ok(block)
    }

    fn fail(self, name: String, error: &io::Error) -> ReadError {
        if is_damage(error) {
            self.archive.report_damage(name, error);
        }
        unavailable(error)
    }
}

fn run_region(run: &RunRef, bytes: Range<u64>, block_bytes: u64) -> Region {
    Region { upload: run.manifest.name, part: Part::Data(run.object), bytes, block_bytes }
}

pub(super) fn unavailable(reason: impl ToString) -> ReadError {
    ReadError::Failed(Error::Archive { reason: reason.to_string() })
}

/// Returns the error for a read that the catalog cannot answer yet.
pub(super) fn incomplete() -> ReadError {
    unavailable(format!("this replica does not know all of its archive; {} says why", Advice::status()))
}
