//! Bodies for topic configuration and statistics (request codes 17, 18, 21, 202, 206, 303, 351).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::MessageQueue;
use super::data_version::DataVersion;
use super::static_topic::{TopicQueueMappingDetail, TopicQueueMappingInfo};
use crate::json::enum_or_default;
use crate::json::object_keys;
use crate::sys_flag::perm;

/// Java: `TopicConfig`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TopicConfig {
    /// Attributes, such as `message.type`.
    pub attributes: BTreeMap<String, String>,
    /// Whether the topic is an ordered topic.
    pub order: bool,
    /// Permission bits: 4 is readable, 2 is writable, 1 lets auto-created topics inherit these settings.
    pub perm: i32,
    /// The number of read queues.
    pub read_queue_nums: i32,
    /// Whether a message has one tag or several.
    #[serde(deserialize_with = "enum_or_default")]
    pub topic_filter_type: TopicFilterType,
    /// The topic name.
    pub topic_name: String,
    /// Bit flags for Java's unit mode (multi-site deployments); normally 0.
    pub topic_sys_flag: i32,
    /// The number of write queues.
    pub write_queue_nums: i32,
}

impl Default for TopicConfig {
    /// Java's defaults.
    fn default() -> Self {
        TopicConfig {
            attributes: BTreeMap::new(),
            order: false,
            perm: perm::READ | perm::WRITE,
            read_queue_nums: 16,
            topic_filter_type: TopicFilterType::SingleTag,
            topic_name: String::new(),
            topic_sys_flag: 0,
            write_queue_nums: 16,
        }
    }
}

/// Java: `TopicFilterType`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum TopicFilterType {
    /// One tag per message.
    #[default]
    SingleTag,
    /// Several tags per message, which RocketMQ has never implemented.
    MultiTag,
}

impl TopicFilterType {
    /// The Java name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            TopicFilterType::SingleTag => "SINGLE_TAG",
            TopicFilterType::MultiTag => "MULTI_TAG",
        }
    }

    /// Parses a Java enum name in any letter case.
    #[must_use]
    pub fn from_name(name: &str) -> Option<TopicFilterType> {
        [TopicFilterType::SingleTag, TopicFilterType::MultiTag]
            .into_iter()
            .find(|kind| kind.name().eq_ignore_ascii_case(name))
    }
}

/// Java: `CreateTopicListRequestBody` (18 UPDATE_AND_CREATE_TOPIC_LIST).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TopicConfigList {
    /// Topics to create or change.
    pub topic_config_list: Vec<TopicConfig>,
}

/// Java: `TopicConfigSerializeWrapper`, the content of `topics.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TopicConfigTable {
    /// Version of the table.
    pub data_version: DataVersion,
    /// Topics by name.
    pub topic_config_table: BTreeMap<String, TopicConfig>,
}

/// Java: `TopicConfigAndMappingSerializeWrapper` (21 GET_ALL_TOPIC_CONFIG, 103 REGISTER_BROKER).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TopicConfigAndMapping {
    /// Version of the table.
    pub data_version: DataVersion,
    /// Version of the static-topic mappings.
    pub mapping_data_version: DataVersion,
    /// Topics by name.
    pub topic_config_table: BTreeMap<String, TopicConfig>,
    /// The static-topic mappings, including the earlier physical queues of each logical queue. Brokers read this field.
    pub topic_queue_mapping_detail_map: BTreeMap<String, TopicQueueMappingDetail>,
    /// The static-topic mappings with only the current physical queues. NameServers read this field.
    pub topic_queue_mapping_info_map: BTreeMap<String, TopicQueueMappingInfo>,
}

/// Java: `TopicConfigAndQueueMapping` (351 GET_TOPIC_CONFIG).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicConfigAndDetail {
    /// The topic's configuration, flattened into the same JSON object.
    #[serde(flatten)]
    pub config: TopicConfig,
    /// The topic's static-topic mapping, if it has one.
    #[serde(rename = "mappingDetail", skip_serializing_if = "Option::is_none", default)]
    pub mapping_detail: Option<TopicQueueMappingDetail>,
}

/// Java: `TopicList` (206 GET_ALL_TOPIC_LIST_FROM_NAMESERVER, 224 GET_TOPICS_BY_CLUSTER, 304
/// GET_SYSTEM_TOPIC_LIST_FROM_NS, 305 GET_SYSTEM_TOPIC_LIST_FROM_BROKER, 343 QUERY_TOPICS_BY_CONSUMER). The body of
/// 5002 DELETE_TOPIC_IN_BROKER_LIST has the same form.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TopicList {
    /// The address of a broker to query for further topics.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub broker_addr: Option<String>,
    /// Topics.
    pub topic_list: BTreeSet<String>,
}

/// Java: `TopicStatsTable` (202 GET_TOPIC_STATS_INFO).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TopicStatsTable {
    /// The min and max offsets of each queue.
    #[serde(with = "object_keys")]
    pub offset_table: BTreeMap<MessageQueue, TopicOffset>,
    /// The number of messages per second that are stored in the topic.
    pub topic_put_tps: f64,
}

/// Java: `TopicOffset`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TopicOffset {
    /// Store time of the last message; 0 when there is none.
    pub last_update_timestamp: i64,
    /// The queue's max offset, one past its last message.
    pub max_offset: i64,
    /// The queue offset of the oldest retained message.
    pub min_offset: i64,
}

/// Java: `QueryConsumeTimeSpanBody` (303 QUERY_CONSUME_TIME_SPAN).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ConsumeTimeSpan {
    /// The time spans, one per queue.
    pub consume_time_span_set: Vec<QueueTimeSpan>,
}

/// Java: `QueueTimeSpan`, without the three formatted time strings, which Java derives from the timestamps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct QueueTimeSpan {
    /// Store time of the message just before the group's consumer offset. If the group has consumed nothing, it equals
    /// `min_time_stamp`.
    pub consume_time_stamp: i64,
    /// The age of the oldest unconsumed message in milliseconds; 0 when there is none.
    pub delay_time: i64,
    /// Store time of the last message.
    pub max_time_stamp: i64,
    /// The queue.
    pub message_queue: MessageQueue,
    /// Store time of the oldest retained message.
    pub min_time_stamp: i64,
}
