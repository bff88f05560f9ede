//! Which limits apply to a topic, and therefore which topics are archived. This module does no I/O.

use std::sync::Arc;

use mqcontainer_config::Broker;
use mqcontainer_protocol::headers::operations::RetentionSettings;
use mqcontainer_protocol::retention::{RetentionAttributes, TopicRetention};
use mqcontainer_protocol::topic_name;
use mqcontainer_store::{ArchivePolicy, ArchivedRetention};

use crate::tables::metadata::Metadata;
use crate::tables::metadata::topic_index::RetentionTable;

/// The topics' attributes and the broker's settings at one moment. Creating it copies no table.
#[derive(Clone)]
pub(crate) struct RetentionRules {
    attributes: RetentionTable,
    internal_topics: Vec<Arc<str>>,
    settings: RetentionSettings,
}

impl RetentionRules {
    pub(crate) fn new(metadata: &Metadata, config: &Broker) -> RetentionRules {
        RetentionRules {
            attributes: metadata.topics.with_retention().clone(),
            internal_topics: metadata.topics.internal_topic_names().to_vec(),
            settings: config.retention_settings(),
        }
    }

    pub(crate) fn are_current(&self, metadata: &Metadata, config: &Broker) -> bool {
        self.attributes.ptr_eq(metadata.topics.with_retention()) && self.settings == config.retention_settings()
    }

    /// Returns whether a topic can have limits of its own, and be purged.
    pub(super) fn may_have_floor(&self, topic: &str) -> bool {
        !(topic_name::is_system(topic)
            || topic_name::is_lmq(topic)
            || topic_name::is_retry(topic)
            || self.internal_topics.iter().any(|internal| **internal == *topic))
    }

    fn limits(&self, topic: &str) -> TopicRetention {
        if !self.may_have_floor(topic) {
            return TopicRetention::default();
        }
        let own = self.attributes.get(topic).copied().unwrap_or_default();
        TopicRetention { millis: self.settings.for_topic(topic).age_limit(own), ..own.limits }
    }

    /// Returns the limits that a sweep enforces. A topic that has lost its retention, perhaps by mistake, keeps what is
    /// archived for the retention that it had. A topic expires from its oldest message on, so the newer ones wait too.
    pub(super) fn enforced_limits(&self, topic: &str, archived: Option<ArchivedRetention>) -> TopicRetention {
        let limits = self.limits(topic);
        let own = self.attributes.get(topic).copied().unwrap_or_default();
        let archived = archived.filter(|_| own.limits.millis.is_none());
        let former = archived.and_then(|archived| self.former_millis(own, limits.millis, archived));
        TopicRetention { millis: limits.millis.max(former.map(|it| it.max(self.settings.log_millis))), ..limits }
    }

    /// Returns the lost retention that covers the oldest archived message of a topic without `retention.ms`.
    fn former_millis(&self, own: RetentionAttributes, limit: Option<i64>, archived: ArchivedRetention) -> Option<i64> {
        let noted = own.former.filter(|former| archived.first_position < former.log_end);
        // A change of the broker's configuration leaves no note, so only the uploads show what has applied.
        let by_configuration = match limit {
            None if noted.is_some_and(|former| archived.last_position < former.log_end) => None,
            None => Some(archived.last_millis),
            Some(limit) => {
                own.reserve_millis.filter(|_| !self.settings.uses_reserve_time && archived.first_millis > limit)
            }
        };
        noted.map(|former| former.millis).max(by_configuration)
    }
}

impl ArchivePolicy for RetentionRules {
    fn archived_retention(&self, topic: &str) -> Option<TopicRetention> {
        Some(self.limits(topic)).filter(|limits| limits.millis > Some(self.settings.log_millis))
    }

    fn archives_any(&self) -> bool {
        self.settings.default_millis > Some(self.settings.log_millis)
            || self.attributes.keys().any(|topic| self.archived_retention(topic).is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mqcontainer_protocol::ids::PhysicalOffset;

    const HOUR: i64 = 3_600_000;

    /// Returns the enforced age in hours on a broker that keeps its log for 3 hours. The archive spans the positions 100 to
    /// 200, and `uploads` has the retention in hours of its first and its last upload.
    fn enforced(
        attributes: &[(&str, String)],
        default: Option<i64>,
        uses_reserve_time: bool,
        uploads: [i64; 2],
    ) -> i64 {
        let attributes = attributes.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect();
        let rules = RetentionRules {
            attributes: RetentionAttributes::of(&attributes).map(|own| (Arc::from("t"), own)).into_iter().collect(),
            internal_topics: Vec::new(),
            settings: RetentionSettings {
                log_millis: 3 * HOUR,
                default_millis: default.map(|it| it * HOUR),
                uses_reserve_time,
            },
        };
        let archived = ArchivedRetention {
            first_position: PhysicalOffset(100),
            first_millis: uploads[0] * HOUR,
            last_position: PhysicalOffset(200),
            last_millis: uploads[1] * HOUR,
        };
        rules.enforced_limits("t", Some(archived)).millis.unwrap() / HOUR
    }

    #[test]
    fn a_lost_retention_covers_what_was_archived_and_an_explicit_one_always_applies() {
        let former = |hours: i64, log_end: i64| ("retention.former", format!("{}@{log_end}", hours * HOUR));
        let own = |hours: i64| ("retention.ms", (hours * HOUR).to_string());
        let reserve = |hours: i64| ("reserve.time", hours.to_string());
        for (case, attributes, default, uses_reserve_time, uploads, expected) in [
            ("a shorter default", vec![former(90, 300)], Some(10), false, [90, 90], 90),
            ("a shorter reserve.time", vec![former(90, 300), reserve(10)], None, true, [90, 90], 90),
            ("a longer default", vec![former(90, 300)], Some(99), false, [90, 90], 99),
            ("later uploads under the default", vec![former(90, 150)], Some(10), false, [90, 10], 90),
            ("only later uploads remain", vec![former(90, 100)], Some(10), false, [10, 10], 10),
            ("raised after the last upload", vec![former(90, 300)], None, false, [10, 10], 90),
            ("lowered after the last upload", vec![former(10, 300)], None, false, [90, 90], 10),
            ("lowered below fileReservedTime", vec![former(1, 300)], None, false, [90, 90], 3),
            ("a later default was removed too", vec![former(10, 150)], None, false, [10, 90], 90),
            ("the default was removed", vec![], None, false, [99, 90], 90),
            ("reserve.time was disabled", vec![reserve(90)], Some(10), false, [90, 10], 90),
            ("reserve.time was never enabled", vec![reserve(90)], Some(10), false, [10, 10], 10),
            ("reserve.time was lowered", vec![reserve(20)], Some(10), true, [90, 90], 20),
            ("the default was lowered", vec![], Some(10), false, [90, 90], 10),
            ("a new retention of its own", vec![former(90, 300), own(1)], Some(10), false, [90, 90], 1),
        ] {
            assert_eq!(enforced(&attributes, default, uses_reserve_time, uploads), expected, "{case}");
        }
    }
}
