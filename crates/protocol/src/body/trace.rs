//! Body of the response to TRACE_MESSAGE, a request that only mqcontainer supports, and the places in which it looks.
//!
//! A broker stores a message again at each step of its life: when its timer is due, its transaction commits, or a group
//! retries it or gives up on it. All these *copies* keep the message's id and keys, so the key index finds them.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::heartbeat::SubscriptionData;
use crate::pop::Source;
use crate::properties::{self, key};
use crate::topic_name::{self, SCHEDULE, TRANSACTION_CHECK_MAX_TIME, TRANSACTION_HALF, WHEEL_TIMER};

/// What one broker knows about a key or id.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TraceFacts {
    /// The records that match the key or id.
    pub copies: Vec<StoredCopy>,
    /// The reasons why copies may be missing.
    pub gaps: Vec<String>,
    /// The groups that consume the topic, if the request names no group.
    pub groups: BTreeSet<String>,
    /// The last known subscription of the group that the request names.
    pub subscription: Option<SubscriptionData>,
    /// The commit log offset up to which the index was complete when it was searched.
    pub searched_until: i64,
    /// The end of the commit log when the progress was read, which is after the search.
    pub log_end: i64,
}

/// A record of a message, without its body.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StoredCopy {
    /// The name of the broker that stores the copy.
    pub broker: String,
    /// The step of the message's life for which the copy was stored.
    pub place: Place,
    /// The topic that stores the copy, which may differ from the one that the producer named.
    pub topic: String,
    /// The queue id within `topic`.
    pub queue: i32,
    /// The queue offset.
    pub offset: i64,
    /// The byte position at which the record starts in the broker's commit log.
    pub commit_log_offset: i64,
    /// When the producer created the message, in milliseconds since the Unix epoch.
    pub born_at: i64,
    /// When the broker stored the copy, in milliseconds since the Unix epoch.
    pub stored_at: i64,
    /// The record's `reconsumeTimes`.
    pub retries: i32,
    /// The encoded message properties, which [`Self::property`] reads.
    pub properties: String,
    /// When a message leaves its delay level.
    pub due_at: Option<i64>,
    /// How far the copy's reader has come with it.
    pub progress: Progress,
}

impl StoredCopy {
    /// Returns the value of a message property, or `None` if the copy lacks it.
    pub fn property(&self, name: &str) -> Option<&str> {
        properties::get(&self.properties, name)
    }
}

/// The role of a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Place {
    /// The message in the searched topic itself.
    Topic,
    /// A scheduled message in the timer topic.
    Timer,
    /// The record that cancels a timer.
    Recall,
    /// A delayed message in the queue of its delay level.
    DelayLevel,
    /// A transactional message as it is stored before its commit or rollback.
    HalfMessage,
    /// A half message for which the broker has stopped sending check-backs.
    AbandonedTransaction,
    /// A pull group's retry before its delay has ended.
    DelayedRetry,
    /// A message in one of the group's pull or POP retry topics.
    Retry,
    /// A message on which the group has given up.
    DeadLetter,
}

/// How far the reader of a copy has come with it. That is the group of the request or, for a transaction, the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", tag = "is")]
pub enum Progress {
    /// The group has not received the copy, or the transaction has not ended.
    Waiting,
    /// The group has no offset in the queue.
    NoOffset,
    /// A connected group has pulled past the copy, and has not committed that.
    Pulled,
    /// The copy is popped and not acknowledged.
    Invisible {
        /// When the invisible time ends, in milliseconds since the Unix epoch.
        until: i64,
    },
    /// The invisible time has ended without an acknowledgement.
    TimedOut,
    /// An ordered consumer has acknowledged the copy ahead of an earlier message.
    AckDeferred,
    /// The reader has finished with the copy, or has skipped it.
    Passed,
    /// The group's offset is past the copy, but the broker cannot say which popped messages are unacknowledged.
    PassedOrPopped,
    /// An offset reset or a deletion has discarded the retry.
    Discarded,
    /// The lite topic or light message queue through which the group reads the copy was deleted.
    QueueDeleted,
    /// The group's consumers keep their own offsets.
    Broadcast,
    /// The broker reports no progress, or a state that this release does not know.
    #[serde(other)]
    Unknown,
}

/// Selects the copies on the way into `topic` or, with a group, those on the way from there through that group.
#[derive(Clone, Copy, Debug)]
pub struct Search<'a> {
    /// The topic to which the message was sent.
    pub topic: &'a str,
    /// The consumer group whose retries and dead letters are wanted.
    pub group: Option<&'a str>,
}

impl Search<'_> {
    /// Returns the topics that can store such copies.
    pub fn topics(self) -> BTreeSet<String> {
        let mut topics = BTreeSet::from([self.topic, SCHEDULE, WHEEL_TIMER].map(str::to_owned));
        match self.group {
            None => topics.extend([TRANSACTION_HALF, TRANSACTION_CHECK_MAX_TIME].map(str::to_owned)),
            Some(group) => {
                topics.extend([topic_name::retry_topic(group), topic_name::dlq_topic(group)]);
                topics.extend([Source::RetryV1, Source::RetryV2].map(|it| it.topic(self.topic, group).into_owned()));
            }
        }
        topics
    }

    /// Returns the role of a record in one of these topics, or `None` if it belongs to another topic or group.
    pub fn place_of(self, stored_in: &str, properties: &str) -> Option<Place> {
        let property = |name| properties::get(properties, name);
        if stored_in == self.topic {
            return Some(Place::Topic);
        }
        let real_topic = property(key::REAL_TOPIC);
        let Some(group) = self.group else {
            return match stored_in {
                _ if real_topic != Some(self.topic) => None,
                WHEEL_TIMER if property(key::TIMER_DEL_UNIQKEY).is_some() => Some(Place::Recall),
                WHEEL_TIMER => Some(Place::Timer),
                SCHEDULE => Some(Place::DelayLevel),
                TRANSACTION_HALF => Some(Place::HalfMessage),
                TRANSACTION_CHECK_MAX_TIME => Some(Place::AbandonedTransaction),
                _ => None,
            };
        };
        let origin = property(key::RETRY_TOPIC).map(|origin| Source::popped_topic(origin, group));
        let is_from_topic = [origin, property(key::DLQ_ORIGIN_TOPIC)].contains(&Some(self.topic));
        let pull_retry_topic = topic_name::retry_topic(group);
        match stored_in {
            SCHEDULE | WHEEL_TIMER => {
                (is_from_topic && real_topic == Some(&pull_retry_topic)).then_some(Place::DelayedRetry)
            }
            // A dead letter names no origin if the producer's properties left no room for it.
            _ if topic_name::is_dlq(stored_in) => (is_from_topic || origin.is_none()).then_some(Place::DeadLetter),
            _ if stored_in == pull_retry_topic => is_from_topic.then_some(Place::Retry),
            // Other groups can share a POP retry topic. Older Java brokers name no group in a POP retry.
            _ => {
                let is_own = property(key::ORIGIN_GROUP).map_or(origin.is_none(), |owner| owner == group);
                (is_own && real_topic != Some(stored_in)).then_some(Place::Retry)
            }
        }
    }
}
