//! Headers for POP consumption (request codes 200050 to 200055).
//!
//! A popped message is invisible to the rest of its group until it is acknowledged or its invisible time ends. The
//! broker records each pop as a checkpoint in the revive topic. The client identifies a delivered message by its
//! receipt handle.

use super::header;
use crate::ids::{Millis, QueueId, QueueOffset};

/// Values of [`PopRequest::init_mode`] (`ConsumeInitMode`): where a group begins in a queue that it has never read.
pub mod init_mode {
    /// Start with the oldest message.
    pub const MIN: i32 = 0;
    /// Start with the newest message. As an exception, with `initPopOffsetByCheckMsgInMem` the group starts at offset 0
    /// if the message at offset 0 is still in the commit log.
    pub const MAX: i32 = 1;
}

header! {
    /// Take messages, and hide them from the rest of the group for a while (200050 POP_MESSAGE).
    PopRequest<'a> = "PopMessageRequestHeader" {
        /// Consumer group.
        consumer_group: &'a str => "consumerGroup",
        /// Topic.
        topic: &'a str => "topic",
        /// The queue id; a negative id means all queues of the topic on this broker.
        queue_id: QueueId => "queueId" or QueueId(0),
        /// The maximum number of messages, up to [`BATCH_MAX`](crate::pop::BATCH_MAX).
        max_msg_nums: i32 => "maxMsgNums" or 0,
        /// Milliseconds after which an unacknowledged message is redelivered.
        invisible_time: i64 => "invisibleTime" or 0,
        /// Milliseconds for which the broker may hold the request.
        poll_time: i64 => "pollTime" or 0,
        /// When the request was made, by the client's clock; 0 means the current time.
        born_time: i64 => "bornTime" or 0,
        /// One of [`init_mode`].
        init_mode: i32 => "initMode" or 0,
        /// The type of the filter expression: TAG or SQL92.
        exp_type: Option<&'a str> => "expType",
        /// Filter expression.
        exp: Option<&'a str> => "exp",
        /// Whether the pop is ordered: a queue delivers nothing more until its delivered messages are acknowledged or
        /// visible again.
        order: bool => "order" or false,
        /// Idempotency key, which stays the same when a request is retried after a lost response.
        attempt_id: Option<&'a str> => "attemptId",
    }
}

header! {
    /// Response to a pop, with the fields from which the client builds receipt handles, see
    /// [`Receipts`](crate::pop::Receipts). The body holds the records.
    PopResponse<'a> = "PopMessageResponseHeader" {
        /// When the messages became invisible.
        pop_time: Millis => "popTime" or Millis(0),
        /// How long the messages stay invisible, in milliseconds.
        invisible_time: i64 => "invisibleTime" or 0,
        /// The id of the revive topic's queue that holds the checkpoints of this pop.
        revive_qid: QueueId => "reviveQid" or QueueId(0),
        /// The number of messages that are left to pop.
        rest_num: i64 => "restNum" or 0,
        /// For each queue, the queue offset at which the checkpoint of this pop starts.
        start_offset_info: Option<&'a str> => "startOffsetInfo",
        /// The offsets of the messages of each queue.
        msg_offset_info: Option<&'a str> => "msgOffsetInfo",
        /// How often the messages of an ordered pop were delivered before.
        order_count_info: Option<&'a str> => "orderCountInfo",
    }
}

header! {
    /// Acknowledges a popped message (200051 ACK_MESSAGE).
    AckRequest<'a> = "AckMessageRequestHeader" {
        /// Consumer group.
        consumer_group: &'a str => "consumerGroup",
        /// The topic that stores the message, which is the popped topic or its retry topic, see
        /// [`Source::topic`](crate::pop::Source::topic).
        topic: &'a str => "topic",
        /// The queue id.
        queue_id: QueueId => "queueId",
        /// The message's receipt [`Handle`](crate::pop::Handle), as text.
        extra_info: &'a str => "extraInfo",
        /// The queue offset of the message.
        offset: QueueOffset => "offset",
        /// The lite topic, if the request concerns one (since RocketMQ 5.5).
        lite_topic: Option<&'a str> => "liteTopic",
    }
}

header! {
    /// Changes the invisible time of a popped message (200053 CHANGE_MESSAGE_INVISIBLETIME).
    ChangeInvisibleRequest<'a> = "ChangeInvisibleTimeRequestHeader" {
        /// Consumer group.
        consumer_group: &'a str => "consumerGroup",
        /// The topic that stores the message, which is the popped topic or its retry topic, see
        /// [`Source::topic`](crate::pop::Source::topic).
        topic: &'a str => "topic",
        /// The queue id.
        queue_id: QueueId => "queueId",
        /// The message's receipt [`Handle`](crate::pop::Handle), as text.
        extra_info: &'a str => "extraInfo",
        /// The queue offset of the message.
        offset: QueueOffset => "offset",
        /// The new invisible time, in milliseconds from now.
        invisible_time: i64 => "invisibleTime",
        /// The lite topic, if the request concerns one (since RocketMQ 5.5).
        lite_topic: Option<&'a str> => "liteTopic",
        /// If set, the redelivery does not count as another attempt (since RocketMQ 5.5).
        suspend: bool => "suspend" or false,
    }
}

header! {
    /// Response to a change of the invisible time, with the fields from which the client builds the new receipt handle,
    /// see [`Handle::after_visibility_change`](crate::pop::Handle::after_visibility_change).
    ChangeInvisibleResponse = "ChangeInvisibleTimeResponseHeader" {
        /// The start of the new invisible time.
        pop_time: Millis => "popTime" or Millis(0),
        /// The new invisible time in milliseconds.
        invisible_time: i64 => "invisibleTime" or 0,
        /// The id of the revive topic's queue that holds the message's new checkpoint.
        revive_qid: QueueId => "reviveQid" or QueueId(0),
    }
}

header! {
    /// Long poll that returns when there are messages to pop (200054 NOTIFICATION).
    NotificationRequest<'a> = "NotificationRequestHeader" {
        /// Consumer group.
        consumer_group: &'a str => "consumerGroup",
        /// Topic.
        topic: &'a str => "topic",
        /// The queue id; a negative id means all queues of the topic on this broker.
        queue_id: QueueId => "queueId" or QueueId(0),
        /// Milliseconds for which the broker may hold the request.
        poll_time: i64 => "pollTime" or 0,
        /// When the request was made, by the client's clock; 0 means the current time.
        born_time: i64 => "bornTime" or 0,
        /// Whether the pop that will follow is ordered.
        order: bool => "order" or false,
        /// The attempt id of the pop that will follow.
        attempt_id: Option<&'a str> => "attemptId",
        /// The type of the filter expression: TAG or SQL92 (since RocketMQ 5.5).
        exp_type: Option<&'a str> => "expType",
        /// Filter expression (since RocketMQ 5.5).
        exp: Option<&'a str> => "exp",
    }
}

header! {
    /// Response to 200054 NOTIFICATION.
    NotificationResponse = "NotificationResponseHeader" {
        /// Whether messages are available.
        has_msg: bool => "hasMsg" or false,
        /// Whether the broker did not hold the request because it already holds too many.
        polling_full: bool => "pollingFull" or false,
    }
}

header! {
    /// Reads the messages that a pop would return, without making them invisible (200052 PEEK_MESSAGE). The response is
    /// a [`PopResponse`].
    PeekRequest<'a> = "PeekMessageRequestHeader" {
        /// Consumer group.
        consumer_group: &'a str => "consumerGroup",
        /// Topic.
        topic: &'a str => "topic",
        /// The queue id; a negative id means all queues of the topic on this broker.
        queue_id: QueueId => "queueId" or QueueId(0),
        /// The maximum number of messages.
        max_msg_nums: i32 => "maxMsgNums" or 0,
    }
}

header! {
    /// Queries how many pop requests are waiting in long polls (200055 POLLING_INFO).
    PollingInfoRequest<'a> = "PollingInfoRequestHeader" {
        /// Consumer group.
        consumer_group: &'a str => "consumerGroup",
        /// Topic.
        topic: &'a str => "topic",
        /// The queue id; a negative id selects the pop requests that address all queues.
        queue_id: QueueId => "queueId" or QueueId(0),
    }
}

header! {
    /// Response to 200055 POLLING_INFO.
    PollingInfoResponse = "PollingInfoResponseHeader" {
        /// The number of pop requests that the broker holds.
        polling_num: i32 => "pollingNum" or 0,
    }
}

header! {
    /// Extra field that an mqcontainer Proxy adds to a pop for a push consumer. The Proxy pops such messages with a
    /// short invisible time, called a lease, which it keeps renewing. Java ignores the field.
    LeaseTime = "PopMessageRequestHeader" {
        /// A short invisible time in milliseconds, so that messages are soon redelivered if the Proxy dies. An
        /// mqcontainer broker uses it instead of `invisibleTime`, and the `invisibleTime` of the response shows which
        /// of the two was applied. Each renewal produces a new receipt handle that the consumer does not get. This is
        /// safe because an mqcontainer broker still accepts the consumer's original handle.
        lease_time: Option<i64> => "leaseTime",
    }
}

header! {
    /// Extra field that an mqcontainer Proxy adds when it changes the invisible time without a request from the
    /// consumer. The field keeps the Proxy's change from overriding a newer change by the consumer. Java ignores it.
    ExactHandle = "ChangeInvisibleTimeRequestHeader" {
        /// Whether to reject the request if the invisible time has changed since the request's receipt handle was
        /// issued.
        exact_handle: bool => "exactHandle" or false,
    }
}

header! {
    /// Extra field that an mqcontainer Proxy adds to a pop or lite pop of an ordered group. Java ignores it.
    #[doc(hidden)]
    SingleQueue = "PopMessageRequestHeader" {
        /// Whether all messages of the response must come from one queue or lite topic, which the broker chooses.
        single_queue: bool => "singleQueue" or false,
    }
}
