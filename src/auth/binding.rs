//! Access control for requests that address a message by its commit log offset. Such a request is authorized for the
//! topic that it names, before the message is read, so the broker must confirm afterwards that the message belongs to
//! that topic. Otherwise a permission for one topic would give access to the messages of all topics.

use crate::protocol::codes::request;
use crate::protocol::command::Command;
use crate::protocol::headers::access::TopicBinding;
use crate::protocol::pop::Source;
use crate::protocol::properties::key;
use crate::protocol::record::{BodyCrc, RecordView};
use crate::protocol::{lite, topic_name};

/// The system topics that hold delayed, timer and uncommitted transactional messages. Such a message's `REAL_TOPIC`
/// property names its destination.
const HOLDING_TOPICS: [&str; 4] = [
    topic_name::SCHEDULE,
    topic_name::WHEEL_TIMER,
    topic_name::TRANSACTION_HALF,
    topic_name::TRANSACTION_CHECK_MAX_TIME,
];

/// Marks a request, so that the broker refuses it if the message at its commit log offset does not belong to the topic
/// that the request names. Old clients name no topic in END_TRANSACTION, so that request must instead carry the half
/// message's id, as proof that the sender knows the transaction.
///
/// Call this function for each request that the user's policies have allowed. It changes the header, so verify the
/// signature first.
pub fn require_topic_match(command: &mut Command) {
    if matches!(
        command.code,
        request::CONSUMER_SEND_MSG_BACK
            | request::VIEW_MESSAGE_BY_ID
            | request::CONSUME_MESSAGE_DIRECTLY
            | request::END_TRANSACTION
            | request::RESUME_CHECK_HALF_MESSAGE
    ) {
        TopicBinding { is_bound: true }.encode(&mut command.ext);
    }
}

/// The messages that a request may reach by commit log offset: those of one topic or, for `None` (the default), those
/// of all topics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecordScope(Option<Box<str>>);

impl RecordScope {
    /// Returns whether [`require_topic_match`] has marked the request.
    #[must_use]
    pub fn is_bound_to_named_topic(command: &Command) -> bool {
        TopicBinding::decode(&command.ext).is_ok_and(|binding| binding.is_bound)
    }

    /// Returns the scope of a request that names `topic`. The scope is unrestricted if the request is not marked. It is
    /// also unrestricted if the request names no topic, because such a request was authorized for all topics. For a
    /// lite topic, the scope is its parent topic.
    #[must_use]
    pub fn new(command: &Command, topic: Option<&str>) -> RecordScope {
        let topic = super::rights::non_blank(topic).filter(|_| RecordScope::is_bound_to_named_topic(command));
        RecordScope(topic.map(|topic| lite::parent_or_self(topic).into()))
    }

    /// Returns whether the request may reach the messages of a topic.
    #[must_use]
    pub fn contains_topic(&self, topic: &str) -> bool {
        self.0.as_deref().is_none_or(|bound_topic| bound_topic == topic)
    }

    /// Returns whether the request may reach this stored record.
    #[must_use]
    pub fn contains_record(&self, record: &[u8]) -> bool {
        self.0.is_none()
            || RecordView::parse(record, BodyCrc::Trust)
                .is_ok_and(|record| self.contains(record.topic, |name| record.property(name)))
    }

    /// Returns whether the request may access a message that is stored in the topic `stored_in`. `property` looks up
    /// one of the message's properties. A message still belongs to its topic while it is delayed, uncommitted or in a
    /// retry topic.
    pub fn contains<'p>(&self, stored_in: &'p str, property: impl Fn(&str) -> Option<&'p str>) -> bool {
        let Some(topic) = self.0.as_deref() else { return true };
        let real_topic = HOLDING_TOPICS.contains(&stored_in).then(|| property(key::REAL_TOPIC)).flatten();
        let destination = real_topic.unwrap_or(stored_in);
        // For a POP retry topic, this is the topic from which the group originally received the message.
        let popped_from = property(key::ORIGIN_GROUP).map(|group| Source::popped_topic(destination, group));
        topic == stored_in
            || popped_from == Some(topic)
            || topic == destination
            || (topic_name::is_retry(destination) && property(key::RETRY_TOPIC) == Some(topic))
    }
}
