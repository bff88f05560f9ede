//! Keys of consumers that pop, and of load balancing at the broker (Java: `BrokerConfig`).

use super::{Key, Kind, int};

const INT_MAX: i64 = i32::MAX as i64;

pub(super) const KEYS: &[Key] = &[
    Key::new(
        "defaultMessageRequestMode",
        Kind::Words(&["PULL", "POP"]),
        "PULL",
        "How consumers that leave load balancing to the broker read, unless mqadmin setConsumeMode says otherwise.",
    )
    .reloadable(),
    Key::new(
        "defaultPopShareQueueNum",
        int(-1, INT_MAX),
        "-1",
        "With that mode POP, a consumer also pops the queues of so many others; below 1 each pops all queues.",
    )
    .reloadable(),
    Key::new(
        "serverLoadBalancerEnable",
        Kind::Bool,
        "true",
        "Share queues out among such consumers; else each gets all.",
    )
    .reloadable(),
    Key::new(
        "popPollingSize",
        int(0, INT_MAX),
        "1024",
        "Pops of one group that may wait for one queue, or for all of a topic.",
    )
    .reloadable(),
    Key::new("maxPopPollingSize", int(0, i64::MAX), "100000", "Pops that may wait in all.").reloadable(),
    Key::new(
        "initPopOffsetByCheckMsgInMem",
        Kind::Bool,
        "true",
        "A new group pops a queue from its first message as long as that is recent.",
    )
    .reloadable(),
    Key::new(
        "enablePopMessageThreshold",
        Kind::Bool,
        "false",
        "Give a group no more of a queue while over popInflightMessageThreshold of its messages are not acknowledged.",
    )
    .reloadable(),
    Key::new("popInflightMessageThreshold", int(0, i64::MAX), "10000", "See enablePopMessageThreshold.").reloadable(),
    Key::new(
        "enableRetryTopicV2",
        Kind::Bool,
        "false",
        "Popped messages come again through %RETRY%group+topic instead of %RETRY%group_topic.",
    )
    .reloadable(),
    Key::new(
        "retrieveMessageFromPopRetryTopicV1",
        Kind::Bool,
        "true",
        "With enableRetryTopicV2, pop what is left in %RETRY%group_topic too.",
    )
    .reloadable(),
    Key::new(
        "useSeparateRetryQueue",
        Kind::Bool,
        "false",
        "Such a retry topic has a queue for each one of its topic, so that messages keep their priority.",
    )
    .reloadable(),
    Key::new(
        "popResponseReturnActualRetryTopic",
        Kind::Bool,
        "false",
        "Give messages that come again out under the name of their retry topic.",
    )
    .reloadable(),
    Key::new("popFromRetryProbability", int(0, 100), "20", "Percent of pops that begin with messages that come again.")
        .reloadable(),
    Key::new("popFromRetryProbabilityForPriority", int(0, 100), "0", "The same for topics of message.type PRIORITY.")
        .reloadable(),
    Key::new("priorityOrderAsc", Kind::Bool, "true", "In such topics a greater number is a higher priority.")
        .reloadable(),
];
