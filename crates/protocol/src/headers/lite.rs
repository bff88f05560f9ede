//! Headers for lite topics: popping (200070), revoked subscriptions (200073) and admin queries. A lite topic is a
//! lightweight topic under a parent topic (since RocketMQ 5.5).

use super::header;
use crate::ids::{Millis, QueueId};

header! {
    /// Pops messages from the lite topics that a client has subscribed to (200070 POP_LITE_MESSAGE).
    PopLiteRequest<'a> = "PopLiteMessageRequestHeader" {
        /// The client whose subscribed lite topics are read.
        client_id: &'a str => "clientId",
        /// The client's consumer group.
        consumer_group: &'a str => "consumerGroup",
        /// The parent topic.
        topic: &'a str => "topic",
        /// The maximum number of messages.
        max_msg_num: i32 => "maxMsgNum" or 0,
        /// Milliseconds until unacknowledged messages are redelivered.
        invisible_time: i64 => "invisibleTime" or 0,
        /// Milliseconds for which the broker may hold the request.
        poll_time: i64 => "pollTime" or 0,
        /// When the request was made, by the client's clock.
        born_time: i64 => "bornTime" or 0,
        /// Idempotency key: a repeated request with the same id gets the same messages.
        attempt_id: Option<&'a str> => "attemptId",
    }
}

header! {
    /// The fields that RocketMQ 5.5.1 adds to 200054 NOTIFICATION.
    LiteNotification<'a> = "NotificationRequestHeader" {
        /// Whether the request waits for the client's lite topics instead of the parent topic's queues.
        is_lite_consumer: bool => "isLiteConsumer" or false,
        /// The client whose subscribed lite topics are watched.
        client_id: Option<&'a str> => "clientId",
    }
}

header! {
    /// Response to 200070 POP_LITE_MESSAGE, with the fields from which the client builds receipt handles. The body
    /// holds the records, each with its queue offset in the property `INNER_MULTI_QUEUE_OFFSET`.
    PopLiteResponse<'a> = "PopLiteMessageResponseHeader" {
        /// The time at which the messages became invisible.
        pop_time: Millis => "popTime" or Millis(0),
        /// How long the messages stay invisible, in milliseconds.
        invisible_time: i64 => "invisibleTime" or 0,
        /// The revive queue id. It is always 999, the special value that marks an ordered pop.
        revive_qid: QueueId => "reviveQid" or QueueId(0),
        /// One `;`-separated entry per record, ending with the number of times that the record was delivered before.
        order_count_info: Option<&'a str> => "orderCountInfo",
    }
}

header! {
    /// Notifies a client that another client has taken over a lite topic (200073 NOTIFY_UNSUBSCRIBE_LITE, one-way).
    /// This happens in an exclusive group, in which each lite topic has only one subscriber.
    UnsubscribeLite<'a> = "NotifyUnsubscribeLiteRequestHeader" {
        /// The lite topic that was taken over.
        lite_topic: &'a str => "liteTopic",
        /// The consumer group.
        consumer_group: &'a str => "consumerGroup",
        /// The client that has lost the subscription.
        client_id: &'a str => "clientId",
    }
}

header! {
    /// The lite topic queries of mqadmin (200074 to 200079). Each code uses only the fields that it needs.
    LiteInfoRequest<'a> = "GetLiteClientInfoRequestHeader and its like" {
        /// The parent topic.
        topic: &'a str => "parentTopic" | "topic" or "",
        /// A lite topic of the parent topic.
        lite_topic: &'a str => "liteTopic" or "",
        /// Consumer group.
        group: &'a str => "group" or "",
        /// A client of the group.
        client_id: &'a str => "clientId" or "",
        /// The maximum number of entries in a returned list.
        max_count: i32 => "maxCount" | "topK" or 1000,
    }
}

/// If a GET_PARENT_TOPIC_INFO request has this header field, an mqcontainer broker adds a field of the same name to the
/// response's body: the number of unconsumed messages in the parent's lite topics.
#[doc(hidden)]
pub const UNCONSUMED_FIELD: &str = "unconsumedCount";
