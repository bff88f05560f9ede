//! Headers for administering groups and their offsets (request codes 201, 204, 207, 208, 222, 308, 314, 343, 345, 352,
//! 353). The headers of GET_CONSUMER_CONNECTION_LIST and INVOKE_BROKER_TO_GET_CONSUMER_STATUS are in `client.rs`.

use super::header;
use crate::ids::{Millis, QueueId, QueueOffset};

header! {
    /// Deletes a group (207 DELETE_SUBSCRIPTIONGROUP).
    DeleteGroupRequest<'a> = "DeleteSubscriptionGroupRequestHeader" {
        /// Consumer group.
        group_name: &'a str => "groupName",
        /// Whether to delete the group's consumer offsets too. RocketMQ 4.9 calls the field `removeOffset`.
        clean_offset: bool => "cleanOffset" | "removeOffset" or false,
    }
}

header! {
    /// Requests the configuration of all subscription groups (201 GET_ALL_SUBSCRIPTIONGROUP_CONFIG). Clients from 5.3
    /// on request one page at a time; a request without fields gets all groups.
    AllGroupConfigRequest<'a> = "GetAllSubscriptionGroupRequestHeader" {
        /// The index of the page's first group, counted from 0.
        group_seq: Option<i32> => "groupSeq",
        /// The table's `DataVersion` (as JSON) that came with the first page, so that a change between pages is
        /// detected.
        data_version: Option<&'a str> => "dataVersion",
        /// Groups per page.
        max_group_num: Option<i32> => "maxGroupNum",
    }
}

header! {
    /// Response to 201 GET_ALL_SUBSCRIPTIONGROUP_CONFIG when a page was requested.
    AllGroupConfigResponse = "GetAllSubscriptionGroupResponseHeader" {
        /// The total number of groups in all pages.
        total_group_num: Option<i32> => "totalGroupNum",
    }
}

header! {
    /// A request that names only a consumer group: 343 QUERY_TOPICS_BY_CONSUMER, 352 GET_SUBSCRIPTIONGROUP_CONFIG.
    GroupRequest<'a> = "QueryTopicsByConsumerRequestHeader, GetSubscriptionGroupConfigRequestHeader" {
        /// Consumer group.
        group: &'a str => "group",
    }
}

header! {
    /// A field that mqcontainer adds to 352 GET_SUBSCRIPTIONGROUP_CONFIG. Java ignores it.
    GroupLookup = "GetSubscriptionGroupConfigRequestHeader" {
        /// Whether an unknown group is an error even with `autoCreateSubscriptionGroup`, so that the query never
        /// creates a group.
        existing_only: bool => "existingOnly" or false,
    }
}

header! {
    /// Queries a group's consumption statistics (208 GET_CONSUME_STATS).
    ConsumeStatsRequest<'a> = "GetConsumeStatsRequestHeader" {
        /// Consumer group.
        consumer_group: &'a str => "consumerGroup",
        /// If set, restricts the request to this topic.
        topic: Option<&'a str> => "topic",
        /// Only these topics, separated by `;`.
        topic_list: Option<&'a str> => "topicList",
    }
}

header! {
    /// Lists the connected producers of a group (204 GET_PRODUCER_CONNECTION_LIST).
    ProducerGroupRequest<'a> = "GetProducerConnectionListRequestHeader" {
        /// Producer group.
        producer_group: &'a str => "producerGroup",
    }
}

header! {
    /// Resets the consumer offsets of a group (222 INVOKE_BROKER_TO_RESET_OFFSET).
    ResetOffsetRequest<'a> = "ResetOffsetRequestHeader" {
        /// Topic.
        topic: &'a str => "topic",
        /// Consumer group.
        group: &'a str => "group",
        /// Only this queue; absent or -1 means all.
        queue_id: Option<QueueId> => "queueId",
        /// The target offset; if absent or -1, `timestamp` decides.
        offset: Option<QueueOffset> => "offset",
        /// Resets to the first message at or after this time; -1 means the max offset.
        timestamp: Millis => "timestamp" or Millis(0),
        /// Whether offsets may move forward as well as back. It matters only when the consumers perform the reset
        /// (`useServerSideResetOffset=false`).
        is_force: bool => "isForce" or false,
    }
}

/// In an mqcontainer broker's response to a [`ResetOffsetRequest`] for a broadcasting group, the number of connected
/// consumers, each of which gets the new offsets.
pub const BROADCAST_CONSUMERS_FIELD: &str = "broadcastConsumers";

/// In a [`ResetOffsetRequest`] with an explicit offset, tells an mqcontainer broker to skip nothing: the group does not
/// move forward, and keeps its retries.
#[doc(hidden)]
pub const REWIND_ONLY_FIELD: &str = "rewindOnly";

header! {
    /// Queries the subscription of a group to a topic (345 QUERY_SUBSCRIPTION_BY_CONSUMER).
    QuerySubscriptionRequest<'a> = "QuerySubscriptionByConsumerRequestHeader" {
        /// Consumer group.
        group: &'a str => "group",
        /// Topic.
        topic: Option<&'a str> => "topic",
    }
}

header! {
    /// Queries the smallest consumer offset of each queue among the groups of a topic (308 QUERY_CORRECTION_OFFSET).
    CorrectionOffsetRequest<'a> = "QueryCorrectionOffsetHeader" {
        /// The groups to leave out, separated by `,`.
        filter_groups: Option<&'a str> => "filterGroups",
        /// The group to compare with, which may be one of those left out. If its consumer offset in a queue is below
        /// that queue's smallest offset, the response has `Long.MAX_VALUE` for that queue.
        compare_group: &'a str => "compareGroup" or "",
        /// Topic.
        topic: &'a str => "topic",
    }
}

header! {
    /// Copies the consumer offsets of one group to another (314 CLONE_GROUP_OFFSET).
    CloneGroupOffsetRequest<'a> = "CloneGroupOffsetRequestHeader" {
        /// The group to copy from.
        src_group: &'a str => "srcGroup",
        /// The group to copy to.
        dest_group: &'a str => "destGroup",
        /// If set, restricts the request to this topic.
        topic: Option<&'a str> => "topic",
        /// If true, the offsets are cloned without checking that the source group currently subscribes to the topic.
        offline: bool => "offline" or false,
    }
}

header! {
    /// Deletes a group's offsets and retries in one topic (990421 FORGET_GROUP_TOPIC).
    ForgetTopicRequest<'a> = "ForgetTopicRequestHeader" {
        /// Consumer group.
        group: &'a str => "group",
        /// Topic.
        topic: &'a str => "topic",
    }
}

header! {
    /// Forbids or allows a group to read a topic (353 UPDATE_AND_GET_GROUP_FORBIDDEN).
    GroupForbiddenRequest<'a> = "UpdateGroupForbiddenRequestHeader" {
        /// Consumer group.
        group: &'a str => "group",
        /// Topic.
        topic: &'a str => "topic",
        /// Whether the group may read the topic. If absent, the request only returns the current setting.
        readable: Option<bool> => "readable",
    }
}
