//! Headers for broker statistics (request codes 315, 317, 321).

use super::header;
use crate::ids::QueueId;

header! {
    /// Queries one broker statistic (315 VIEW_BROKER_STATS_DATA).
    BrokerStatsRequest<'a> = "ViewBrokerStatsDataRequestHeader" {
        /// Name of the statistics, such as `TOPIC_PUT_NUMS`.
        stats_name: &'a str => "statsName",
        /// The item to query, such as a topic or `topic@group`.
        stats_key: &'a str => "statsKey",
    }
}

header! {
    /// Queries the consumption statistics of all groups (317 GET_BROKER_CONSUME_STATS).
    BrokerConsumeStatsRequest = "GetConsumeStatsInBrokerHeader" {
        /// Selects only ordered topics if true, and all topics if false.
        is_order: bool => "isOrder" or false,
    }
}

header! {
    /// Entries of a consume queue (321 QUERY_CONSUME_QUEUE).
    ConsumeQueueRequest<'a> = "QueryConsumeQueueRequestHeader" {
        /// Topic.
        topic: &'a str => "topic",
        /// The queue id.
        queue_id: QueueId => "queueId" or QueueId(0),
        /// The queue offset of the first entry. A negative value counts from the end of the queue.
        index: i64 => "index" or 0,
        /// Number of entries.
        count: i32 => "count" or 0,
        /// A consumer group whose subscription is reported with the entries.
        consumer_group: Option<&'a str> => "consumerGroup",
    }
}
