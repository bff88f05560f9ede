//! Popping: 200050 to 200055.

use super::header;
use crate::protocol::ids::{Millis, QueueId, QueueOffset};

/// Values of [`PopRequest::init_mode`] (`ConsumeInitMode`): where a group begins in a queue that it has never read.
pub mod init_mode {
    /// With the oldest message.
    pub const MIN: i32 = 0;
    /// With the newest one, unless the queue is young.
    pub const MAX: i32 = 1;
}

header! {
    /// Take messages, and hide them from the rest of the group for a while (200050 POP_MESSAGE).
    PopRequest<'a> = "PopMessageRequestHeader" {
        /// Consumer group.
        consumer_group: &'a str => "consumerGroup",
        /// Topic.
        topic: &'a str => "topic",
        /// Queue; below 0 for all of them.
        queue_id: QueueId => "queueId",
        /// Most messages wanted, up to [`BATCH_MAX`](crate::protocol::pop::BATCH_MAX).
        max_msg_nums: i32 => "maxMsgNums",
        /// Milliseconds after which a message that was not acknowledged comes again.
        invisible_time: i64 => "invisibleTime",
        /// Milliseconds for which the broker may hold the request.
        poll_time: i64 => "pollTime" or 0,
        /// When the request was made, by the client's clock; 0 for now.
        born_time: i64 => "bornTime" or 0,
        /// One of [`init_mode`].
        init_mode: i32 => "initMode" or 0,
        /// TAG or SQL92.
        exp_type: Option<&'a str> => "expType",
        /// Filter expression.
        exp: Option<&'a str> => "exp",
        /// A queue gives out nothing more until what it gave out is acknowledged or visible again.
        order: bool => "order" or false,
        /// The same in a request that is repeated because its answer was lost.
        attempt_id: Option<&'a str> => "attemptId",
    }
}

header! {
    /// What handles are made of, see [`Receipts`](crate::protocol::pop::Receipts); the body holds the records.
    PopResponse<'a> = "PopMessageResponseHeader" {
        /// When the messages became invisible.
        pop_time: Millis => "popTime",
        /// For how many milliseconds.
        invisible_time: i64 => "invisibleTime",
        /// The queue of the revive topic that has their checkpoints.
        revive_qid: QueueId => "reviveQid",
        /// Messages that are left to pop.
        rest_num: i64 => "restNum",
        /// Where the checkpoint of each queue begins.
        start_offset_info: Option<&'a str> => "startOffsetInfo",
        /// The offsets of the messages of each queue.
        msg_offset_info: Option<&'a str> => "msgOffsetInfo",
        /// How often the messages of an ordered pop were given out before.
        order_count_info: Option<&'a str> => "orderCountInfo",
    }
}

header! {
    /// A popped message is done with (200051 ACK_MESSAGE).
    AckRequest<'a> = "AckMessageRequestHeader" {
        /// Consumer group.
        consumer_group: &'a str => "consumerGroup",
        /// The topic that holds the message, see [`Source::topic`](crate::protocol::pop::Source::topic).
        topic: &'a str => "topic",
        /// Queue.
        queue_id: QueueId => "queueId",
        /// The [`Handle`](crate::protocol::pop::Handle).
        extra_info: &'a str => "extraInfo",
        /// The message.
        offset: QueueOffset => "offset",
        /// Lite topic (5.5).
        lite_topic: Option<&'a str> => "liteTopic",
    }
}

header! {
    /// A popped message is to come again sooner or later than was said (200053 CHANGE_MESSAGE_INVISIBLETIME).
    ChangeInvisibleRequest<'a> = "ChangeInvisibleTimeRequestHeader" {
        /// Consumer group.
        consumer_group: &'a str => "consumerGroup",
        /// The topic that holds the message, see [`Source::topic`](crate::protocol::pop::Source::topic).
        topic: &'a str => "topic",
        /// Queue.
        queue_id: QueueId => "queueId",
        /// The [`Handle`](crate::protocol::pop::Handle).
        extra_info: &'a str => "extraInfo",
        /// The message.
        offset: QueueOffset => "offset",
        /// Milliseconds from now.
        invisible_time: i64 => "invisibleTime",
        /// Lite topic (5.5).
        lite_topic: Option<&'a str> => "liteTopic",
        /// Its coming again does not count as another attempt (5.5).
        suspend: bool => "suspend" or false,
    }
}

header! {
    /// What the next handle is made of, see [`Handle::changed`](crate::protocol::pop::Handle::changed).
    ChangeInvisibleResponse = "ChangeInvisibleTimeResponseHeader" {
        /// Since when the message is invisible.
        pop_time: Millis => "popTime",
        /// For how many milliseconds.
        invisible_time: i64 => "invisibleTime",
        /// The queue of the revive topic that has its checkpoint.
        revive_qid: QueueId => "reviveQid",
    }
}

header! {
    /// Say when there is something to pop (200054 NOTIFICATION).
    NotificationRequest<'a> = "NotificationRequestHeader" {
        /// Consumer group.
        consumer_group: &'a str => "consumerGroup",
        /// Topic.
        topic: &'a str => "topic",
        /// Queue; below 0 for all of them.
        queue_id: QueueId => "queueId",
        /// Milliseconds for which the broker may hold the request.
        poll_time: i64 => "pollTime" or 0,
        /// When the request was made, by the client's clock; 0 for now.
        born_time: i64 => "bornTime" or 0,
        /// For an ordered pop.
        order: bool => "order" or false,
        /// That of the pop which is to follow.
        attempt_id: Option<&'a str> => "attemptId",
        /// TAG or SQL92 (5.5).
        exp_type: Option<&'a str> => "expType",
        /// Filter expression (5.5).
        exp: Option<&'a str> => "exp",
    }
}

header! {
    /// Whether there is something to pop.
    NotificationResponse = "NotificationResponseHeader" {
        /// There is.
        has_msg: bool => "hasMsg",
        /// The request was not held, because too many are.
        polling_full: bool => "pollingFull" or false,
    }
}

header! {
    /// Show what a pop would get, and take nothing (200052 PEEK_MESSAGE); answered with a [`PopResponse`].
    PeekRequest<'a> = "PeekMessageRequestHeader" {
        /// Consumer group.
        consumer_group: &'a str => "consumerGroup",
        /// Topic.
        topic: &'a str => "topic",
        /// Queue; below 0 for all of them.
        queue_id: QueueId => "queueId",
        /// Most messages wanted.
        max_msg_nums: i32 => "maxMsgNums",
    }
}

header! {
    /// How many pops are held (200055 POLLING_INFO).
    PollingInfoRequest<'a> = "PollingInfoRequestHeader" {
        /// Consumer group.
        consumer_group: &'a str => "consumerGroup",
        /// Topic.
        topic: &'a str => "topic",
        /// Queue; below 0 for the pops of all queues.
        queue_id: QueueId => "queueId",
    }
}

header! {
    /// So many pops are held.
    PollingInfoResponse = "PollingInfoResponseHeader" {
        /// Their number.
        polling_num: i32 => "pollingNum",
    }
}

header! {
    /// What a Proxy of ours adds to a pop. Java passes it over.
    LeaseTime = "PopMessageRequestHeader" {
        /// Stands for `invisibleTime` at a broker whose handles stay valid when they are extended; the answer says which one counts.
        lease_time: Option<i64> => "leaseTime",
    }
}

header! {
    /// What a Proxy of ours adds to a change of the invisible time. Java passes it over.
    ExactHandle = "ChangeInvisibleTimeRequestHeader" {
        /// Refuse it when the time was changed since this handle was made.
        exact_handle: bool => "exactHandle" or false,
    }
}
