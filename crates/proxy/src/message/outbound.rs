//! Conversion of a broker's record to the message that a gRPC client receives.

use std::collections::BTreeMap;
use std::io::Read;

use bytes::Bytes;
use mqcontainer_protocol::codes::language;
use mqcontainer_protocol::ids::Millis;
use mqcontainer_protocol::properties::{self, key};
use mqcontainer_protocol::record::RecordView;
use mqcontainer_protocol::sys_flag;

use super::{TypeDetector, is_reserved};
use crate::api::{DeadLetterQueue, Digest, DigestType, Encoding, Message, Resource, SystemProperties};

/// The maximum size of a decompressed body. A larger body is delivered as stored, still compressed.
const INFLATED_BYTES_MAX: u64 = 16 << 20;

/// The maximum size of a decompressed body for a client that keeps gRPC's default limit of 4 MiB for a response.
/// Of that limit, 128 KiB are left for the message's properties.
const DEFAULT_GRPC_BODY_BYTES_MAX: usize = (4 << 20) - (128 << 10);

/// Converts `record`, which must borrow from `response_body`, to a gRPC message without a receipt handle. The client's
/// `language` determines the type of the body digest, and up to which size a body is decompressed.
pub(crate) fn to_grpc_message(
    record: &RecordView<'_>,
    response_body: &Bytes,
    topic: Resource,
    language: u8,
) -> Message {
    let (body, encoding) = decode_body(record, response_body, language);
    let mut system = SystemProperties {
        body_digest: Some(digest(&body, language)),
        body_encoding: encoding.into(),
        born_timestamp: Some(record.born_timestamp.into()),
        store_timestamp: Some(record.store_timestamp.into()),
        store_host: record.store_host.to_string(),
        queue_id: record.queue_id.0,
        queue_offset: Some(record.queue_offset.0),
        delivery_attempt: Some(record.reconsume_times.saturating_add(1)),
        ..SystemProperties::default()
    };
    let mut user_properties = BTreeMap::new();
    let mut type_detector = TypeDetector::default();
    for (name, value) in properties::iter(&record.properties_text()) {
        type_detector.observe(name, value);
        apply_system_property(&mut system, name, value);
        if !is_reserved(name) {
            user_properties.insert(name.to_owned(), value.to_owned());
        }
    }
    system.message_type = type_detector.message_type().into();
    if system.message_id.is_empty() {
        system.message_id = record.message_id();
    }
    if system.born_host.is_empty() {
        system.born_host = record.born_host.ip().to_string();
    }
    Message { topic: Some(topic), user_properties, system_properties: Some(system), body }
}

/// Returns the id that the producer gave the message, or else the id derived from its commit log offset.
pub(crate) fn message_id(record: &RecordView<'_>) -> String {
    record.property(key::UNIQ_KEY).map_or_else(|| record.message_id(), str::to_owned)
}

/// Computes the body digest: CRC32 for Java and Go clients, MD5 for the others. A CRC is far cheaper for both sides,
/// but it cannot be sent to all clients: the languages differ in how they format it, and some clients drop messages
/// whose digest does not match.
fn digest(body: &[u8], language: u8) -> Digest {
    let (kind, checksum) = match language {
        language::JAVA | language::GO => (DigestType::Crc32, format!("{:X}", crc32fast::hash(body))),
        _ => (DigestType::Md5, format!("{:032X}", u128::from_be_bytes(md5::compute(body).0))),
    };
    Digest { r#type: kind.into(), checksum }
}

/// Copies a message property into the corresponding gRPC system property, if there is one.
fn apply_system_property(system: &mut SystemProperties, name: &str, value: &str) {
    let text = || value.to_owned();
    match name {
        key::UNIQ_KEY => system.message_id = text(),
        key::TAGS => system.tag = Some(text()),
        key::KEYS => system.keys = value.split_terminator(key::KEY_SEPARATOR).map(str::to_owned).collect(),
        key::BORN_HOST => system.born_host = text(),
        key::SHARDING_KEY => system.message_group = Some(text()),
        key::LITE_TOPIC => system.lite_topic = Some(text()),
        key::TRACE_CONTEXT => system.trace_context = Some(text()),
        key::PRIORITY => system.priority = properties::value::priority(value),
        key::TIMER_DELIVER_MS => {
            system.delivery_timestamp = properties::value::time(value).map(|time| Millis(time).into())
        }
        key::DLQ_ORIGIN_TOPIC => system.dead_letter_queue.get_or_insert_with(DeadLetterQueue::default).topic = text(),
        key::DLQ_ORIGIN_MESSAGE_ID => {
            system.dead_letter_queue.get_or_insert_with(DeadLetterQueue::default).message_id = text()
        }
        _ => {}
    }
}

/// Returns the body to deliver and its encoding. Remoting producers compress long bodies with zlib. The gRPC API has no
/// such encoding and not all of its clients detect it, so those bodies are decompressed here. A body that would then be
/// too large for the client is converted to gzip instead.
///
/// A compressed body that is not zlib, or that reaches `INFLATED_BYTES_MAX`, is delivered as stored and labelled as
/// gzip. Java's Proxy gives that label to every compressed body (`GrpcConverter`).
fn decode_body(record: &RecordView<'_>, response_body: &Bytes, language: u8) -> (Bytes, Encoding) {
    if record.sys_flag & sys_flag::COMPRESSED == 0 {
        return (response_body.slice_ref(record.body), Encoding::Identity);
    }
    let mut inflated = Vec::new();
    let mut zlib = flate2::bufread::ZlibDecoder::new(record.body).take(INFLATED_BYTES_MAX);
    if zlib.read_to_end(&mut inflated).is_err() || zlib.limit() == 0 {
        return (response_body.slice_ref(record.body), Encoding::Gzip);
    }
    if inflated.len() <= DEFAULT_GRPC_BODY_BYTES_MAX || accepts_large_responses(language) {
        return (inflated.into(), Encoding::Identity);
    }
    let trailing_bytes = zlib.get_ref().get_ref().len();
    (zlib_to_gzip(&record.body[..record.body.len() - trailing_bytes], &inflated).into(), Encoding::Gzip)
}

/// Returns whether the client library of this language raises gRPC's limit for a response. In the other languages, a
/// message above 4 MiB makes the whole receive call fail at every delivery attempt.
fn accepts_large_responses(language: u8) -> bool {
    matches!(language, language::JAVA | language::GO | language::PYTHON | language::CPP)
}

/// Converts a zlib stream, whose content is `inflated`, to gzip. Both formats wrap the same deflate data, so nothing is
/// compressed again (RFC 1950 and RFC 1952).
fn zlib_to_gzip(zlib: &[u8], inflated: &[u8]) -> Vec<u8> {
    const ZLIB_HEADER_BYTES: usize = 2;
    const ZLIB_CHECKSUM_BYTES: usize = 4;
    const GZIP_HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
    let deflate = &zlib[ZLIB_HEADER_BYTES..zlib.len() - ZLIB_CHECKSUM_BYTES];
    let (checksum, length) = (crc32fast::hash(inflated), inflated.len() as u32);
    [&GZIP_HEADER, deflate, &checksum.to_le_bytes(), &length.to_le_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crc_digest_has_the_format_of_the_java_client() {
        let crc = |checksum: &str| Digest { r#type: DigestType::Crc32.into(), checksum: checksum.to_owned() };
        assert_eq!(digest(b"a", language::JAVA), crc("E8B7BE43"));
        assert_eq!(digest(b"c", language::JAVA), crc("6B9DF6F"), "no leading zeros");
        assert_eq!(digest(b"c", language::CPP).r#type(), DigestType::Md5);
    }
}
