//! Transaction records in Java's format (`TransactionalMessageBridge`, `EndTransactionProcessor`).
//!
//! Each check-back writes a *copy* of the half message, with the check count as a property. After too many check-backs,
//! a transaction is *given up*: its message moves to `TRANS_CHECK_MAX_TIME_TOPIC`. An *op record* marks half messages
//! as finished.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::transaction::CheckTransactionState;
use mqcontainer_protocol::ids::{PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::properties::{self, key, value};
use mqcontainer_protocol::record::{self, NewRecord, RecordView};
use mqcontainer_protocol::short_text::ShortText;
use mqcontainer_protocol::{message_id, sys_flag, topic_name};
use mqcontainer_store::{AppendError, Appended, NewMessage};

use crate::basics::context::BrokerContext;
use crate::basics::error::Error;

/// The only queue of each transaction topic (half messages, op records and given-up transactions).
pub(super) const TRANSACTION_QUEUE_ID: QueueId = QueueId(0);

/// The properties that hold a half message's destination.
const DESTINATION_KEYS: [&str; 2] = [key::REAL_TOPIC, key::REAL_QUEUE_ID];
/// The properties that distinguish a broker's copy from the half message that a producer sent. A message that has
/// either of them is a copy.
const COPY_KEYS: [&str; 2] = [key::TRANSACTION_CHECK_TIMES, key::TRANSACTION_PREPARED_QUEUE_OFFSET];
/// The properties that a broker adds to a half message. If a producer sends a message that already has them, for
/// example one that it consumed earlier, the old values are removed.
const BROKER_SET_KEYS: [&str; 5] =
    [key::TRANSACTION_ID, DESTINATION_KEYS[0], DESTINATION_KEYS[1], COPY_KEYS[0], COPY_KEYS[1]];
/// The maximum number of bytes that the check count adds to the properties of a copy: the property's name, two
/// separators and up to ten digits.
const CHECK_COUNT_BYTES_MAX: usize = key::TRANSACTION_CHECK_TIMES.len() + 12;
/// The maximum size of one half message offset in an op record: 19 digits and a comma.
const OP_ENTRY_BYTES_MAX: usize = 20;

/// A hash that identifies a transaction. It is the same for the half message, its copies and the committed message. It
/// is needed because the copies that a Java broker writes do not refer to their original.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Fingerprint(u64);

impl Fingerprint {
    /// Computes the fingerprint of a record whose real topic is `topic`.
    pub(super) fn from_record(record: &RecordView<'_>, topic: &str) -> Fingerprint {
        let id = record.property(key::UNIQ_KEY).unwrap_or_default();
        let identity = format!("{topic} {} {} {} {id}", record.born_timestamp, record.born_host, record.body_crc);
        Fingerprint((u128::from_be_bytes(md5::compute(identity).0) >> 64) as u64)
    }

    /// Returns the message key under which the op record of this transaction's rollback is indexed. The key is stored
    /// on disk, so its format must not change.
    pub(super) fn rollback_key(self) -> String {
        format!("rollback-{:016x}", self.0)
    }
}

/// The transaction properties of a message, parsed in one pass. Missing properties are empty strings.
#[derive(Default)]
pub(super) struct TransactionProperties<'m> {
    pub(super) group: &'m str,
    pub(super) id: &'m str,
    pub(crate) topic: &'m str,
    queue: &'m str,
    immunity_seconds: &'m str,
    /// Whether any of [`BROKER_SET_KEYS`] is present.
    has_broker_set_keys: bool,
}

impl<'m> TransactionProperties<'m> {
    pub(super) fn parse(properties: &'m [u8]) -> TransactionProperties<'m> {
        let mut props = TransactionProperties::default();
        for (name, value) in properties::pairs(properties) {
            props.has_broker_set_keys |= BROKER_SET_KEYS.iter().any(|broker_key| broker_key.as_bytes() == name);
            let field = match name {
                _ if name == key::PRODUCER_GROUP.as_bytes() => &mut props.group,
                _ if name == key::UNIQ_KEY.as_bytes() => &mut props.id,
                _ if name == key::REAL_TOPIC.as_bytes() => &mut props.topic,
                _ if name == key::REAL_QUEUE_ID.as_bytes() => &mut props.queue,
                _ if name == key::CHECK_IMMUNITY_TIME_IN_SECONDS.as_bytes() => &mut props.immunity_seconds,
                _ => continue,
            };
            *field = str::from_utf8(value).unwrap_or_default();
        }
        props
    }

    pub(super) fn queue(&self) -> QueueId {
        QueueId(self.queue.parse().unwrap_or(0))
    }

    /// Returns the check immunity time, if set: how long after its born time the message must not be checked.
    pub(super) fn immunity_millis(&self) -> Option<i64> {
        let seconds = value::immunity_seconds(self.immunity_seconds)?;
        (seconds >= 0).then(|| seconds.saturating_mul(1_000))
    }
}

/// The parts of a half message that are needed to end its transaction.
#[derive(Debug)]
pub(super) struct ParsedHalf {
    /// The message, addressed to its real topic and queue.
    pub(super) message: NewMessage,
    pub(super) group: ShortText,
    /// The transaction id, which is the message's `UNIQ_KEY`.
    pub(super) id: ShortText,
    pub(super) immunity_millis: Option<i64>,
}

impl ParsedHalf {
    /// Parses a half message that was read from the commit log, and readdresses it to its real topic and queue.
    /// `context` supplies this broker's address as the store host.
    pub(super) fn from_half(context: &BrokerContext, half: NewMessage) -> ParsedHalf {
        let props = TransactionProperties::parse(&half.properties);
        let (group, id, immunity_millis) = (props.group.into(), props.id.into(), props.immunity_millis());
        let (topic, queue, properties) =
            (props.topic.into(), props.queue(), edit_properties(&half.properties, &DESTINATION_KEYS, &[]));
        let message = NewMessage { topic, queue, store_host: context.store_host(), properties, ..half };
        ParsedHalf { message, group, id, immunity_millis }
    }

    /// Returns the committed message for consumers. `half_position` is the commit log offset of the half message.
    pub(super) fn into_committed(self, half_position: PhysicalOffset) -> NewMessage {
        let sys_flag = sys_flag::with_transaction(self.message.sys_flag, sys_flag::TRANSACTION_COMMIT);
        // As in Java, the committed message keeps the property `TRAN_MSG`, because clients need it to derive the
        // transaction id and the message type.
        NewMessage { sys_flag, prepared_transaction_offset: half_position, ..self.message }
    }
}

/// Builds transaction records. It holds the topic names so that they are allocated only once.
pub(super) struct RecordBuilder {
    half_topic: Arc<str>,
    op_topic: Arc<str>,
}

impl Default for RecordBuilder {
    fn default() -> RecordBuilder {
        RecordBuilder {
            half_topic: topic_name::TRANSACTION_HALF.into(),
            op_topic: topic_name::TRANSACTION_OP_HALF.into(),
        }
    }
}

impl RecordBuilder {
    /// Replaces `message` with its half message. The result holds the message to store on commit. Check-backs go to
    /// `group`, unless the message's properties name another producer group.
    pub(super) fn make_half(&self, message: &mut NewMessage, group: &str) -> Result<Box<ParsedHalf>, Error> {
        let props = TransactionProperties::parse(&message.properties);
        let group = if props.group.is_empty() { group } else { props.group };
        if group.is_empty() || group.contains(['\u{1}', '\u{2}']) {
            return Err(Error::MessageIllegal {
                reason: "a transactional message needs a producer group for check-backs".to_owned(),
            });
        }
        let mut digits = itoa::Buffer::new();
        let added = [
            (key::PRODUCER_GROUP, group),
            (key::TRANSACTION_ID, props.id),
            (key::REAL_TOPIC, &*message.topic),
            (key::REAL_QUEUE_ID, digits.format(message.queue.0)),
        ];
        // Skip the producer group if the message already has one.
        let added = &added[usize::from(!props.group.is_empty())..];
        let properties = match props.has_broker_set_keys || !message.properties.ends_with(&[properties::PAIR_SEPARATOR])
        {
            true => edit_properties(&message.properties, &BROKER_SET_KEYS, added),
            false => append_properties(&message.properties, added),
        };
        // Each check-back first writes a copy with the check count added. Reserve space for that property, or the copy
        // could be too large to store and the transaction would never be checked.
        let size = properties.len() + CHECK_COUNT_BYTES_MAX;
        if size > properties::LENGTH_MAX {
            return Err(AppendError::PropertiesTooLarge { size }.into());
        }
        let (group, id, immunity_millis) = (group.into(), props.id.into(), props.immunity_millis());
        // The committed message keeps the producer group and transaction id that the broker added, but not the
        // destination. The destination properties come last, so they can be sliced off.
        let committed_properties =
            properties.slice(..properties.len() - encoded_len(&added[added.len() - DESTINATION_KEYS.len()..]));
        let half = NewMessage {
            topic: Arc::clone(&self.half_topic),
            queue: TRANSACTION_QUEUE_ID,
            properties,
            body: message.body.clone(),
            ..*message
        };
        let message = NewMessage { properties: committed_properties, ..std::mem::replace(message, half) };
        Ok(Box::new(ParsedHalf { message, group, id, immunity_millis }))
    }

    /// Builds a copy of a half message with its check count set to `check_count`.
    pub(super) fn copy_half(&self, context: &BrokerContext, half: NewMessage, check_count: i32) -> NewMessage {
        let properties =
            edit_properties(&half.properties, &COPY_KEYS, &[(key::TRANSACTION_CHECK_TIMES, &check_count.to_string())]);
        NewMessage { topic: Arc::clone(&self.half_topic), store_host: context.store_host(), properties, ..half }
    }

    /// Builds an op record that marks these half messages as finished.
    pub(super) fn op_record(&self, context: &BrokerContext, half_offsets: &[QueueOffset]) -> NewMessage {
        let mut body = String::with_capacity(half_offsets.len() * OP_ENTRY_BYTES_MAX);
        for offset in half_offsets {
            body.extend([itoa::Buffer::new().format(offset.0), ","]);
        }
        NewMessage {
            topic: Arc::clone(&self.op_topic),
            queue: TRANSACTION_QUEUE_ID,
            flag: 0,
            sys_flag: 0,
            born: context.time.wall,
            born_host: context.store_host(),
            store_host: context.store_host(),
            reconsume_times: 0,
            prepared_transaction_offset: PhysicalOffset(0),
            // The tag `d` is Java's `TransactionalMessageUtil.REMOVE_TAG`.
            properties: Bytes::from_static(b"TAGS\x01d\x02"),
            body: body.into(),
        }
    }
}

/// Adds the message key by which a later request can find, in the key index, that the transaction was rolled back.
pub(super) fn with_rollback_key(op_record: NewMessage, fingerprint: Fingerprint) -> NewMessage {
    NewMessage {
        properties: append_properties(&op_record.properties, &[(key::KEYS, &fingerprint.rollback_key())]),
        ..op_record
    }
}

/// Returns the half message offsets in an op record's body: a single offset before RocketMQ 5.0, and a list since.
pub(super) fn parse_op_offsets(body: &[u8]) -> impl Iterator<Item = QueueOffset> {
    let list = std::str::from_utf8(body).unwrap_or_default();
    list.split(',').filter_map(|offset| offset.parse().ok().map(QueueOffset))
}

/// Returns the half message readdressed to the topic of given-up transactions, which are no longer checked.
pub(super) fn to_given_up(context: &BrokerContext, half: NewMessage) -> NewMessage {
    NewMessage { topic: topic_name::TRANSACTION_CHECK_MAX_TIME.into(), store_host: context.store_host(), ..half }
}

/// Builds the check-back request for a stored half message.
pub(super) fn check_request(context: &BrokerContext, half: &NewMessage, stored: &Appended) -> Option<Command> {
    let props = TransactionProperties::parse(&half.properties);
    let (topic, physical) = (props.topic, *stored.physical_offsets.first()?);
    let mut body = BytesMut::new();
    record::encode(&NewRecord { topic, queue_id: props.queue(), ..half.as_record() }, &mut body).ok()?;
    record::patch(&mut body, stored.queue_offset, physical, stored.store_time);
    let mut command =
        Command { code: request::CHECK_TRANSACTION_STATE, body: body.freeze().into(), ..Command::default() };
    let id = Some(props.id);
    CheckTransactionState {
        topic: Some(topic),
        tran_state_table_offset: stored.queue_offset,
        commit_log_offset: physical,
        msg_id: id,
        transaction_id: id,
        offset_msg_id: Some(&message_id::encode(half.store_host, physical)),
        broker_name: Some(&context.identity.name),
    }
    .encode(&mut command.ext);
    Some(command)
}

/// Returns whether a half message is a broker's copy of an earlier one.
pub(super) fn is_copy(half: &RecordView<'_>) -> bool {
    COPY_KEYS.iter().any(|name| half.property(name).is_some())
}

/// Returns the value of a property, or an empty string if it is missing.
pub(super) fn property<'m>(message: &'m NewMessage, name: &str) -> &'m str {
    properties::get_stored(&message.properties, name).unwrap_or_default()
}

/// Returns `original` without the `removed` properties and with those in `set` added or replaced.
fn edit_properties(original: &[u8], removed: &[&str], set: &[(&str, &str)]) -> Bytes {
    let is_dropped =
        |name: &[u8]| removed.iter().chain(set.iter().map(|(name, _)| name)).any(|dropped| dropped.as_bytes() == name);
    let mut remaining_properties = Vec::with_capacity(original.len());
    properties::pairs(original)
        .filter(|(name, _)| !is_dropped(name))
        .for_each(|(name, value)| push_pair(&mut remaining_properties, name, value));
    append_properties(&remaining_properties, set)
}

/// Appends properties to `original`, which must be empty or end with a separator.
fn append_properties(original: &[u8], added: &[(&str, &str)]) -> Bytes {
    let mut text = Vec::with_capacity(original.len() + encoded_len(added));
    text.extend_from_slice(original);
    added.iter().for_each(|(name, value)| push_pair(&mut text, name.as_bytes(), value.as_bytes()));
    text.into()
}

fn push_pair(text: &mut Vec<u8>, name: &[u8], value: &[u8]) {
    text.extend_from_slice(name);
    text.push(properties::NAME_VALUE_SEPARATOR);
    text.extend_from_slice(value);
    text.push(properties::PAIR_SEPARATOR);
}

fn encoded_len(pairs: &[(&str, &str)]) -> usize {
    pairs.iter().map(|(name, value)| name.len() + value.len() + 2).sum()
}
