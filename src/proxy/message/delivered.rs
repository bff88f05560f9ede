//! From a broker's record to what a client gets.

use std::fmt::Write;
use std::io::Read;
use std::net::SocketAddr;

use bytes::Bytes;

use super::{Typing, is_reserved};
use crate::protocol::codes::language;
use crate::protocol::ids::Millis;
use crate::protocol::properties::{self, key};
use crate::protocol::record::RecordView;
use crate::protocol::sys_flag;
use crate::proxy::api::{DeadLetterQueue, Digest, DigestType, Encoding, Message, Resource, SystemProperties};

/// A body that is longer than this when inflated is handed on as it is stored.
const INFLATED_MAX: u64 = 16 << 20;

/// The message of `record`, which lies in `answer`, without a receipt, for a client in that language.
pub(in crate::proxy) fn delivered(record: &RecordView<'_>, answer: &Bytes, topic: Resource, language: u8) -> Message {
    let mut message = Message { topic: Some(topic), ..Message::default() };
    refill(&mut message, record, answer, language);
    message
}

/// The same in the memory of the message before it, of which only the topic stays.
pub(in crate::proxy) fn refill(message: &mut Message, record: &RecordView<'_>, answer: &Bytes, language: u8) {
    let (body, encoding) = body_of(record, answer);
    let system = message.system_properties.get_or_insert_default();
    let emptied = |text: &mut String| {
        text.clear();
        std::mem::take(text)
    };
    let checksum = system.body_digest.as_mut().map(|digest| emptied(&mut digest.checksum)).unwrap_or_default();
    *system = SystemProperties {
        body_digest: Some(digest(&body, language, checksum)),
        body_encoding: encoding.into(),
        born_timestamp: Some(record.born_timestamp.into()),
        store_timestamp: Some(record.store_timestamp.into()),
        store_host: host_text(record.store_host, emptied(&mut system.store_host)),
        queue_id: record.queue_id.0,
        queue_offset: Some(record.queue_offset.0),
        delivery_attempt: Some(record.reconsume_times.saturating_add(1)),
        message_id: emptied(&mut system.message_id),
        born_host: emptied(&mut system.born_host),
        ..SystemProperties::default()
    };
    message.user_properties.clear();
    let mut typing = Typing::default();
    for (name, value) in properties::iter(&record.properties_text()) {
        typing.see(name, value);
        take_property(system, name, value);
        if !is_reserved(name) {
            message.user_properties.insert(name.to_owned(), value.to_owned());
        }
    }
    system.message_type = typing.kind().into();
    if system.message_id.is_empty() {
        system.message_id = record.message_id();
    }
    if system.born_host.is_empty() {
        system.born_host = record.born_host.ip().to_string();
    }
    message.body = body;
}

/// The id that the producer gave a message, or else its place.
pub(in crate::proxy) fn id_of(record: &RecordView<'_>) -> String {
    record.property(key::UNIQ_KEY).map_or_else(|| record.message_id(), str::to_owned)
}

/// A CRC costs both ends far less, but each language writes it in its own way, and some clients drop what does not match.
fn digest(body: &[u8], language: u8, mut checksum: String) -> Digest {
    let (kind, _never_fails) = match language {
        language::JAVA | language::GO => (DigestType::Crc32, write!(checksum, "{:X}", crc32fast::hash(body))),
        _ => (DigestType::Md5, write!(checksum, "{:032X}", u128::from_be_bytes(md5::compute(body).0))),
    };
    Digest { r#type: kind.into(), checksum }
}

/// As `to_string`, without the machinery of format strings for the usual kind.
fn host_text(host: SocketAddr, mut text: String) -> String {
    let SocketAddr::V4(host) = host else { return host.to_string() };
    let mut digits = itoa::Buffer::new();
    for (octet, after) in host.ip().octets().into_iter().zip(['.', '.', '.', ':']) {
        text.push_str(digits.format(octet));
        text.push(after);
    }
    text + digits.format(host.port())
}

fn take_property(system: &mut SystemProperties, name: &str, value: &str) {
    let text = || value.to_owned();
    match name {
        key::UNIQ_KEY => value.clone_into(&mut system.message_id),
        key::TAGS => system.tag = Some(text()),
        key::KEYS => system.keys = value.split_terminator(key::KEY_SEPARATOR).map(str::to_owned).collect(),
        key::BORN_HOST => value.clone_into(&mut system.born_host),
        key::SHARDING_KEY => system.message_group = Some(text()),
        key::LITE_TOPIC => system.lite_topic = Some(text()),
        key::TRACE_CONTEXT => system.trace_context = Some(text()),
        key::PRIORITY => system.priority = value.parse().ok(),
        key::TIMER_DELIVER_MS => system.delivery_timestamp = value.parse().ok().map(|time| Millis(time).into()),
        key::DLQ_ORIGIN_TOPIC => system.dead_letter_queue.get_or_insert_with(DeadLetterQueue::default).topic = text(),
        key::DLQ_ORIGIN_MESSAGE_ID => {
            system.dead_letter_queue.get_or_insert_with(DeadLetterQueue::default).message_id = text()
        }
        _ => {}
    }
}

/// Remoting producers deflate long bodies with zlib, which gRPC has no word for and not all of its clients recognize.
fn body_of(record: &RecordView<'_>, answer: &Bytes) -> (Bytes, Encoding) {
    if record.sys_flag & sys_flag::COMPRESSED == 0 {
        return (answer.slice_ref(record.body), Encoding::Identity);
    }
    let mut inflated = Vec::new();
    let mut zlib = flate2::bufread::ZlibDecoder::new(record.body).take(INFLATED_MAX);
    match zlib.read_to_end(&mut inflated) {
        Ok(_) if zlib.limit() > 0 => (inflated.into(), Encoding::Identity),
        _ => (answer.slice_ref(record.body), Encoding::Gzip),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::ids::{PhysicalOffset, QueueId};
    use crate::protocol::record::{self, BodyCrc, NewRecord};

    #[test]
    fn a_crc_is_written_as_javas_client_compares_it() {
        let crc = |checksum: &str| Digest { r#type: DigestType::Crc32.into(), checksum: checksum.to_owned() };
        let digest = |body, language| digest(body, language, String::new());
        assert_eq!(digest(b"a", language::JAVA), crc("E8B7BE43"));
        assert_eq!(digest(b"c", language::JAVA), crc("6B9DF6F"), "without zeros in front");
        assert_eq!(digest(b"c", language::CPP).r#type(), DigestType::Md5);
    }

    #[test]
    fn nothing_of_a_message_stays_in_the_next() {
        let host = SocketAddr::from(([10, 0, 0, 1], 10911));
        let stored = |pairs: &[(&str, &str)], body: &[u8]| {
            let properties = properties::from_pairs(pairs.iter().copied());
            let new = NewRecord {
                topic: "T",
                queue_id: QueueId(0),
                flag: 0,
                sys_flag: 0,
                born_timestamp: Millis(1),
                born_host: host,
                store_host: host,
                reconsume_times: 0,
                prepared_transaction_offset: PhysicalOffset(0),
                body,
                properties: properties.as_bytes(),
            };
            let mut out = bytes::BytesMut::new();
            record::encode(&new, &mut out).unwrap();
            out.freeze()
        };
        let names = [key::UNIQ_KEY, key::TAGS, key::KEYS, key::BORN_HOST, key::SHARDING_KEY, key::PRIORITY, "own"];
        let mut message = Message { topic: Some("T".into()), ..Message::default() };
        for answer in [stored(&names.map(|name| (name, "7")), b"rich"), stored(&[], b"bare")] {
            let record = RecordView::parse(&answer, BodyCrc::Trust).unwrap();
            refill(&mut message, &record, &answer, language::JAVA);
            assert_eq!(message, delivered(&record, &answer, "T".into(), language::JAVA));
        }
    }
}
