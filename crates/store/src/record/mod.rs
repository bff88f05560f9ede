//! Record validation for all readers of the commit log: recovery, dispatch, replication and import.
//!
//! The rules are those of Java's `CommitLog.checkMessageAndReturnSize`. In addition, PHYSICALOFFSET must equal the
//! record's position, so that stale bytes in a file are never taken for messages. The topic must be UTF-8, but the
//! content of the properties never makes a record invalid, because it comes from the client. That includes the record
//! checksum (`checksum`), which counts only where a broker is known to have written it.
//!
//! The body CRC does not cover topic and properties, so after a power loss it can match although the disk sector that
//! holds them is still all zeros. `has_zero_sector` identifies the records that could be affected. Parsing does not
//! reject such records, because only recovery knows whether power may have been lost.
//!
//! `corruption` repairs a record that is not valid.

pub mod checksum;
pub(super) mod corruption;

use std::ops::Range;

use mqcontainer_protocol::ids::{Millis, PhysicalOffset};
use mqcontainer_protocol::record::{BodyCrc, RecordError, RecordView};

/// The result of parsing the bytes at a commit log position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordParseResult<'a> {
    /// A valid record.
    Record(RecordView<'a>),
    /// The end-of-file marker. The log continues in the next file.
    Blank,
    /// The bytes end before the record does.
    Incomplete {
        /// Number of bytes needed to continue parsing.
        needed: usize,
    },
    /// Not a valid record: the log ends here or is corrupt.
    Invalid(Invalid),
}

/// The reason why bytes are not a valid record at their position.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Invalid {
    /// The bytes are malformed or fail their checksum.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// The record is well formed, but names this physical offset instead of the one at which it was read.
    #[error("the record belongs at physical offset {0}")]
    WrongPosition(PhysicalOffset),
}

/// Parses `bytes`, which were read at `position` of the log.
pub fn parse_at(bytes: &[u8], position: PhysicalOffset, crc: BodyCrc) -> RecordParseResult<'_> {
    match RecordView::parse(bytes, crc) {
        Ok(record) if record.physical_offset != position => {
            RecordParseResult::Invalid(Invalid::WrongPosition(record.physical_offset))
        }
        Ok(record) => RecordParseResult::Record(record),
        Err(RecordError::Blank { .. }) => RecordParseResult::Blank,
        Err(RecordError::NeedMore { needed, .. }) => RecordParseResult::Incomplete { needed },
        Err(error) => RecordParseResult::Invalid(error.into()),
    }
}

/// Returns the part of the log that a record occupies.
pub(crate) fn range_of(record: &RecordView<'_>) -> Range<PhysicalOffset> {
    record.physical_offset..record.physical_offset + record.bytes.len() as i64
}

/// The unit that a disk writes atomically.
const SECTOR_BYTES: usize = 512;

/// Returns whether the topic or the properties look like the result of a torn write. Each of the two is split at the
/// disk's sector boundaries, and the result is true if any piece is all zeros. That is no proof of an unwritten sector,
/// because the client may have sent the zeros.
pub(crate) fn has_zero_sector(record: &RecordView<'_>) -> bool {
    let end = record.physical_offset + i64::try_from(record.bytes.len()).unwrap_or(0);
    topic_or_properties_have_zero_sector(end, record.topic.as_bytes(), record.properties)
}

/// Performs the check of `has_zero_sector` on the topic and properties of a record that ends at `end`.
pub(super) fn topic_or_properties_have_zero_sector(end: PhysicalOffset, topic: &[u8], properties: &[u8]) -> bool {
    let end = usize::try_from(end.0).unwrap_or(0);
    let properties_at = end.saturating_sub(properties.len());
    // The two bytes between topic and properties hold the length of the properties.
    let topic_at = properties_at.saturating_sub(2 + topic.len());
    let spans_zero_sector = |position: usize, part: &[u8]| {
        let first_len = (SECTOR_BYTES - position % SECTOR_BYTES).min(part.len());
        let (first, rest) = part.split_at(first_len);
        let is_zero = |sector: &[u8]| !sector.is_empty() && sector.iter().all(|byte| *byte == 0);
        is_zero(first) || rest.chunks(SECTOR_BYTES).any(is_zero)
    };
    spans_zero_sector(topic_at, topic) || spans_zero_sector(properties_at, properties)
}

/// The STORETIMESTAMP field ends within this many bytes from the start of a record, even with an IPv6 born host.
pub(super) const BYTES_THROUGH_STORE_TIME: usize = 76;

/// Extracts STORETIMESTAMP from the first 76 bytes of a record.
pub(crate) fn store_time_of(bytes: &[u8]) -> Option<Millis> {
    // The IPv6 bit of SYSFLAG says whether the born host, which precedes the store time, has 8 or 20 bytes.
    // Byte 39 is the lowest byte of SYSFLAG, and the born host starts at byte 48.
    let is_born_host_ipv6 = bytes.get(39)? & 0x10 != 0;
    let at = if is_born_host_ipv6 { 68 } else { 56 };
    let time = i64::from_be_bytes(*bytes.get(at..)?.first_chunk()?);
    (time > 0).then_some(Millis(time))
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;
    use mqcontainer_protocol::ids::{Millis, QueueId, QueueOffset};
    use mqcontainer_protocol::record::{NewRecord, blank, encode, patch};

    const POSITION: PhysicalOffset = PhysicalOffset(400);

    fn record_with_properties(properties: &[u8]) -> BytesMut {
        let host = "127.0.0.1:10911".parse().unwrap();
        let record = NewRecord {
            topic: "TopicTest",
            queue_id: QueueId(1),
            flag: 0,
            sys_flag: 0,
            born_timestamp: Millis(1),
            born_host: host,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: PhysicalOffset(0),
            body: b"body",
            properties,
        };
        let mut bytes = BytesMut::new();
        encode(&record, &mut bytes).unwrap();
        patch(&mut bytes, QueueOffset(5), POSITION, Millis(2));
        bytes
    }

    #[test]
    fn a_record_is_valid_only_at_its_own_position() {
        let bytes = record_with_properties(b"a\x01b\x02");
        assert!(matches!(parse_at(&bytes, POSITION, BodyCrc::Check), RecordParseResult::Record(_)));
        assert_eq!(
            parse_at(&bytes, POSITION + 1, BodyCrc::Trust),
            RecordParseResult::Invalid(Invalid::WrongPosition(POSITION))
        );
        assert_eq!(
            parse_at(&bytes[..50], POSITION, BodyCrc::Check),
            RecordParseResult::Incomplete { needed: bytes.len() }
        );
        assert_eq!(parse_at(&blank(100), POSITION, BodyCrc::Check), RecordParseResult::Blank);
    }

    #[test]
    fn a_zeroed_sector_in_the_properties_is_detected_but_a_zero_byte_is_not() {
        let finds_zero_sector = |bytes: &[u8]| match parse_at(bytes, POSITION, BodyCrc::Check) {
            RecordParseResult::Record(record) => has_zero_sector(&record),
            found => panic!("a record must be valid whatever its properties contain: {found:?}"),
        };
        // The properties begin at byte 104 of the record (91 of fixed fields, 9 of topic, 4 of body), which is byte 504
        // of the log. Eight bytes are thus in one sector, and the rest in the next.
        let mut bytes = record_with_properties(b"name\x01value-and-more\x02");
        assert!(!finds_zero_sector(&bytes));
        bytes[104..112].fill(0);
        assert!(finds_zero_sector(&bytes));
        let mut bytes = record_with_properties(b"name\x01value-and-more\x02");
        bytes[112..].fill(0);
        assert!(finds_zero_sector(&bytes));
        assert!(!finds_zero_sector(&record_with_properties(b"name\x01va\x00ue\x02")));
        assert!(!finds_zero_sector(&record_with_properties(b"")));
    }
}
