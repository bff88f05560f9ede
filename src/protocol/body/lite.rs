//! Subscriptions to lite topics (200071, which has no header).

use serde::{Deserialize, Serialize};

/// Changes of subscriptions. Java: `LiteSubscriptionCtlRequestBody`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct LiteSubscriptions {
    /// The changes.
    pub subscription_set: Vec<LiteSubscription>,
}

/// One change. Java: `LiteSubscriptionDTO`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct LiteSubscription {
    /// What is to happen.
    pub action: LiteAction,
    /// To whose subscription.
    pub client_id: String,
    /// In which group.
    pub group: String,
    /// With which lite topics.
    pub lite_topic_set: Vec<String>,
    /// Where to begin in those that are added.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub offset_option: Option<OffsetOption>,
    /// Their parent topic.
    pub topic: String,
    /// The client's count of its changes.
    pub version: i64,
}

/// Java: `LiteSubscriptionAction`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
#[non_exhaustive]
pub enum LiteAction {
    /// These too.
    #[default]
    PartialAdd,
    /// These no longer.
    PartialRemove,
    /// Exactly these.
    CompleteAdd,
    /// None.
    CompleteRemove,
}

/// Where a subscription begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct OffsetOption {
    /// What the value means.
    #[serde(rename = "type")]
    pub kind: OffsetKind,
    /// The value.
    pub value: i64,
}

/// Java: `OffsetOption.Type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
#[non_exhaustive]
pub enum OffsetKind {
    /// 0 where the group has stopped, 1 at the oldest message, 2 behind the newest.
    Policy,
    /// At this offset.
    Offset,
    /// So many messages before the end.
    TailN,
    /// At this time.
    Timestamp,
}
