//! Which limits apply to a topic, and therefore which topics are archived. This module does no I/O.

use std::sync::Arc;

use crate::broker::metadata::Metadata;
use crate::broker::metadata::topic_index::RetentionTable;
use crate::config::Broker;
use crate::protocol::headers::operations::RetentionSettings;
use crate::protocol::retention::TopicRetention;
use crate::protocol::topic_name;
use crate::store::ArchivePolicy;

/// The topics' attributes and the broker's settings at one moment. Creating it copies no table.
#[derive(Clone)]
pub(crate) struct RetentionRules {
    attributes: RetentionTable,
    system_topics: Vec<Arc<str>>,
    settings: RetentionSettings,
}

impl RetentionRules {
    pub(crate) fn new(metadata: &Metadata, config: &Broker) -> RetentionRules {
        RetentionRules {
            attributes: metadata.topics.with_retention().clone(),
            system_topics: metadata.topics.system_topic_names().to_vec(),
            settings: config.retention_settings(),
        }
    }

    pub(super) fn are_current(&self, metadata: &Metadata, config: &Broker) -> bool {
        self.attributes.ptr_eq(metadata.topics.with_retention()) && self.settings == config.retention_settings()
    }

    fn limits(&self, topic: &str) -> TopicRetention {
        let is_excluded = topic_name::is_system(topic)
            || topic_name::is_lmq(topic)
            || topic_name::is_retry(topic)
            || self.system_topics.iter().any(|system| **system == *topic);
        if is_excluded {
            return TopicRetention::default();
        }
        let own = self.attributes.get(topic).copied().unwrap_or_default();
        TopicRetention { millis: self.settings.for_topic(topic).age_limit(own), ..own.limits }
    }

    /// Returns the limits that a sweep enforces. A topic that has lost its retention, perhaps by mistake, keeps its
    /// archive for `archived_millis`, the retention with which it was archived.
    pub(super) fn enforced_limits(&self, topic: &str, archived_millis: Option<i64>) -> TopicRetention {
        let limits = self.limits(topic);
        let former = archived_millis.map(|millis| millis.max(self.settings.log_millis));
        TopicRetention { millis: limits.millis.or(former), ..limits }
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
