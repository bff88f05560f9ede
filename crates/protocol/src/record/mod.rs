//! The stored record: one message in the format of the commit log and of pull responses.
//!
//! ```text
//!   0 total size i32   4 magic i32    8 body crc i32   12 queue id i32   16 flag i32   20 queue offset i64
//!  28 physical offset i64   36 sys flag i32   40 born timestamp i64   48 born host 8|20
//!   . store timestamp i64   store host 8|20   reconsume times i32   prepared transaction offset i64
//!   . body length i32, body | topic length u8 (V1) or i16 (V2), topic | properties length i16, properties
//! ```
//!
//! The numbers before the names are byte offsets; a dot means that the offset varies. A host is an IP address of 4 or
//! 16 bytes followed by a port as an i32. A commit log file ends with a *filler*, which Java calls a blank: the number
//! of remaining bytes as an i32, `BLANK_MAGIC`, and then unused bytes. The format follows Java's `MessageExtEncoder`,
//! `CommitLog.checkMessageAndReturnSize` and `MessageDecoder`.
//!
//! Invariants: a parsed record borrows its bytes and copies nothing; a record is valid only if its parts add up to its
//! total size. This module does no file I/O: the store decides where the log ends and what to do with a corrupt record.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use bytes::{BufMut, BytesMut};

use super::ids::{Millis, PhysicalOffset, QueueId, QueueOffset};
use super::sys_flag::{BORN_HOST_V6, STORE_HOST_V6};
use super::{message_id, properties};

/// Magic number of records whose topic length takes one byte. With `autoMessageVersionOnTopicLen` off, Java also uses
/// it for topics over 127 bytes, and then misreads their length as negative.
pub const MAGIC_V1: i32 = 0xDAA3_20A7_u32 as i32;
/// Magic of records whose topic length takes two bytes; used for topics over 127 bytes.
pub const MAGIC_V2: i32 = 0xDAA3_20AB_u32 as i32;
/// Magic of the filler at the end of a file.
pub const BLANK_MAGIC: i32 = 0xCBD4_3194_u32 as i32;
/// Size of the filler's two fields, its length and its magic number. The rest of the filler is unused.
pub const BLANK_SIZE: usize = 8;
/// Smallest record: IPv4 hosts, no body, topic or properties.
pub const RECORD_SIZE_MIN: usize = 91;
/// Size of the length and the magic number, with which both a record and the filler begin.
const HEADER_SIZE: usize = 8;

// The byte offsets of fields within a record.
const MAGIC_AT: usize = 4;
const BODY_CRC_AT: usize = 8;
const QUEUE_OFFSET_AT: usize = 20;
const PHYSICAL_OFFSET_AT: usize = 28;
const SYS_FLAG_AT: usize = 36;
const BORN_HOST_AT: usize = 48;

const TOPIC_LENGTH_V1_MAX: usize = 127;

/// The reason why bytes are not a valid record.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The record extends beyond the available bytes.
    #[error("the record needs {needed} bytes, but only {available} are available")]
    NeedMore {
        /// The record's size, or the header's size (8) if even the header is incomplete.
        needed: usize,
        /// The number of bytes available.
        available: usize,
    },
    /// The bytes are the filler at the end of a file.
    #[error("end of the file, {remaining} bytes remain in it")]
    Blank {
        /// Bytes from the filler's start to the file's end.
        remaining: i32,
    },
    /// The magic number is that of neither a record nor the end-of-file filler.
    #[error("magic {magic:#010X} is not that of a record")]
    BadMagic {
        /// The magic number found; 0 where nothing has been written.
        magic: i32,
    },
    /// The parts do not add up to the total size.
    #[error("total size {stated}, but the parts need {needed}")]
    LengthMismatch {
        /// The total size as stored.
        stated: i32,
        /// The sum of the sizes of the parts that could be read.
        needed: i64,
    },
    /// The body does not match its CRC.
    #[error("body crc {stored:#010X}, but the body has {computed:#010X}")]
    BadCrc {
        /// The CRC stored in the record.
        stored: u32,
        /// The CRC computed from the body.
        computed: u32,
    },
    /// A port is above 65535 or the topic is not UTF-8. No broker writes such a record.
    #[error("{field} of the record is malformed")]
    Malformed {
        /// The name of the malformed field.
        field: &'static str,
    },
}

/// Whether [`RecordView::parse`] compares the body with its CRC. The check is needed for records that were just
/// received or recovered, but not for later reads from the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyCrc {
    /// Verify the CRC. As in Java, an empty body is not verified.
    Check,
    /// Skip the comparison and trust the store.
    Trust,
}

/// The first eight bytes of a record: enough to walk from one to the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordHeader {
    /// Bytes of the whole record, at least [`RECORD_SIZE_MIN`]. Not checked against any upper limit.
    pub total_size: usize,
    /// [`MAGIC_V1`] or [`MAGIC_V2`].
    pub magic: i32,
}

impl RecordHeader {
    /// Parses the record's size and magic number.
    ///
    /// # Errors
    /// There are fewer than eight bytes, the bytes are the end-of-file filler, the magic number is unknown, or the size
    /// is below the minimum.
    pub fn parse(bytes: &[u8]) -> Result<RecordHeader, RecordError> {
        let header_bytes = bytes
            .first_chunk::<HEADER_SIZE>()
            .ok_or(RecordError::NeedMore { needed: HEADER_SIZE, available: bytes.len() })?;
        let [a, b, c, d, magic @ ..] = *header_bytes;
        let declared_size = i32::from_be_bytes([a, b, c, d]);
        let magic = i32::from_be_bytes(magic);
        match magic {
            MAGIC_V1 | MAGIC_V2 => {}
            BLANK_MAGIC => return Err(RecordError::Blank { remaining: declared_size }),
            magic => return Err(RecordError::BadMagic { magic }),
        }
        match usize::try_from(declared_size) {
            Ok(total_size) if total_size >= RECORD_SIZE_MIN => Ok(RecordHeader { total_size, magic }),
            _ => Err(RecordError::LengthMismatch { stated: declared_size, needed: RECORD_SIZE_MIN as i64 }),
        }
    }
}

/// A partly parsed record. Its parts are known to add up to its total size, so a reader can safely skip to the next
/// record. It is unrelated to a remoting frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordFrame<'a> {
    /// The commit log offset stored in the record.
    pub physical_offset: PhysicalOffset,
    /// The message's system flag bits, defined in `protocol::sys_flag`.
    pub sys_flag: i32,
    /// The stored CRC of the body, which has not been verified.
    pub body_crc: u32,
    /// The body as sent, maybe compressed.
    pub body: &'a [u8],
}

impl<'a> RecordFrame<'a> {
    /// Returns the byte positions of the topic length and properties length fields, or an empty list if the preceding
    /// lengths point outside `record`.
    #[must_use]
    pub fn length_field_offsets(record: &[u8]) -> Vec<usize> {
        let i32_at = |at: usize| record.get(at..)?.first_chunk().copied().map(i32::from_be_bytes);
        let Some(sys_flag) = i32_at(SYS_FLAG_AT) else { return Vec::new() };
        let ipv6_hosts = usize::from(sys_flag & BORN_HOST_V6 != 0) + usize::from(sys_flag & STORE_HOST_V6 != 0);
        // With IPv4 hosts, the body starts at `RECORD_SIZE_MIN` minus the 3 bytes of the topic and properties lengths,
        // which follow the body. Each IPv6 host moves the start by 12 bytes.
        let body_at = RECORD_SIZE_MIN - 3 + 12 * ipv6_hosts;
        let body_len = i32_at(body_at - 4).and_then(|len| usize::try_from(len).ok()).unwrap_or(usize::MAX);
        let topic_length_at = body_at.saturating_add(body_len);
        let Some([high, low]) = record.get(topic_length_at..).and_then(<[u8]>::first_chunk).copied() else {
            return Vec::new();
        };
        let is_v1 = i32_at(MAGIC_AT) == Some(MAGIC_V1);
        let topic_size = if is_v1 { 1 + usize::from(high) } else { 2 + usize::from(u16::from_be_bytes([high, low])) };
        vec![topic_length_at, topic_length_at + topic_size]
    }

    /// Parses `record`, or returns `None` unless it is exactly one well-formed record.
    #[must_use]
    pub fn parse(record: &'a [u8]) -> Option<RecordFrame<'a>> {
        let i32_at = |at: usize| record.get(at..)?.first_chunk().copied().map(i32::from_be_bytes);
        let header = RecordHeader::parse(record).ok().filter(|header| header.total_size == record.len())?;
        let sys_flag = i32_at(SYS_FLAG_AT)?;
        let ipv6_hosts = usize::from(sys_flag & BORN_HOST_V6 != 0) + usize::from(sys_flag & STORE_HOST_V6 != 0);
        // `length_field_offsets` above explains this formula.
        let body_at = RECORD_SIZE_MIN - 3 + 12 * ipv6_hosts;
        // Clients reject a port above 65535, so the upper two bytes of both four-byte ports must be zero. The born
        // host's port directly precedes the store timestamp, and the store host's port starts 20 bytes before the body.
        let store_time_at = store_timestamp_at(record);
        let has_valid_ports = record.get(store_time_at - 4..store_time_at - 2)? == [0; 2]
            && record.get(body_at - 20..body_at - 18)? == [0; 2];
        let body_end = body_at.checked_add(usize::try_from(i32_at(body_at - 4)?).ok()?)?;
        let rest = record.get(body_end..)?;
        let topic_size = match header.magic {
            MAGIC_V1 => 1 + usize::from(*rest.first()?),
            _ => 2 + usize::from(u16::from_be_bytes(*rest.first_chunk()?)),
        };
        let properties_len = usize::from(u16::from_be_bytes(*rest.get(topic_size..)?.first_chunk()?));
        let physical_offset = i64::from_be_bytes(*record.get(PHYSICAL_OFFSET_AT..)?.first_chunk()?);
        (has_valid_ports && rest.len() == topic_size + 2 + properties_len).then_some(RecordFrame {
            physical_offset: PhysicalOffset(physical_offset),
            sys_flag,
            body_crc: i32_at(BODY_CRC_AT)?.cast_unsigned(),
            body: &record[body_at..body_end],
        })
    }
}

/// A fully parsed record. Its topic, body and properties borrow from the parsed bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordView<'a> {
    /// The whole record.
    pub bytes: &'a [u8],
    /// [`MAGIC_V1`] or [`MAGIC_V2`].
    pub magic: i32,
    /// CRC-32 of the body & 0x7FFFFFFF; 0 without a body.
    pub body_crc: u32,
    /// The queue id.
    pub queue_id: QueueId,
    /// An application-defined flag, which the broker does not interpret.
    pub flag: i32,
    /// The queue offset; 0 if `sys_flag` marks the message as a prepared or rolled back transaction.
    pub queue_offset: QueueOffset,
    /// The commit log offset stored in the record.
    pub physical_offset: PhysicalOffset,
    /// The message's system flag bits, defined in `protocol::sys_flag`.
    pub sys_flag: i32,
    /// When the client made the message.
    pub born_timestamp: Millis,
    /// The client's address.
    pub born_host: SocketAddr,
    /// When the message was appended.
    pub store_timestamp: Millis,
    /// The broker's address.
    pub store_host: SocketAddr,
    /// The number of consumption retries so far.
    pub reconsume_times: i32,
    /// For a committed transaction, the commit log offset of its half message. It is 0 in an ordinary message. The
    /// broker also uses the field to link a timer or delayed message to its original record.
    pub prepared_transaction_offset: PhysicalOffset,
    /// The body as sent, maybe compressed.
    pub body: &'a [u8],
    /// Topic.
    pub topic: &'a str,
    /// The encoded properties (see `protocol::properties`).
    pub properties: &'a [u8],
}

impl<'a> RecordView<'a> {
    /// Parses the record at the start of `bytes` and ignores any bytes after it.
    ///
    /// # Errors
    /// [`RecordError`] if the bytes do not start with a valid record.
    pub fn parse(bytes: &'a [u8], body_crc: BodyCrc) -> Result<RecordView<'a>, RecordError> {
        let header = RecordHeader::parse(bytes)?;
        let bytes = bytes
            .get(..header.total_size)
            .ok_or(RecordError::NeedMore { needed: header.total_size, available: bytes.len() })?;
        let mut reader = Reader { record: bytes, at: HEADER_SIZE };
        let stored_crc = u32::from_be_bytes(reader.read_array()?);
        let queue_id = QueueId(i32::from_be_bytes(reader.read_array()?));
        let flag = i32::from_be_bytes(reader.read_array()?);
        let queue_offset = QueueOffset(i64::from_be_bytes(reader.read_array()?));
        let physical_offset = PhysicalOffset(i64::from_be_bytes(reader.read_array()?));
        let sys_flag = i32::from_be_bytes(reader.read_array()?);
        let born_timestamp = Millis(i64::from_be_bytes(reader.read_array()?));
        let born_host = reader.read_host("born host", sys_flag & BORN_HOST_V6 != 0)?;
        let store_timestamp = Millis(i64::from_be_bytes(reader.read_array()?));
        let store_host = reader.read_host("store host", sys_flag & STORE_HOST_V6 != 0)?;
        let reconsume_times = i32::from_be_bytes(reader.read_array()?);
        let prepared_transaction_offset = PhysicalOffset(i64::from_be_bytes(reader.read_array()?));
        let body_length = i32::from_be_bytes(reader.read_array()?);
        let body = reader.take(i64::from(body_length))?;
        let topic_length = match header.magic {
            MAGIC_V1 => i64::from(u8::from_be_bytes(reader.read_array()?)),
            _ => i64::from(i16::from_be_bytes(reader.read_array()?)),
        };
        let topic =
            std::str::from_utf8(reader.take(topic_length)?).map_err(|_| RecordError::Malformed { field: "topic" })?;
        let properties_length = i16::from_be_bytes(reader.read_array()?);
        let properties = reader.take(i64::from(properties_length))?;
        if reader.at != bytes.len() {
            return Err(reader.length_mismatch(0));
        }
        if body_crc == BodyCrc::Check && !body.is_empty() {
            check_crc(stored_crc, body)?;
        }
        Ok(RecordView {
            bytes,
            magic: header.magic,
            body_crc: stored_crc,
            queue_id,
            flag,
            queue_offset,
            physical_offset,
            sys_flag,
            born_timestamp,
            born_host,
            store_timestamp,
            store_host,
            reconsume_times,
            prepared_transaction_offset,
            body,
            topic,
            properties,
        })
    }

    /// The value of a property.
    #[must_use]
    pub fn property(&self, name: &str) -> Option<&'a str> {
        properties::get_stored(self.properties, name)
    }

    /// Returns the properties as text. As in Java, invalid UTF-8 becomes U+FFFD.
    #[must_use]
    pub fn properties_text(&self) -> std::borrow::Cow<'a, str> {
        // Try strict UTF-8 validation first, because it is many times faster than the lossy conversion.
        str::from_utf8(self.properties).map_or_else(|_| String::from_utf8_lossy(self.properties), Into::into)
    }

    /// Returns the `offsetMsgId`, which encodes the broker's address and the commit log offset.
    #[must_use]
    pub fn message_id(&self) -> String {
        message_id::encode(self.store_host, self.physical_offset)
    }

    /// Returns the message as a new record, so that it can be stored again for a retry, a delayed delivery or a
    /// committed transaction.
    #[must_use]
    pub fn to_new(&self) -> NewRecord<'a> {
        NewRecord {
            topic: self.topic,
            queue_id: self.queue_id,
            flag: self.flag,
            sys_flag: self.sys_flag,
            born_timestamp: self.born_timestamp,
            born_host: self.born_host,
            store_host: self.store_host,
            reconsume_times: self.reconsume_times,
            prepared_transaction_offset: self.prepared_transaction_offset,
            body: self.body,
            properties: self.properties,
        }
    }
}

/// Computes the CRC stored with a body. As in Java, it is the lower 31 bits of the CRC-32.
#[must_use]
pub fn body_crc(body: &[u8]) -> u32 {
    crc32fast::hash(body) & 0x7FFF_FFFF
}

fn check_crc(stored: u32, body: &[u8]) -> Result<(), RecordError> {
    let computed = body_crc(body);
    if computed == stored { Ok(()) } else { Err(RecordError::BadCrc { stored, computed }) }
}

/// Iterates over the consecutive records in a pull or query response. Iteration ends after an error.
pub fn records(mut bytes: &[u8], body_crc: BodyCrc) -> impl Iterator<Item = Result<RecordView<'_>, RecordError>> {
    std::iter::from_fn(move || {
        if bytes.is_empty() {
            return None;
        }
        let record = RecordView::parse(bytes, body_crc);
        bytes = match &record {
            Ok(view) => &bytes[view.bytes.len()..],
            Err(_) => &[],
        };
        Some(record)
    })
}

struct Reader<'a> {
    record: &'a [u8],
    at: usize,
}

impl<'a> Reader<'a> {
    fn read_array<const N: usize>(&mut self) -> Result<[u8; N], RecordError> {
        let value = self.record.get(self.at..).and_then(<[u8]>::first_chunk);
        let value = *value.ok_or_else(|| self.length_mismatch(N as i64))?;
        self.at += N;
        Ok(value)
    }

    fn take(&mut self, length: i64) -> Result<&'a [u8], RecordError> {
        let end = usize::try_from(length).ok().and_then(|length| self.at.checked_add(length));
        let part = end.and_then(|end| self.record.get(self.at..end));
        let part = part.ok_or_else(|| self.length_mismatch(length))?;
        self.at += part.len();
        Ok(part)
    }

    fn read_host(&mut self, field: &'static str, is_ipv6: bool) -> Result<SocketAddr, RecordError> {
        let ip: IpAddr = if is_ipv6 {
            Ipv6Addr::from(self.read_array::<16>()?).into()
        } else {
            Ipv4Addr::from(self.read_array::<4>()?).into()
        };
        let port = u16::try_from(u32::from_be_bytes(self.read_array()?));
        let port = port.map_err(|_| RecordError::Malformed { field })?;
        Ok(SocketAddr::new(ip, port))
    }

    /// Returns the error for a record whose parts need `extra_bytes` more than the bytes read so far.
    fn length_mismatch(&self, extra_bytes: i64) -> RecordError {
        RecordError::LengthMismatch {
            stated: i32::try_from(self.record.len()).unwrap_or(i32::MAX),
            needed: (self.at as i64).saturating_add(extra_bytes),
        }
    }
}

/// The contents of a record before the commit log assigns its offsets and store time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NewRecord<'a> {
    /// Topic.
    pub topic: &'a str,
    /// The queue id.
    pub queue_id: QueueId,
    /// An application-defined flag, which the broker does not interpret.
    pub flag: i32,
    /// The message's system flag bits. Encoding sets the two IPv6 bits according to `born_host` and `store_host`.
    pub sys_flag: i32,
    /// When the client made the message.
    pub born_timestamp: Millis,
    /// The client's address.
    pub born_host: SocketAddr,
    /// The broker's own address, as clients know it.
    pub store_host: SocketAddr,
    /// The number of consumption retries so far.
    pub reconsume_times: i32,
    /// For a committed transaction, the commit log offset of its half message. It is 0 in an ordinary message. The
    /// broker also uses the field to link a timer or delayed message to its original record.
    pub prepared_transaction_offset: PhysicalOffset,
    /// Body.
    pub body: &'a [u8],
    /// Properties as they will be stored.
    pub properties: &'a [u8],
}

/// The reason why a message cannot be encoded. Java responds with MESSAGE_ILLEGAL or PROPERTIES_SIZE_EXCEEDED (both
/// code 13).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EncodeError {
    /// The properties do not fit in their i16 length.
    #[error("{length} bytes of properties, at most {} are allowed", properties::LENGTH_MAX)]
    PropertiesTooLong {
        /// Bytes of the properties.
        length: usize,
    },
    /// The topic does not fit in its i16 length.
    #[error("a topic of {length} bytes, at most {} are allowed", i16::MAX)]
    TopicTooLong {
        /// Bytes of the topic.
        length: usize,
    },
    /// The record does not fit in its i32 size.
    #[error("a record of {size} bytes is too large")]
    RecordTooLong {
        /// Bytes of the record.
        size: usize,
    },
}

pub(super) fn properties_length(properties: &[u8]) -> Result<i16, EncodeError> {
    i16::try_from(properties.len()).map_err(|_| EncodeError::PropertiesTooLong { length: properties.len() })
}

/// Returns the number of bytes that [`encode`] writes for the record.
#[must_use]
pub fn size_of(record: &NewRecord<'_>) -> usize {
    let ipv6_extra = |host: &SocketAddr| if host.is_ipv6() { 12 } else { 0 };
    let extra_length_byte = usize::from(record.topic.len() > TOPIC_LENGTH_V1_MAX);
    let variable_bytes = record.body.len() + record.topic.len() + record.properties.len();
    RECORD_SIZE_MIN
        + ipv6_extra(&record.born_host)
        + ipv6_extra(&record.store_host)
        + extra_length_byte
        + variable_bytes
}

/// Appends the encoded record to `out` and returns its size. The queue offset, commit log offset and store timestamp
/// are left at 0; [`patch`] fills them in when the record is appended to the commit log.
///
/// # Errors
/// A length does not fit in its field; nothing is appended.
pub fn encode(record: &NewRecord<'_>, out: &mut BytesMut) -> Result<usize, EncodeError> {
    encode_with_crc(record, body_crc(record.body), out)
}

/// Like `encode`, for callers that have already computed [`body_crc`].
pub fn encode_with_crc(record: &NewRecord<'_>, crc: u32, out: &mut BytesMut) -> Result<usize, EncodeError> {
    let properties_length = properties_length(record.properties)?;
    let topic_length =
        i16::try_from(record.topic.len()).map_err(|_| EncodeError::TopicTooLong { length: record.topic.len() })?;
    let size = size_of(record);
    let total_size = i32::try_from(size).map_err(|_| EncodeError::RecordTooLong { size })?;
    let is_v2 = record.topic.len() > TOPIC_LENGTH_V1_MAX;
    out.reserve(size);
    out.put_i32(total_size);
    out.put_i32(if is_v2 { MAGIC_V2 } else { MAGIC_V1 });
    out.put_u32(crc);
    out.put_i32(record.queue_id.0);
    out.put_i32(record.flag);
    // Placeholders for the queue offset and the commit log offset.
    out.put_slice(&[0; SYS_FLAG_AT - QUEUE_OFFSET_AT]);
    out.put_i32(sys_flag_with_host_bits(record));
    out.put_i64(record.born_timestamp.0);
    put_host(&record.born_host, out);
    // Placeholder for the store timestamp.
    out.put_i64(0);
    put_host(&record.store_host, out);
    out.put_i32(record.reconsume_times);
    out.put_i64(record.prepared_transaction_offset.0);
    out.put_i32(record.body.len() as i32);
    out.put_slice(record.body);
    if is_v2 {
        out.put_i16(topic_length);
    } else {
        out.put_u8(topic_length as u8);
    }
    out.put_slice(record.topic.as_bytes());
    out.put_i16(properties_length);
    out.put_slice(record.properties);
    Ok(size)
}

fn sys_flag_with_host_bits(record: &NewRecord<'_>) -> i32 {
    let bit = |host: &SocketAddr, bit| if host.is_ipv6() { bit } else { 0 };
    record.sys_flag & !(BORN_HOST_V6 | STORE_HOST_V6)
        | bit(&record.born_host, BORN_HOST_V6)
        | bit(&record.store_host, STORE_HOST_V6)
}

fn put_host(host: &SocketAddr, out: &mut BytesMut) {
    match host.ip() {
        IpAddr::V4(ip) => out.put_slice(&ip.octets()),
        IpAddr::V6(ip) => out.put_slice(&ip.octets()),
    }
    out.put_u32(u32::from(host.port()));
}

/// Writes the offsets and the store time into the encoded record at the start of `record`.
///
/// `record` must start with a record that [`encode`] wrote. Panics if it is shorter than `RECORD_SIZE_MIN`.
pub fn patch(record: &mut [u8], queue_offset: QueueOffset, physical_offset: PhysicalOffset, store_timestamp: Millis) {
    assert!(record.len() >= RECORD_SIZE_MIN, "a record of {} bytes", record.len());
    let store_timestamp_at = store_timestamp_at(record);
    let mut put = |at: usize, value: i64| record[at..at + 8].copy_from_slice(&value.to_be_bytes());
    put(QUEUE_OFFSET_AT, queue_offset.0);
    put(PHYSICAL_OFFSET_AT, physical_offset.0);
    put(store_timestamp_at, store_timestamp.0);
}

fn store_timestamp_at(record: &[u8]) -> usize {
    // The IPv6 bit of the born host lies in the lowest byte of the sys flag.
    let is_ipv6 = i32::from(record[SYS_FLAG_AT + 3]) & BORN_HOST_V6 != 0;
    BORN_HOST_AT + if is_ipv6 { 20 } else { 8 }
}

/// Returns the filler that ends a commit log file. `remaining` is the number of bytes left in the file, including the
/// filler.
#[must_use]
pub fn blank(remaining: i32) -> [u8; BLANK_SIZE] {
    let mut bytes = [0; BLANK_SIZE];
    bytes[..4].copy_from_slice(&remaining.to_be_bytes());
    bytes[4..].copy_from_slice(&BLANK_MAGIC.to_be_bytes());
    bytes
}

#[cfg(test)]
mod tests;
