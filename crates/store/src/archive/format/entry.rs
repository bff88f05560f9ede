//! The entries at the start of a run, which take the place of its consume queue.

use std::ops::Range;

use bytes::{Buf, BufMut};
use mqcontainer_protocol::ids::{Millis, PhysicalOffset};

use super::manifest::Run;
use super::names::UploadName;
use crate::ConsumeQueueEntry;

pub(crate) const ENTRY_BYTES: usize = 40;

/// Describes one message. A checksum follows the fields, so that a read needs only its own entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) position: PhysicalOffset,
    pub(crate) tags_code: i64,
    pub(crate) store_time: Millis,
    /// Where the record starts among the run's records.
    pub(crate) start: u32,
    /// The size of the record, or 0 if it was already corrupt in the commit log.
    pub(crate) size: u32,
    pub(crate) record_checksum: u32,
}

impl Entry {
    /// Appends the entry of the message with this `ordinal`, its number within the upload.
    pub(crate) fn encode(&self, upload: UploadName, ordinal: u32, out: &mut Vec<u8>) {
        let start = out.len();
        out.put_i64(self.position.0);
        out.put_i64(self.tags_code);
        out.put_i64(self.store_time.0);
        out.put_u32(self.start);
        out.put_u32(self.size);
        out.put_u32(self.record_checksum);
        out.put_u32(checksum(&out[start..], upload, ordinal));
    }

    /// Decodes entry number `index` of a run. Returns `None` if it is corrupt or belongs elsewhere.
    pub(crate) fn decode(bytes: &[u8; ENTRY_BYTES], upload: UploadName, run: &Run, index: u32) -> Option<Entry> {
        let (fields, stored) = bytes.split_last_chunk()?;
        let is_intact = checksum(fields, upload, run.first_ordinal + index).to_be_bytes() == *stored;
        Entry::decode_unchecked(bytes, run).filter(|_| is_intact)
    }

    pub(super) fn decode_unchecked(bytes: &[u8; ENTRY_BYTES], run: &Run) -> Option<Entry> {
        let mut fields = &bytes[..];
        let entry = Entry {
            position: PhysicalOffset(fields.get_i64()),
            tags_code: fields.get_i64(),
            store_time: Millis(fields.get_i64()),
            start: fields.get_u32(),
            size: fields.get_u32(),
            record_checksum: fields.get_u32(),
        };
        (entry.bytes_in_run().end <= u64::from(run.bytes)).then_some(entry)
    }

    pub(crate) fn bytes_in_run(&self) -> Range<u64> {
        u64::from(self.start)..u64::from(self.start) + u64::from(self.size)
    }

    pub(crate) fn has_record(&self) -> bool {
        self.size > 0
    }

    pub(crate) fn to_queue_entry(self) -> ConsumeQueueEntry {
        match i32::try_from(self.size) {
            Ok(size @ 1..) => ConsumeQueueEntry { physical_offset: self.position, size, tags_code: self.tags_code },
            _ => ConsumeQueueEntry::BLANK,
        }
    }
}

/// The checksum depends on the entry's place, so that an intact object under the wrong name is refused too.
fn checksum(fields: &[u8], upload: UploadName, ordinal: u32) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&upload.random.to_be_bytes());
    hasher.update(&ordinal.to_be_bytes());
    hasher.update(fields);
    hasher.finalize()
}
