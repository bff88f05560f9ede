//! Binary format of an index file (Java: `IndexFile`, `IndexHeader`). The file is a hash table with chaining, in three
//! parts:
//!
//! - A header of 40 bytes.
//! - The hash slots. Each holds the number of the newest item in that slot.
//! - The items. Each holds a key hash (i32), a commit log position (i64), a store time in seconds (i32) and the number
//!   of the previous item in the same slot (i32).

pub(super) const HEADER_BYTES: u64 = Header::BYTES as u64;
pub(super) const SLOT_BYTES: u64 = 4;

/// The first 40 bytes of a file. `begin_*` and `end_*` are the store times (in milliseconds) and commit log positions
/// of the first and the last indexed message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) begin_time: i64,
    pub(crate) end_time: i64,
    pub(crate) begin_physical_offset: i64,
    pub(crate) end_physical_offset: i64,
    /// Number of hash slots that point to an item.
    pub(crate) used_slots: i32,
    /// Number of the next item; item 0 is never used.
    pub(crate) next_item_number: i32,
}

impl Header {
    pub(crate) const BYTES: usize = 40;

    pub(crate) fn to_bytes(self) -> [u8; Header::BYTES] {
        let mut bytes = [0; Header::BYTES];
        bytes[..8].copy_from_slice(&self.begin_time.to_be_bytes());
        bytes[8..16].copy_from_slice(&self.end_time.to_be_bytes());
        bytes[16..24].copy_from_slice(&self.begin_physical_offset.to_be_bytes());
        bytes[24..32].copy_from_slice(&self.end_physical_offset.to_be_bytes());
        bytes[32..36].copy_from_slice(&self.used_slots.to_be_bytes());
        bytes[36..].copy_from_slice(&self.next_item_number.to_be_bytes());
        bytes
    }

    pub(crate) fn from_bytes(bytes: &[u8; Header::BYTES]) -> Header {
        let read_i64 = |at: usize| bytes[at..].first_chunk().map_or(0, |chunk| i64::from_be_bytes(*chunk));
        let read_i32 = |at: usize| bytes[at..].first_chunk().map_or(0, |chunk| i32::from_be_bytes(*chunk));
        Header {
            begin_time: read_i64(0),
            end_time: read_i64(8),
            begin_physical_offset: read_i64(16),
            end_physical_offset: read_i64(24),
            used_slots: read_i32(32),
            // Like Java, treat a stored number below 1 as 1.
            next_item_number: read_i32(36).max(1),
        }
    }

    /// Returns whether the file's time range overlaps `begin..=end` (Java: `IndexFile.isTimeMatched`).
    pub(super) fn overlaps(&self, begin: i64, end: i64) -> bool {
        let is_in_range = |time: i64| time >= self.begin_time && time <= self.end_time;
        begin < self.begin_time && end > self.end_time || is_in_range(begin) || is_in_range(end)
    }
}

/// One entry of an index file. It maps a key hash to a commit log position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Item {
    pub(crate) hash: i32,
    /// Commit log position of the message.
    pub(crate) physical_offset: i64,
    /// Store time of the message, in seconds since the header's `begin_time`.
    pub(crate) seconds_since_begin: i32,
    /// Number of the previous item in the same hash slot; 0 ends the chain.
    pub(crate) previous: i32,
}

impl Item {
    pub(crate) const BYTES: usize = 20;

    pub(super) fn to_bytes(self) -> [u8; Item::BYTES] {
        let mut bytes = [0; Item::BYTES];
        bytes[..4].copy_from_slice(&self.hash.to_be_bytes());
        bytes[4..12].copy_from_slice(&self.physical_offset.to_be_bytes());
        bytes[12..16].copy_from_slice(&self.seconds_since_begin.to_be_bytes());
        bytes[16..].copy_from_slice(&self.previous.to_be_bytes());
        bytes
    }

    pub(crate) fn from_bytes(bytes: &[u8; Item::BYTES]) -> Item {
        let read_i32 = |at: usize| bytes[at..].first_chunk().map_or(0, |chunk| i32::from_be_bytes(*chunk));
        let physical_offset = bytes[4..].first_chunk().map_or(0, |chunk| i64::from_be_bytes(*chunk));
        Item { hash: read_i32(0), physical_offset, seconds_since_begin: read_i32(12), previous: read_i32(16) }
    }
}

/// Returns the hash slot for `hash` in a file with `slot_count` slots.
pub(crate) fn slot_of(hash: i32, slot_count: u32) -> u32 {
    hash.unsigned_abs() % slot_count.max(1)
}
