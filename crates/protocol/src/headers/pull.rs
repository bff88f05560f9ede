//! Headers for pulling messages (request codes 11 and 361).

use super::header;
use crate::ids::{Millis, QueueId, QueueOffset};

/// The header field with which a Proxy says that the `*` in a pull stands for a filter that it does not know.
pub const FILTER_UNKNOWN_FIELD: &str = "isFilterUnknown";

header! {
    /// Read messages of one queue (11 PULL_MESSAGE, 361 LITE_PULL_MESSAGE).
    PullRequest<'a> = "PullMessageRequestHeader" {
        /// Consumer group.
        consumer_group: &'a str => "consumerGroup",
        /// Topic.
        topic: &'a str => "topic",
        /// The queue id.
        queue_id: QueueId => "queueId",
        /// The queue offset of the first message to read.
        queue_offset: QueueOffset => "queueOffset",
        /// The maximum number of messages.
        max_msg_nums: i32 => "maxMsgNums",
        /// Option bits, defined in `protocol::sys_flag::pull`.
        sys_flag: i32 => "sysFlag",
        /// The consumer offset to commit if bit 0 of `sysFlag` is set. A negative offset is not committed.
        commit_offset: QueueOffset => "commitOffset" or QueueOffset(-1),
        /// How long the broker may hold the request, if bit 1 of `sysFlag` is set.
        suspend_timeout_millis: i64 => "suspendTimeoutMillis" or 0,
        /// The filter expression, if bit 2 of `sysFlag` is set.
        subscription: Option<&'a str> => "subscription",
        /// Version of the subscription the client has.
        sub_version: i64 => "subVersion" or 0,
        /// The type of the filter expression: TAG or SQL92.
        expression_type: Option<&'a str> => "expressionType",
        /// The maximum number of bytes; both Java and mqcontainer brokers ignore it.
        max_msg_bytes: Option<i32> => "maxMsgBytes",
        /// The origin of the request: -1 or absent for a client, and 0 to 2 for a Proxy (Java: `RequestSource`).
        request_source: Option<i32> => "requestSource",
        /// The id of the client for which a Proxy pulls. The wire name keeps Java's misspelling.
        proxy_forward_client_id: Option<&'a str> => "proxyFrowardClientId",
        /// The lite topic, if the request concerns one (since RocketMQ 5.5).
        lite_topic: Option<&'a str> => "liteTopic",
    }
}

header! {
    /// Response to a pull; the body holds the records.
    PullResponse = "PullMessageResponseHeader" {
        /// The id of the broker (master or slave) from which the client should pull next.
        suggest_which_broker_id: i64 => "suggestWhichBrokerId",
        /// The queue offset for the next pull.
        next_begin_offset: QueueOffset => "nextBeginOffset",
        /// The queue offset of the oldest retained message.
        min_offset: QueueOffset => "minOffset",
        /// The queue's max offset, one past its last message.
        max_offset: QueueOffset => "maxOffset",
        /// For a static topic, the difference between logical and physical queue offsets.
        offset_delta: Option<i64> => "offsetDelta",
        /// The topic's `topicSysFlag`: bit flags for Java's unit mode (multi-site deployments).
        topic_sys_flag: Option<i32> => "topicSysFlag",
        /// The consumer group's `groupSysFlag` bits.
        group_sys_flag: Option<i32> => "groupSysFlag",
        /// The reason for response code 16 (`NO_PERMISSION`).
        forbidden_type: Option<i32> => "forbiddenType",
    }
}

/// Values of [`PullResponse::forbidden_type`] (`ForbiddenType`).
pub mod forbidden_type {
    /// The broker has no read permission.
    pub const BROKER: i32 = 1;
    /// The group may not consume.
    pub const GROUP: i32 = 2;
    /// The topic has no read permission.
    pub const TOPIC: i32 = 3;
    /// The group may not consume in broadcasting mode.
    pub const BROADCASTING: i32 = 4;
    /// The group may not read this topic.
    pub const SUBSCRIPTION: i32 = 5;
}

impl PullRequest<'_> {
    /// Returns the deadline of a long poll that starts at `now`.
    #[must_use]
    pub fn hold_until(&self, now: Millis) -> Millis {
        now.plus(self.suspend_timeout_millis.max(0))
    }
}
