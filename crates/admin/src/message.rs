//! Messages that were read from a broker, and filters that select them.

use bytes::Bytes;
use mqcontainer_protocol::properties::{self, key};
use mqcontainer_protocol::record::{self, BodyCrc};
use mqcontainer_protocol::{filter, sql92};

use super::client::malformed_response_error;
use super::{Broker, Compression, DECOMPRESSED_BYTES_MAX, Error};

/// A stored message.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Message {
    /// The id that the producer assigned (`UNIQ_KEY`), or else the same as `offset_id`.
    pub id: String,
    /// The id that encodes the broker's address and the commit log offset (`offsetMsgId`).
    pub offset_id: String,
    /// The topic in which the message is stored.
    pub topic: String,
    /// The broker name.
    pub broker: String,
    /// The queue id.
    pub queue: i32,
    /// The queue offset.
    pub offset: i64,
    /// When the producer created the message, in milliseconds since the Unix epoch.
    pub born_at: i64,
    /// When the broker stored it, in milliseconds since the Unix epoch.
    pub stored_at: i64,
    /// The number of times that the message has been redelivered (`reconsumeTimes`).
    pub retries: i32,
    pub(super) commit_log_offset: i64,
    pub(super) flag: i32,
    pub(super) sys_flag: i32,
    pub(super) properties: String,
    /// The body as the broker stores it, which may be compressed.
    pub(super) stored_body: Bytes,
}

impl Message {
    /// Decodes the records in the body of a response.
    pub(super) fn decode_all(broker: &Broker, records: &Bytes) -> Result<Vec<Message>, Error> {
        let messages = record::records(records, BodyCrc::Trust).map(|record| {
            let record = record.map_err(|error| malformed_response_error(broker, error))?;
            let offset_id = record.message_id();
            Ok(Message {
                id: record.property(key::UNIQ_KEY).unwrap_or(&offset_id).to_owned(),
                offset_id,
                topic: record.topic.to_owned(),
                broker: broker.name.clone(),
                queue: record.queue_id.0,
                offset: record.queue_offset.0,
                born_at: record.born_timestamp.0,
                stored_at: record.store_timestamp.0,
                retries: record.reconsume_times,
                commit_log_offset: record.physical_offset.0,
                flag: record.flag,
                sys_flag: record.sys_flag,
                properties: record.properties_text().into_owned(),
                stored_body: records.slice_ref(record.body),
            })
        });
        messages.collect()
    }

    /// Returns the body, decompressed if the producer compressed it.
    ///
    /// # Errors
    /// The compressed body is corrupt or expands to more than [`DECOMPRESSED_BYTES_MAX`].
    pub fn body(&self) -> Result<Bytes, Error> {
        let body = Compression::from_sys_flag(self.sys_flag).and_then(|format| match format {
            Some(format) => format.decompress(&self.stored_body, DECOMPRESSED_BYTES_MAX).map(Bytes::from),
            None => Ok(self.stored_body.clone()),
        });
        let what = || format!("the compressed body of message {}", self.id);
        body.map_err(|error| Error::Malformed { what: what(), reason: error.to_string() })
    }

    /// Iterates over the names and values of all properties, including those that RocketMQ sets.
    pub fn properties(&self) -> impl Iterator<Item = (&str, &str)> {
        properties::iter(&self.properties)
    }

    /// Returns the value of a property.
    #[must_use]
    pub fn property(&self, name: &str) -> Option<&str> {
        properties::get(&self.properties, name)
    }

    /// Returns the number that the producer has set for its own purposes (`flag`).
    #[must_use]
    pub fn flag(&self) -> i32 {
        self.flag
    }

    /// Returns the tag.
    #[must_use]
    pub fn tag(&self) -> Option<&str> {
        self.property(key::TAGS)
    }

    /// Iterates over the keys.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.property(key::KEYS).unwrap_or_default().split(key::KEY_SEPARATOR).filter(|key| !key.is_empty())
    }
}

/// A set of conditions, all of which a message must meet. The default accepts every message.
///
/// The admin client evaluates the conditions itself, so an SQL92 expression also works with brokers that have
/// `enablePropertyFilter` off.
#[derive(Clone, Debug, Default)]
pub struct MessageFilter {
    tags: Vec<String>,
    sql: Option<std::sync::Arc<sql92::Filter>>,
    pub(super) key: Option<String>,
    pub(super) id: Option<String>,
}

impl MessageFilter {
    /// Requires one of the tags in `expression`, which is `*` or tags separated by `||`.
    ///
    /// # Errors
    /// The expression names no tag, or too many.
    pub fn with_tags(mut self, expression: &str) -> Result<MessageFilter, Error> {
        // `tag_codes` validates the expression, and returns `None` if it matches all tags.
        if filter::tag_codes(expression).map_err(Error::invalid)?.is_some() {
            self.tags =
                expression.split("||").map(str::trim).filter(|tag| !tag.is_empty()).map(str::to_owned).collect();
        }
        Ok(self)
    }

    /// Requires that the properties satisfy an SQL92 expression.
    ///
    /// # Errors
    /// The expression is invalid.
    pub fn with_sql(self, expression: &str) -> Result<MessageFilter, Error> {
        let sql = sql92::Filter::parse(expression)
            .map_err(|error| Error::Invalid(format!("invalid SQL92 expression: {error}")))?;
        Ok(MessageFilter { sql: Some(sql.into()), ..self })
    }

    /// Requires that one of the message's keys is `key`.
    #[must_use]
    pub fn with_key(self, key: &str) -> MessageFilter {
        MessageFilter { key: Some(key.to_owned()), ..self }
    }

    /// Requires that `id` equals the message's `id` or its `offset_id`.
    #[must_use]
    pub fn with_id(self, id: &str) -> MessageFilter {
        MessageFilter { id: Some(id.to_owned()), ..self }
    }

    /// Returns whether a message meets all conditions.
    #[must_use]
    pub fn matches(&self, message: &Message) -> bool {
        (self.tags.is_empty() || self.tags.iter().any(|tag| message.tag() == Some(tag)))
            && self.sql.as_ref().is_none_or(|sql| sql.matches(&message.properties))
            && self.key.as_ref().is_none_or(|wanted| message.keys().any(|key| key == wanted))
            && self.id.as_ref().is_none_or(|id| *id == message.id || *id == message.offset_id)
    }

    pub(super) fn accepts_all(&self) -> bool {
        self.tags.is_empty() && self.sql.is_none() && self.key.is_none() && self.id.is_none()
    }

    /// Returns the tag expression to send in a pull. The broker compares only the hash codes of tags, so its results
    /// must still be checked with `matches`.
    pub(super) fn subscription(&self) -> String {
        if self.tags.is_empty() { "*".to_owned() } else { self.tags.join("||") }
    }
}
