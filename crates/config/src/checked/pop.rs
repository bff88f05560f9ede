//! Options for POP consumption (Java: `BrokerConfig`). A field's comment begins with the configuration key that sets
//! it.

use crate::values::Values;

/// Options of POP, and of load balancing at the broker.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pop {
    /// `defaultMessageRequestMode`: whether it is POP.
    pub is_default_mode: bool,
    /// `defaultPopShareQueueNum`: number of other consumers whose queues a consumer also pops. With a value below 1,
    /// each consumer pops all queues.
    pub default_sharing: i32,
    /// `serverLoadBalancerEnable`: whether the broker distributes queues among consumers instead of giving each all
    /// queues.
    pub balances_load: bool,
    /// `popPollingSize`: maximum number of one group's long polls that wait on one queue, or on a whole topic.
    pub polls_per_queue: usize,
    /// `maxPopPollingSize`: maximum total number of waiting long polls.
    pub polls_in_all: usize,
    /// `initPopOffsetByCheckMsgInMem`: whether a new group starts at a queue's first message if the commit log has
    /// the whole queue.
    pub begins_with_recent: bool,
    /// `enablePopMessageThreshold`: whether delivery from a queue pauses above `in_flight_threshold` unacknowledged
    /// messages.
    pub limits_in_flight: bool,
    /// `popInflightMessageThreshold`: the limit on unacknowledged messages that `limits_in_flight` enables.
    pub in_flight_threshold: usize,
    /// `enableRetryTopicV2`: whether retry topics are named `%RETRY%group+topic` instead of `%RETRY%group_topic` (v1).
    pub retry_v2: bool,
    /// `retrieveMessageFromPopRetryTopicV1`: whether the v1 retry topic is still read when `retry_v2` is set.
    pub reads_retry_v1: bool,
    /// `useSeparateRetryQueue`: whether a retry topic has one queue for each queue of the original topic.
    pub separate_retry_queues: bool,
    /// `popResponseReturnActualRetryTopic`: whether redelivered messages are returned under the name of their retry
    /// topic.
    pub names_retry_topic: bool,
    /// `popFromRetryProbability`: percentage of POP requests that read the retry topic first.
    pub retries_first_percent: usize,
    /// `popFromRetryProbabilityForPriority`: percentage of POP requests for a priority topic that read the retry topic
    /// first.
    pub priority_retries_first_percent: usize,
    /// `priorityOrderAsc`: whether a greater number means a higher priority.
    pub priority_ascends: bool,
}

impl Pop {
    pub(super) fn from_values(values: &Values) -> Pop {
        Pop {
            is_default_mode: values.text("defaultMessageRequestMode") == "POP",
            default_sharing: values.number("defaultPopShareQueueNum"),
            balances_load: values.bool("serverLoadBalancerEnable"),
            polls_per_queue: values.number("popPollingSize"),
            polls_in_all: values.number("maxPopPollingSize"),
            begins_with_recent: values.bool("initPopOffsetByCheckMsgInMem"),
            limits_in_flight: values.bool("enablePopMessageThreshold"),
            in_flight_threshold: values.number("popInflightMessageThreshold"),
            retry_v2: values.bool("enableRetryTopicV2"),
            reads_retry_v1: values.bool("retrieveMessageFromPopRetryTopicV1"),
            separate_retry_queues: values.bool("useSeparateRetryQueue"),
            names_retry_topic: values.bool("popResponseReturnActualRetryTopic"),
            retries_first_percent: values.number("popFromRetryProbability"),
            priority_retries_first_percent: values.number("popFromRetryProbabilityForPriority"),
            priority_ascends: values.bool("priorityOrderAsc"),
        }
    }
}
