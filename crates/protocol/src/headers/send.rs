//! Headers for sends (request codes 10, 310, 320), replies (324, 325, 326), send-back (36) and recall (370).

use super::{HeaderField, header};
use crate::command::ExtFields;
use crate::ids::{Millis, PhysicalOffset, QueueId, QueueOffset};

header! {
    /// Sends a message or a batch (10 SEND_MESSAGE, 310 SEND_MESSAGE_V2, 320 SEND_BATCH_MESSAGE), or a reply (324
    /// SEND_REPLY_MESSAGE, 325 SEND_REPLY_MESSAGE_V2).
    ///
    /// Codes 10 and 324 use long field names, and the others use one-letter names. Decoding accepts both for every
    /// code, because the two sets of names do not overlap.
    SendRequest<'a> = "SendMessageRequestHeader, SendMessageRequestHeaderV2" {
        /// Group of the producer.
        producer_group: &'a str => "producerGroup" | "a" or "",
        /// Topic.
        topic: &'a str => "topic" | "b",
        /// The topic whose settings an auto-created topic inherits, normally TBW102.
        default_topic: &'a str => "defaultTopic" | "c" or "",
        /// The number of queues of an auto-created topic.
        default_topic_queue_nums: i32 => "defaultTopicQueueNums" | "d" or 4,
        /// The queue id; a negative id lets the broker choose.
        queue_id: QueueId => "queueId" | "e",
        /// The message's system flag bits, defined in `protocol::sys_flag`.
        sys_flag: i32 => "sysFlag" | "f",
        /// When the client made the message.
        born_timestamp: Millis => "bornTimestamp" | "g",
        /// An application-defined flag, which the broker stores but does not interpret.
        flag: i32 => "flag" | "h",
        /// The encoded message properties (see `protocol::properties`).
        properties: Option<&'a str> => "properties" | "i",
        /// The number of consumption retries so far.
        reconsume_times: Option<i32> => "reconsumeTimes" | "j",
        /// Whether the client runs in Java's unit mode (multi-site deployments). If it does, a topic that the send
        /// auto-creates gets the system flag `UNIT`, or `UNIT_SUB` for a retry topic.
        unit_mode: bool => "unitMode" | "k" or false,
        /// The maximum number of consumption retries.
        max_reconsume_times: Option<i32> => "maxReconsumeTimes" | "l",
        /// Whether the body is a batch of messages (see `protocol::batch`).
        batch: bool => "batch" | "m" or false,
        /// The name of the broker that the client is addressing. Older clients do not send it.
        broker_name: Option<&'a str> => "bname" | "n",
    }
}

impl SendRequest<'_> {
    /// Sets the fields under the one-letter names of SEND_MESSAGE_V2 and SEND_BATCH_MESSAGE.
    pub fn encode_v2(&self, ext: &mut ExtFields) {
        self.producer_group.encode_field("a", ext);
        self.topic.encode_field("b", ext);
        self.default_topic.encode_field("c", ext);
        self.default_topic_queue_nums.encode_field("d", ext);
        self.queue_id.encode_field("e", ext);
        self.sys_flag.encode_field("f", ext);
        self.born_timestamp.encode_field("g", ext);
        self.flag.encode_field("h", ext);
        self.properties.encode_field("i", ext);
        self.reconsume_times.encode_field("j", ext);
        self.unit_mode.encode_field("k", ext);
        self.max_reconsume_times.encode_field("l", ext);
        self.batch.encode_field("m", ext);
        self.broker_name.encode_field("n", ext);
    }
}

header! {
    /// Response to a send, with the message's location. The response also has the header fields `MSG_REGION` and
    /// `TRACE_ON`, which are not part of this struct.
    SendResponse<'a> = "SendMessageResponseHeader" {
        /// The `offsetMsgId`. For a batch, the ids of all messages, separated by commas.
        msg_id: &'a str => "msgId" or "",
        /// The queue id.
        queue_id: QueueId => "queueId",
        /// The queue offset of the message, or of the first message of a batch.
        queue_offset: QueueOffset => "queueOffset",
        /// `UNIQ_KEY` of the message.
        transaction_id: Option<&'a str> => "transactionId",
        /// `UNIQ_KEY` of a batch stored as one record.
        batch_uniq_id: Option<&'a str> => "batchUniqId",
        /// The handle with which the producer can recall a timer message.
        recall_handle: Option<&'a str> => "recallHandle",
    }
}

header! {
    /// Pushes a reply message to the requesting client (326 PUSH_REPLY_MESSAGE_TO_CLIENT).
    PushReplyRequest<'a> = "ReplyMessageRequestHeader" {
        /// The producer group of the replier, the client that sent the reply.
        producer_group: &'a str => "producerGroup" or "",
        /// Topic of the reply.
        topic: &'a str => "topic",
        /// As in `SendRequest`.
        default_topic: &'a str => "defaultTopic" or "",
        /// As in `SendRequest`.
        default_topic_queue_nums: i32 => "defaultTopicQueueNums" or 4,
        /// The queue id; negative if the replier let the broker choose.
        queue_id: QueueId => "queueId",
        /// The message's system flag bits, defined in `protocol::sys_flag`.
        sys_flag: i32 => "sysFlag",
        /// When the replier made the message.
        born_timestamp: Millis => "bornTimestamp",
        /// An application-defined flag, which the broker does not interpret.
        flag: i32 => "flag",
        /// The encoded properties. `CORRELATION_ID` identifies the request.
        properties: Option<&'a str> => "properties",
        /// As in `SendRequest`.
        reconsume_times: Option<i32> => "reconsumeTimes",
        /// As in `SendRequest`.
        unit_mode: bool => "unitMode" or false,
        /// The replier, `ip:port`.
        born_host: &'a str => "bornHost",
        /// The broker, `ip:port`.
        store_host: &'a str => "storeHost",
        /// When the broker forwarded the reply.
        store_timestamp: Millis => "storeTimestamp" or Millis(0),
    }
}

header! {
    /// Names the requester of a reply that another broker has received (990324 FIND_REQUESTER). 990326 PASS_REPLY also
    /// has the fields of [`PushReplyRequest`].
    #[doc(hidden)]
    RequesterRequest<'a> = "RequesterRequest" {
        /// The requester's client id.
        client_id: &'a str => "clientId",
        /// Whether the broker that has received the reply has access control.
        has_access_control: bool => "accessControl",
        /// In PASS_REPLY, the user that FIND_REQUESTER has returned. No other user may receive the reply.
        user: Option<&'a str> => "requesterUser",
    }
}

header! {
    /// The response to 990324 FIND_REQUESTER from a broker that has the requester.
    #[doc(hidden)]
    RequesterResponse<'a> = "RequesterResponse" {
        /// The user who has registered the client id, if the broker has access control.
        user: Option<&'a str> => "requesterUser",
    }
}

header! {
    /// Sends a message back to the broker for a retry after its consumption failed (36 CONSUMER_SEND_MSG_BACK).
    SendBackRequest<'a> = "ConsumerSendMsgBackRequestHeader" {
        /// The commit log offset of the message.
        offset: PhysicalOffset => "offset",
        /// Consumer group.
        group: &'a str => "group",
        /// The delay level of the retry. 0 lets the broker choose, and a negative level sends the message to the dead
        /// letter queue.
        delay_level: i32 => "delayLevel",
        /// The id of the original message.
        origin_msg_id: Option<&'a str> => "originMsgId",
        /// The topic of the original message.
        origin_topic: Option<&'a str> => "originTopic",
        /// Whether the client runs in Java's unit mode (multi-site deployments).
        unit_mode: bool => "unitMode" or false,
        /// The maximum number of consumption retries; sent by clients from 3.4.9 on.
        max_reconsume_times: Option<i32> => "maxReconsumeTimes",
    }
}

header! {
    /// Response to 36 CONSUMER_SEND_MSG_BACK. Only mqcontainer sets its field.
    SendBackResponse = "ConsumerSendMsgBackResponseHeader" {
        /// The size of the stored copy, which counts towards quotas.
        stored_bytes: i64 => "storedBytes" or 0,
    }
}

header! {
    /// Recalls a timer message before it is delivered (370 RECALL_MESSAGE).
    RecallRequest<'a> = "RecallMessageRequestHeader" {
        /// Group of the producer.
        producer_group: Option<&'a str> => "producerGroup",
        /// Topic.
        topic: &'a str => "topic",
        /// The recall handle from the send response.
        recall_handle: &'a str => "recallHandle",
    }
}

header! {
    /// Response to 370 RECALL_MESSAGE.
    RecallResponse<'a> = "RecallMessageResponseHeader" {
        /// `UNIQ_KEY` of the recalled message.
        msg_id: &'a str => "msgId" or "",
    }
}
