//! Options of timer messages.

use std::time::Duration;

use crate::values::Values;

/// Limits and storage options for timer messages.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Timers {
    /// `timerWheelEnable`.
    pub enabled: bool,
    /// `timerPrecisionMs`: the time span that one slot of the timer wheel covers.
    pub precision_millis: i64,
    /// `timerMaxDelaySec`, converted to milliseconds: the maximum delay of a timer message.
    pub delay_max_millis: i64,
    /// `timerCongestNumEachSlot`: number of messages in one slot above which further ones for that slot are rejected.
    pub slot_max: i32,
    /// `timerFlushIntervalMs`: how often the timer state is flushed to disk.
    pub flush_interval: Duration,
    /// `mappedFileSizeTimerLog`: the size of one file of the timer log.
    pub log_file_bytes: i64,
    /// `recallMessageEnable`: whether producers may recall (cancel) timer messages.
    pub recall: bool,
    /// `allowRecallWhenBrokerNotWriteable`.
    pub recall_when_read_only: bool,
    /// `appendTopicForTimerDeleteKey`: whether the key that identifies a recalled message includes its topic.
    pub topic_in_recall_key: bool,
}

impl Timers {
    pub(super) fn from_values(values: &Values) -> Timers {
        let millis = |key| i64::try_from(values.duration(key).as_millis()).unwrap_or(i64::MAX);
        Timers {
            enabled: values.bool("timerWheelEnable"),
            precision_millis: millis("timerPrecisionMs"),
            delay_max_millis: millis("timerMaxDelaySec"),
            slot_max: values.number("timerCongestNumEachSlot"),
            flush_interval: values.duration("timerFlushIntervalMs"),
            log_file_bytes: values.number("mappedFileSizeTimerLog"),
            recall: values.bool("recallMessageEnable"),
            recall_when_read_only: values.bool("allowRecallWhenBrokerNotWriteable"),
            topic_in_recall_key: values.bool("appendTopicForTimerDeleteKey"),
        }
    }
}
