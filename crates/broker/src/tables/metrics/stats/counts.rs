//! Counters per topic and per topic-group pair. A "put" is one write of a message or of a batch of messages. A "series"
//! is an exported Prometheus time series.

use mqcontainer_observe::histogram::Histogram;
use mqcontainer_protocol::ids::Moment;

use super::windowed_counter::WindowedCounter;

/// The kind of a message, exported as the metric label `message_type` (Java: `TopicMessageType`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MessageKind {
    /// A message of none of the other kinds.
    Normal,
    /// An ordered message, which has a sharding key.
    Fifo,
    /// A delayed or timer message.
    Delay,
    /// A half message.
    Transaction,
    /// A message with a priority.
    Priority,
}

impl MessageKind {
    /// All message kinds.
    pub const ALL: [MessageKind; 5] =
        [MessageKind::Normal, MessageKind::Fifo, MessageKind::Delay, MessageKind::Transaction, MessageKind::Priority];

    /// Returns the value of the `message_type` label.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            MessageKind::Normal => "normal",
            MessageKind::Fifo => "fifo",
            MessageKind::Delay => "delay",
            MessageKind::Transaction => "transaction",
            MessageKind::Priority => "priority",
        }
    }
}

/// Upper bounds of the buckets of `rocketmq_message_size` in bytes; an overflow bucket counts larger sizes.
pub const SIZE_BOUNDS: [u64; 6] = [1 << 10, 4 << 10, 512 << 10, 1 << 20, 2 << 20, 4 << 20];

/// Histogram of message sizes. Each put counts once, with the mean size of its messages.
pub type SizeHistogram = Histogram<{ SIZE_BOUNDS.len() + 1 }>;

/// Puts of one [`MessageKind`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KindCounts {
    /// Messages stored.
    pub messages: u64,
    /// Total size of those messages in bytes.
    pub bytes: u64,
    /// Histogram of their sizes.
    pub sizes: SizeHistogram,
}

impl KindCounts {
    /// Counts one put of `messages` (at least one) with a total size of `bytes`.
    pub(super) fn record_put(&mut self, messages: u64, bytes: u64) {
        self.messages += messages;
        self.bytes += bytes;
        self.sizes.record(&SIZE_BOUNDS, bytes / messages.max(1));
    }
}

/// Counters of one topic. `put_nums` counts messages and `put_size` bytes, as Java's `TOPIC_PUT_NUMS` and
/// `TOPIC_PUT_SIZE` do.
#[derive(Debug, Default)]
pub struct TopicStats {
    pub(super) put_nums: WindowedCounter,
    pub(super) put_size: WindowedCounter,
    pub(super) kinds: [KindCounts; MessageKind::ALL.len()],
    pub(super) has_own_series: bool,
}

impl TopicStats {
    /// Returns whether the topic has its own series in the metrics. Topics beyond the series limit are reported
    /// together.
    #[must_use]
    pub(crate) fn has_own_series(&self) -> bool {
        self.has_own_series
    }

    /// Returns the recent put rates: messages per second and bytes per second.
    #[must_use]
    pub(crate) fn recent_rates(&self, now: Moment) -> (f64, f64) {
        (self.put_nums.recent_rate(now), self.put_size.recent_rate(now))
    }

    /// Returns the topic's counts for one kind of message.
    #[must_use]
    pub(crate) fn counts_for(&self, kind: MessageKind) -> KindCounts {
        self.kinds[kind as usize]
    }
}

/// Consumption totals since the broker started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupTotals {
    /// Messages delivered.
    pub messages: u64,
    /// Total size of the delivered messages in bytes.
    pub bytes: u64,
    /// Messages that consumers sent back.
    pub sent_back: u64,
    /// Messages that went to the dead letter queue.
    pub dead_lettered: u64,
    /// POP checkpoints written.
    pub checkpoints: u64,
    /// Popped messages that were acknowledged or whose invisible time was changed.
    pub acks: u64,
    /// Popped messages that were revived to the retry topic.
    pub revived: u64,
}

impl GroupTotals {
    pub(super) fn add(&mut self, delta: &GroupTotals) {
        self.messages += delta.messages;
        self.bytes += delta.bytes;
        self.sent_back += delta.sent_back;
        self.dead_lettered += delta.dead_lettered;
        self.checkpoints += delta.checkpoints;
        self.acks += delta.acks;
        self.revived += delta.revived;
    }
}

/// Counters of one topic-group pair. `get_nums` counts delivered messages and `get_size` their bytes, as Java's
/// `GROUP_GET_NUMS` and `GROUP_GET_SIZE` do.
#[derive(Debug, Default)]
pub struct GroupStats {
    pub(super) get_nums: WindowedCounter,
    pub(super) get_size: WindowedCounter,
    pub(super) send_back: WindowedCounter,
    pub(super) checkpoints: WindowedCounter,
    pub(super) acks: WindowedCounter,
    pub(super) totals: GroupTotals,
    pub(super) has_own_series: bool,
}

impl GroupStats {
    /// Returns whether the pair has its own series in the metrics. Pairs beyond the series limit are reported together.
    #[must_use]
    pub(crate) fn has_own_series(&self) -> bool {
        self.has_own_series
    }

    /// Returns the totals since the broker started.
    #[must_use]
    pub fn totals(&self) -> GroupTotals {
        self.totals
    }

    /// Returns the recent delivery rate in messages per second.
    #[must_use]
    pub(crate) fn recent_rate(&self, now: Moment) -> f64 {
        self.get_nums.recent_rate(now)
    }

    pub(super) fn counters_mut(&mut self) -> [&mut WindowedCounter; 5] {
        [&mut self.get_nums, &mut self.get_size, &mut self.send_back, &mut self.checkpoints, &mut self.acks]
    }
}
