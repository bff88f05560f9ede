//! Keys for POP consumption and broker-side load balancing (Java: `BrokerConfig`).
//!
//! Each entry has a name, a type, a default and a description. `reloadable` keys can be changed at run time.
//! `Kind::Words` accepts one of the listed values.

use super::{Key, Kind, int};

const INT_MAX: i64 = i32::MAX as i64;

pub(super) const KEYS: &[Key] = &[
    Key::new(
        "defaultMessageRequestMode",
        Kind::Words(&["PULL", "POP"]),
        "PULL",
        "Request mode of consumers that use broker-side load balancing, unless mqadmin setConsumeMode overrides it.",
    )
    .reloadable(),
    Key::new(
        "defaultPopShareQueueNum",
        int(-1, INT_MAX),
        "-1",
        "When the default mode is POP, each consumer also pops the queues of this many other consumers. Below 1, \
         every consumer pops all queues.",
    )
    .reloadable(),
    Key::new(
        "serverLoadBalancerEnable",
        Kind::Bool,
        "true",
        "Distribute queues among consumers that use broker-side load balancing. If false, every consumer gets all \
         queues.",
    )
    .reloadable(),
    Key::new(
        "popPollingSize",
        int(0, INT_MAX),
        "4096",
        "Maximum number of one group's POP long polls that wait on one queue, or on a whole topic. Java's default is \
         1024.",
    )
    .reloadable(),
    Key::new("maxPopPollingSize", int(0, i64::MAX), "100000", "Maximum total number of waiting POP long polls.")
        .reloadable(),
    Key::new(
        "initPopOffsetByCheckMsgInMem",
        Kind::Bool,
        "true",
        "Start a new POP consumer group at offset 0 of a queue instead of at its last message, if the message at \
         offset 0 is still in the commit log.",
    )
    .reloadable(),
    Key::new(
        "enablePopMessageThreshold",
        Kind::Bool,
        "false",
        "Stop delivering from a queue to a group that has more than popInflightMessageThreshold unacknowledged \
         messages in it.",
    )
    .reloadable(),
    Key::new("popInflightMessageThreshold", int(0, i64::MAX), "10000", "See enablePopMessageThreshold.").reloadable(),
    Key::new(
        "enableRetryTopicV2",
        Kind::Bool,
        "false",
        "Redeliver popped messages through %RETRY%group+topic instead of %RETRY%group_topic.",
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
        "Give a POP retry topic one queue for each queue of the original topic, so that messages keep their priority.",
    )
    .reloadable(),
    Key::new(
        "popResponseReturnActualRetryTopic",
        Kind::Bool,
        "false",
        "Return redelivered messages under the name of their retry topic.",
    )
    .reloadable(),
    Key::new(
        "popFromRetryProbability",
        int(0, 100),
        "20",
        "Percentage of POP requests that read the retry topic first.",
    )
    .reloadable(),
    Key::new(
        "popFromRetryProbabilityForPriority",
        int(0, 100),
        "0",
        "Percentage of POP requests that read the retry topic first, for topics with message.type PRIORITY.",
    )
    .reloadable(),
    Key::new(
        "priorityOrderAsc",
        Kind::Bool,
        "true",
        "In topics with message.type PRIORITY, a greater number means a higher priority.",
    )
    .reloadable(),
];
