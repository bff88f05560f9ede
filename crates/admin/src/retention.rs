//! The retention that applies to a topic on a broker, where it comes from, and whether a change lowers it.

use std::collections::BTreeMap;

use mqcontainer_config::units::{parse_bytes, parse_duration};
use mqcontainer_protocol::command::ExtFields;
use mqcontainer_protocol::headers::operations::RetentionSettings;
use mqcontainer_protocol::retention::{RESERVE_TIME, RETENTION_MILLIS, RetentionAttributes, TopicRetention};
use mqcontainer_protocol::topic_name;
use mqcontainer_protocol::typed_text::is_keyword;
use serde::Serialize;

use super::topic_kind::{MESSAGE_TYPE, is_internal, is_namesake};
use super::{Broker, RuntimeInfo};

/// The value of `retention` or `max_size`, in a command or a file, that removes the limit.
const NO_LIMIT: &str = "none";

/// Converts an age such as "30d" to the value of its attribute, which is empty for no limit.
pub fn parse_retention(text: &str) -> Result<String, String> {
    match parse_duration(text) {
        Some(age) if !age.is_zero() => Ok(age.as_millis().to_string()),
        _ if is_keyword(text, NO_LIMIT) => Ok(String::new()),
        _ => Err("expected a positive number with a unit: ms, s, m, h or d, as in 1h30m".to_owned()),
    }
}

/// Converts a size such as "50GiB" to the value of its attribute, which is empty for no limit.
pub fn parse_max_size(text: &str) -> Result<String, String> {
    match parse_bytes(text) {
        Some(bytes) if bytes > 0 && text.trim_end().ends_with(char::is_alphabetic) => Ok(bytes.to_string()),
        _ if is_keyword(text, NO_LIMIT) => Ok(String::new()),
        _ => Err("expected a positive number with a unit: KiB, MiB, GiB or TiB, as in 50GiB".to_owned()),
    }
}

/// Returns the warning for a topic whose lite consumers cannot use its retention. `condition` says where that is so.
pub fn lite_retention_warning(topic: &str, condition: &str) -> String {
    format!(
        "lite consumers cannot use the retention of {topic} {condition}: they do not read the archive, and skip the \
         messages that are older than fileReservedTime; raise that if they need them"
    )
}

/// The limits that apply to a topic on one broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Retention {
    /// The age in milliseconds at which messages expire.
    pub millis: i64,
    /// The setting that determines this age.
    pub source: RetentionSource,
    /// The size in bytes above which the oldest messages expire.
    pub max_bytes: Option<i64>,
    /// Whether the age exceeds `fileReservedTime`, so that the broker archives the topic's messages.
    pub is_archived: bool,
}

/// The setting that determines a topic's retention.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RetentionSource {
    /// The topic attribute `retention.ms`.
    Topic,
    /// The topic attribute `reserve.time`.
    ReserveTime,
    /// The default retention in the `[archive]` table.
    ArchiveDefault,
    /// The broker's `fileReservedTime`.
    Broker,
}

impl RetentionSource {
    /// Returns the name under which an operator knows the setting.
    #[doc(hidden)]
    pub fn setting(self) -> &'static str {
        match self {
            RetentionSource::Topic => RETENTION_MILLIS,
            RetentionSource::ReserveTime => RESERVE_TIME,
            RetentionSource::ArchiveDefault => "archive default",
            RetentionSource::Broker => "fileReservedTime",
        }
    }
}

/// The settings from which a broker derives the retention of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetentionRules {
    /// `fileReservedTime`.
    log_millis: i64,
    /// The archive's default retention, if it covers the topic.
    default_millis: Option<i64>,
    uses_reserve_time: bool,
    /// False for the topics that no setting archives: system topics, retry topics and light message queues.
    can_be_archived: bool,
}

impl RetentionRules {
    /// The rules of a broker with the default configuration.
    pub(super) const DEFAULT: RetentionRules = RetentionRules {
        log_millis: 72 * 3_600_000,
        default_millis: None,
        uses_reserve_time: false,
        can_be_archived: true,
    };

    /// Returns `None` for a Java broker, which reports no such settings.
    pub(super) fn from_fields(fields: &ExtFields) -> Option<RetentionRules> {
        let RetentionSettings { log_millis, default_millis, uses_reserve_time } =
            RetentionSettings::decode(fields).ok()?;
        Some(RetentionRules { log_millis, default_millis, uses_reserve_time, can_be_archived: true })
    }

    /// Narrows a broker's rules to one topic, because the default retention covers only ordinary topics, and
    /// `reserve.time` only those and dead letter topics.
    pub fn for_topic(self, topic: &str, broker: &Broker) -> RetentionRules {
        let is_ordinary = is_namesake(topic, broker) || !(is_internal(topic, broker) || topic_name::is_lmq(topic));
        RetentionRules {
            default_millis: self.default_millis.filter(|_| is_ordinary),
            can_be_archived: is_ordinary || topic_name::is_dlq(topic),
            ..self
        }
    }

    fn settings(self) -> RetentionSettings {
        RetentionSettings {
            log_millis: self.log_millis,
            default_millis: self.default_millis,
            uses_reserve_time: self.uses_reserve_time && self.can_be_archived,
        }
    }

    /// Returns the retention of a topic that has these attributes.
    pub fn retention(self, attributes: &BTreeMap<String, String>) -> Retention {
        let own = RetentionAttributes::of(attributes).unwrap_or_default();
        let limit = self.settings().age_limit(own);
        let source = match limit {
            None => RetentionSource::Broker,
            _ if own.limits.millis.is_some() => RetentionSource::Topic,
            _ if limit == self.default_millis => RetentionSource::ArchiveDefault,
            _ => RetentionSource::ReserveTime,
        };
        let millis = limit.unwrap_or(self.log_millis);
        Retention { millis, source, max_bytes: own.limits.bytes, is_archived: millis > self.log_millis }
    }

    /// Returns the age at which a topic's archived messages expire after a change of attributes. It is `current_millis`
    /// before the change.
    pub(super) fn archived_millis_after(
        self,
        old: &BTreeMap<String, String>,
        new: &BTreeMap<String, String>,
        current_millis: i64,
    ) -> i64 {
        let retention = self.retention(new);
        let has_former = current_millis > self.retention(old).millis;
        let [old, new] = [old, new].map(|attributes| RetentionAttributes::of(attributes).unwrap_or_default());
        if retention.source != RetentionSource::Topic && (has_former || self.settings().loses_retention(old, new)) {
            current_millis.max(retention.millis)
        } else {
            retention.millis
        }
    }

    /// Returns whether a topic with these attributes has lite topics, and is archived although they are not.
    pub fn outlasts_lite_topics(self, attributes: &BTreeMap<String, String>) -> bool {
        attributes.get(MESSAGE_TYPE).is_some_and(|kind| kind == "LITE") && self.retention(attributes).is_archived
    }

    /// Returns whether a topic with these attributes has a `reserve.time` that only the broker's settings disable.
    pub fn ignores_reserve_time(self, attributes: &BTreeMap<String, String>) -> bool {
        let own = RetentionAttributes::of(attributes).unwrap_or_default();
        self.can_be_archived && !self.uses_reserve_time && own.reserve_millis.is_some() && own.limits.millis.is_none()
    }
}

impl RuntimeInfo {
    /// Returns the broker's rules for ordinary topics.
    #[doc(hidden)]
    pub fn retention_rules(&self) -> Option<RetentionRules> {
        RetentionRules::from_fields(&self.fields())
    }
}

/// Returns the limits that the `new` attributes enforce, if they can remove a message that the `old` ones keep.
pub(super) fn lowered_limits(
    rules: Option<RetentionRules>,
    old: &BTreeMap<String, String>,
    new: &BTreeMap<String, String>,
    has_archived_messages: bool,
) -> Option<TopicRetention> {
    let Some(rules) = rules else {
        return Some(TopicRetention::of(new)).filter(|limits| limits.is_lower_than(TopicRetention::of(old)));
    };
    let limits = |retention: Retention, counts_log_retention: bool| TopicRetention {
        millis: (retention.source != RetentionSource::Broker || counts_log_retention).then_some(retention.millis),
        bytes: retention.max_bytes,
    };
    // `fileReservedTime` removes nothing from the archive: a topic that loses its limit keeps what is archived for the
    // retention that it had. Any later limit can therefore remove such messages.
    let old_retention = rules.retention(old);
    let old_limits = limits(old_retention, !has_archived_messages);
    // Its messages that are not archived yet do fall back to `fileReservedTime`.
    let new_limits = limits(rules.retention(new), old_retention.is_archived);
    new_limits.is_lower_than(old_limits).then_some(new_limits)
}

#[cfg(test)]
mod tests {
    use super::RetentionSource::{ArchiveDefault, ReserveTime, Topic};
    use super::*;

    const MILLIS_PER_HOUR: i64 = 3_600_000;
    /// A broker that keeps its commit log for 72 hours, and has no archive settings.
    const PLAIN: RetentionRules = RetentionRules::DEFAULT;
    /// The same broker with a default retention of 100 hours, and with `reserve.time` enabled.
    const ARCHIVING: RetentionRules =
        RetentionRules { default_millis: Some(100 * MILLIS_PER_HOUR), uses_reserve_time: true, ..PLAIN };

    /// Parses attributes such as `hours=5 reserve.time=7`, where `hours` stands for `retention.ms`.
    fn attributes(text: &str) -> BTreeMap<String, String> {
        let attribute = |pair: &str| match pair.split_once('=').unwrap() {
            ("hours", hours) => ("retention.ms".into(), (hours.parse::<i64>().unwrap() * MILLIS_PER_HOUR).to_string()),
            (name, value) => (name.to_owned(), value.to_owned()),
        };
        text.split_whitespace().map(attribute).collect()
    }

    #[test]
    fn the_topics_own_age_wins_and_the_other_settings_only_lengthen_the_retention() {
        let short_default = RetentionRules { default_millis: Some(MILLIS_PER_HOUR), ..ARCHIVING };
        for (rules, text, hours, source) in [
            (PLAIN, "", 72, RetentionSource::Broker),
            (PLAIN, "reserve.time=200", 72, RetentionSource::Broker),
            (PLAIN, "hours=200", 200, Topic),
            (ARCHIVING, "hours=1 reserve.time=200", 1, Topic),
            (ARCHIVING, "reserve.time=200", 200, ReserveTime),
            (ARCHIVING, "reserve.time=80", 100, ArchiveDefault),
            (ARCHIVING, "reserve.time=-1", 100, ArchiveDefault),
            (short_default, "reserve.time=72", 72, RetentionSource::Broker),
        ] {
            let expected =
                Retention { millis: hours * MILLIS_PER_HOUR, source, max_bytes: None, is_archived: hours > 72 };
            assert_eq!(rules.retention(&attributes(text)), expected, "{text}");
        }
    }

    #[test]
    fn the_default_retention_covers_only_ordinary_topics() {
        let broker = Broker { name: "a".into(), ..Broker::from_address("host:1") };
        let is_archived = |topic| ARCHIVING.for_topic(topic, &broker).retention(&BTreeMap::new()).is_archived;
        assert!(is_archived("orders") && is_archived("a"));
        assert_eq!(["%DLQ%g", "%RETRY%g", "%LMQ%q", "rmq_sys_x"].map(is_archived), [false; 4]);
    }

    #[test]
    fn reserve_time_covers_dead_letter_topics_but_not_retry_topics() {
        let broker = Broker::from_address("host:1");
        let attributes = attributes("reserve.time=200");
        for (topic, is_covered) in [("%DLQ%g", true), ("%RETRY%g", false)] {
            assert_eq!(ARCHIVING.for_topic(topic, &broker).retention(&attributes).is_archived, is_covered);
            assert_eq!(PLAIN.for_topic(topic, &broker).ignores_reserve_time(&attributes), is_covered);
        }
    }

    #[test]
    fn reserve_time_counts_as_ignored_until_it_is_enabled_or_overridden() {
        assert!(PLAIN.ignores_reserve_time(&attributes("reserve.time=200")));
        assert!(!ARCHIVING.ignores_reserve_time(&attributes("reserve.time=200")));
        for text in ["", "reserve.time=-1", "reserve.time=", "reserve.time=200 hours=1"] {
            assert!(!PLAIN.ignores_reserve_time(&attributes(text)), "{text}");
        }
    }

    #[test]
    fn archived_messages_keep_a_retention_that_is_removed_but_not_one_that_is_replaced() {
        for (old, current_hours, new, expected) in [
            ("hours=500", 500, "", 500),
            ("hours=500", 500, "reserve.time=200", 500),
            ("hours=80", 80, "", 100),
            ("hours=500", 500, "hours=200", 200),
            ("reserve.time=500", 500, "", 500),
            ("reserve.time=500", 500, "reserve.time=200", 200),
            ("", 500, "retention.bytes=2048", 500),
            ("", 500, "hours=200", 200),
        ] {
            let millis =
                ARCHIVING.archived_millis_after(&attributes(old), &attributes(new), current_hours * MILLIS_PER_HOUR);
            assert_eq!(millis / MILLIS_PER_HOUR, expected, "from {old:?} to {new:?}");
        }
    }

    #[test]
    fn a_change_lowers_the_retention_if_it_can_remove_a_message() {
        let lowered_hours = |rules, old, new, has_archived_messages| {
            let limits = lowered_limits(rules, &attributes(old), &attributes(new), has_archived_messages);
            limits.map(|limits| limits.millis.unwrap() / MILLIS_PER_HOUR)
        };
        for (rules, old, new, expected) in [
            (PLAIN, "", "hours=71", Some(71)),
            (PLAIN, "", "hours=200", None),
            (PLAIN, "hours=200", "", Some(72)),
            (PLAIN, "hours=5", "", None),
            (PLAIN, "reserve.time=200", "reserve.time=200 hours=80", None),
            (ARCHIVING, "", "hours=80", Some(80)),
            (ARCHIVING, "", "retention.bytes=2048", Some(100)),
            (ARCHIVING, "hours=200", "", Some(100)),
            (ARCHIVING, "hours=80", "", None),
            (ARCHIVING, "hours=200 reserve.time=300", "reserve.time=300", None),
            (ARCHIVING, "reserve.time=300", "reserve.time=300 hours=200", Some(200)),
            (ARCHIVING, "reserve.time=300", "reserve.time=200", Some(200)),
            (ARCHIVING, "reserve.time=300", "", Some(100)),
        ] {
            assert_eq!(lowered_hours(Some(rules), old, new, false), expected, "from {old:?} to {new:?}");
        }
        assert_eq!(lowered_hours(Some(PLAIN), "", "hours=200", true), Some(200), "an earlier limit may be longer");
        assert_eq!(lowered_hours(Some(PLAIN), "", "", true), None);
        assert_eq!(lowered_hours(None, "", "hours=200", false), Some(200), "the broker reports no settings");
    }
}
