//! Long polling: pulls that found nothing and wait for a message (Java: `PullRequestHoldService`).
//!
//! ```text
//! nothing found --> held --message with a matching tag--> read again; only an SQL92 pull may be held again
//!                        --timeout----------------------> read again; not held again
//!                        --connection closed------------> dropped
//! ```
//!
//! The number of held pulls is limited. At the limit, a pull gets an immediate response and the client pulls again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use hashbrown::HashMap;

use crate::protocol::filter::TagFilter;
use crate::protocol::ids::{Moment, QueueId, QueueOffset};
use crate::remoting::ConnectionId;

use crate::broker::engine::request::RequestId;
use crate::broker::filter::retry::RetryFilter;
use crate::broker::filter::sql::SqlSearch;

/// Maximum number of held pulls per broker.
pub const HELD_PULLS_MAX: usize = 100_000;

/// A validated pull, with everything needed to build its response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pull {
    /// The request to respond to.
    pub to: RequestId,
    /// The connection on which the request arrived.
    pub connection: ConnectionId,
    /// The consumer group.
    pub group: Arc<str>,
    /// The topic.
    pub topic: Arc<str>,
    /// The queue.
    pub queue: QueueId,
    /// The queue offset at which to start reading.
    pub from: QueueOffset,
    /// The maximum number of messages to return.
    pub messages_max: usize,
    /// The subscription's tag filter.
    pub tags: TagFilter,
    /// The SQL92 filter and its search progress, if the subscription filters by properties.
    pub sql_search: Option<SqlSearch>,
    /// Set when the topic is a retry topic of the group. It hides the retries of other groups that share the topic, and
    /// those that an offset reset or a deletion has discarded.
    pub retry_filter: Option<Arc<RetryFilter>>,
    /// The long-poll deadline, or `None` if the pull may not be held, or not held again.
    pub hold_until: Option<Moment>,
    /// `topicSysFlag` of the response.
    pub topic_sys_flag: i32,
    /// `groupSysFlag` of the response.
    pub group_sys_flag: i32,
    /// Determines which broker the response suggests for the next pull.
    pub suggestion: BrokerSuggestion,
}

/// Settings that determine the broker suggested for the next pull (`suggestWhichBrokerId`) and whether offsets are
/// corrected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BrokerSuggestion {
    /// The broker suggested for recent messages: 0, or with `slaveReadEnable` the consumer group's `brokerId`.
    pub hot_read_broker: i64,
    /// The broker suggested for cold messages (too old to be in memory): 0, or with `slaveReadEnable` the consumer
    /// group's `whichBrokerWhenConsumeSlowly`.
    pub cold_read_broker: i64,
    /// Present if this broker is a slave.
    pub slave: Option<SlavePullPolicy>,
    /// Whether another replica may already have delivered messages that are not in this broker's queues yet. If so, a
    /// consumer that is ahead of this broker waits instead of being rewound.
    pub may_lag: bool,
}

/// Settings that determine how a slave responds to pulls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlavePullPolicy {
    /// Whether the master is online. If so, a consumer that finds nothing here is redirected to it.
    pub master_online: bool,
    /// Whether the slave corrects out-of-range consumer offsets (`offsetCheckInSlave`). Otherwise only the master does.
    pub corrects_offsets: bool,
}

/// All held pulls of a broker.
#[derive(Debug, Default)]
pub struct PendingPulls {
    held: BTreeMap<RequestId, Pull>,
    by_queue: HashMap<(Arc<str>, QueueId), Vec<RequestId>>,
    by_deadline: BTreeSet<(Moment, RequestId)>,
}

impl PendingPulls {
    /// Holds a pull until its `hold_until` deadline.
    ///
    /// # Errors
    /// Returns the pull if it has no deadline or the limit of held pulls is reached. The caller must then respond
    /// immediately.
    pub fn hold(&mut self, pull: Box<Pull>) -> Result<(), Box<Pull>> {
        let Some(deadline) = pull.hold_until else { return Err(pull) };
        if self.held.len() >= HELD_PULLS_MAX {
            return Err(pull);
        }
        self.by_queue.entry((Arc::clone(&pull.topic), pull.queue)).or_default().push(pull.to);
        self.by_deadline.insert((deadline, pull.to));
        self.held.insert(pull.to, *pull);
        Ok(())
    }

    /// Releases the pulls that wait on a new message's queue and match its tag.
    pub fn release_matching(
        &mut self,
        topic: &Arc<str>,
        queue: QueueId,
        offset: QueueOffset,
        tags_code: i64,
    ) -> Vec<Pull> {
        let Some(waiting) = self.by_queue.get(&(Arc::clone(topic), queue)) else { return Vec::new() };
        let is_wanted =
            |id: &&RequestId| self.held.get(id).is_some_and(|pull| offset >= pull.from && pull.tags.matches(tags_code));
        let ids: Vec<RequestId> = waiting.iter().filter(is_wanted).copied().collect();
        ids.into_iter().filter_map(|id| self.release_on_arrival(id)).collect()
    }

    /// Releases a pull because a message arrived. An SQL92 pull keeps its deadline, since the message may not match its
    /// filter.
    fn release_on_arrival(&mut self, id: RequestId) -> Option<Pull> {
        let deadline = self.held.get(&id)?.hold_until;
        let pull = self.release(id)?;
        Some(Pull { hold_until: deadline.filter(|_| pull.sql_search.is_some()), ..pull })
    }

    /// Releases the pulls whose deadline has passed.
    pub fn release_expired(&mut self, now: Moment) -> Vec<Pull> {
        let expired_ids: Vec<RequestId> =
            self.by_deadline.iter().take_while(|(deadline, _)| *deadline <= now).map(|(_, id)| *id).collect();
        expired_ids.into_iter().filter_map(|id| self.release(id)).collect()
    }

    /// Releases the pulls of a closed connection, so that the caller can finish their requests.
    pub fn release_connection(&mut self, connection: ConnectionId) -> Vec<Pull> {
        let ids: Vec<RequestId> =
            self.held.values().filter(|pull| pull.connection == connection).map(|pull| pull.to).collect();
        ids.into_iter().filter_map(|id| self.release(id)).collect()
    }

    /// Releases all pulls of one topic (after its deletion) or, if `topic` is `None`, of all topics (for example at
    /// shutdown).
    pub fn release_all(&mut self, topic: Option<&str>) -> Vec<Pull> {
        let ids: Vec<RequestId> = self
            .held
            .values()
            .filter(|pull| topic.is_none_or(|topic| *topic == *pull.topic))
            .map(|pull| pull.to)
            .collect();
        ids.into_iter().filter_map(|id| self.release(id)).collect()
    }

    /// Releases a group's pulls on a topic after an offset reset.
    pub fn release_group(&mut self, topic: &str, group: &str) -> Vec<Pull> {
        let is_of_group = |pull: &&Pull| *pull.topic == *topic && *pull.group == *group;
        let ids: Vec<RequestId> = self.held.values().filter(is_of_group).map(|pull| pull.to).collect();
        ids.into_iter().filter_map(|id| self.release(id)).collect()
    }

    /// Returns the earliest deadline of any held pull.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Moment> {
        self.by_deadline.first().map(|(deadline, _)| *deadline)
    }

    /// Returns the number of held pulls.
    #[must_use]
    pub fn len(&self) -> usize {
        self.held.len()
    }

    /// Returns whether no pulls are held.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    fn release(&mut self, id: RequestId) -> Option<Pull> {
        let mut pull = self.held.remove(&id)?;
        let deadline = pull.hold_until.take()?;
        self.by_deadline.remove(&(deadline, id));
        let key = (Arc::clone(&pull.topic), pull.queue);
        if let Some(waiting) = self.by_queue.get_mut(&key) {
            waiting.retain(|other| *other != id);
            if waiting.is_empty() {
                self.by_queue.remove(&key);
            }
        }
        Some(pull)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a pull from offset `from` that is held until time `until`. Even ids use connection 0, and odd ids
    /// connection 1.
    fn pull(id: u64, topic: &str, from: i64, tags: TagFilter, until: i64) -> Box<Pull> {
        Box::new(Pull {
            to: RequestId(id),
            connection: ConnectionId(id % 2),
            group: "g".into(),
            topic: topic.into(),
            queue: QueueId(0),
            from: QueueOffset(from),
            messages_max: 32,
            tags,
            sql_search: None,
            retry_filter: None,
            hold_until: Some(Moment(until)),
            topic_sys_flag: 0,
            group_sys_flag: 0,
            suggestion: BrokerSuggestion::default(),
        })
    }

    fn ids(pulls: Vec<Pull>) -> Vec<u64> {
        assert!(pulls.iter().all(|pull| pull.hold_until.is_none()), "a woken pull is not held again");
        pulls.iter().map(|pull| pull.to.0).collect()
    }

    fn four_held_pulls() -> PendingPulls {
        let mut pending = PendingPulls::default();
        for pull in [
            pull(1, "t", 5, TagFilter::All, 30),
            pull(2, "t", 5, TagFilter::codes([7]), 20),
            pull(3, "t", 9, TagFilter::All, 10),
            pull(4, "u", 0, TagFilter::All, 40),
        ] {
            pending.hold(pull).unwrap();
        }
        pending
    }

    #[test]
    fn a_new_message_wakes_matching_pulls() {
        let mut pending = four_held_pulls();
        let topic: Arc<str> = "t".into();
        assert_eq!(ids(pending.release_matching(&topic, QueueId(1), QueueOffset(9), 7)), [] as [u64; 0]);
        assert_eq!(ids(pending.release_matching(&topic, QueueId(0), QueueOffset(5), 8)), [1]);
        assert_eq!(ids(pending.release_matching(&topic, QueueId(0), QueueOffset(9), 7)), [2, 3]);
        assert_eq!(pending.len(), 1);
        assert_eq!(pending.by_queue.len(), 1);
    }

    #[test]
    fn timeouts_closed_connections_and_deletions_release_pulls() {
        let mut pending = four_held_pulls();
        assert_eq!(pending.next_deadline(), Some(Moment(10)));
        assert_eq!(ids(pending.release_expired(Moment(20))), [3, 2]);
        assert_eq!(ids(pending.release_connection(ConnectionId(0))), [4]);
        assert_eq!(ids(pending.release_all(Some("u"))), [] as [u64; 0]);
        assert_eq!(ids(pending.release_all(None)), [1]);
        assert!(pending.is_empty() && pending.by_queue.is_empty() && pending.by_deadline.is_empty());
    }
}
