//! Relocation of records, which move towards the start of the log when the DLedger entry headers are removed. This
//! module does no I/O.
//!
//! ```text
//!   DLedger data file    | header record | header record | header record | blank |
//!   commit log file      | record | record | record | record ...         | blank |
//! ```
//!
//! The new log has the same start offset and file size as the old one. A record therefore never moves towards the end,
//! and any ordinary commit log files from before the broker switched to DLedger are kept byte for byte. Besides
//! PHYSICALOFFSET, two parts of a record depend on positions: the offset of a committed transaction's half message, and
//! the CRC that `enabledAppendPropCRC` adds.

use std::collections::BTreeMap;

use bytes::BytesMut;
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_protocol::record::{BLANK_SIZE, RecordView};
use mqcontainer_protocol::sys_flag::{BORN_HOST_V6, STORE_HOST_V6};
use mqcontainer_protocol::topic_name;
use mqcontainer_store::record::checksum::{self, Checksum};

/// Maximum number of half messages that are remembered until their commit is found. Beyond it the oldest are dropped,
/// since transactions end within minutes.
const HALF_MESSAGES_MAX: usize = 1 << 20;

const PHYSICAL_OFFSET_FIELD_START: usize = 28;

/// The new position of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Relocation {
    /// If the record starts a new file, the position of the blank marker (RocketMQ's end-of-file record) that ends the
    /// previous file.
    pub(super) blank_marker_at: Option<PhysicalOffset>,
    /// The record's offset in the new log.
    pub(super) at: PhysicalOffset,
}

/// Assigns new positions to records, in log order.
#[derive(Debug)]
pub(super) struct Relocator {
    /// The size of each commit log file.
    segment_bytes: i64,
    /// The end of the new log so far.
    end: PhysicalOffset,
    /// Records below this offset keep their position.
    unmoved_below: PhysicalOffset,
    /// Maps the old offset of each half message to its new offset.
    half_offsets: BTreeMap<PhysicalOffset, PhysicalOffset>,
    /// Number of committed transactions whose half message was not found.
    missing_half_messages: u64,
}

impl Relocator {
    /// Creates a relocator for a log that begins at `start`.
    pub(super) fn new(start: PhysicalOffset, segment_bytes: i64) -> Relocator {
        Relocator {
            segment_bytes,
            end: start,
            unmoved_below: start,
            half_offsets: BTreeMap::new(),
            missing_half_messages: 0,
        }
    }

    /// Returns the end of the new log.
    pub(super) fn end(&self) -> PhysicalOffset {
        self.end
    }

    /// Returns the number of half messages for which no commit was seen. Some may have been rolled back.
    pub(super) fn open_transactions(&self) -> usize {
        self.half_offsets.len()
    }

    /// Returns the number of committed transactions whose half message was not found. In their records, the offset of
    /// the half message is set to 0.
    pub(super) fn missing_half_messages(&self) -> u64 {
        self.missing_half_messages
    }

    /// Records that the ordinary commit log from before the switch to DLedger was copied unchanged up to `end`.
    pub(super) fn mark_copied_up_to(&mut self, end: PhysicalOffset) {
        (self.end, self.unmoved_below) = (end, end);
    }

    /// Appends the record to `out`, rewritten for its new position.
    pub(super) fn relocate(&mut self, record: &RecordView<'_>, out: &mut BytesMut) -> Relocation {
        let size = i64::try_from(record.bytes.len()).unwrap_or(i64::MAX);
        let remaining = self.segment_bytes - self.end.0.rem_euclid(self.segment_bytes);
        let blank_marker_at = (size.saturating_add(BLANK_SIZE as i64) > remaining).then_some(self.end);
        let at = if blank_marker_at.is_some() { self.end + remaining } else { self.end };
        let start = out.len();
        out.extend_from_slice(record.bytes);
        let moved = &mut out[start..];
        write_offset_field(moved, PHYSICAL_OFFSET_FIELD_START, at);
        if record.prepared_transaction_offset.0 != 0 {
            let half_offset = self.take_half_offset(record.prepared_transaction_offset);
            write_offset_field(moved, prepared_offset_field_start(record.sys_flag), half_offset);
        }
        if checksum::verify(record.bytes) == Checksum::Valid {
            checksum::update(moved);
        }
        if record.topic == topic_name::TRANSACTION_HALF {
            self.track_half_message(record.physical_offset, at);
        }
        self.end = at + size;
        Relocation { blank_marker_at, at }
    }

    fn track_half_message(&mut self, old: PhysicalOffset, new: PhysicalOffset) {
        self.half_offsets.insert(old, new);
        if self.half_offsets.len() > HALF_MESSAGES_MAX {
            self.half_offsets.pop_first();
        }
    }

    /// Removes an ended transaction's half message from the tracked ones, and returns its new offset. If it was not
    /// found, returns 0, which means no half message.
    fn take_half_offset(&mut self, old: PhysicalOffset) -> PhysicalOffset {
        if old < self.unmoved_below {
            return old;
        }
        self.half_offsets.remove(&old).unwrap_or_else(|| {
            self.missing_half_messages += 1;
            PhysicalOffset(0)
        })
    }
}

/// Returns the position within a record of the field that holds the offset of the transaction's half message. Before it
/// come 48 bytes of fixed fields, the born host, the store timestamp, the store host and the reconsume count. A host
/// is an IPv4 or IPv6 address followed by a four-byte port.
fn prepared_offset_field_start(sys_flag: i32) -> usize {
    let host_bytes = |ipv6_flag| if sys_flag & ipv6_flag != 0 { 20 } else { 8 };
    48 + host_bytes(BORN_HOST_V6) + 8 + host_bytes(STORE_HOST_V6) + 4
}

fn write_offset_field(record: &mut [u8], at: usize, position: PhysicalOffset) {
    record[at..at + 8].copy_from_slice(&position.0.to_be_bytes());
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use mqcontainer_protocol::dledger_entry::testing::{Message, record};
    use mqcontainer_protocol::record::BodyCrc;
    use mqcontainer_protocol::sys_flag;
    use mqcontainer_store::record::{RecordParseResult, parse_at};

    // In these tests, 48 is the size of a DLedger entry header and 8 that of a blank marker. `record(offset, message)`
    // encodes a message as a record with that PHYSICALOFFSET.
    const SEGMENT_BYTES: i64 = 1024;

    fn parse_record(bytes: &[u8]) -> RecordView<'_> {
        RecordView::parse(bytes, BodyCrc::Check).unwrap()
    }

    /// Relocates a record and returns its new position and bytes.
    fn relocate(relocator: &mut Relocator, bytes: &[u8]) -> (Relocation, Vec<u8>) {
        let mut out = BytesMut::new();
        let relocation = relocator.relocate(&parse_record(bytes), &mut out);
        (relocation, out.to_vec())
    }

    #[test]
    fn relocation_changes_only_the_physical_offset_field() {
        let mut relocator = Relocator::new(PhysicalOffset(2048), SEGMENT_BYTES);
        let message = Message { properties: "a\u{1}b\u{2}", ..Message::default() };
        let first = record(2048 + 48, &message);
        let size = first.len() as i64;
        let second = record(2048 + 96 + size, &message);
        let expected = (Relocation { blank_marker_at: None, at: PhysicalOffset(2048) }, record(2048, &message));
        assert_eq!(relocate(&mut relocator, &first), expected);
        let expected =
            (Relocation { blank_marker_at: None, at: PhysicalOffset(2048 + size) }, record(2048 + size, &message));
        assert_eq!(relocate(&mut relocator, &second), expected);
    }

    #[test]
    fn a_record_moves_to_the_next_file_unless_a_blank_marker_fits_after_it() {
        let empty_record_bytes = record(0, &Message { body: b"", ..Message::default() }).len();
        for (body_bytes, starts_next_file) in [
            (SEGMENT_BYTES as usize - 8 - empty_record_bytes, false),
            (SEGMENT_BYTES as usize - 7 - empty_record_bytes, true),
        ] {
            let mut relocator = Relocator::new(PhysicalOffset(0), SEGMENT_BYTES);
            // Place the record at the start of the second file, so that a whole file is free for it and the blank.
            relocator.end = PhysicalOffset(SEGMENT_BYTES);
            let body = vec![b'x'; body_bytes];
            let (relocation, _) =
                relocate(&mut relocator, &record(9999, &Message { body: &body, ..Message::default() }));
            let at = if starts_next_file { 2 * SEGMENT_BYTES } else { SEGMENT_BYTES };
            let expected = Relocation {
                blank_marker_at: starts_next_file.then_some(PhysicalOffset(SEGMENT_BYTES)),
                at: PhysicalOffset(at),
            };
            assert_eq!(relocation, expected);
        }
    }

    #[test]
    fn a_committed_transaction_points_to_its_half_message() {
        let mut relocator = Relocator::new(PhysicalOffset(0), SEGMENT_BYTES);
        let half = Message { topic: topic_name::TRANSACTION_HALF, ..Message::default() };
        let commit = |prepared| Message {
            prepared_transaction_offset: prepared,
            sys_flag: sys_flag::TRANSACTION_COMMIT,
            ..Message::default()
        };
        relocate(&mut relocator, &record(48, &Message::default()));
        let (relocation, _) = relocate(&mut relocator, &record(300, &half));
        let (moved, bytes) = relocate(&mut relocator, &record(500, &commit(300)));
        assert_eq!(bytes, record(moved.at.0, &commit(relocation.at.0)));
        assert_eq!((relocator.open_transactions(), relocator.missing_half_messages()), (0, 0));
        let (moved, bytes) = relocate(&mut relocator, &record(700, &commit(300)));
        assert_eq!(bytes, record(moved.at.0, &commit(0)), "the half message is no longer tracked");
        assert_eq!(relocator.missing_half_messages(), 1);
    }

    #[test]
    fn offsets_into_the_copied_commit_log_are_unchanged() {
        let mut relocator = Relocator::new(PhysicalOffset(1024), SEGMENT_BYTES);
        relocator.mark_copied_up_to(PhysicalOffset(3072));
        let commit =
            Message { prepared_transaction_offset: 1500, sys_flag: sys_flag::TRANSACTION_COMMIT, ..Message::default() };
        let (relocation, bytes) = relocate(&mut relocator, &record(3072 + 48, &commit));
        assert_eq!((relocation.at, bytes), (PhysicalOffset(3072), record(3072, &commit)));
    }

    #[test]
    fn ipv6_hosts_shift_the_prepared_offset_field() {
        // In the system flag, 0x10 is `BORN_HOST_V6` and 0x20 is `STORE_HOST_V6`.
        assert_eq!([0, 0x10, 0x20, 0x30].map(prepared_offset_field_start), [76, 88, 88, 100]);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..Default::default() })]
        /// For any records, the new log is a contiguous sequence of valid records and blanks, and no record moves to a
        /// higher offset.
        #[test]
        fn the_new_log_is_contiguous_and_valid(bodies in proptest::collection::vec(0usize..900, 1..40)) {
            let mut relocator = Relocator::new(PhysicalOffset(SEGMENT_BYTES), SEGMENT_BYTES);
            let (mut old_end, mut new_end) = (SEGMENT_BYTES, SEGMENT_BYTES);
            for body in bodies {
                let body = vec![b'b'; body];
                let message = Message { body: &body, ..Message::default() };
                let size = record(0, &message).len() as i64;
                if old_end.rem_euclid(SEGMENT_BYTES) + 48 + size + 8 > SEGMENT_BYTES {
                    old_end = old_end - old_end.rem_euclid(SEGMENT_BYTES) + SEGMENT_BYTES;
                }
                let (relocation, bytes) = relocate(&mut relocator, &record(old_end + 48, &message));
                prop_assert!(matches!(parse_at(&bytes, relocation.at, BodyCrc::Check), RecordParseResult::Record(_)));
                prop_assert!(relocation.at.0 < old_end + 48);
                let remaining = SEGMENT_BYTES - new_end.rem_euclid(SEGMENT_BYTES);
                let needed_in_file = relocation.at.0.rem_euclid(SEGMENT_BYTES) + size + 8;
                prop_assert!(needed_in_file <= SEGMENT_BYTES, "a blank marker fits after the record");
                match relocation.blank_marker_at {
                    None => prop_assert_eq!(relocation.at.0, new_end),
                    Some(blank) => prop_assert_eq!((blank.0, relocation.at.0), (new_end, new_end + remaining)),
                }
                new_end = relocation.at.0 + size;
                old_end += 48 + size;
            }
            prop_assert_eq!(relocator.end().0, new_end);
        }
    }
}
