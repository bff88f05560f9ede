//! The records of transactions as Java has them (`TransactionalMessageBridge`, `EndTransactionProcessor`).

use std::fmt::Write as _;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use crate::broker::error::Error;
use crate::broker::turn::Turn;
use crate::protocol::codes::request;
use crate::protocol::command::Command;
use crate::protocol::headers::transaction::CheckTransactionState;
use crate::protocol::ids::{PhysicalOffset, QueueId, QueueOffset};
use crate::protocol::properties::{self, key};
use crate::protocol::record::{self, NewRecord, RecordView};
use crate::protocol::{message_id, sys_flag, topic_name};
use crate::store::{AppendError, Appended, NewMessage};

/// The only queue of the three topics.
pub(super) const QUEUE: QueueId = QueueId(0);

/// Where a half message is to go.
const DESTINATION: [&str; 2] = [key::REAL_TOPIC, key::REAL_QUEUE_ID];
/// Either of them tells a copy from what a producer has sent.
const OF_COPIES: [&str; 2] = [key::TRANSACTION_CHECK_TIMES, key::TRANSACTION_PREPARED_QUEUE_OFFSET];
/// Bytes that the count of checks adds to the properties of a copy, at most.
const COUNT_BYTES: usize = key::TRANSACTION_CHECK_TIMES.len() + 12;

/// What all copies of a half message and the committed message have in common. Java's copies do not say whose they are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Fingerprint(u64);

impl Fingerprint {
    /// Of a record whose message is for `topic`.
    pub(super) fn of(record: &RecordView<'_>, topic: &str) -> Fingerprint {
        let mut hasher = DefaultHasher::new();
        (topic, record.property(key::UNIQ_KEY), record.born_timestamp, record.born_host, record.body_crc)
            .hash(&mut hasher);
        Fingerprint(hasher.finish())
    }
}

/// The names of the topics, made once.
pub(super) struct Forms {
    halves: Arc<str>,
    operations: Arc<str>,
}

impl Default for Forms {
    fn default() -> Forms {
        Forms { halves: topic_name::TRANSACTION_HALF.into(), operations: topic_name::TRANSACTION_OP_HALF.into() }
    }
}

impl Forms {
    /// Turns a message into its half message; `group` is asked about it, unless it names another one.
    pub(super) fn make_half(&self, message: &mut NewMessage, group: &str) -> Result<(), Error> {
        let group = Some(property(message, key::PRODUCER_GROUP)).filter(|named| !named.is_empty()).unwrap_or(group);
        if group.is_empty() || group.contains(['\u{1}', '\u{2}']) {
            return Err(Error::MessageIllegal { reason: "a transaction needs a producer group to ask".to_owned() });
        }
        let queue = message.queue.to_string();
        let added = [
            (key::PRODUCER_GROUP, group),
            (key::TRANSACTION_ID, property(message, key::UNIQ_KEY)),
            (key::REAL_TOPIC, &*message.topic),
            (key::REAL_QUEUE_ID, &queue),
        ];
        let properties = edited(&message.properties, &OF_COPIES, &added);
        // One that could not be copied would never be checked.
        let size = properties.len() + COUNT_BYTES;
        if size > properties::LENGTH_MAX {
            return Err(AppendError::PropertiesTooLarge { size }.into());
        }
        (message.topic, message.queue, message.properties) = (Arc::clone(&self.halves), QUEUE, properties);
        Ok(())
    }

    /// A half message again, about which producers were asked so often.
    pub(super) fn copy(&self, turn: &Turn, half: NewMessage, checks: i32) -> NewMessage {
        let properties = edited(&half.properties, &OF_COPIES, &[(key::TRANSACTION_CHECK_TIMES, &checks.to_string())]);
        NewMessage { topic: Arc::clone(&self.halves), store_host: turn.store_host(), properties, ..half }
    }

    /// Says that these half messages are done with.
    pub(super) fn operation(&self, turn: &Turn, halves: &[QueueOffset]) -> NewMessage {
        let mut body = String::new();
        for offset in halves {
            let _infallible = write!(body, "{offset},");
        }
        NewMessage {
            topic: Arc::clone(&self.operations),
            queue: QUEUE,
            flag: 0,
            sys_flag: 0,
            born: turn.time.wall,
            born_host: turn.store_host(),
            store_host: turn.store_host(),
            reconsume_times: 0,
            prepared_transaction_offset: PhysicalOffset(0),
            properties: Bytes::from_static(b"TAGS\x01d\x02"),
            body: body.into(),
        }
    }
}

/// The half messages that an operation names: one before 5.0, a list since.
pub(super) fn named_by(operation: &[u8]) -> impl Iterator<Item = QueueOffset> {
    let list = std::str::from_utf8(operation).unwrap_or_default();
    list.split(',').filter_map(|offset| offset.parse().ok().map(QueueOffset))
}

/// A half message under its real `topic`, as its producer has sent it.
pub(super) fn as_sent(turn: &Turn, half: &NewMessage, topic: Arc<str>) -> NewMessage {
    let properties = edited(&half.properties, &DESTINATION, &[]);
    NewMessage {
        topic,
        queue: real_queue(half),
        store_host: turn.store_host(),
        properties,
        body: half.body.clone(),
        ..*half
    }
}

/// What consumers get of the half message that lies `at`.
pub(super) fn committed(turn: &Turn, half: &NewMessage, topic: Arc<str>, at: PhysicalOffset) -> NewMessage {
    let sys_flag = sys_flag::with_transaction(half.sys_flag, sys_flag::TRANSACTION_COMMIT);
    NewMessage { sys_flag, prepared_transaction_offset: at, ..as_sent(turn, half, topic) }
}

/// A half message about which nobody is asked any more.
pub(super) fn given_up(turn: &Turn, half: NewMessage) -> NewMessage {
    NewMessage { topic: topic_name::TRANSACTION_CHECK_MAX_TIME.into(), store_host: turn.store_host(), ..half }
}

/// The question to a producer about a half message that was just stored.
pub(super) fn check(turn: &Turn, half: &NewMessage, stored: &Appended) -> Option<Command> {
    let (topic, physical) = (property(half, key::REAL_TOPIC), *stored.physical.first()?);
    let mut body = BytesMut::new();
    record::encode(&NewRecord { topic, queue_id: real_queue(half), ..half.as_record() }, &mut body).ok()?;
    record::patch(&mut body, stored.queue_offset, physical, stored.store_time);
    let mut command =
        Command { code: request::CHECK_TRANSACTION_STATE, body: body.freeze().into(), ..Command::default() };
    let id = Some(property(half, key::UNIQ_KEY));
    CheckTransactionState {
        topic: Some(topic),
        tran_state_table_offset: stored.queue_offset,
        commit_log_offset: physical,
        msg_id: id,
        transaction_id: id,
        offset_msg_id: Some(&message_id::encode(half.store_host, physical)),
        broker_name: Some(&turn.identity.name),
    }
    .encode(&mut command.ext);
    Some(command)
}

/// Whether a broker has made this half message of another one.
pub(super) fn is_copy(half: &RecordView<'_>) -> bool {
    OF_COPIES.iter().any(|name| half.property(name).is_some())
}

/// How long after its birth a message wants nobody to be asked, if it says so.
pub(super) fn immunity_millis(properties: &[u8]) -> Option<i64> {
    let seconds: i64 = properties::get_stored(properties, key::CHECK_IMMUNITY_TIME_IN_SECONDS)?.parse().ok()?;
    (seconds >= 0).then(|| seconds.saturating_mul(1_000))
}

/// A property; empty when there is none.
pub(super) fn property<'m>(message: &'m NewMessage, name: &str) -> &'m str {
    properties::get_stored(&message.properties, name).unwrap_or_default()
}

fn real_queue(half: &NewMessage) -> QueueId {
    QueueId(property(half, key::REAL_QUEUE_ID).parse().unwrap_or(0))
}

/// Properties without some and with others, in one pass.
fn edited(given: &[u8], removed: &[&str], set: &[(&str, &str)]) -> Bytes {
    let goes = |name: &[u8]| removed.iter().chain(set.iter().map(|(name, _)| name)).any(|gone| gone.as_bytes() == name);
    let added: usize = set.iter().map(|(name, value)| name.len() + value.len() + 2).sum();
    let mut text = Vec::with_capacity(given.len() + added);
    let kept = properties::pairs(given).filter(|(name, _)| !goes(name));
    for (name, value) in kept.chain(set.iter().map(|(name, value)| (name.as_bytes(), value.as_bytes()))) {
        for part in [name, b"\x01", value, b"\x02"] {
            text.extend_from_slice(part);
        }
    }
    text.into()
}
