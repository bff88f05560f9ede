//! New places for records: without the heads of DLedger's entries all of them move towards the beginning. Pure.
//!
//! ```text
//!   data file of DLedger    | head record | head record | head record | blank    |
//!   commit log file         | record | record | record | record ...     | blank  |
//! ```
//!
//! The new log begins where the old one did and its files have the same length, so a record never moves towards the end, and an ordinary log
//! before the entries stays byte for byte. Besides PHYSICALOFFSET two parts of a record depend on its place: where the half
//! message of a committed transaction lies, and the CRC that `enabledAppendPropCRC` adds.

use std::collections::BTreeMap;

use bytes::BytesMut;

use crate::protocol::ids::PhysicalOffset;
use crate::protocol::record::{BLANK_SIZE, RecordView};
use crate::protocol::sys_flag::{BORN_HOST_V6, STORE_HOST_V6};
use crate::protocol::topic_name;
use crate::store::record::{has_property_crc, update_property_crc};

/// Half messages whose transaction may still end; of more the oldest are forgotten. Transactions end within minutes.
const HALF_MESSAGES_MAX: usize = 1 << 20;

const PHYSICAL_OFFSET_AT: usize = 28;

/// Where a record went.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Relocation {
    /// Where the file before it is closed by a blank.
    pub(super) blank: Option<PhysicalOffset>,
    pub(super) at: PhysicalOffset,
}

/// Gives places in order.
#[derive(Debug)]
pub(super) struct Relocator {
    segment_bytes: i64,
    end: PhysicalOffset,
    /// Below it nothing moves.
    unmoved_below: PhysicalOffset,
    /// Half messages: where they were, and where they are.
    half_offsets: BTreeMap<PhysicalOffset, PhysicalOffset>,
    /// Committed transactions whose half message is not there.
    missing_half_messages: u64,
}

impl Relocator {
    /// For a log that begins at `start`.
    pub(super) fn new(start: PhysicalOffset, segment_bytes: i64) -> Relocator {
        Relocator {
            segment_bytes,
            end: start,
            unmoved_below: start,
            half_offsets: BTreeMap::new(),
            missing_half_messages: 0,
        }
    }

    /// The end of the new log.
    pub(super) fn end(&self) -> PhysicalOffset {
        self.end
    }

    /// Half messages of which no end was seen; some may have been rolled back.
    pub(super) fn open_transactions(&self) -> usize {
        self.half_offsets.len()
    }

    /// Committed transactions whose half message is gone; their records say 0 now.
    pub(super) fn missing_half_messages(&self) -> u64 {
        self.missing_half_messages
    }

    /// An ordinary log before the entries was copied up to here.
    pub(super) fn keep_up_to(&mut self, end: PhysicalOffset) {
        (self.end, self.unmoved_below) = (end, end);
    }

    /// Appends the record to `out` as it reads in its new place.
    pub(super) fn relocate(&mut self, record: &RecordView<'_>, out: &mut BytesMut) -> Relocation {
        let size = i64::try_from(record.bytes.len()).unwrap_or(i64::MAX);
        let remaining = self.segment_bytes - self.end.0.rem_euclid(self.segment_bytes);
        let blank = (size.saturating_add(BLANK_SIZE as i64) > remaining).then_some(self.end);
        let at = if blank.is_some() { self.end + remaining } else { self.end };
        let start = out.len();
        out.extend_from_slice(record.bytes);
        let moved = &mut out[start..];
        put(moved, PHYSICAL_OFFSET_AT, at);
        if record.prepared_transaction_offset.0 != 0 {
            let half = self.take_half_offset(record.prepared_transaction_offset);
            put(moved, prepared_offset_at(record.sys_flag), half);
        }
        if has_property_crc(record.bytes) {
            update_property_crc(moved);
        }
        if record.topic == topic_name::TRANSACTION_HALF {
            self.record_half_message(record.physical_offset, at);
        }
        self.end = at + size;
        Relocation { blank, at }
    }

    fn record_half_message(&mut self, old: PhysicalOffset, new: PhysicalOffset) {
        self.half_offsets.insert(old, new);
        if self.half_offsets.len() > HALF_MESSAGES_MAX {
            self.half_offsets.pop_first();
        }
    }

    /// Where the half message of an ended transaction is now; 0, as if there had been none, when it is gone.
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

fn prepared_offset_at(sys_flag: i32) -> usize {
    let host = |v6| if sys_flag & v6 != 0 { 20 } else { 8 };
    48 + host(BORN_HOST_V6) + 8 + host(STORE_HOST_V6) + 4
}

fn put(record: &mut [u8], at: usize, position: PhysicalOffset) {
    record[at..at + 8].copy_from_slice(&position.0.to_be_bytes());
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::protocol::dledger_entry::testing::{Message, record};
    use crate::protocol::record::BodyCrc;
    use crate::protocol::sys_flag;
    use crate::store::record::{RecordParseResult, parse_at};

    const SEGMENT: i64 = 1024;

    fn view(bytes: &[u8]) -> RecordView<'_> {
        RecordView::parse(bytes, BodyCrc::Check).unwrap()
    }

    /// Places a record and returns it as it reads then.
    fn relocate(relocator: &mut Relocator, bytes: &[u8]) -> (Relocation, Vec<u8>) {
        let mut out = BytesMut::new();
        let relocation = relocator.relocate(&view(bytes), &mut out);
        (relocation, out.to_vec())
    }

    #[test]
    fn only_the_position_changes() {
        let mut relocator = Relocator::new(PhysicalOffset(2048), SEGMENT);
        let message = Message { properties: "a\u{1}b\u{2}", ..Message::default() };
        let first = record(2048 + 48, &message);
        let size = first.len() as i64;
        let second = record(2048 + 96 + size, &message);
        let expected = (Relocation { blank: None, at: PhysicalOffset(2048) }, record(2048, &message));
        assert_eq!(relocate(&mut relocator, &first), expected);
        let expected = (Relocation { blank: None, at: PhysicalOffset(2048 + size) }, record(2048 + size, &message));
        assert_eq!(relocate(&mut relocator, &second), expected);
    }

    #[test]
    fn a_record_and_a_blank_must_fit_into_the_file() {
        let empty = record(0, &Message { body: b"", ..Message::default() }).len();
        for (body, blank) in [(SEGMENT as usize - 8 - empty, false), (SEGMENT as usize - 7 - empty, true)] {
            let mut relocator = Relocator::new(PhysicalOffset(0), SEGMENT);
            // Not at the very beginning: a file always holds a record.
            relocator.end = PhysicalOffset(SEGMENT);
            let body = vec![b'x'; body];
            let (relocation, _) =
                relocate(&mut relocator, &record(9999, &Message { body: &body, ..Message::default() }));
            let at = if blank { 2 * SEGMENT } else { SEGMENT };
            let expected = Relocation { blank: blank.then_some(PhysicalOffset(SEGMENT)), at: PhysicalOffset(at) };
            assert_eq!(relocation, expected);
        }
    }

    #[test]
    fn a_committed_transaction_points_to_its_half_message() {
        let mut relocator = Relocator::new(PhysicalOffset(0), SEGMENT);
        let half = Message { topic: topic_name::TRANSACTION_HALF, ..Message::default() };
        let commit = |prepared| Message { prepared, sys_flag: sys_flag::TRANSACTION_COMMIT, ..Message::default() };
        relocate(&mut relocator, &record(48, &Message::default()));
        let (relocation, _) = relocate(&mut relocator, &record(300, &half));
        let (moved, bytes) = relocate(&mut relocator, &record(500, &commit(300)));
        assert_eq!(bytes, record(moved.at.0, &commit(relocation.at.0)));
        assert_eq!((relocator.open_transactions(), relocator.missing_half_messages()), (0, 0));
        let (moved, bytes) = relocate(&mut relocator, &record(700, &commit(300)));
        assert_eq!(bytes, record(moved.at.0, &commit(0)), "its half message is not there any more");
        assert_eq!(relocator.missing_half_messages(), 1);
    }

    #[test]
    fn offsets_into_the_copied_commit_log_are_unchanged() {
        let mut relocator = Relocator::new(PhysicalOffset(1024), SEGMENT);
        relocator.keep_up_to(PhysicalOffset(3072));
        let commit = Message { prepared: 1500, sys_flag: sys_flag::TRANSACTION_COMMIT, ..Message::default() };
        let (relocation, bytes) = relocate(&mut relocator, &record(3072 + 48, &commit));
        assert_eq!((relocation.at, bytes), (PhysicalOffset(3072), record(3072, &commit)));
    }

    #[test]
    fn ipv6_hosts_shift_the_prepared_offset_field() {
        assert_eq!([0, 0x10, 0x20, 0x30].map(prepared_offset_at), [76, 88, 88, 100]);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..Default::default() })]
        /// Whatever the records: the new log is one unbroken row of valid records and blanks, and none lies behind its old place.
        #[test]
        fn the_new_log_is_contiguous_and_valid(bodies in proptest::collection::vec(0usize..900, 1..40)) {
            let mut placer = Relocator::new(PhysicalOffset(SEGMENT), SEGMENT);
            let (mut old, mut end) = (SEGMENT, SEGMENT);
            for body in bodies {
                let body = vec![b'b'; body];
                let message = Message { body: &body, ..Message::default() };
                let size = record(0, &message).len() as i64;
                if old.rem_euclid(SEGMENT) + 48 + size + 8 > SEGMENT {
                    old = old - old.rem_euclid(SEGMENT) + SEGMENT;
                }
                let (placed, bytes) = relocate(&mut placer, &record(old + 48, &message));
                prop_assert!(matches!(parse_at(&bytes, placed.at, BodyCrc::Check), RecordParseResult::Record(_)));
                prop_assert!(placed.at.0 < old + 48);
                let (left, fits) = (SEGMENT - end.rem_euclid(SEGMENT), placed.at.0.rem_euclid(SEGMENT) + size + 8);
                prop_assert!(fits <= SEGMENT, "a blank fits behind it");
                match placed.blank {
                    None => prop_assert_eq!(placed.at.0, end),
                    Some(blank) => prop_assert_eq!((blank.0, placed.at.0), (end, end + left)),
                }
                end = placed.at.0 + size;
                old += 48 + size;
            }
            prop_assert_eq!(placer.end().0, end);
        }
    }
}
