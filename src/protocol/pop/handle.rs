//! The handle of a popped message: `extraInfo` in requests, the property `POP_CK` in clients.

use std::borrow::Cow;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::{ORDERED_REVIVE_QUEUE, ReceiptError};
use crate::protocol::headers::pop::ChangeInvisibleResponse;
use crate::protocol::ids::{Millis, QueueId, QueueOffset};
use crate::protocol::topic_name::{self, RETRY_PREFIX};

/// What the numbers of a handle usually fit into.
const NUMERIC_FIELDS_BYTES: usize = 80;

/// Where a popped message is stored: in the topic that was asked for, or in the group's retry topic for it.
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
    /// What the name of the topic that holds a message says.
    #[must_use]
    pub fn from_topic(stored_in: &str) -> Source {
        match topic_name::is_retry(stored_in) {
            false => Source::Topic,
            true if stored_in.contains('+') => Source::RetryV2,
            true => Source::RetryV1,
        }
    }

    /// The topic that holds the message which `group` has popped of `topic`.
    #[must_use]
    pub fn topic<'t>(self, topic: &'t str, group: &str) -> Cow<'t, str> {
        match self {
            Source::Topic => Cow::Borrowed(topic),
            Source::RetryV1 => Cow::Owned([RETRY_PREFIX, group, "_", topic].concat()),
            Source::RetryV2 => Cow::Owned([RETRY_PREFIX, group, "+", topic].concat()),
        }
    }

    /// The other way round: the topic that `group` pops to get what is in `stored_in`.
    #[must_use]
    pub fn popped_topic<'t>(stored_in: &'t str, group: &str) -> &'t str {
        let after_group = stored_in.strip_prefix(RETRY_PREFIX).and_then(|rest| rest.strip_prefix(group));
        after_group.and_then(|rest| rest.strip_prefix(['_', '+'])).unwrap_or(stored_in)
    }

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

/// Names one delivery of one message. Its text has the fields in this order, with a blank between them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Handle<'a> {
    /// Where the checkpoint begins that has the message.
    pub start: QueueOffset,
    /// Since when it is invisible.
    pub pop_time: Millis,
    /// For how many milliseconds.
    pub invisible_time: i64,
    /// The queue of the revive topic that has the checkpoint.
    pub revive_queue: QueueId,
    /// Which topic holds the message.
    pub source: Source,
    /// On which broker.
    pub broker_name: &'a str,
    /// In which queue.
    pub queue: QueueId,
    /// And where in it.
    pub offset: QueueOffset,
}

impl<'a> Handle<'a> {
    /// Reads the first eight fields; a Proxy has more behind them. Without the eighth, it is the first message of its checkpoint.
    ///
    /// # Errors
    /// A field is missing or is no number.
    pub fn parse(text: &'a str) -> Result<Handle<'a>, ReceiptError> {
        Handle::parse_with_rest(text).map(|(handle, _)| handle)
    }

    /// The same with the fields behind the eighth; none when there is no eighth.
    pub(crate) fn parse_with_rest(
        text: &'a str,
    ) -> Result<(Handle<'a>, Option<impl Iterator<Item = &'a str>>), ReceiptError> {
        let (mut fields, mut offset_field) = (text.split(' '), None);
        let mut read = || {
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
        let handle = read().ok_or_else(|| ReceiptError::new("the handle", text, expected))?;
        Ok((handle, offset_field.map(|_| fields)))
    }

    /// As `to_string`, with room for a Proxy's fields: it writes two for each message.
    pub(crate) fn encode(&self) -> String {
        let (mut text, mut digits) =
            (String::with_capacity(NUMERIC_FIELDS_BYTES + self.broker_name.len()), itoa::Buffer::new());
        for number in [self.start.0, self.pop_time.0, self.invisible_time, self.revive_queue.0.into()] {
            text.push_str(digits.format(number));
            text.push(' ');
        }
        text.extend([self.source.flag(), " ", self.broker_name, " ", digits.format(self.queue.0), " "]);
        text + digits.format(self.offset.0)
    }

    /// Whether it is of an ordered pop.
    #[must_use]
    pub fn is_ordered(&self) -> bool {
        self.revive_queue == ORDERED_REVIVE_QUEUE
    }

    /// When the message comes again, unless its invisible time was changed.
    #[must_use]
    pub fn visible_at(&self) -> Millis {
        self.pop_time.plus(self.invisible_time)
    }

    /// The handle after a change of the invisible time.
    #[must_use]
    pub fn changed(self, response: &ChangeInvisibleResponse) -> Handle<'a> {
        let ChangeInvisibleResponse { pop_time, invisible_time, revive_qid } = *response;
        Handle { start: self.offset, pop_time, invisible_time, revive_queue: revive_qid, ..self }
    }
}

impl fmt::Display for Handle<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.encode())
    }
}
