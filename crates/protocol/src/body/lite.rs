//! Bodies for subscriptions to lite topics (200071 LITE_SUBSCRIPTION_CTL, which has no header). A lite topic is a
//! lightweight topic under a parent topic (since RocketMQ 5.5).

use serde::{Deserialize, Serialize};

/// A list of changes to lite topic subscriptions. Java: `LiteSubscriptionCtlRequestBody`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LiteSubscriptions {
    /// The changes.
    pub subscription_set: Vec<LiteSubscription>,
}

/// One change to a client's subscription to lite topics. Java: `LiteSubscriptionDTO`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LiteSubscription {
    /// The kind of change.
    pub action: LiteAction,
    /// The client whose subscription changes.
    pub client_id: String,
    /// The client's consumer group.
    pub group: String,
    /// The lite topics that the action applies to.
    pub lite_topic_set: Vec<String>,
    /// Where consumption starts in newly added lite topics.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub offset_option: Option<OffsetOption>,
    /// The parent topic of the lite topics.
    pub topic: String,
    /// The version of the subscription, which the client increases with each change.
    pub version: i64,
}

/// The kind of change to a subscription. Java: `LiteSubscriptionAction`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum LiteAction {
    /// Adds the listed lite topics to the subscription.
    #[default]
    PartialAdd,
    /// Removes the listed lite topics from the subscription.
    PartialRemove,
    /// Replaces the subscription with the listed lite topics.
    CompleteAdd,
    /// Removes the whole subscription.
    CompleteRemove,
}

/// Where consumption starts in a newly subscribed lite topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsetOption {
    /// Determines how `value` is interpreted.
    #[serde(rename = "type")]
    pub kind: OffsetKind,
    /// A policy, offset, message count or timestamp, depending on `kind`.
    pub value: i64,
}

/// The meaning of `OffsetOption::value`. Java: `OffsetOption.Type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum OffsetKind {
    /// The value is a policy: 0 resumes at the group's consumer offset, 1 starts at the oldest message, 2 starts after
    /// the newest.
    Policy,
    /// The value is a queue offset.
    Offset,
    /// The value is a number of messages to go back from the group's consumer offset, or from the end of the queue if
    /// the group has no offset.
    TailN,
    /// The value is a timestamp.
    Timestamp,
}
