//! Keys of lite topics (Java: `BrokerConfig`, `MessageStoreConfig`).

use super::{Key, Kind, int, millis};

const YEAR: i64 = 365 * 24 * 3_600_000;

pub(super) const KEYS: &[Key] = &[
    Key::new("enableLmqQuota", Kind::Bool, "false", "Allow maxLmqConsumeQueueNum lite topics instead of a million.")
        .reloadable(),
    Key::new(
        "maxLmqConsumeQueueNum",
        int(0, i32::MAX as i64),
        "20000",
        "With enableLmqQuota, lite topics that may hold messages.",
    )
    .reloadable(),
    Key::new(
        "maxLiteSubscriptionCount",
        int(0, i64::MAX),
        "100000",
        "Subscriptions to lite topics, of all clients together.",
    )
    .reloadable(),
    Key::new(
        "liteSubscriptionCheckTimeoutMills",
        millis(1, YEAR),
        "180000",
        "Silence after which a client loses its lite topics.",
    )
    .reloadable(),
    Key::new(
        "liteTtlCheckInterval",
        millis(1, YEAR),
        "120000",
        "How often lite topics are looked at for their lite.topic.expiration.",
    )
    .reloadable(),
    Key::new(
        "minLiteTTl",
        millis(0, YEAR),
        "900000",
        "No lite topic expires so soon after its last message, or after the broker's start.",
    )
    .reloadable(),
    Key::idle(
        "enableMultiDispatch",
        Kind::Bool,
        "false",
        "Lite topics work without it; other light message queues are not served.",
    ),
];
