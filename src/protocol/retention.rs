//! The topic attributes that limit how much of a topic a broker keeps.

use std::collections::BTreeMap;

/// The attribute with the age, in milliseconds, at which a topic's messages expire.
pub const RETENTION_MILLIS: &str = "retention.ms";
/// The attribute with the size, in bytes on each broker, above which a topic's oldest messages expire.
pub const RETENTION_BYTES: &str = "retention.bytes";
/// Java's retention for tiered storage, in hours. It is stored, but has no effect.
pub const RESERVE_TIME: &str = "reserve.time";

/// The limits of one topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TopicRetention {
    /// The value of [`RETENTION_MILLIS`].
    pub millis: Option<i64>,
    /// The value of [`RETENTION_BYTES`].
    pub bytes: Option<i64>,
}

impl TopicRetention {
    /// Reads the limits from a topic's attributes. A value that is not a positive number sets no limit.
    #[must_use]
    pub fn of(attributes: &BTreeMap<String, String>) -> TopicRetention {
        let limit = |name| attributes.get(name)?.parse().ok().filter(|limit| *limit > 0);
        TopicRetention { millis: limit(RETENTION_MILLIS), bytes: limit(RETENTION_BYTES) }
    }

    /// Returns whether either limit is set.
    #[must_use]
    pub fn is_limited(self) -> bool {
        self != TopicRetention::default()
    }

    /// Returns whether these limits can remove a message that `other` keeps.
    #[must_use]
    pub fn is_lower_than(self, other: TopicRetention) -> bool {
        let is_lower = |own: Option<i64>, other: Option<i64>| own.unwrap_or(i64::MAX) < other.unwrap_or(i64::MAX);
        is_lower(self.millis, other.millis) || is_lower(self.bytes, other.bytes)
    }
}
