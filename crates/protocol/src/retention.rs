//! The topic attributes that limit how much of a topic a broker keeps.

use std::collections::BTreeMap;
use std::fmt;

use super::headers::operations::RetentionSettings;
use super::ids::PhysicalOffset;
use super::topic_name;

/// The attribute with the age, in milliseconds, at which a topic's messages expire.
pub const RETENTION_MILLIS: &str = "retention.ms";
/// The attribute with the size, in bytes on each broker, above which a topic's oldest messages expire.
pub const RETENTION_BYTES: &str = "retention.bytes";
/// Java's retention for tiered storage, in hours. It has an effect only with `[archive] use_reserve_time`.
pub const RESERVE_TIME: &str = "reserve.time";

/// The attribute in which a broker notes a [`FormerRetention`]. No request can change it.
pub const FORMER_RETENTION: &str = "retention.former";

/// The retention that a topic had before it lost its own, and that still applies to the messages archived by then.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FormerRetention {
    /// The age at which those messages expire.
    pub millis: i64,
    /// The end of the commit log at the time of the loss.
    pub log_end: PhysicalOffset,
}

impl FormerRetention {
    fn parse(text: &str) -> Option<FormerRetention> {
        let (millis, log_end) = text.split_once('@')?;
        Some(FormerRetention { millis: millis.parse().ok()?, log_end: PhysicalOffset(log_end.parse().ok()?) })
    }
}

impl fmt::Display for FormerRetention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.millis, self.log_end)
    }
}

/// The limits of one topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TopicRetention {
    /// The value of the attribute `retention.ms`.
    pub millis: Option<i64>,
    /// The value of the attribute `retention.bytes`.
    pub bytes: Option<i64>,
}

/// All attributes of one topic that concern retention.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RetentionAttributes {
    /// The values of [`RETENTION_MILLIS`] and [`RETENTION_BYTES`].
    pub limits: TopicRetention,
    /// The value of [`RESERVE_TIME`], in milliseconds.
    pub reserve_millis: Option<i64>,
    /// The value of [`FORMER_RETENTION`], if it is present and valid.
    pub former: Option<FormerRetention>,
}

impl RetentionAttributes {
    /// Returns `None` if the topic has none of the attributes.
    pub fn of(attributes: &BTreeMap<String, String>) -> Option<RetentionAttributes> {
        let hours = attributes.get(RESERVE_TIME).and_then(|hours| hours.parse::<i64>().ok()).filter(|hours| *hours > 0);
        let reserve_millis = hours.map(|hours| hours.saturating_mul(3_600_000));
        let former = attributes.get(FORMER_RETENTION).and_then(|text| FormerRetention::parse(text));
        Some(RetentionAttributes { limits: TopicRetention::of(attributes), reserve_millis, former })
            .filter(|found| *found != RetentionAttributes::default())
    }
}

impl RetentionSettings {
    /// Narrows the settings for ordinary topics to one topic. The default does not cover dead letter topics.
    pub fn for_topic(&self, topic: &str) -> RetentionSettings {
        let default_millis = self.default_millis.filter(|_| !topic_name::is_dlq(topic));
        RetentionSettings { default_millis, ..self.clone() }
    }

    /// Returns the age at which the messages of a topic expire, or `None` if only `fileReservedTime` limits it.
    /// `retention.ms` wins. `reserve.time` and the default apply only where they outlast the commit log.
    pub fn age_limit(&self, attributes: RetentionAttributes) -> Option<i64> {
        let reserve_millis = attributes.reserve_millis.filter(|_| self.uses_reserve_time);
        let longer = reserve_millis.max(self.default_millis).filter(|millis| *millis > self.log_millis);
        attributes.limits.millis.or(longer)
    }

    /// Returns whether a change of attributes removes the one that has determined a topic's age limit.
    pub fn loses_retention(&self, old: RetentionAttributes, new: RetentionAttributes) -> bool {
        let loses_reserve_time = new.reserve_millis.is_none() && self.age_limit(old) > self.age_limit(new);
        new.limits.millis.is_none() && (old.limits.millis.is_some() || loses_reserve_time)
    }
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
