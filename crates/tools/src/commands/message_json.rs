//! The JSON form of a message, which `read --json` prints and `send --from-json` reads.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use mqcontainer_admin::{Message, MessageCopy};
use mqcontainer_protocol::properties::key;
use serde::{Deserialize, Serialize};

use crate::durations::parse_duration;

/// The properties with which a producer delays a message.
const DELAY_PROPERTIES: [&str; 4] =
    [key::DELAY_TIME_LEVEL, key::TIMER_DELAY_SEC, key::TIMER_DELAY_MS, key::TIMER_DELIVER_MS];

/// The fields of a [`MessageJson`] that describe only the original, so that a copy does not use them.
const FIELDS_OF_ORIGINAL: [&str; 6] = ["born_at", "offset", "offset_id", "retries", "stored_at", "topic"];

/// A message as it is printed. It has `body` if the body is UTF-8, `body_base64` if not, and neither if the body is
/// corrupt. `offset_id` is the id that encodes the broker's address and the commit log offset (`offsetMsgId`).
#[derive(Serialize)]
pub(super) struct MessageJson<'a> {
    id: &'a str,
    offset_id: &'a str,
    topic: &'a str,
    broker: &'a str,
    queue: i32,
    offset: i64,
    born_at: i64,
    stored_at: i64,
    retries: i32,
    flag: i32,
    tag: Option<&'a str>,
    keys: Vec<&'a str>,
    properties: BTreeMap<&'a str, &'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    body: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    body_base64: Option<String>,
}

impl<'a> MessageJson<'a> {
    /// `body` is the decompressed body, or `None` if it is corrupt.
    pub fn new(message: &'a Message, body: Option<&'a [u8]>) -> MessageJson<'a> {
        let text = body.and_then(|body| str::from_utf8(body).ok());
        MessageJson {
            id: &message.id,
            offset_id: &message.offset_id,
            topic: &message.topic,
            broker: &message.broker,
            queue: message.queue,
            offset: message.offset,
            born_at: message.born_at,
            stored_at: message.stored_at,
            retries: message.retries,
            flag: message.flag(),
            tag: message.tag(),
            keys: message.keys().collect(),
            properties: message.properties().collect(),
            body: text,
            body_base64: body.filter(|_| text.is_none()).map(|body| STANDARD.encode(body)),
        }
    }
}

/// The fields of a line. Only a body is required.
#[derive(Default, Deserialize)]
#[serde(default)]
struct LineFields {
    body: Option<String>,
    body_base64: Option<String>,
    id: Option<String>,
    tag: Option<String>,
    keys: Option<Vec<String>>,
    properties: BTreeMap<String, String>,
    message_group: Option<String>,
    delay: Option<String>,
    flag: i32,
    broker: String,
    queue: Option<i32>,
    #[serde(flatten)]
    others: BTreeMap<String, serde_json::Value>,
}

/// One line of `send --from-json`.
pub(super) struct Line {
    pub copy: MessageCopy,
    /// A property that asks for a delay in vain, in a line that does not describe an already delivered message.
    pub ignored_delay: Option<&'static str>,
    /// The fields that have no meaning. They may be misspelled.
    pub unknown_fields: Vec<String>,
}

/// Parses one line. The fields `id`, `tag`, `keys` and `message_group` take precedence over the properties that they
/// repeat, so that a filter such as `jq` can change them.
pub(super) fn parse_line(line: &[u8]) -> Result<Line, String> {
    let fields: LineFields = serde_json::from_slice(line).map_err(|error| error.to_string())?;
    let body = match (fields.body, fields.body_base64) {
        (Some(text), None) => text.into_bytes(),
        (None, Some(encoded)) => STANDARD.decode(encoded).map_err(|error| format!("body_base64: {error}"))?,
        _ => return Err("expected either body or body_base64".to_owned()),
    };
    if fields.keys.iter().flatten().any(|name| name.contains(key::KEY_SEPARATOR)) {
        return Err("a key must not contain a space".to_owned());
    }
    let keys = fields.keys.map(|keys| keys.join(" "));
    let mut properties = fields.properties;
    for (name, value) in [
        (key::UNIQ_KEY, fields.id),
        (key::TAGS, fields.tag),
        (key::KEYS, keys),
        (key::SHARDING_KEY, fields.message_group),
    ] {
        properties.extend(value.map(|value| (name.to_owned(), value)));
    }
    // RocketMQ treats an empty property as a missing one.
    properties.retain(|_, value| !value.is_empty());
    let delay = fields.delay.as_deref().map(parse_duration).transpose().map_err(|reason| format!("delay: {reason}"))?;
    if delay.is_some() && properties.contains_key(key::SHARDING_KEY) {
        return Err("a message cannot have both a delay and a message group".to_owned());
    }
    let ignored_delay = DELAY_PROPERTIES.into_iter().find(|name| properties.contains_key(*name));
    let ignored_delay = ignored_delay.filter(|_| !fields.others.contains_key("stored_at") && delay.is_none());
    let unknown_fields =
        fields.others.into_keys().filter(|name| !FIELDS_OF_ORIGINAL.contains(&name.as_str())).collect();
    let source = fields.queue.map(|queue| (fields.broker, queue));
    let copy = MessageCopy { body: body.into(), properties, flag: fields.flag, source, delay, compression: None };
    Ok(Line { copy, ignored_delay, unknown_fields })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use serde_json::json;

    use super::*;

    #[test]
    fn edited_fields_replace_the_properties_that_they_repeat() {
        let line = json!({ "body": "b", "tag": "new", "keys": [], "properties": { "TAGS": "old", "KEYS": "k" } });
        let copy = parse_line(line.to_string().as_bytes()).unwrap().copy;
        assert_eq!(copy.properties, [("TAGS".to_owned(), "new".to_owned())].into());
    }

    #[test]
    fn a_line_without_exactly_one_valid_body_is_refused() {
        for line in ["text", "{}", r#"{"body":"a","body_base64":"YQ=="}"#, r#"{"body_base64":"?"}"#, r#"{"body":1}"#] {
            assert!(parse_line(line.as_bytes()).is_err(), "{line}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 64, ..ProptestConfig::default() })]

        #[test]
        fn every_body_survives_and_no_truncated_line_is_accepted(body: Vec<u8>, cut: prop::sample::Index) {
            let line = json!({ "body_base64": STANDARD.encode(&body) }).to_string();
            prop_assert_eq!(parse_line(line.as_bytes()).unwrap().copy.body, body);
            prop_assert!(parse_line(&line.as_bytes()[..cut.index(line.len())]).is_err());
        }
    }
}
