//! Bounded reads for display: a topic's newest messages, the matches of a key or id, and a single message.
//!
//! Unlike a `Reader`, these never scan a topic, and keep only the start of each body.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use mqcontainer_config::advice::Advice;
use mqcontainer_protocol::topic_name;
use serde::Serialize;

use super::client::concurrently;
use super::error::split_off_errors;
use super::reader::cursor::{Cursor, ReadContext};
use super::reader::open_cursors;
use super::trace::waiting::WaitingMessage;
use super::{AdminClient, Compression, Error, Message, MessageFilter, Partial, Position, ReadRange};

/// Maximum number of messages in a list.
const LISTED_MAX: usize = 50;

/// Maximum number of queues that are merged into a list. Each costs the read of one message.
const QUEUES_MAX: i64 = 2_048;

/// How much of a body, id, tag or list of keys is kept in a list.
const PREVIEW_BYTES_MAX: usize = 200;

/// How much of the body of a single message is kept.
const BODY_BYTES_MAX: usize = 64 << 10;

/// A message with the start of its body.
#[derive(Serialize)]
pub struct Excerpt {
    id: String,
    broker: String,
    queue: i32,
    offset: i64,
    stored_at: i64,
    tag: String,
    keys: String,
    body: BodyStart,
}

/// A single message.
#[derive(Serialize)]
pub struct Details {
    #[serde(flatten)]
    excerpt: Excerpt,
    offset_id: String,
    born_at: i64,
    retries: i32,
    /// For a dead letter, the topic from which its group received it.
    original_topic: Option<String>,
    properties: BTreeMap<String, String>,
}

/// Messages, newest first.
#[derive(Serialize)]
pub struct Listing {
    pub items: Vec<Excerpt>,
    has_older: bool,
    /// If a search has found nothing in the topic, the matches that have yet to reach it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub waiting: Vec<WaitingMessage>,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Encoding {
    Text,
    Hex,
    /// The body cannot be decompressed, and the content is the reason.
    Corrupt,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
struct BodyStart {
    encoding: Encoding,
    content: String,
    truncated: bool,
}

impl BodyStart {
    fn of(message: &Message, bytes_max: usize) -> BodyStart {
        let decompressed = Compression::from_sys_flag(message.sys_flag)
            .and_then(|format| format.map(|it| it.decompress_start(&message.stored_body, bytes_max + 1)).transpose());
        match decompressed {
            Ok(Some(body)) => BodyStart::new(&body, bytes_max),
            Ok(None) => BodyStart::new(&message.stored_body, bytes_max),
            Err(error) => BodyStart { encoding: Encoding::Corrupt, content: error.to_string(), truncated: false },
        }
    }

    fn new(body: &[u8], bytes_max: usize) -> BodyStart {
        let truncated = body.len() > bytes_max;
        let start = &body[..body.len().min(bytes_max)];
        let text = match str::from_utf8(start) {
            // The limit has cut a character in two.
            Err(error) if truncated && error.error_len().is_none() => str::from_utf8(&start[..error.valid_up_to()]),
            text => text,
        };
        if let Ok(text) = text {
            return BodyStart { encoding: Encoding::Text, content: text.to_owned(), truncated };
        }
        let digits = start.iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
        let content = digits.filter_map(|digit| char::from_digit(u32::from(digit), 16)).collect();
        BodyStart { encoding: Encoding::Hex, content, truncated }
    }
}

impl Excerpt {
    fn new(message: &Message, bytes_max: usize) -> Excerpt {
        let shorten = |text: &str| text[..text.floor_char_boundary(bytes_max)].to_owned();
        Excerpt {
            id: shorten(&message.id),
            broker: message.broker.clone(),
            queue: message.queue,
            offset: message.offset,
            stored_at: message.stored_at,
            tag: shorten(message.tag().unwrap_or_default()),
            keys: shorten(&message.keys().collect::<Vec<_>>().join(" ")),
            body: BodyStart::of(message, bytes_max),
        }
    }
}

/// A queue that is read backwards: its newest message that is not listed yet, and a cursor over the older ones.
struct QueueEnd {
    newest: Excerpt,
    older: Cursor,
}

impl QueueEnd {
    /// Returns `None` if no message is left.
    async fn read(mut cursor: Cursor) -> Result<Option<QueueEnd>, Error> {
        while cursor.next < cursor.end {
            cursor.end -= 1;
            if let Some(message) = read_one(&cursor, cursor.end).await? {
                return Ok(Some(QueueEnd { newest: Excerpt::new(&message, PREVIEW_BYTES_MAX), older: cursor }));
            }
        }
        Ok(None)
    }
}

/// Reads one offset of the queue of `cursor`. Returns `None` if the broker skips it.
async fn read_one(cursor: &Cursor, offset: i64) -> Result<Option<Message>, Error> {
    let mut single = Cursor {
        context: Arc::clone(&cursor.context),
        broker: cursor.broker.clone(),
        queue: cursor.queue,
        next: offset,
        end: offset + 1,
        buffer: VecDeque::new(),
    };
    let gap = single.fill().await?.pop();
    gap.map_or_else(|| Ok(single.buffer.pop_front()), Err)
}

impl AdminClient {
    /// Lists the newest messages in `range`. `filter` may have only a key or an id.
    #[doc(hidden)]
    pub async fn newest_messages(
        &self,
        topic: &str,
        filter: &MessageFilter,
        range: &ReadRange,
    ) -> Result<Partial<Listing>, Error> {
        let Partial { value: brokers, mut errors } = range.brokers(self, topic).await?;
        if let Some(found) = self.search_indexes(&brokers, topic, filter, range.before).await {
            let found = found.collect_errors_into(&mut errors);
            if found.may_be_truncated {
                errors.push(Error::Invalid(format!("there may be more matches; {} finds all", Advice::read(topic))));
            }
            let mut matches = found.messages.iter().rev().filter(|message| range.contains(message));
            let items: Vec<_> =
                matches.by_ref().take(LISTED_MAX).map(|it| Excerpt::new(it, PREVIEW_BYTES_MAX)).collect();
            let has_older = matches.next().is_some();
            let mut waiting = Vec::new();
            if items.is_empty() && errors.is_empty() {
                waiting = self.waiting_messages(&brokers, topic, filter).await.collect_errors_into(&mut errors);
                waiting.truncate(LISTED_MAX);
            }
            return Ok(Partial { value: Listing { items, has_older, waiting }, errors });
        }
        let mut queues = self.route(topic).await?.unwrap_or_default().queue_datas;
        queues.retain(|data| brokers.iter().any(|broker| broker.name == data.broker_name));
        if queues.iter().map(|data| i64::from(data.read_queue_nums)).sum::<i64>() > QUEUES_MAX {
            return Err(Error::Invalid(format!("topic {topic} has more than {QUEUES_MAX} queues; select a broker")));
        }
        let context = ReadContext::new(self, topic, None, MessageFilter::default());
        let cursors = open_cursors(&context, &brokers, Position::First, range, &BTreeSet::new()).await;
        let reads: Vec<_> = cursors.collect_errors_into(&mut errors).into_iter().map(QueueEnd::read).collect();
        let mut ends: Vec<QueueEnd> =
            split_off_errors(concurrently(reads).await, &mut errors).into_iter().flatten().collect();
        let mut items = Vec::new();
        while items.len() < LISTED_MAX {
            ends.sort_by(|a, b| (a.newest.stored_at, &a.newest.id).cmp(&(b.newest.stored_at, &b.newest.id)));
            let Some(QueueEnd { newest, older }) = ends.pop() else { break };
            items.push(newest);
            match QueueEnd::read(older).await {
                Ok(end) => ends.extend(end),
                Err(error) => errors.push(error),
            }
        }
        Ok(Partial { value: Listing { items, has_older: !ends.is_empty(), waiting: Vec::new() }, errors })
    }

    /// Reads the message at a queue offset.
    #[doc(hidden)]
    pub async fn message_details(&self, topic: &str, broker: &str, queue: i32, offset: i64) -> Result<Details, Error> {
        let context = ReadContext::new(self, topic, None, MessageFilter::default());
        let cursor = Cursor::open(context, self.replica_group(broker).await?.primary, queue, Position::First).await?;
        let message = if (cursor.next..cursor.end).contains(&offset) { read_one(&cursor, offset).await? } else { None };
        let message =
            message.ok_or_else(|| Error::not_found("offset", &format!("{offset} in queue {queue} of {broker}")))?;
        let group = topic.strip_prefix(topic_name::DLQ_PREFIX);
        Ok(Details {
            excerpt: Excerpt::new(&message, BODY_BYTES_MAX),
            offset_id: message.offset_id.clone(),
            born_at: message.born_at,
            retries: message.retries,
            original_topic: group.and_then(|group| message.original_topic(group)).map(str::to_owned),
            properties: message.properties().map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_is_hex_only_if_it_is_not_text() {
        let start = |encoding, content: &str, truncated| BodyStart { encoding, content: content.into(), truncated };
        assert_eq!(BodyStart::new("aé".as_bytes(), 3), start(Encoding::Text, "aé", false));
        assert_eq!(BodyStart::new("aé".as_bytes(), 2), start(Encoding::Text, "a", true));
        assert_eq!(BodyStart::new(b"a\xc3", 2), start(Encoding::Hex, "61c3", false));
        assert_eq!(BodyStart::new(b"\xff\x01z", 2), start(Encoding::Hex, "ff01", true));
    }
}
