//! Headers for topic administration (request codes 17, 21, 202, 215, 217, 300, 303, 351).

use super::header;

header! {
    /// Create or change a topic (17 UPDATE_AND_CREATE_TOPIC).
    CreateTopicRequest<'a> = "CreateTopicRequestHeader" {
        /// Topic.
        topic: &'a str => "topic",
        /// Topic to inherit from; sent by every client, unused by brokers.
        default_topic: Option<&'a str> => "defaultTopic",
        /// The number of read queues.
        read_queue_nums: i32 => "readQueueNums",
        /// The number of write queues.
        write_queue_nums: i32 => "writeQueueNums",
        /// Permission bits: 4 is readable, 2 is writable, 1 lets auto-created topics inherit these settings.
        perm: i32 => "perm",
        /// SINGLE_TAG or MULTI_TAG.
        topic_filter_type: &'a str => "topicFilterType",
        /// Bit flags for Java's unit mode (multi-site deployments); normally 0.
        topic_sys_flag: Option<i32> => "topicSysFlag",
        /// Whether the topic is an ordered topic.
        order: bool => "order" or false,
        /// Attribute changes, separated by commas: `+name=value` sets an attribute and `-name` removes one.
        attributes: Option<&'a str> => "attributes",
        /// Whether to skip the checks of a static topic's queue mapping. Java reads it only for
        /// UPDATE_AND_CREATE_STATIC_TOPIC, which shares this header, and mqcontainer ignores it.
        force: bool => "force" or false,
    }
}

header! {
    /// 990430 PURGE_TOPIC and 990431 PREVIEW_PURGE. Without a limit, the request removes nothing.
    PurgeRequest<'a> = "PurgeRequest" {
        /// Topic.
        topic: &'a str => "topic",
        /// Removes the messages that were stored before this time, in milliseconds since the Unix epoch.
        stored_before: Option<i64> => "storedBefore",
        /// Removes the oldest messages until at most this many bytes remain. 0 removes all messages.
        bytes_to_keep: Option<i64> => "bytesToKeep",
    }
}

header! {
    /// Response to 990430 PURGE_TOPIC and 990431 PREVIEW_PURGE.
    PurgeResponse = "PurgeResponse" {
        /// The number of removed messages. If it is absent, the broker has only measured a further part of a large
        /// topic, and the request must be repeated.
        messages: Option<i64> => "messages",
    }
}

header! {
    /// A request that names only a topic: 202 GET_TOPIC_STATS_INFO, 215 DELETE_TOPIC_IN_BROKER, 300
    /// QUERY_TOPIC_CONSUME_BY_WHO, 217 REGISTER_TOPIC_IN_NAMESRV.
    TopicRequest<'a> = "GetTopicStatsInfoRequestHeader, DeleteTopicRequestHeader, QueryTopicConsumeByWhoRequestHeader, \
         RegisterTopicRequestHeader" {
        /// Topic.
        topic: &'a str => "topic",
    }
}

header! {
    /// Requests the configuration of all topics (21 GET_ALL_TOPIC_CONFIG). Clients from 5.3 on request one page at a
    /// time; a request without fields gets all topics.
    AllTopicConfigRequest<'a> = "GetAllTopicConfigRequestHeader" {
        /// The index of the page's first topic, counted from 0.
        topic_seq: Option<i32> => "topicSeq",
        /// The table's `DataVersion` (as JSON) that came with the first page, so that a change between pages is
        /// detected.
        data_version: Option<&'a str> => "dataVersion",
        /// Topics per page.
        max_topic_num: Option<i32> => "maxTopicNum",
    }
}

header! {
    /// Response to 21 GET_ALL_TOPIC_CONFIG. Only a client that requests pages needs it.
    AllTopicConfigResponse = "GetAllTopicConfigResponseHeader" {
        /// The total number of topics in all pages.
        total_topic_num: Option<i32> => "totalTopicNum",
    }
}

header! {
    /// One topic's settings (351 GET_TOPIC_CONFIG).
    TopicConfigRequest<'a> = "GetTopicConfigRequestHeader" {
        /// Topic.
        topic: &'a str => "topic",
        /// Whether the response should include the mapping of a static topic's logical queues.
        logical: Option<bool> => "lo",
    }
}

header! {
    /// Queries, for each queue, the group's lag and three store times: those of the oldest message, the newest message
    /// and the message consumed last (303 QUERY_CONSUME_TIME_SPAN).
    ConsumeTimeSpanRequest<'a> = "QueryConsumeTimeSpanRequestHeader" {
        /// Topic.
        topic: &'a str => "topic",
        /// Consumer group.
        group: &'a str => "group",
    }
}
