//! The receipt handle of a popped message, sent as `extraInfo` in requests and kept in the `POP_CK` property by
//! clients. It refers to a checkpoint, which is the record in the revive topic that lists the messages of one pop.

use std::borrow::Cow;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::{ORDERED_REVIVE_QUEUE, ReceiptError};
use crate::headers::pop::ChangeInvisibleResponse;
use crate::ids::{Millis, QueueId, QueueOffset};
use crate::topic_name::{self, RETRY_PREFIX};

/// The capacity to allocate for the text of a handle, not counting the broker name. It usually suffices.
const NUMERIC_FIELDS_BYTES: usize = 80;

/// Where a popped message is stored: in the topic that was popped, or in the group's retry topic for it (Java: the
/// retry flag of `extraInfo`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Source {
    /// The topic itself.
    #[default]
    #[serde(rename = "0")]
    Topic,
    /// `%RETRY%group_topic`.
    #[serde(rename = "1")]
    RetryV1,
    /// `%RETRY%group+topic` (`enableRetryTopicV2`).
    #[serde(rename = "2")]
    RetryV2,
}

impl Source {
    /// Derives the source from the name of the topic that stores the message.
    #[must_use]
    pub fn from_topic(storage_topic: &str) -> Source {
        match topic_name::is_retry(storage_topic) {
            false => Source::Topic,
            true if storage_topic.contains('+') => Source::RetryV2,
            true => Source::RetryV1,
        }
    }

    /// Returns the topic that stores a message which `group` popped from `topic`.
    #[must_use]
    pub fn topic<'t>(self, topic: &'t str, group: &str) -> Cow<'t, str> {
        match self {
            Source::Topic => Cow::Borrowed(topic),
            Source::RetryV1 => Cow::Owned([RETRY_PREFIX, group, "_", topic].concat()),
            Source::RetryV2 => Cow::Owned([RETRY_PREFIX, group, "+", topic].concat()),
        }
    }

    /// Returns the topic that `group` pops to receive the messages in `storage_topic`. This is the inverse of
    /// `Source::topic`.
    #[must_use]
    pub fn popped_topic<'t>(storage_topic: &'t str, group: &str) -> &'t str {
        let after_group = storage_topic.strip_prefix(RETRY_PREFIX).and_then(|rest| rest.strip_prefix(group));
        after_group.and_then(|rest| rest.strip_prefix(['_', '+'])).unwrap_or(storage_topic)
    }

    /// Returns the retry flag, the digit that represents this source in a handle.
    pub(super) fn flag(self) -> &'static str {
        match self {
            Source::Topic => "0",
            Source::RetryV1 => "1",
            Source::RetryV2 => "2",
        }
    }

    pub(super) fn from_flag(flag: &str) -> Option<Source> {
        [Source::Topic, Source::RetryV1, Source::RetryV2].into_iter().find(|source| source.flag() == flag)
    }
}

/// The receipt handle of one delivery of a popped message. Its text form has the fields in this order, separated by
/// spaces.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Handle<'a> {
    /// The first queue offset that the message's checkpoint covers. It is an offset in `queue`, not in the revive
    /// topic.
    pub start: QueueOffset,
    /// The time at which the message became invisible.
    pub pop_time: Millis,
    /// How long the message stays invisible, in milliseconds.
    pub invisible_time: i64,
    /// The queue of the revive topic that has the checkpoint. An ordered pop has `ORDERED_REVIVE_QUEUE` here, which is
    /// only a marker and names no real queue.
    pub revive_queue: QueueId,
    /// Whether the message is stored in the topic itself or in a retry topic.
    pub source: Source,
    /// The broker that stores the message.
    pub broker_name: &'a str,
    /// The queue that stores the message.
    pub queue: QueueId,
    /// The queue offset of the message.
    pub offset: QueueOffset,
}

impl<'a> Handle<'a> {
    /// Parses the first eight fields and ignores any further ones, which a Proxy appends. If the eighth (the offset) is
    /// missing, the handle refers to the first message of its checkpoint.
    ///
    /// # Errors
    /// A field is missing or is not a number.
    pub fn parse(text: &'a str) -> Result<Handle<'a>, ReceiptError> {
        Handle::parse_with_rest(text).map(|(handle, _)| handle)
    }

    /// Like `parse`, but also returns an iterator over the fields that follow the offset. The iterator is `None` if the
    /// offset itself is missing.
    pub fn parse_with_rest(text: &'a str) -> Result<(Handle<'a>, Option<impl Iterator<Item = &'a str>>), ReceiptError> {
        let (mut fields, mut offset_field) = (text.split(' '), None);
        let mut parse_fields = || {
            let start = QueueOffset(fields.next()?.parse().ok()?);
            Some(Handle {
                start,
                pop_time: Millis(fields.next()?.parse().ok()?),
                invisible_time: fields.next()?.parse().ok()?,
                revive_queue: QueueId(fields.next()?.parse().ok()?),
                source: Source::from_flag(fields.next()?)?,
                broker_name: fields.next()?,
                queue: QueueId(fields.next()?.parse().ok()?),
                offset: {
                    offset_field = fields.next();
                    offset_field.map_or(Some(start), |offset| offset.parse().ok().map(QueueOffset))?
                },
            })
        };
        let expected = "start offset, pop time, invisible time, revive queue, retry flag, broker, queue and offset";
        let handle = parse_fields().ok_or_else(|| ReceiptError::new("the handle", text, expected))?;
        Ok((handle, offset_field.map(|_| fields)))
    }

    /// Returns the text form, with spare capacity for a Proxy's extra fields. It avoids `format!` for speed, because a
    /// Proxy encodes two handles for each message.
    pub fn encode(&self) -> String {
        let (mut text, mut digits) =
            (String::with_capacity(NUMERIC_FIELDS_BYTES + self.broker_name.len()), itoa::Buffer::new());
        for number in [self.start.0, self.pop_time.0, self.invisible_time, self.revive_queue.0.into()] {
            text.push_str(digits.format(number));
            text.push(' ');
        }
        text.extend([self.source.flag(), " ", self.broker_name, " ", digits.format(self.queue.0), " "]);
        text + digits.format(self.offset.0)
    }

    /// Returns whether the handle comes from an ordered pop.
    #[must_use]
    pub fn is_ordered(&self) -> bool {
        self.revive_queue == ORDERED_REVIVE_QUEUE
    }

    /// Returns when the message becomes visible again according to this handle. A later change of the invisible time
    /// is not reflected.
    #[must_use]
    pub fn visible_at(&self) -> Millis {
        self.pop_time.plus(self.invisible_time)
    }

    /// Returns the handle that replaces this one after its invisible time was changed.
    #[must_use]
    pub fn after_visibility_change(self, response: &ChangeInvisibleResponse) -> Handle<'a> {
        let ChangeInvisibleResponse { pop_time, invisible_time, revive_qid } = *response;
        Handle { start: self.offset, pop_time, invisible_time, revive_queue: revive_qid, ..self }
    }
}

impl fmt::Display for Handle<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.encode())
    }
}
