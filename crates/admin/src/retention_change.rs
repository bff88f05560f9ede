//! What a change of a topic's attributes would mean for the messages that a broker has, by the rules in `retention`.

use std::collections::BTreeMap;

use mqcontainer_protocol::retention::TopicRetention;

use super::retention::lowered_limits;
use super::{AdminClient, Broker, Error, TopicOnBroker};

impl TopicOnBroker {
    /// Returns whether lite consumers could not use the retention if the topic had these attributes.
    #[doc(hidden)]
    pub fn outlasts_lite_topics(&self, attributes: &BTreeMap<String, String>) -> bool {
        self.retention_rules.is_some_and(|rules| rules.outlasts_lite_topics(attributes))
    }

    /// Returns for how long the archived messages would stay if the topic had these attributes, provided that this exceeds
    /// the retention that the attributes give it.
    #[doc(hidden)]
    pub fn former_retention_with(&self, attributes: &BTreeMap<String, String>) -> Option<i64> {
        let rules = self.retention_rules?;
        let millis = rules.archived_millis_after(&self.attributes, attributes, self.archived_retention_millis?);
        (millis > rules.retention(attributes).millis).then_some(millis)
    }

    /// Returns the limits that would be enforced at once if the topic had these attributes, unless none becomes lower.
    fn lowered_limits_with(&self, attributes: &BTreeMap<String, String>) -> Option<TopicRetention> {
        let (Some(rules), Some(current_millis)) = (self.retention_rules, self.archived_retention_millis) else {
            let has_archived_messages = self.archived_bytes.is_some_and(|bytes| bytes > 0);
            return lowered_limits(self.retention_rules, &self.attributes, attributes, has_archived_messages);
        };
        let millis = rules.archived_millis_after(&self.attributes, attributes, current_millis);
        let is_lower =
            millis < current_millis || lowered_limits(Some(rules), &self.attributes, attributes, false).is_some();
        is_lower.then(|| TopicRetention { millis: Some(millis), ..TopicRetention::of(attributes) })
    }

    /// Returns whether the broker would ignore `reserve.time` if the topic had these attributes.
    #[doc(hidden)]
    pub fn ignores_reserve_time(&self, attributes: &BTreeMap<String, String>) -> bool {
        self.retention_rules.is_some_and(|rules| rules.ignores_reserve_time(attributes))
    }
}

impl AdminClient {
    /// Counts the messages that would expire at once if a topic's attributes on a master were replaced by
    /// `attributes`. Returns `None` if that lowers no limit.
    #[doc(hidden)]
    pub async fn messages_lost_with(
        &self,
        master: &Broker,
        topic: &str,
        current: &TopicOnBroker,
        attributes: &BTreeMap<String, String>,
    ) -> Result<Option<i64>, Error> {
        match current.lowered_limits_with(attributes) {
            Some(limits) => self.messages_beyond(master, topic, limits).await.map(Some),
            None => Ok(None),
        }
    }
}
