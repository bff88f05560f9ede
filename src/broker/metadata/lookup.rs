//! Topics and groups as requests look for them, each with the refusal when it is not there.

use std::sync::Arc;

use super::Catalogue;
use super::topics::TOPICS_MAX;
use crate::broker::engine::context::Turn;
use crate::broker::error::Error;
use crate::protocol::body::group::SubscriptionGroupConfig;
use crate::protocol::body::topic::TopicConfig;
use crate::protocol::topic_name;

/// There is no room for another topic.
pub const TOPICS_FULL: Error = Error::TableFull { what: "topics", limit: TOPICS_MAX };

impl Catalogue {
    /// A topic with its interned name.
    ///
    /// # Errors
    /// When there is none.
    pub fn topic(&self, name: &str) -> Result<(&Arc<str>, &Arc<TopicConfig>), Error> {
        self.topics.get(name).ok_or_else(|| Error::TopicNotExist { topic: name.to_owned() })
    }

    /// A group with its interned name; asking does not make it.
    ///
    /// # Errors
    /// When there is none.
    pub fn group(&self, name: &str) -> Result<(&Arc<str>, &Arc<SubscriptionGroupConfig>), Error> {
        self.groups.get(name).ok_or_else(|| Error::GroupNotExist { group: name.to_owned() })
    }

    /// The group a client acts for, made when that is allowed.
    ///
    /// # Errors
    /// When there is none.
    pub fn require_group(
        &mut self,
        turn: &Turn,
        name: &str,
    ) -> Result<(Arc<str>, Arc<SubscriptionGroupConfig>), Error> {
        self.find_group(turn, name).ok_or_else(|| Error::GroupNotExist { group: name.to_owned() })
    }

    /// A group, made when that is allowed. A slave makes none: it treats one that it does not know as it would be made.
    pub fn find_group(&mut self, turn: &Turn, name: &str) -> Option<(Arc<str>, Arc<SubscriptionGroupConfig>)> {
        let auto_create = turn.config.topics.auto_create_group;
        match turn.is_slave() || self.uncommitted.is_full() {
            true => self.groups.find_or_default(name, auto_create),
            false => self.groups.find_or_create(turn.time.wall, name, auto_create),
        }
    }

    /// The dead letter topic of a group, made when it is missing.
    ///
    /// # Errors
    /// When it is being deleted, or there is no room for it.
    pub fn dead_letter_topic(&mut self, turn: &Turn, group: &str) -> Result<Arc<str>, Error> {
        self.check_not_being_deleted(turn, &topic_name::dlq_topic(group))?;
        self.topics.get_or_create_dead_letter(turn.time.wall, group).map(|(name, _)| name).ok_or(TOPICS_FULL)
    }

    /// Refuses what would need a topic whose deletion is not through yet.
    ///
    /// # Errors
    /// [`Error::Busy`].
    pub fn check_not_being_deleted(&self, turn: &Turn, topic: &str) -> Result<(), Error> {
        match self.is_being_deleted(turn, topic) {
            true => Err(Error::Busy { reason: format!("topic {topic} is being deleted, try again") }),
            false => Ok(()),
        }
    }

    /// Whether the deletion of a topic is not through yet.
    #[must_use]
    pub fn is_being_deleted(&self, turn: &Turn, topic: &str) -> bool {
        let being_deleted = &self.uncommitted.being_deleted;
        !being_deleted.is_empty() && being_deleted.get(topic).is_some_and(|until| turn.view.dispatched() < *until)
    }

    /// Whether the topic is one the broker or its cluster keeps for itself (`TopicValidator.isSystemTopic`).
    #[must_use]
    pub fn is_system_topic(&self, topic: &str) -> bool {
        topic_name::is_system(topic) || self.topics.system().iter().any(|system| **system == *topic)
    }
}
