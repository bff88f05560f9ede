//! Keys of lite topics (Java: `BrokerConfig`, `MessageStoreConfig`).
//!
//! Each entry has a name, a type, a default and a description. `reloadable` keys can be changed at run time.

use super::{Key, Kind, int, millis};

const YEAR_MILLIS: i64 = 365 * 24 * 3_600_000;

pub(super) const KEYS: &[Key] = &[
    Key::new(
        "enableLmqQuota",
        Kind::Bool,
        "false",
        "Limit the number of lite topics and light message queues to maxLmqConsumeQueueNum instead of one million.",
    )
    .reloadable(),
    Key::new(
        "maxLmqConsumeQueueNum",
        int(0, i32::MAX as i64),
        "20000",
        "With enableLmqQuota, the maximum number of lite topics and light message queues together.",
    )
    .reloadable(),
    Key::new(
        "maxLiteSubscriptionCount",
        int(0, i64::MAX),
        "100000",
        "Maximum number of lite topic subscriptions across all clients.",
    )
    .reloadable(),
    Key::new(
        "liteSubscriptionCheckTimeoutMills",
        millis(1, YEAR_MILLIS),
        "180000",
        "Time of inactivity after which a client loses its lite topic subscriptions.",
    )
    .reloadable(),
    Key::new(
        "liteTtlCheckInterval",
        millis(1, YEAR_MILLIS),
        "120000",
        "Interval between checks for expired lite topics (lite.topic.expiration).",
    )
    .reloadable(),
    Key::new(
        "minLiteTTl",
        millis(0, YEAR_MILLIS),
        "900000",
        "Minimum time before a lite topic expires, counted from its last message and from the broker's start.",
    )
    .reloadable(),
];
