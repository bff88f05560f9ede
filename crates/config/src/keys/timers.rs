//! Keys of timer messages and their recall (Java: `MessageStoreConfig`, `BrokerConfig`).
//!
//! Each entry has a name, a type, a default and a description. `reloadable` keys can be changed at run time, and
//! `clamped` keys turn an out-of-range value into the nearest bound.

use super::{I32_MAX, Key, Kind, bytes, int, millis};
use crate::units::TimeUnit;

pub(super) const KEYS: &[Key] = &[
    Key::new("timerWheelEnable", Kind::Bool, "true", "Accept timer messages and deliver them at their delivery time."),
    Key::new(
        "timerPrecisionMs",
        millis(1, 3_600_000),
        "1000",
        "Duration of one timer wheel slot. Change it only while no timer messages are pending, and on all brokers \
         of the group.",
    ),
    Key::new(
        "timerMaxDelaySec",
        Kind::Time { unit: TimeUnit::Seconds, min: 0, max: I32_MAX },
        "259200",
        "Maximum delay of a timer message. Messages with a later delivery time are rejected.",
    )
    .reloadable(),
    Key::new(
        "timerCongestNumEachSlot",
        int(0, I32_MAX),
        "2147483647",
        "A timer message is rejected if its slot already holds more than this many messages.",
    ),
    Key::new("timerFlushIntervalMs", millis(1, 3_600_000), "1000", "How often the timer log is saved.").clamped(),
    Key::new(
        "mappedFileSizeTimerLog",
        bytes(1024, I32_MAX),
        "100MiB",
        "Size of one timer log file. Each entry for a timer message takes 52 bytes.",
    ),
    Key::new("recallMessageEnable", Kind::Bool, "false", "Let producers recall timer messages.").reloadable(),
    Key::new(
        "allowRecallWhenBrokerNotWriteable",
        Kind::Bool,
        "true",
        "Allow recalls even while brokerPermission does not permit writes.",
    )
    .reloadable(),
    Key::new(
        "appendTopicForTimerDeleteKey",
        Kind::Bool,
        "false",
        "Identify a recalled message by its topic and message id instead of by its id alone. mqcontainer reads both \
         forms, so set this only if a Java broker that expects the topic will read the commit log.",
    )
    .reloadable(),
];
