//! Headers for client heartbeats and unregistration, for listing a group's consumers, and for the requests that a
//! broker sends to clients.

use super::header;

header! {
    /// Response to 34 HEART_BEAT.
    HeartbeatResponse = "MixAll#IS_SUPPORT_HEART_BEAT_V2, MixAll#IS_SUB_CHANGE" {
        /// Whether the broker supports version 2 heartbeats, which carry a hash of the subscriptions instead of the
        /// subscriptions themselves.
        supports_v2: bool => "IS_SUPPORT_HEART_BEAT_V2" or false,
        /// Whether the client has to send its subscriptions again.
        subscriptions_changed: bool => "IS_SUB_CHANGE" or false,
    }
}

header! {
    /// Unregisters a client from its groups (35 UNREGISTER_CLIENT).
    UnregisterClientRequest<'a> = "UnregisterClientRequestHeader" {
        /// Client id.
        client_id: &'a str => "clientID" or "",
        /// The producer group that the client leaves.
        producer_group: Option<&'a str> => "producerGroup",
        /// The consumer group that the client leaves.
        consumer_group: Option<&'a str> => "consumerGroup",
    }
}

header! {
    /// A request that names only a consumer group: 38 GET_CONSUMER_LIST_BY_GROUP, 40 NOTIFY_CONSUMER_IDS_CHANGED, 203
    /// GET_CONSUMER_CONNECTION_LIST.
    ConsumerGroupRequest<'a> = "GetConsumerListByGroupRequestHeader, NotifyConsumerIdsChangedRequestHeader, \
         GetConsumerConnectionListRequestHeader" {
        /// Consumer group.
        consumer_group: &'a str => "consumerGroup",
    }
}

header! {
    /// Requests current offsets from a consumer (221 GET_CONSUMER_STATUS_FROM_CLIENT), or those of a group's consumers
    /// through a broker (223 INVOKE_BROKER_TO_GET_CONSUMER_STATUS).
    ConsumerStatusRequest<'a> = "GetConsumerStatusRequestHeader" {
        /// Topic.
        topic: &'a str => "topic",
        /// Consumer group.
        group: &'a str => "group",
        /// Restricts the request to one client. Despite its name, the value is a client id.
        client_address: Option<&'a str> => "clientAddr",
    }
}

header! {
    /// State of one consumer (307 GET_CONSUMER_RUNNING_INFO), forwarded by the broker to the client.
    ConsumerRunningInfoRequest<'a> = "GetConsumerRunningInfoRequestHeader" {
        /// Consumer group.
        consumer_group: &'a str => "consumerGroup",
        /// Client id.
        client_id: &'a str => "clientId",
        /// Whether to include a thread dump.
        jstack_enable: bool => "jstackEnable" or false,
    }
}

header! {
    /// Makes one consumer consume one message (309 CONSUME_MESSAGE_DIRECTLY). The broker adds the record as the body
    /// and forwards the request to the consumer.
    ConsumeDirectlyRequest<'a> = "ConsumeMessageDirectlyResultRequestHeader" {
        /// Consumer group.
        consumer_group: &'a str => "consumerGroup",
        /// Client id.
        client_id: Option<&'a str> => "clientId",
        /// `offsetMsgId` of the message.
        msg_id: Option<&'a str> => "msgId",
        /// The broker name, which the broker fills in before it forwards the request.
        broker_name: Option<&'a str> => "brokerName",
        /// Topic.
        topic: Option<&'a str> => "topic",
        /// System flag of the topic, set by the broker.
        topic_sys_flag: Option<i32> => "topicSysFlag",
        /// System flag of the group, set by the broker.
        group_sys_flag: Option<i32> => "groupSysFlag",
    }
}
