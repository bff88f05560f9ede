//! Bodies for subscription groups (request codes 200, 201, 225, 300, 345, 352, 353).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::data_version::DataVersion;
use super::heartbeat::SubscriptionData;

/// A field of the response to GET_SUBSCRIPTIONGROUP_CONFIG that marks an expiring group.
pub const EXPIRING_FIELD: &str = "expiring";

/// Java: `SubscriptionGroupConfig`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SubscriptionGroupConfig {
    /// Additional settings of the group, by name.
    pub attributes: BTreeMap<String, String>,
    /// The id of the broker that consumers should pull from.
    pub broker_id: i64,
    /// Whether the group may consume in broadcasting mode.
    pub consume_broadcast_enable: bool,
    /// Whether the group may consume.
    pub consume_enable: bool,
    /// Whether the group may start at the first message. mqcontainer stores this setting but does not enforce it.
    pub consume_from_min_enable: bool,
    /// Whether the group consumes messages in order.
    pub consume_message_orderly: bool,
    /// The time limit for consuming one message, in minutes.
    pub consume_timeout_minute: i32,
    /// The group name.
    pub group_name: String,
    /// Delays between retries.
    pub group_retry_policy: GroupRetryPolicy,
    /// Bit flags for Java's unit mode (multi-site deployments); normally 0.
    pub group_sys_flag: i32,
    /// Whether consumers are notified immediately when the group's membership changes.
    pub notify_consumer_ids_changed_enable: bool,
    /// The maximum number of retries before a message goes to the dead letter queue.
    pub retry_max_times: i32,
    /// The number of queues of the retry topic.
    pub retry_queue_nums: i32,
    /// Subscriptions set by an administrator.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subscription_data_set: Option<Vec<SimpleSubscriptionData>>,
    /// Broker id to read from when the group is far behind.
    pub which_broker_when_consume_slowly: i64,
}

impl Default for SubscriptionGroupConfig {
    /// Java's defaults.
    fn default() -> Self {
        SubscriptionGroupConfig {
            attributes: BTreeMap::new(),
            broker_id: 0,
            consume_broadcast_enable: true,
            consume_enable: true,
            consume_from_min_enable: true,
            consume_message_orderly: false,
            consume_timeout_minute: 15,
            group_name: String::new(),
            group_retry_policy: GroupRetryPolicy::default(),
            group_sys_flag: 0,
            notify_consumer_ids_changed_enable: true,
            retry_max_times: 16,
            retry_queue_nums: 1,
            subscription_data_set: None,
            which_broker_when_consume_slowly: 1,
        }
    }
}

/// Java: `GroupRetryPolicy`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GroupRetryPolicy {
    /// The delays for type CUSTOMIZED; if absent, Java's delay levels apply.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub customized_retry_policy: Option<CustomizedRetryPolicy>,
    /// The delays for type EXPONENTIAL; if absent, Java's defaults apply.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exponential_retry_policy: Option<ExponentialRetryPolicy>,
    /// Selects which of the two policies applies.
    #[serde(rename = "type")]
    pub kind: GroupRetryPolicyType,
}

/// Java: `GroupRetryPolicyType`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum GroupRetryPolicyType {
    /// A list of delays.
    #[default]
    Customized,
    /// Growing delays.
    Exponential,
}

/// Java: `CustomizedRetryPolicy`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CustomizedRetryPolicy {
    /// Milliseconds before each retry; the last one repeats.
    pub next: Vec<i64>,
}

/// Java: `ExponentialRetryPolicy`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ExponentialRetryPolicy {
    /// Milliseconds before the first retry.
    pub initial: i64,
    /// The maximum delay in milliseconds.
    pub max: i64,
    /// The factor by which the delay grows with each retry.
    pub multiplier: i64,
}

impl Default for ExponentialRetryPolicy {
    fn default() -> Self {
        ExponentialRetryPolicy { initial: 5_000, max: 7_200_000, multiplier: 2 }
    }
}

/// Java: `SimpleSubscriptionData`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SimpleSubscriptionData {
    /// The filter expression.
    pub expression: String,
    /// The type of the filter expression: TAG or SQL92.
    pub expression_type: String,
    /// Topic.
    pub topic: String,
    /// The version of the subscription.
    pub version: i64,
}

/// Java: `SubscriptionGroupList` (225 UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SubscriptionGroupList {
    /// Groups to create or change.
    pub group_config_list: Vec<SubscriptionGroupConfig>,
}

/// Java: `SubscriptionGroupWrapper` (201 GET_ALL_SUBSCRIPTIONGROUP_CONFIG), the content of `subscriptionGroup.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SubscriptionGroupTable {
    /// Version of the table.
    pub data_version: DataVersion,
    /// Denied permissions, by group and then by topic. Each value is a bit set, in which the read bit forbids the group
    /// to consume the topic.
    pub forbidden_table: BTreeMap<String, BTreeMap<String, i32>>,
    /// Groups by name.
    pub subscription_group_table: BTreeMap<String, SubscriptionGroupConfig>,
}

/// Java: `GroupList` (300 QUERY_TOPIC_CONSUME_BY_WHO).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GroupList {
    /// Groups.
    pub group_list: BTreeSet<String>,
}

/// Java: `DeleteSubscriptionGroupListRequestBody` (5003 DELETE_SUBSCRIPTION_GROUP_LIST).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GroupDeletions {
    /// Whether the groups lose their consumer offsets too.
    pub clean_offset: bool,
    /// The groups to delete.
    pub group_name_list: BTreeSet<String>,
}

/// Java: `GroupForbidden` (353 UPDATE_AND_GET_GROUP_FORBIDDEN).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupForbidden {
    /// Consumer group.
    pub group: String,
    /// Whether the group may read the topic.
    pub readable: bool,
    /// Topic.
    pub topic: String,
}

/// Java: `QuerySubscriptionResponseBody` (345 QUERY_SUBSCRIPTION_BY_CONSUMER).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct QuerySubscription {
    /// Consumer group.
    pub group: String,
    /// The group's subscription to the topic.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subscription_data: Option<SubscriptionData>,
    /// Topic.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
}
