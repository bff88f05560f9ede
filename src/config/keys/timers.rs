//! Keys of timer messages and their recall (Java: `MessageStoreConfig`, `BrokerConfig`).

use super::{I32_MAX, Key, Kind, bytes, int, millis};
use crate::config::units::TimeUnit;

pub(super) const KEYS: &[Key] = &[
    Key::new("timerWheelEnable", Kind::Bool, "true", "Take messages with a time of delivery, and deliver them then."),
    Key::new(
        "timerPrecisionMs",
        millis(1, 3_600_000),
        "1000",
        "Length of a slot of the timer wheel; change it only while no timer waits, and on all brokers of the name.",
    ),
    Key::new(
        "timerMaxDelaySec",
        Kind::Time { unit: TimeUnit::Seconds, min: 0, max: I32_MAX },
        "259200",
        "A time of delivery that is further away is refused.",
    )
    .reloadable(),
    Key::new(
        "timerCongestNumEachSlot",
        int(0, I32_MAX),
        "2147483647",
        "Timers for a slot in which more than so many wait are refused.",
    ),
    Key::new("timerFlushIntervalMs", millis(1, 3_600_000), "1000", "How often the timer log is saved.").clamped(),
    Key::new(
        "mappedFileSizeTimerLog",
        bytes(1024, I32_MAX),
        "100MiB",
        "Size of one file of the timer log, 52 bytes a timer.",
    ),
    Key::new("recallMessageEnable", Kind::Bool, "false", "Let producers take timer messages back.").reloadable(),
    Key::new(
        "allowRecallWhenBrokerNotWriteable",
        Kind::Bool,
        "true",
        "Let them do so also while brokerPermission has no write bit.",
    )
    .reloadable(),
    Key::new(
        "appendTopicForTimerDeleteKey",
        Kind::Bool,
        "false",
        "Write the topic into the key of a recall, for a Java broker that expects it; both forms are read.",
    )
    .reloadable(),
];
