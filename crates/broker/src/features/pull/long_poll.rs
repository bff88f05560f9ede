//! Long polling: pulls that found nothing and wait for a message (Java: `PullRequestHoldService`).
//!
//! ```text
//! nothing found --> held --message with a matching tag--> read again; only an SQL92 pull may be held again
//!                        --timeout----------------------> read again; not held again
//!                        --connection closed------------> dropped
//! no credit ------> held --its turn at the group's credit-> read
//!                        --timeout----------------------> empty response
//! ```
//!
//! The number of held pulls is limited. At the limit, a pull gets an immediate response and the client pulls again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use hashbrown::HashMap;
use hashbrown::hash_map::Entry;
use mqcontainer_auth::{RecordScope, Selection};
use mqcontainer_protocol::filter::TagFilter;
use mqcontainer_protocol::ids::{Moment, QueueId, QueueOffset};
use mqcontainer_protocol::record::RecordView;
use mqcontainer_remoting::ConnectionId;

use crate::basics::request::RequestId;
use crate::tables::clients::subscriptions::FilterChange;
use crate::tables::filter::retry::RetryFilter;
use crate::tables::filter::selector::Selector;
use crate::tables::filter::sql::SqlSearch;
use crate::tables::rate::Claimant;

/// Maximum number of held pulls per broker.
pub(crate) const HELD_PULLS_MAX: usize = 100_000;

/// Maximum number of pulls that are released in one turn, because each released pull starts a reader task. The limit
/// applies separately to pulls that a new message wakes, pulls whose wake-up an earlier turn postponed, and pulls that
/// time out.
const RELEASES_PER_TURN_MAX: usize = 256;

/// A pull with more tags than this is not indexed by tag, but checked for each new message in its queue.
const INDEXED_TAGS_MAX: usize = 16;

/// The pulls that wait on one queue, indexed by the hash codes of their tags. A pull that accepts all tags, or has more
/// than `INDEXED_TAGS_MAX`, is indexed under `None`.
type PullsByTag = BTreeSet<(Option<i64>, RequestId)>;

/// A validated pull, with everything needed to build its response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pull {
    /// The request to respond to.
    pub request_id: RequestId,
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
    /// The messages that access control lets the consumer read.
    pub scope: RecordScope,
    /// The long-poll deadline, or `None` if the pull must get a response even if it finds nothing.
    pub hold_until: Option<Moment>,
    /// `topicSysFlag` of the response.
    pub topic_sys_flag: i32,
    /// `groupSysFlag` of the response.
    pub group_sys_flag: i32,
    /// Determines which broker the response suggests for the next pull, and whether it corrects an out-of-range offset.
    pub response_policy: PullResponsePolicy,
    /// The pull's share of the credit of a limited group.
    pub credit: PullCredit,
    pub(crate) sharing: Sharing,
}

/// How a pull could take or skip a message that only other members of its group subscribe to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Sharing {
    /// It cannot, because its consumer wants every message, broadcasts or is a tool.
    None,
    Filter(Arc<Selector>),
    /// The consumer's heartbeat has not arrived, so it gets all messages and filters them itself.
    UnknownFilter,
    /// It reads the retry topic, which holds the messages of all members.
    Retries,
}

impl Pull {
    /// Returns the maximum number of messages for the next read.
    #[must_use]
    pub(crate) fn read_limit(&self) -> usize {
        if let PullCredit::Taken(messages) = self.credit { messages } else { self.messages_max }
    }

    /// Applies the filter for retry topics and the access scope.
    pub(crate) fn select(&self, record: &RecordView<'_>) -> Selection {
        match &self.retry_filter {
            Some(filter) if !filter.accepts(record) => Selection::Skip,
            _ => self.scope.select(&self.group, record.topic, record.properties),
        }
    }

    pub(crate) fn claimant(&self) -> Claimant {
        Claimant::Pull { topic: Arc::clone(&self.topic), queue: self.queue, connection: self.connection }
    }
}

/// How a pull stands with its group's rate limit (`broker/tables/rate/`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PullCredit {
    /// It has no credit, and needs some if its group is limited.
    None,
    /// It comes from a tool, and never needs credit.
    Exempt,
    /// It has been held for lack of credit.
    Awaited,
    /// It may read this many messages.
    Taken(usize),
}

impl PullCredit {
    /// Returns the number of messages for which credit was taken.
    #[must_use]
    pub fn messages(self) -> usize {
        if let PullCredit::Taken(messages) = self { messages } else { 0 }
    }
}

/// Settings that determine the broker suggested for the next pull (`suggestWhichBrokerId`) and whether offsets are
/// corrected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PullResponsePolicy {
    /// The broker suggested for recent messages: 0, or with `slaveReadEnable` the consumer group's `brokerId`.
    pub hot_read_broker: i64,
    /// The broker suggested for cold messages (too old to be in memory): 0, or with `slaveReadEnable` the consumer
    /// group's `whichBrokerWhenConsumeSlowly`.
    pub cold_read_broker: i64,
    /// Present if this broker is a slave.
    pub slave: Option<SlavePullPolicy>,
    /// Whether another replica may already have delivered messages that are not in this broker's queues yet. If so, a
    /// consumer that is ahead of this broker waits instead of having its offset moved back.
    pub may_have_incomplete_queues: bool,
}

/// Settings that determine how a slave responds to pulls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlavePullPolicy {
    /// Whether the master is online. If so, the response redirects the consumer to the master, unless the messages read
    /// are cold.
    pub master_online: bool,
    /// Whether the slave corrects out-of-range consumer offsets (`offsetCheckInSlave`). Otherwise only the master does.
    pub corrects_offsets: bool,
}

/// All held pulls of a broker.
#[derive(Debug, Default)]
pub(crate) struct PendingPulls {
    held: BTreeMap<RequestId, Pull>,
    by_queue: HashMap<(Arc<str>, QueueId), PullsByTag>,
    /// The pulls that wait for credit, by group. They are not in `by_queue`.
    awaiting_credit: BTreeSet<(Arc<str>, Claimant, RequestId)>,
    by_deadline: BTreeSet<(Moment, RequestId)>,
    by_connection: BTreeSet<(ConnectionId, RequestId)>,
    /// Pulls for which a message has arrived, but whose release was postponed to a later turn. They are no longer in
    /// `by_queue`.
    postponed_wakeups: BTreeSet<RequestId>,
    /// The number of pulls that new messages have released since the last call of `release_due`.
    released_by_arrivals: usize,
}

impl PendingPulls {
    /// Holds a pull until its `hold_until` deadline.
    ///
    /// # Errors
    /// Returns the pull if it has no deadline or the limit of held pulls is reached. The caller must then respond
    /// immediately.
    pub(crate) fn hold(&mut self, pull: Box<Pull>) -> Result<(), Box<Pull>> {
        let wakes_on_arrival = true;
        self.insert(pull, wakes_on_arrival)
    }

    /// Like `hold`, for a pull that a new message would not help.
    pub(crate) fn hold_until_deadline(&mut self, pull: Box<Pull>) -> Result<(), Box<Pull>> {
        let wakes_on_arrival = false;
        self.insert(pull, wakes_on_arrival)
    }

    fn insert(&mut self, pull: Box<Pull>, wakes_on_arrival: bool) -> Result<(), Box<Pull>> {
        let Some(deadline) = pull.hold_until else { return Err(pull) };
        if self.held.len() >= HELD_PULLS_MAX {
            return Err(pull);
        }
        if pull.credit == PullCredit::Awaited {
            self.awaiting_credit.insert((Arc::clone(&pull.group), pull.claimant(), pull.request_id));
        } else if wakes_on_arrival {
            self.by_queue.entry((Arc::clone(&pull.topic), pull.queue)).or_default().extend(tag_index_keys(&pull));
        }
        self.by_connection.insert((pull.connection, pull.request_id));
        self.by_deadline.insert((deadline, pull.request_id));
        self.held.insert(pull.request_id, *pull);
        Ok(())
    }

    /// Releases the pulls that wait on a new message's queue and match its tag. Pulls beyond `RELEASES_PER_TURN_MAX`
    /// are left for [`PendingPulls::release_due`].
    pub(crate) fn release_matching(
        &mut self,
        topic: &Arc<str>,
        queue: QueueId,
        offset: QueueOffset,
        tags_code: i64,
    ) -> Vec<Pull> {
        let Some(waiting) = self.by_queue.get(&(Arc::clone(topic), queue)) else { return Vec::new() };
        let with_tag = |tag| waiting.range((tag, RequestId(0))..=(tag, RequestId(u64::MAX))).map(|(_, id)| *id);
        let is_wanted =
            |id: &RequestId| self.held.get(id).is_some_and(|pull| offset >= pull.from && pull.tags.matches(tags_code));
        let mut ids: Vec<RequestId> = with_tag(None).chain(with_tag(Some(tags_code))).filter(is_wanted).collect();
        ids.sort_unstable();
        let immediate_count = ids.len().min(RELEASES_PER_TURN_MAX - self.released_by_arrivals);
        self.released_by_arrivals += immediate_count;
        for id in ids.drain(immediate_count..) {
            self.remove_from_queue_index(id);
            self.postponed_wakeups.insert(id);
        }
        ids.into_iter().filter_map(|id| self.release_on_arrival(id)).collect()
    }

    /// Releases a pull because a message arrived. An SQL92 pull keeps its deadline, so that it can be held again if the
    /// message does not match its filter.
    fn release_on_arrival(&mut self, id: RequestId) -> Option<Pull> {
        let deadline = self.held.get(&id)?.hold_until;
        let pull = self.release(id)?;
        Some(Pull { hold_until: deadline.filter(|_| pull.sql_search.is_some()), ..pull })
    }

    /// Releases a claimant's oldest pull that waits for credit. The pull keeps its deadline.
    pub(crate) fn release_awaiting_credit(&mut self, group: &Arc<str>, claimant: &Claimant) -> Option<Pull> {
        let key = |id| (Arc::clone(group), claimant.clone(), RequestId(id));
        let (.., id) = *self.awaiting_credit.range(key(0)..=key(u64::MAX)).next()?;
        let hold_until = self.held.get(&id)?.hold_until;
        Some(Pull { hold_until, ..self.release(id)? })
    }

    /// Releases pulls whose wake-up was postponed or whose deadline has passed. Call it once per turn.
    pub(crate) fn release_due(&mut self, now: Moment) -> Vec<Pull> {
        self.released_by_arrivals = 0;
        let woken: Vec<RequestId> = self.postponed_wakeups.iter().take(RELEASES_PER_TURN_MAX).copied().collect();
        let mut pulls: Vec<Pull> = woken.into_iter().filter_map(|id| self.release_on_arrival(id)).collect();
        let expired = self.by_deadline.iter().take_while(|(deadline, _)| *deadline <= now);
        let expired: Vec<RequestId> = expired.take(RELEASES_PER_TURN_MAX).map(|(_, id)| *id).collect();
        pulls.extend(expired.into_iter().filter_map(|id| self.release(id)));
        pulls
    }

    /// Iterates over the held pulls of a connection.
    pub(crate) fn of_connection(&self, connection: ConnectionId) -> impl Iterator<Item = &Pull> {
        let ids = self.by_connection.range((connection, RequestId(0))..=(connection, RequestId(u64::MAX)));
        ids.filter_map(|(_, id)| self.held.get(id))
    }

    /// Releases the pulls of a closed connection, so that the caller can finish their requests.
    pub(crate) fn release_connection(&mut self, connection: ConnectionId) -> Vec<Pull> {
        let ids: Vec<RequestId> = self.of_connection(connection).map(|pull| pull.request_id).collect();
        ids.into_iter().filter_map(|id| self.release(id)).collect()
    }

    /// Releases the filtered pulls that a consumer sent before it changed a filter.
    pub(crate) fn release_outdated(&mut self, change: &FilterChange) -> Vec<Pull> {
        let earlier = self.of_connection(change.connection).filter(|pull| pull.request_id < change.heartbeat);
        let pulls = earlier.filter(|pull| pull.group == change.group);
        let filtered = pulls.filter(|pull| pull.tags != TagFilter::All || pull.sql_search.is_some());
        let ids: Vec<RequestId> = filtered.map(|pull| pull.request_id).collect();
        ids.into_iter().filter_map(|id| self.release(id)).collect()
    }

    /// Releases all pulls of one topic (after its deletion) or, if `topic` is `None`, of all topics (for example at
    /// shutdown).
    pub(crate) fn release_all(&mut self, topic: Option<&str>) -> Vec<Pull> {
        let ids: Vec<RequestId> = self
            .held
            .values()
            .filter(|pull| topic.is_none_or(|topic| *topic == *pull.topic))
            .map(|pull| pull.request_id)
            .collect();
        ids.into_iter().filter_map(|id| self.release(id)).collect()
    }

    /// Releases a group's pulls on a topic after an offset reset.
    pub(crate) fn release_group(&mut self, topic: &str, group: &str) -> Vec<Pull> {
        let is_of_group = |pull: &&Pull| *pull.topic == *topic && *pull.group == *group;
        let ids: Vec<RequestId> = self.held.values().filter(is_of_group).map(|pull| pull.request_id).collect();
        ids.into_iter().filter_map(|id| self.release(id)).collect()
    }

    /// Returns the next time at which `PendingPulls::release_due` has a pull to release. `Moment(0)` means
    /// immediately.
    #[must_use]
    pub(crate) fn next_deadline(&self) -> Option<Moment> {
        if !self.postponed_wakeups.is_empty() {
            return Some(Moment(0));
        }
        self.by_deadline.first().map(|(deadline, _)| *deadline)
    }

    /// Returns the number of held pulls.
    #[must_use]
    pub(crate) fn len(&self) -> usize {
        self.held.len()
    }

    /// Returns whether no pulls are held.
    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// Removes a pull from all indexes and returns it with `hold_until` cleared, so that it is not held again.
    fn release(&mut self, id: RequestId) -> Option<Pull> {
        if !self.postponed_wakeups.remove(&id) {
            self.remove_from_queue_index(id);
        }
        let mut pull = self.held.remove(&id)?;
        self.by_connection.remove(&(pull.connection, id));
        self.by_deadline.remove(&(pull.hold_until.take()?, id));
        Some(pull)
    }

    fn remove_from_queue_index(&mut self, id: RequestId) {
        let Some(pull) = self.held.get(&id) else { return };
        if pull.credit == PullCredit::Awaited {
            self.awaiting_credit.remove(&(Arc::clone(&pull.group), pull.claimant(), id));
        } else if let Entry::Occupied(mut waiting) = self.by_queue.entry((Arc::clone(&pull.topic), pull.queue)) {
            for key in tag_index_keys(pull) {
                waiting.get_mut().remove(&key);
            }
            if waiting.get().is_empty() {
                waiting.remove();
            }
        }
    }
}

/// Returns the entries of a pull in [`PullsByTag`].
fn tag_index_keys(pull: &Pull) -> impl Iterator<Item = (Option<i64>, RequestId)> {
    let codes = match &pull.tags {
        TagFilter::Codes(codes) if codes.len() <= INDEXED_TAGS_MAX => &codes[..],
        _ => &[],
    };
    codes.iter().copied().map(Some).chain(codes.is_empty().then_some(None)).map(|code| (code, pull.request_id))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a pull from offset `from` that is held until time `until`. Even ids use connection 0, and odd ids
    /// connection 1.
    fn pull(id: u64, topic: &str, from: i64, tags: TagFilter, until: i64) -> Box<Pull> {
        Box::new(Pull {
            request_id: RequestId(id),
            connection: ConnectionId(id % 2),
            group: "g".into(),
            topic: topic.into(),
            queue: QueueId(0),
            from: QueueOffset(from),
            messages_max: 32,
            tags,
            sql_search: None,
            retry_filter: None,
            scope: RecordScope::default(),
            hold_until: Some(Moment(until)),
            topic_sys_flag: 0,
            group_sys_flag: 0,
            response_policy: PullResponsePolicy::default(),
            credit: PullCredit::None,
            sharing: Sharing::None,
        })
    }

    /// Returns the request ids of released pulls, and asserts that none of them can be held again.
    fn ids(pulls: Vec<Pull>) -> Vec<u64> {
        assert!(pulls.iter().all(|pull| pull.hold_until.is_none()), "a woken pull is not held again");
        pulls.iter().map(|pull| pull.request_id.0).collect()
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
        assert_eq!(ids(pending.release_due(Moment(20))), [3, 2]);
        assert_eq!(ids(pending.release_connection(ConnectionId(0))), [4]);
        assert_eq!(ids(pending.release_all(Some("u"))), [] as [u64; 0]);
        assert_eq!(ids(pending.release_all(None)), [1]);
        assert!(pending.is_empty() && pending.by_queue.is_empty() && pending.by_deadline.is_empty());
        assert!(pending.by_connection.is_empty());
    }

    #[test]
    fn a_pull_is_woken_once_by_any_of_its_tags() {
        for tag_count in [2, 100] {
            let mut pending = PendingPulls::default();
            pending.hold(pull(1, "t", 0, TagFilter::codes(0..tag_count), 10)).unwrap();
            let mut woken_by = |code| ids(pending.release_matching(&"t".into(), QueueId(0), QueueOffset(0), code));
            assert_eq!([tag_count, tag_count - 1, 0].map(&mut woken_by), [vec![], vec![1], vec![]]);
            assert!(pending.by_queue.is_empty());
        }
    }

    #[test]
    fn many_pulls_are_released_over_several_turns() {
        for is_timeout in [false, true] {
            let mut pending = PendingPulls::default();
            (0..1_000).for_each(|id| pending.hold(pull(id, "t", 0, TagFilter::All, 10)).unwrap());
            let (now, mut released) = (Moment(if is_timeout { 10 } else { 0 }), Vec::new());
            let new_messages = if is_timeout { 0 } else { 2 };
            for _ in 0..new_messages {
                released.extend(ids(pending.release_matching(&"t".into(), QueueId(0), QueueOffset(0), 0)));
                assert_eq!(released.len(), RELEASES_PER_TURN_MAX);
            }
            while pending.next_deadline().is_some_and(|deadline| deadline <= now) {
                let pulls = pending.release_due(now);
                assert!((1..=RELEASES_PER_TURN_MAX).contains(&pulls.len()));
                released.extend(ids(pulls));
            }
            assert_eq!(released, Vec::from_iter(0..1_000));
            assert!(pending.is_empty() && pending.by_queue.is_empty() && pending.by_connection.is_empty());
        }
    }
}
