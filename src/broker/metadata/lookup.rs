//! Topic and group lookups for request handlers. If an entry is missing, they return the error to send to the client.
//!
//! `Catalogue` holds the topic and group tables. `Turn` is the context of the broker's current batch of requests: its
//! time, configuration, role and view of the store.

use std::sync::Arc;

use super::Catalogue;
use super::topics::TOPICS_MAX;
use crate::broker::engine::context::Turn;
use crate::broker::error::Error;
use crate::protocol::body::group::SubscriptionGroupConfig;
use crate::protocol::body::topic::TopicConfig;
use crate::protocol::topic_name;

/// The error for a topic table that has reached its limit.
pub const TOPICS_FULL: Error = Error::TableFull { what: "topics", limit: TOPICS_MAX };

impl Catalogue {
    /// Returns a topic with its interned name.
    ///
    /// # Errors
    /// The topic does not exist.
    pub fn topic(&self, name: &str) -> Result<(&Arc<str>, &Arc<TopicConfig>), Error> {
        self.topics.get(name).ok_or_else(|| Error::TopicNotExist { topic: name.to_owned() })
    }

    /// Returns a group with its interned name. Never creates the group.
    ///
    /// # Errors
    /// The group does not exist.
    pub fn group(&self, name: &str) -> Result<(&Arc<str>, &Arc<SubscriptionGroupConfig>), Error> {
        self.groups.get(name).ok_or_else(|| Error::GroupNotExist { group: name.to_owned() })
    }

    /// Returns a client's group, creating it if automatic creation is allowed.
    ///
    /// # Errors
    /// The group does not exist and may not be created.
    pub fn require_group(
        &mut self,
        turn: &Turn,
        name: &str,
    ) -> Result<(Arc<str>, Arc<SubscriptionGroupConfig>), Error> {
        self.find_or_create_group(turn, name).ok_or_else(|| Error::GroupNotExist { group: name.to_owned() })
    }

    /// Returns a group, creating it if automatic creation is allowed. A slave, or a DLedger leader with too many
    /// uncommitted metadata changes, returns the default settings without storing them.
    pub fn find_or_create_group(
        &mut self,
        turn: &Turn,
        name: &str,
    ) -> Option<(Arc<str>, Arc<SubscriptionGroupConfig>)> {
        let auto_create = turn.config.topics.auto_create_group;
        match turn.is_slave() || self.uncommitted.is_full() {
            true => self.groups.find_or_default(name, auto_create),
            false => self.groups.find_or_create(turn.time.wall, name, auto_create),
        }
    }

    /// Returns the dead letter topic of a group, creating it if it is missing.
    ///
    /// # Errors
    /// The topic is being deleted, or the topic table is full.
    pub fn ensure_dead_letter_topic(&mut self, turn: &Turn, group: &str) -> Result<Arc<str>, Error> {
        self.check_not_being_deleted(turn, &topic_name::dlq_topic(group))?;
        self.topics.get_or_create_dead_letter(turn.time.wall, group).map(|(name, _)| name).ok_or(TOPICS_FULL)
    }

    /// Checks that no deletion of the topic is in progress.
    ///
    /// # Errors
    /// [`Error::Busy`] if one is.
    pub fn check_not_being_deleted(&self, turn: &Turn, topic: &str) -> Result<(), Error> {
        match self.is_being_deleted(turn, topic) {
            true => Err(Error::Busy { reason: format!("topic {topic} is being deleted, try again") }),
            false => Ok(()),
        }
    }

    /// Returns whether a deletion of the topic is in progress: in a DLedger group, its record has not been dispatched
    /// yet.
    #[must_use]
    pub fn is_being_deleted(&self, turn: &Turn, topic: &str) -> bool {
        let being_deleted = &self.uncommitted.being_deleted;
        !being_deleted.is_empty() && being_deleted.get(topic).is_some_and(|until| turn.view.dispatched() < *until)
    }

    /// Returns whether the topic is a system topic of the broker or its cluster (`TopicValidator.isSystemTopic`).
    #[must_use]
    pub fn is_system_topic(&self, topic: &str) -> bool {
        topic_name::is_system(topic) || self.topics.system_topic_names().iter().any(|system| **system == *topic)
    }
}
