//! Bodies for static (logical queue) topics. mqcontainer's NameServer includes the mappings that Java brokers register
//! in its routes, but an mqcontainer broker does not serve such topics.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Java: `TopicQueueMappingInfo`: the mapping of a static topic's logical queues to one broker's physical queues, as
/// brokers register it and routes show it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TopicQueueMappingInfo {
    /// The name of the broker that holds these queues.
    pub bname: Option<String>,
    /// Maps each logical queue id to its current physical queue id.
    pub curr_id_map: BTreeMap<i32, i32>,
    /// Whether the data is out of date.
    pub dirty: bool,
    /// Version of the mapping.
    pub epoch: i64,
    /// The scope (a set of clusters) in which logical queue ids are unique; `__global__` by default.
    pub scope: String,
    /// Topic.
    pub topic: Option<String>,
    /// The total number of logical queues of the topic.
    pub total_queues: i32,
}

impl Default for TopicQueueMappingInfo {
    fn default() -> Self {
        TopicQueueMappingInfo {
            bname: None,
            curr_id_map: BTreeMap::new(),
            dirty: false,
            epoch: 0,
            scope: "__global__".into(),
            topic: None,
            total_queues: 0,
        }
    }
}

/// Java: `TopicQueueMappingDetail`: the mapping with the history of each queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TopicQueueMappingDetail {
    /// The name of the broker that holds these queues.
    pub bname: Option<String>,
    /// Maps each logical queue id to its current physical queue id.
    pub curr_id_map: BTreeMap<i32, i32>,
    /// Whether the data is out of date.
    pub dirty: bool,
    /// Version of the mapping.
    pub epoch: i64,
    /// The history of physical queues for each logical queue.
    pub hosted_queues: BTreeMap<i32, Vec<LogicQueueMappingItem>>,
    /// The scope (a set of clusters) in which logical queue ids are unique; `__global__` by default.
    pub scope: String,
    /// Topic.
    pub topic: Option<String>,
    /// The total number of logical queues of the topic.
    pub total_queues: i32,
}

impl Default for TopicQueueMappingDetail {
    fn default() -> Self {
        TopicQueueMappingDetail {
            bname: None,
            curr_id_map: BTreeMap::new(),
            dirty: false,
            epoch: 0,
            hosted_queues: BTreeMap::new(),
            scope: "__global__".into(),
            topic: None,
            total_queues: 0,
        }
    }
}

/// Java: `LogicQueueMappingItem`: the mapping of one offset range of a logical queue to a physical queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LogicQueueMappingItem {
    /// The name of the broker that holds the physical queue.
    pub bname: Option<String>,
    /// The offset in the physical queue at which this mapping ends; -1 while it is still in use.
    pub end_offset: i64,
    /// The generation, which increases each time the logical queue moves.
    #[serde(rename = "gen")]
    pub generation: i32,
    /// The offset in the logical queue at which this mapping starts.
    pub logic_offset: i64,
    /// The id of the physical queue.
    pub queue_id: i32,
    /// The offset in the physical queue at which this mapping starts.
    pub start_offset: i64,
    /// The time at which this mapping ended; -1 if unknown.
    pub time_of_end: i64,
    /// The time at which this mapping started; -1 if unknown.
    pub time_of_start: i64,
}

impl Default for LogicQueueMappingItem {
    fn default() -> Self {
        LogicQueueMappingItem {
            bname: None,
            end_offset: -1,
            generation: 0,
            logic_offset: 0,
            queue_id: 0,
            start_offset: 0,
            time_of_end: -1,
            time_of_start: -1,
        }
    }
}
