//! From a broker's record to what a client gets.

use std::collections::BTreeMap;
use std::io::Read;

use bytes::Bytes;

use super::{is_reserved, type_of};
use crate::protocol::ids::Millis;
use crate::protocol::properties::{self, key};
use crate::protocol::record::RecordView;
use crate::protocol::sys_flag;
use crate::proxy::api::{DeadLetterQueue, Digest, DigestType, Encoding, Message, Resource, SystemProperties};

/// A body that is longer than this when inflated is handed on as it is stored.
const INFLATED_MAX: u64 = 16 << 20;

/// The message of `record`, which lies in `answer`, without a receipt.
pub(in crate::proxy) fn delivered(record: &RecordView<'_>, answer: &Bytes, topic: Resource) -> Message {
    let (body, encoding) = body_of(record, answer);
    let stored = record.properties_text();
    let mut system = SystemProperties {
        message_id: id_of(record),
        // Clients disagree on how a CRC is written.
        body_digest: Some(Digest {
            r#type: DigestType::Md5.into(),
            checksum: format!("{:032X}", u128::from_be_bytes(md5::compute(&body).0)),
        }),
        body_encoding: encoding.into(),
        message_type: type_of(&stored).into(),
        born_timestamp: Some(record.born_timestamp.into()),
        store_timestamp: Some(record.store_timestamp.into()),
        store_host: record.store_host.to_string(),
        queue_id: record.queue_id.0,
        queue_offset: Some(record.queue_offset.0),
        delivery_attempt: Some(record.reconsume_times.saturating_add(1)),
        ..SystemProperties::default()
    };
    let mut user_properties = BTreeMap::new();
    for (name, value) in properties::iter(&stored) {
        take_property(&mut system, name, value);
        if !is_reserved(name) {
            user_properties.insert(name.to_owned(), value.to_owned());
        }
    }
    if system.born_host.is_empty() {
        system.born_host = record.born_host.ip().to_string();
    }
    Message { topic: Some(topic), user_properties, system_properties: Some(system), body }
}

/// The id that the producer gave a message, or else its place.
pub(in crate::proxy) fn id_of(record: &RecordView<'_>) -> String {
    record.property(key::UNIQ_KEY).map_or_else(|| record.message_id(), str::to_owned)
}

fn take_property(system: &mut SystemProperties, name: &str, value: &str) {
    let text = || value.to_owned();
    match name {
        key::TAGS => system.tag = Some(text()),
        key::KEYS => system.keys = value.split_terminator(key::KEY_SEPARATOR).map(str::to_owned).collect(),
        key::BORN_HOST => system.born_host = text(),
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
