//! The `startOffsetInfo`, `msgOffsetInfo` and `orderCountInfo` fields of a pop response.
//!
//! Each field is a list of `flag key value` entries separated by `;`. The flag is the `Source` (0 for the topic itself,
//! 1 or 2 for a retry topic). The key is a queue id, or `qo<queue id>%<offset>` for a single message. A checkpoint is
//! the broker's record of the messages that one pop took from one queue.

use super::{Handle, ReceiptError, Source};
use crate::headers::pop::PopResponse;
use crate::ids::{QueueId, QueueOffset};

/// Builder for the three offset fields of a pop response. Each queue must be added only once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct OffsetInfos {
    /// `startOffsetInfo`: for each queue, the queue offset at which its checkpoint starts.
    pub starts: String,
    /// `msgOffsetInfo`: for each queue, the queue offsets of the delivered messages.
    pub offsets: String,
    /// `orderCountInfo`: for an ordered pop, how often the messages were delivered before.
    pub order_counts: String,
}

impl OffsetInfos {
    /// Records that the messages at `offsets` are delivered, and that their checkpoint begins at `start`.
    pub fn add(&mut self, source: Source, queue: QueueId, start: QueueOffset, offsets: &[QueueOffset]) {
        begin_entry(&mut self.starts, source, " ", queue);
        push_number(&mut self.starts, " ", start.0);
        begin_entry(&mut self.offsets, source, " ", queue);
        for (index, offset) in offsets.iter().enumerate() {
            push_number(&mut self.offsets, if index == 0 { " " } else { "," }, offset.0);
        }
    }

    /// Records how often each message of an ordered pop was delivered before. Old clients read only one count per
    /// queue, so the smallest of the counts is also recorded for the queue.
    pub fn add_order_counts(&mut self, source: Source, queue: QueueId, counts: &[(QueueOffset, i32)]) {
        for (offset, count) in counts.iter().filter(|(_, count)| *count > 0) {
            begin_entry(&mut self.order_counts, source, " qo", queue);
            push_number(&mut self.order_counts, "%", offset.0);
            push_number(&mut self.order_counts, " ", *count);
        }
        begin_entry(&mut self.order_counts, source, " ", queue);
        push_number(&mut self.order_counts, " ", counts.iter().map(|(_, count)| *count).min().unwrap_or(0));
    }
}

/// Appends the start of an entry to `text`: the separator if needed, the flag, `key_prefix` and the queue id.
fn begin_entry(text: &mut String, source: Source, key_prefix: &str, queue: QueueId) {
    if !text.is_empty() {
        text.push(';');
    }
    text.push_str(source.flag());
    push_number(text, key_prefix, queue.0);
}

fn push_number(text: &mut String, prefix: &str, number: impl itoa::Integer) {
    text.push_str(prefix);
    text.push_str(itoa::Buffer::new().format(number));
}

/// A parsed pop response, from which a consumer builds receipt handles.
///
/// When a broker delivers a record from a retry topic, it may rewrite the record's topic to the one that the consumer
/// requested. It then puts the handle into the record's `POP_CK` property, and this type is not needed for that record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipts<'a> {
    /// The fields that all handles of the response share.
    template: Handle<'a>,
    starts: Vec<Entry<QueueOffset>>,
    offsets: Vec<Entry<Vec<QueueOffset>>>,
    order_counts: Vec<Entry<i32>>,
}

/// Identifies a queue or, with an offset, one message in it.
type Key = (Source, QueueId, Option<QueueOffset>);
type Entry<V> = (Key, V);

impl<'a> Receipts<'a> {
    /// Parses a response from the broker `broker_name`.
    ///
    /// # Errors
    /// One of the three offset fields is malformed.
    pub fn read(response: &PopResponse<'_>, broker_name: &'a str) -> Result<Receipts<'a>, ReceiptError> {
        let parse_offset = |text: &str| text.parse().ok().map(QueueOffset);
        let PopResponse { pop_time, invisible_time, revive_qid: revive_queue, .. } = *response;
        Ok(Receipts {
            template: Handle { pop_time, invisible_time, revive_queue, broker_name, ..Handle::default() },
            starts: parse_entries("startOffsetInfo", response.start_offset_info, parse_offset)?,
            offsets: parse_entries("msgOffsetInfo", response.msg_offset_info, |list| {
                list.split(',').map(parse_offset).collect()
            })?,
            order_counts: parse_entries("orderCountInfo", response.order_count_info, |count| count.parse().ok())?,
        })
    }

    /// Returns the handle of the record at `queue` and `offset`, or `None` if the response does not list its queue.
    /// `stored_topic` is the topic in the record, which may be a retry topic.
    #[must_use]
    pub fn handle(&self, stored_topic: &str, queue: QueueId, offset: QueueOffset) -> Option<Handle<'a>> {
        let source = Source::from_topic(stored_topic);
        let start = *find(&self.starts, (source, queue, None))?;
        Some(Handle { start, source, queue, offset, ..self.template })
    }

    /// Returns the offsets of the messages that were delivered from a queue.
    #[must_use]
    pub fn offsets(&self, source: Source, queue: QueueId) -> &[QueueOffset] {
        find(&self.offsets, (source, queue, None)).map_or(&[], Vec::as_slice)
    }

    /// Returns how often ordered pops have delivered the message before. A value above 0 replaces the record's
    /// `reconsumeTimes`.
    #[must_use]
    pub fn order_count(&self, handle: &Handle<'_>) -> i32 {
        let count = |offset| find(&self.order_counts, (handle.source, handle.queue, offset)).copied();
        count(Some(handle.offset)).or_else(|| count(None)).unwrap_or(0)
    }
}

fn find<V>(entries: &[Entry<V>], wanted: Key) -> Option<&V> {
    entries.iter().find(|(key, _)| *key == wanted).map(|(_, value)| value)
}

fn parse_entries<V>(
    field: &'static str,
    text: Option<&str>,
    parse_value: impl Fn(&str) -> Option<V>,
) -> Result<Vec<Entry<V>>, ReceiptError> {
    let parse_entry = |entry: &str| {
        let (flag, rest) = entry.split_once(' ')?;
        let (key, rest) = rest.split_once(' ')?;
        let (queue, offset) = match key.strip_prefix("qo").and_then(|key| key.split_once('%')) {
            Some((queue, offset)) => (queue, Some(QueueOffset(offset.parse().ok()?))),
            None => (key, None),
        };
        Some(((Source::from_flag(flag)?, QueueId(queue.parse().ok()?), offset), parse_value(rest)?))
    };
    let invalid = |entry| ReceiptError::new(field, entry, "a retry flag, a queue and numbers");
    text.unwrap_or_default()
        .split_terminator(';')
        .map(|entry| parse_entry(entry).ok_or_else(|| invalid(entry)))
        .collect()
}
