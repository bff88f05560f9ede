//! The records in the body of a message of the trace topic (Java: `TraceDataEncoder`).
//!
//! A record is a list of text fields, of which the first names its type. Clients differ in the fields that they add at
//! the end, so the parser ignores those that it does not know.

use std::fmt::Display;

use serde::Serialize;

const FIELD_SEPARATOR: char = '\u{1}';
const RECORD_END: char = '\u{2}';

/// What Java writes for missing text. Its decoder fails if the last field of a record is empty instead.
const MISSING: &str = "null";

/// Ordinals of Java's `MessageType`.
pub mod message_type {
    /// A message that is neither transactional nor delayed.
    pub const NORMAL: i32 = 0;
    /// A transactional message before its commit.
    pub const HALF: i32 = 1;
    /// A transactional message that has been committed.
    pub const COMMIT: i32 = 2;
    /// A message that is scheduled for later delivery.
    pub const DELAYED: i32 = 3;
}

/// A client's report about one message. Text that the record lacks is empty.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TraceRecord {
    /// Milliseconds since the Unix epoch, by the writer's clock. Older clients omit it in `SubAfter`.
    pub time: Option<i64>,
    /// The broker's `regionId`.
    pub region: String,
    /// The producer or consumer group.
    pub group: String,
    /// The message's `UNIQ_KEY`.
    pub id: String,
    /// The message's keys, separated by spaces.
    pub keys: String,
    /// What happened.
    #[serde(flatten)]
    pub event: TraceEvent,
}

/// The type of a record, under Java's name, with the fields that are specific to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "type")]
#[expect(missing_docs, reason = "the fields are those of Java's TraceBean and TraceContext")]
pub enum TraceEvent {
    /// A producer has sent the message.
    Pub {
        topic: String,
        tag: String,
        store_host: String,
        body_bytes: i32,
        millis: i32,
        message_type: i32,
        offset_id: String,
        is_success: bool,
    },
    /// A consumer has received the message.
    SubBefore { request_id: String, retries: i32 },
    /// The consumer of the `SubBefore` with this request id has finished. `result` is a `ConsumeReturnType`.
    SubAfter { request_id: String, millis: i32, is_success: bool, result: i32 },
    /// A producer has reported its local transaction. `state` is a `LocalTransactionState`.
    EndTransaction {
        topic: String,
        tag: String,
        store_host: String,
        transaction_id: String,
        state: String,
        is_check_back: bool,
    },
    /// A producer has recalled a timer message.
    Recall { topic: String, is_success: bool },
}

/// A record that has an unknown type, too few fields or an invalid value. It holds the record's text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InvalidRecord<'a>(pub &'a str);

/// Parses the records of a body. An invalid record does not affect the others.
pub fn parse_all(body: &str) -> impl Iterator<Item = Result<TraceRecord, InvalidRecord<'_>>> {
    body.split(RECORD_END).filter(|text| !text.is_empty()).map(|text| parse(text).ok_or(InvalidRecord(text)))
}

fn parse(record: &str) -> Option<TraceRecord> {
    let fields: Vec<&str> = record.split(FIELD_SEPARATOR).collect();
    let text = |index: usize| fields.get(index).map(|&text| if text == MISSING { "" } else { text }.to_owned());
    let number = |index: usize| fields.get(index)?.parse::<i32>().ok();
    let flag = |index: usize| fields.get(index)?.parse::<bool>().ok();
    let time = |index: usize| fields.get(index)?.parse::<i64>().ok();
    let event = match *fields.first()? {
        "Pub" => {
            let has_offset_id = fields.len() > 13;
            TraceEvent::Pub {
                topic: text(4)?,
                tag: text(6)?,
                store_host: text(8)?,
                body_bytes: number(9)?,
                millis: number(10)?,
                message_type: number(11)?,
                offset_id: if has_offset_id { text(12)? } else { String::new() },
                is_success: flag(if has_offset_id { 13 } else { 12 })?,
            }
        }
        "SubBefore" => TraceEvent::SubBefore { request_id: text(4)?, retries: number(6)? },
        "SubAfter" => {
            let result = number(6).unwrap_or(0);
            return Some(TraceRecord {
                time: time(7),
                region: String::new(),
                group: text(8).unwrap_or_default(),
                id: text(2)?,
                keys: text(5)?,
                event: TraceEvent::SubAfter { request_id: text(1)?, millis: number(3)?, is_success: flag(4)?, result },
            });
        }
        "EndTransaction" => TraceEvent::EndTransaction {
            topic: text(4)?,
            tag: text(6)?,
            store_host: text(8)?,
            transaction_id: text(10)?,
            state: text(11)?,
            is_check_back: flag(12)?,
        },
        "Recall" => TraceEvent::Recall { topic: text(4)?, is_success: flag(6)? },
        _ => return None,
    };
    let keys = if matches!(event, TraceEvent::Recall { .. }) { String::new() } else { text(7)? };
    Some(TraceRecord { time: Some(time(1)?), region: text(2)?, group: text(3)?, id: text(5)?, keys, event })
}

impl TraceRecord {
    /// Returns the record's text, including its terminator. The format has no escaping, so a separator within a field
    /// becomes `?`.
    #[must_use]
    pub fn encode(&self) -> String {
        let TraceRecord { time, region, group, id, keys, event } = self;
        let time = &time.map(|time| time.to_string()).unwrap_or_default();
        let fields: &[&dyn Display] = match event {
            TraceEvent::Pub { topic, tag, store_host, body_bytes, millis, message_type, offset_id, is_success } => &[
                &"Pub",
                time,
                region,
                group,
                topic,
                id,
                tag,
                keys,
                store_host,
                body_bytes,
                millis,
                message_type,
                offset_id,
                is_success,
            ],
            TraceEvent::SubBefore { request_id, retries } => {
                &[&"SubBefore", time, region, group, request_id, id, retries, keys]
            }
            TraceEvent::SubAfter { request_id, millis, is_success, result } => {
                &[&"SubAfter", request_id, id, millis, is_success, keys, result, time, group]
            }
            TraceEvent::EndTransaction { topic, tag, store_host, transaction_id, state, is_check_back } => &[
                &"EndTransaction",
                time,
                region,
                group,
                topic,
                id,
                tag,
                keys,
                store_host,
                &message_type::COMMIT,
                transaction_id,
                state,
                is_check_back,
            ],
            TraceEvent::Recall { topic, is_success } => &[&"Recall", time, region, group, topic, id, is_success],
        };
        let mut record = String::new();
        for (index, field) in fields.iter().enumerate() {
            let text = field.to_string().replace([FIELD_SEPARATOR, RECORD_END], "?");
            record.push_str(if text.is_empty() { MISSING } else { &text });
            record.push(if index + 1 < fields.len() { FIELD_SEPARATOR } else { RECORD_END });
        }
        record
    }
}
