//! The part of a topic to which a read is limited.

use std::sync::Arc;

use mqcontainer_protocol::ids::Millis;

use super::Position;
use super::cursor::{Cursor, ReadContext};
use crate::{AdminClient, Broker, Error, Message, Partial, Scope};

/// Limits a read. The default is the whole topic.
#[derive(Clone, Debug, Default)]
pub struct ReadRange {
    /// Only the queues of this broker name.
    pub broker: Option<String>,
    /// Only the queue with this id, on each selected broker.
    pub queue: Option<i32>,
    /// The queue offset at which to start. It needs `queue`, and `broker` if the topic is on several.
    pub offset: Option<i64>,
    /// Only messages that were stored before this time.
    pub before: Option<Millis>,
    /// Only this many of the matching messages that the topic holds at the start, counted from the newest.
    pub last: Option<usize>,
}

impl ReadRange {
    /// Returns the brokers from which to read.
    pub(crate) async fn brokers(&self, admin: &AdminClient, topic: &str) -> Result<Partial<Vec<Broker>>, Error> {
        let scope = Scope { cluster: None, brokers: Vec::from_iter(self.broker.clone()) };
        let brokers = admin.brokers_to_query_for(topic, &scope).await.map_err(|error| match (error, &self.broker) {
            (Error::NotFound { kind: "topic", .. }, Some(broker)) => {
                Error::not_found("a queue of", &format!("{topic} on {broker}"))
            }
            (error, _) => error,
        })?;
        // A missing broker may be the one that is meant.
        let is_ambiguous =
            brokers.value.len() > 1 || brokers.errors.iter().any(|error| matches!(error, Error::BrokerMissing { .. }));
        if self.offset.is_some() && self.broker.is_none() && is_ambiguous {
            return Err(Error::Invalid(format!("topic {topic} is on several brokers, so an offset needs --broker")));
        }
        Ok(brokers)
    }

    pub(super) fn has_queue(&self, queue: i32) -> bool {
        self.queue.is_none_or(|wanted| wanted == queue)
    }

    /// Returns whether a message lies in the range, regardless of `last`.
    pub(crate) fn contains(&self, message: &Message) -> bool {
        self.broker.as_ref().is_none_or(|broker| *broker == message.broker)
            && self.has_queue(message.queue)
            && self.offset.is_none_or(|offset| message.offset >= offset)
            && self.before.is_none_or(|time| message.stored_at < time.0)
    }

    /// Opens a cursor over the range in one queue, regardless of `last`.
    pub(super) async fn open(
        &self,
        context: &Arc<ReadContext>,
        broker: &Broker,
        queue: i32,
        from: Position,
    ) -> Result<Cursor, Error> {
        let mut cursor = Cursor::open(Arc::clone(context), broker.clone(), queue, from).await?;
        if self.offset.is_some_and(|offset| offset > cursor.end) {
            return Err(Error::Invalid(format!("queue {queue} of {} ends at offset {}", broker.name, cursor.end)));
        }
        cursor.next = self.offset.unwrap_or(cursor.next);
        if let Some(time) = self.before {
            cursor.end = cursor.end.min(context.admin.offset_at(broker, &context.topic, queue, time).await?);
        }
        Ok(cursor)
    }
}
