//! The JSON form of a message, which `read --json` prints and `send --from-json` reads.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use mqcontainer_admin::{Message, MessageCopy};
use mqcontainer_config::pasted_text::plain_json;
use mqcontainer_protocol::properties::key;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::json_source::JsonSource;
use crate::durations::parse_duration;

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

/// The fields of a line that are text, for which any JSON value is accepted. Only a body is required.
const TEXT_FIELDS: [&str; 6] = ["body", "delay", "id", "keys", "message_group", "tag"];

/// The fields of a line that have a fixed type.
#[derive(Default, Deserialize)]
#[serde(default, expecting = "an object")]
struct TypedFields {
    body_base64: Option<String>,
    /// Only checked to be an object. The values are text.
    #[serde(rename = "properties")]
    _properties: Option<BTreeMap<String, IgnoredAny>>,
    flag: i32,
    broker: String,
    queue: Option<i32>,
    #[serde(flatten)]
    others: BTreeMap<String, IgnoredAny>,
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
    let line = plain_json(str::from_utf8(line).map_err(|_| "it is not UTF-8")?);
    let fields: TypedFields = serde_json::from_str(&line).map_err(|error| error.to_string())?;
    let mut sources = BTreeMap::new();
    for (name, source) in JsonSource::parse(&line).map_err(|error| error.to_string())?.members() {
        if sources.insert(name.clone(), source).is_some() && TEXT_FIELDS.contains(&name.as_str()) {
            return Err(format!("duplicate field `{name}`"));
        }
    }
    let text_of = |source: JsonSource<'_>| source.text().map_err(|error| error.to_string());
    let text = |name: &str| sources.get(name).copied().map_or(Ok(None), text_of);
    let body = match (text("body")?, fields.body_base64) {
        (Some(text), None) => text.into_bytes(),
        (None, Some(encoded)) => STANDARD.decode(encoded).map_err(|error| format!("body_base64: {error}"))?,
        _ => return Err("expected either body or body_base64".to_owned()),
    };
    let mut keys = Vec::new();
    for source in sources.get("keys").into_iter().flat_map(|keys| keys.items()) {
        keys.extend(text_of(source)?);
    }
    if keys.iter().any(|name| name.contains(key::KEY_SEPARATOR)) {
        return Err("a key must not contain a space".to_owned());
    }
    let mut properties = BTreeMap::new();
    for (name, source) in sources.get("properties").into_iter().flat_map(|properties| properties.members()) {
        properties.insert(name, text_of(source)?.unwrap_or_default());
    }
    for (name, value) in [
        (key::UNIQ_KEY, text("id")?),
        (key::TAGS, text("tag")?),
        (key::KEYS, text("keys")?.map(|_| keys.join(" "))),
        (key::SHARDING_KEY, text("message_group")?),
    ] {
        properties.extend(value.map(|value| (name.to_owned(), value)));
    }
    // RocketMQ treats an empty property as a missing one.
    properties.retain(|_, value| !value.is_empty());
    let delay =
        text("delay")?.as_deref().map(parse_duration).transpose().map_err(|reason| format!("delay: {reason}"))?;
    if delay.is_some() && properties.contains_key(key::SHARDING_KEY) {
        return Err("a message cannot have both a delay and a message group".to_owned());
    }
    let ignored_delay = key::DELAYS.into_iter().find(|name| properties.contains_key(*name));
    let ignored_delay = ignored_delay.filter(|_| !fields.others.contains_key("stored_at") && delay.is_none());
    let is_known = |name: &str| TEXT_FIELDS.contains(&name) || FIELDS_OF_ORIGINAL.contains(&name);
    let unknown_fields = fields.others.into_keys().filter(|name| !is_known(name)).collect();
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
        for line in [
            "text",
            "{}",
            r#"{"body":"a","body_base64":"YQ=="}"#,
            r#"{"body_base64":"?"}"#,
            r#"{"body":null}"#,
            r#"{"body":"a","body":"b"}"#,
        ] {
            assert!(parse_line(line.as_bytes()).is_err(), "{line}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 64, ..ProptestConfig::default() })]

        #[test]
        fn a_structured_body_is_sent_as_it_was_written(text in "[\"'\\\\{}\\[\\],: a\u{a0}]*", number: u128) {
            let body = format!("{{\"z\": {}, \"a\":[{number}, 1.10]}}", json!(text));
            let line = format!("{{\"tag\":\u{a0}{}, \"body\" : {body} }}", json!(text));
            prop_assert_eq!(parse_line(line.as_bytes()).unwrap().copy.body, body);
        }

        #[test]
        fn every_body_survives_and_no_truncated_line_is_accepted(body: Vec<u8>, cut: prop::sample::Index) {
            let line = json!({ "body_base64": STANDARD.encode(&body) }).to_string();
            prop_assert_eq!(parse_line(line.as_bytes()).unwrap().copy.body, body);
            prop_assert!(parse_line(&line.as_bytes()[..cut.index(line.len())]).is_err());
        }
    }
}
