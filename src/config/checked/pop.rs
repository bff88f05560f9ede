//! Options for POP consumption (Java: `BrokerConfig`).

use crate::config::values::Values;

/// Options of POP, and of load balancing at the broker.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pop {
    /// Whether `defaultMessageRequestMode` is POP.
    pub is_default_mode: bool,
    /// `defaultPopShareQueueNum`.
    pub default_sharing: i32,
    /// `serverLoadBalancerEnable`.
    pub balances_load: bool,
    /// `popPollingSize`.
    pub polls_per_queue: usize,
    /// `maxPopPollingSize`.
    pub polls_in_all: usize,
    /// `initPopOffsetByCheckMsgInMem`.
    pub begins_with_recent: bool,
    /// `enablePopMessageThreshold`.
    pub limits_in_flight: bool,
    /// `popInflightMessageThreshold`.
    pub in_flight_threshold: usize,
    /// `enableRetryTopicV2`.
    pub retry_v2: bool,
    /// `retrieveMessageFromPopRetryTopicV1`.
    pub reads_retry_v1: bool,
    /// `useSeparateRetryQueue`.
    pub separate_retry_queues: bool,
    /// `popResponseReturnActualRetryTopic`.
    pub names_retry_topic: bool,
    /// `popFromRetryProbability`.
    pub retries_first_percent: usize,
    /// `popFromRetryProbabilityForPriority`.
    pub priority_retries_first_percent: usize,
    /// `priorityOrderAsc`.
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
