//! The records of transactions as Java has them (`TransactionalMessageBridge`, `EndTransactionProcessor`).

use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use crate::broker::engine::context::Turn;
use crate::broker::error::Error;
use crate::protocol::codes::request;
use crate::protocol::command::Command;
use crate::protocol::headers::transaction::CheckTransactionState;
use crate::protocol::ids::{PhysicalOffset, QueueId, QueueOffset};
use crate::protocol::properties::{self, key};
use crate::protocol::record::{self, NewRecord, RecordView};
use crate::protocol::short_text::ShortText;
use crate::protocol::{message_id, sys_flag, topic_name};
use crate::store::{AppendError, Appended, NewMessage};

/// The only queue of the three topics.
pub(super) const QUEUE: QueueId = QueueId(0);

/// Where a half message is to go.
const DESTINATION: [&str; 2] = [key::REAL_TOPIC, key::REAL_QUEUE_ID];
/// Either of them tells a copy from what a producer has sent.
const OF_COPIES: [&str; 2] = [key::TRANSACTION_CHECK_TIMES, key::TRANSACTION_PREPARED_QUEUE_OFFSET];
/// What a message has that was a half message before, and loses when it becomes one again.
const OF_BROKERS: [&str; 5] = [key::TRANSACTION_ID, DESTINATION[0], DESTINATION[1], OF_COPIES[0], OF_COPIES[1]];
/// Bytes that the count of checks adds to the properties of a copy, at most.
const COUNT_BYTES: usize = key::TRANSACTION_CHECK_TIMES.len() + 12;
/// Bytes with which an operation names a half message.
const NAMED_BYTES_MAX: usize = 20;

/// What all copies of a half message and the committed message have in common. Java's copies do not say whose they are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Fingerprint(u64);

impl Fingerprint {
    /// Of a record whose message is for `topic`.
    pub(super) fn of(record: &RecordView<'_>, topic: &str) -> Fingerprint {
        let id = record.property(key::UNIQ_KEY).unwrap_or_default();
        let identity = format!("{topic} {} {} {} {id}", record.born_timestamp, record.born_host, record.body_crc);
        Fingerprint((u128::from_be_bytes(md5::compute(identity).0) >> 64) as u64)
    }

    /// The key under which the index finds the transaction's rollback. It is stored, so its form must not change.
    pub(super) fn rollback_key(self) -> String {
        format!("rollback-{:016x}", self.0)
    }
}

/// What the properties of a message say of its transaction, read in one pass. What is missing is empty.
#[derive(Default)]
pub(super) struct Given<'m> {
    pub(super) group: &'m str,
    pub(super) id: &'m str,
    pub(super) topic: &'m str,
    queue: &'m str,
    immunity: &'m str,
    /// One of [`OF_BROKERS`] is there.
    was_stored: bool,
}

impl<'m> Given<'m> {
    pub(super) fn of(properties: &'m [u8]) -> Given<'m> {
        let mut given = Given::default();
        for (name, value) in properties::pairs(properties) {
            given.was_stored |= OF_BROKERS.iter().any(|own| own.as_bytes() == name);
            let field = match name {
                _ if name == key::PRODUCER_GROUP.as_bytes() => &mut given.group,
                _ if name == key::UNIQ_KEY.as_bytes() => &mut given.id,
                _ if name == key::REAL_TOPIC.as_bytes() => &mut given.topic,
                _ if name == key::REAL_QUEUE_ID.as_bytes() => &mut given.queue,
                _ if name == key::CHECK_IMMUNITY_TIME_IN_SECONDS.as_bytes() => &mut given.immunity,
                _ => continue,
            };
            *field = str::from_utf8(value).unwrap_or_default();
        }
        given
    }

    pub(super) fn queue(&self) -> QueueId {
        QueueId(self.queue.parse().unwrap_or(0))
    }

    /// How long after its birth it wants nobody to be asked, if it says so.
    pub(super) fn immunity_millis(&self) -> Option<i64> {
        let seconds: i64 = self.immunity.parse().ok()?;
        (seconds >= 0).then(|| seconds.saturating_mul(1_000))
    }
}

/// All that the end of a transaction needs of its half message.
#[derive(Debug)]
pub(super) struct Pending {
    /// In its real topic and queue.
    pub(super) message: NewMessage,
    pub(super) group: ShortText,
    pub(super) id: ShortText,
    pub(super) immunity_millis: Option<i64>,
}

impl Pending {
    /// Of one that was read from the log.
    pub(super) fn of(turn: &Turn, half: NewMessage) -> Pending {
        let given = Given::of(&half.properties);
        let (group, id, immunity_millis) = (given.group.into(), given.id.into(), given.immunity_millis());
        let (topic, queue, properties) =
            (given.topic.into(), given.queue(), edited(&half.properties, &DESTINATION, &[]));
        let message = NewMessage { topic, queue, store_host: turn.store_host(), properties, ..half };
        Pending { message, group, id, immunity_millis }
    }

    /// What consumers get of the half message that lies `at`.
    pub(super) fn committed(self, at: PhysicalOffset) -> NewMessage {
        let sys_flag = sys_flag::with_transaction(self.message.sys_flag, sys_flag::TRANSACTION_COMMIT);
        // TRAN_MSG stays, as in Java's record: clients derive the transaction id and the message type from it.
        NewMessage { sys_flag, prepared_transaction_offset: at, ..self.message }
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
    pub(super) fn make_half(&self, message: &mut NewMessage, group: &str) -> Result<Box<Pending>, Error> {
        let given = Given::of(&message.properties);
        let group = if given.group.is_empty() { group } else { given.group };
        if group.is_empty() || group.contains(['\u{1}', '\u{2}']) {
            return Err(Error::MessageIllegal { reason: "a transaction needs a producer group to ask".to_owned() });
        }
        let mut digits = itoa::Buffer::new();
        let added = [
            (key::PRODUCER_GROUP, group),
            (key::TRANSACTION_ID, given.id),
            (key::REAL_TOPIC, &*message.topic),
            (key::REAL_QUEUE_ID, digits.format(message.queue.0)),
        ];
        let added = &added[usize::from(!given.group.is_empty())..];
        let properties = match given.was_stored || !message.properties.ends_with(&[properties::PAIR_SEPARATOR]) {
            true => edited(&message.properties, &OF_BROKERS, added),
            false => extended(&message.properties, added),
        };
        // One that could not be copied would never be checked.
        let size = properties.len() + COUNT_BYTES;
        if size > properties::LENGTH_MAX {
            return Err(AppendError::PropertiesTooLarge { size }.into());
        }
        let (group, id, immunity_millis) = (group.into(), given.id.into(), given.immunity_millis());
        // The destination stands last.
        let as_sent = properties.slice(..properties.len() - bytes_of(&added[added.len() - DESTINATION.len()..]));
        let half = NewMessage {
            topic: Arc::clone(&self.halves),
            queue: QUEUE,
            properties,
            body: message.body.clone(),
            ..*message
        };
        let message = NewMessage { properties: as_sent, ..std::mem::replace(message, half) };
        Ok(Box::new(Pending { message, group, id, immunity_millis }))
    }

    /// A half message again, about which producers were asked so often.
    pub(super) fn copy(&self, turn: &Turn, half: NewMessage, checks: i32) -> NewMessage {
        let properties = edited(&half.properties, &OF_COPIES, &[(key::TRANSACTION_CHECK_TIMES, &checks.to_string())]);
        NewMessage { topic: Arc::clone(&self.halves), store_host: turn.store_host(), properties, ..half }
    }

    /// Says that these half messages are done with.
    pub(super) fn operation(&self, turn: &Turn, halves: &[QueueOffset]) -> NewMessage {
        let mut body = String::with_capacity(halves.len() * NAMED_BYTES_MAX);
        for offset in halves {
            body.extend([itoa::Buffer::new().format(offset.0), ","]);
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

/// An operation that the index finds as the rollback of a transaction.
pub(super) fn as_rollback(operation: NewMessage, fingerprint: Fingerprint) -> NewMessage {
    NewMessage { properties: extended(&operation.properties, &[(key::KEYS, &fingerprint.rollback_key())]), ..operation }
}

/// The half messages that an operation names: one before 5.0, a list since.
pub(super) fn named_by(operation: &[u8]) -> impl Iterator<Item = QueueOffset> {
    let list = std::str::from_utf8(operation).unwrap_or_default();
    list.split(',').filter_map(|offset| offset.parse().ok().map(QueueOffset))
}

/// A half message about which nobody is asked any more.
pub(super) fn given_up(turn: &Turn, half: NewMessage) -> NewMessage {
    NewMessage { topic: topic_name::TRANSACTION_CHECK_MAX_TIME.into(), store_host: turn.store_host(), ..half }
}

/// The question to a producer about a half message that was just stored.
pub(super) fn check(turn: &Turn, half: &NewMessage, stored: &Appended) -> Option<Command> {
    let given = Given::of(&half.properties);
    let (topic, physical) = (given.topic, *stored.physical.first()?);
    let mut body = BytesMut::new();
    record::encode(&NewRecord { topic, queue_id: given.queue(), ..half.as_record() }, &mut body).ok()?;
    record::patch(&mut body, stored.queue_offset, physical, stored.store_time);
    let mut command =
        Command { code: request::CHECK_TRANSACTION_STATE, body: body.freeze().into(), ..Command::default() };
    let id = Some(given.id);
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

/// A property; empty when there is none.
pub(super) fn property<'m>(message: &'m NewMessage, name: &str) -> &'m str {
    properties::get_stored(&message.properties, name).unwrap_or_default()
}

/// Properties without some and with others.
fn edited(given: &[u8], removed: &[&str], set: &[(&str, &str)]) -> Bytes {
    let goes = |name: &[u8]| removed.iter().chain(set.iter().map(|(name, _)| name)).any(|gone| gone.as_bytes() == name);
    let mut kept = Vec::with_capacity(given.len());
    properties::pairs(given)
        .filter(|(name, _)| !goes(name))
        .for_each(|(name, value)| push_pair(&mut kept, name, value));
    extended(&kept, set)
}

/// Properties that end with a separator, and others behind them.
fn extended(given: &[u8], added: &[(&str, &str)]) -> Bytes {
    let mut text = Vec::with_capacity(given.len() + bytes_of(added));
    text.extend_from_slice(given);
    added.iter().for_each(|(name, value)| push_pair(&mut text, name.as_bytes(), value.as_bytes()));
    text.into()
}

fn push_pair(text: &mut Vec<u8>, name: &[u8], value: &[u8]) {
    text.extend_from_slice(name);
    text.push(properties::NAME_VALUE_SEPARATOR);
    text.extend_from_slice(value);
    text.push(properties::PAIR_SEPARATOR);
}

fn bytes_of(pairs: &[(&str, &str)]) -> usize {
    pairs.iter().map(|(name, value)| name.len() + value.len() + 2).sum()
}
