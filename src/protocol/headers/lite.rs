//! Lite topics: popping (200070) and a subscription that was taken away (200073).

use super::header;
use crate::protocol::ids::{Millis, QueueId};

header! {
    /// Take messages of the lite topics that a client has subscribed to (200070 POP_LITE_MESSAGE).
    PopLiteRequest<'a> = "PopLiteMessageRequestHeader" {
        /// Whose subscriptions count.
        client_id: &'a str => "clientId",
        /// Its group.
        consumer_group: &'a str => "consumerGroup",
        /// The parent topic.
        topic: &'a str => "topic",
        /// Messages at most.
        max_msg_num: i32 => "maxMsgNum",
        /// Milliseconds until they come again.
        invisible_time: i64 => "invisibleTime",
        /// Milliseconds to wait for one.
        poll_time: i64 => "pollTime" or 0,
        /// When the wait began, by the client's clock.
        born_time: i64 => "bornTime" or 0,
        /// The same again gets the same messages.
        attempt_id: Option<&'a str> => "attemptId",
    }
}

header! {
    /// What handles are made of; the body holds the records, each with its offset in `INNER_MULTI_QUEUE_OFFSET`.
    PopLiteResponse<'a> = "PopLiteMessageResponseHeader" {
        /// Since when they are invisible.
        pop_time: Millis => "popTime",
        /// For how many milliseconds.
        invisible_time: i64 => "invisibleTime",
        /// That of ordered pops.
        revive_qid: QueueId => "reviveQid",
        /// An entry for each record, with `;` between them, that ends with how often it was given out before.
        order_count_info: Option<&'a str> => "orderCountInfo",
    }
}

header! {
    /// Another client has a lite topic of an exclusive group now (200073 NOTIFY_UNSUBSCRIBE_LITE, one-way).
    UnsubscribeLite<'a> = "NotifyUnsubscribeLiteRequestHeader" {
        /// Which.
        lite_topic: &'a str => "liteTopic",
        /// In which group.
        consumer_group: &'a str => "consumerGroup",
        /// Who has lost it.
        client_id: &'a str => "clientId",
    }
}

header! {
    /// What mqadmin asks about (200074 to 200079); each code has the fields that it needs.
    LiteInfoRequest<'a> = "GetLiteClientInfoRequestHeader and its like" {
        /// The topic that has lite topics.
        topic: &'a str => "parentTopic" | "topic" or "",
        /// One of them.
        lite_topic: &'a str => "liteTopic" or "",
        /// Consumer group.
        group: &'a str => "group" or "",
        /// One of its clients.
        client_id: &'a str => "clientId" or "",
        /// Entries of a list at most.
        max_count: i32 => "maxCount" | "topK" or 1000,
    }
}
