//! The filters that the consumers of each group use. They differ during a rollout, while the group shares its offsets.
//!
//! Invariant: no read moves a group past a message that only another *live* filter of the group selects. A pop stops at
//! it (`features/pop/stops.rs`), and a pull stops or copies it to the retry topic (`handlers/pull/diversion.rs`).
//!
//! - A filter is live while a connected consumer has it, by its heartbeat or by its latest pop. A gRPC consumer changes
//!   its filter without a heartbeat.
//! - Java's Proxy pops for all its consumers over one connection, and sends no heartbeats. A filter that another one
//!   *displaces* on such a connection therefore stays live for a heartbeat timeout after its last pop.
//! - A group is *disputed* while a topic has several live filters. These filters are *kept* for a heartbeat timeout
//!   after that. A filter that is only kept has *departed*. Its messages are still diverted and its pull retries
//!   are not skipped, so that they outlast the restart of their only subscriber. It stops no pop or ordered pull.
//! - The master saves the kept filters (`saved_filters.rs`). For a slave they are *awaited*: they are live although
//!   their consumers have not connected yet. That ends a heartbeat timeout after it becomes master or loses its master.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mqcontainer_protocol::body::heartbeat::{ConsumeType, MessageModel, SubscriptionData};
use mqcontainer_protocol::codes::language;
use mqcontainer_protocol::ids::Moment;
use mqcontainer_protocol::topic_name;
use mqcontainer_remoting::ConnectionId;

use super::saved_filters::{ANY_TOPIC, SavedFilters};
use super::selector::{Expression, ReadFilters, Selector};
use crate::tables::clients::registry::{Consumers, HEARTBEAT_TIMEOUT_MILLIS, Subscriptions};
use crate::tables::offsets::TopicGroup;

/// How long a read that has stopped at another member's message waits before it checks whether that member has left.
pub(crate) const RECHECK_MILLIS: i64 = 1_000;

/// While a group has more filters than this for a topic, a filter is not kept after its last consumer.
const KEPT_FILTERS_MAX: usize = 64;

/// The memory for the filters of pops. Beyond it, only heartbeats report further filters.
const POP_BYTES_MAX: usize = 64 << 20;
const BYTES_PER_POP: usize = 256;

#[derive(Debug)]
struct FilterUse {
    selector: Arc<Selector>,
    consumers: BTreeSet<ConnectionId>,
    kept_until: Option<Moment>,
    /// When the filter ceases to be live as a displaced one.
    displaced_until: Option<Moment>,
    is_awaited: bool,
}

impl FilterUse {
    fn may_have_unknown_consumers(&self) -> bool {
        self.is_awaited || self.displaced_until.is_some()
    }

    fn is_live(&self) -> bool {
        self.may_have_unknown_consumers() || !self.consumers.is_empty()
    }

    fn is_kept(&self) -> bool {
        self.may_have_unknown_consumers() || self.kept_until.is_some()
    }
}

/// The distinct filters of one group for one topic.
#[derive(Debug, Default)]
struct TopicFilters(Vec<FilterUse>);

impl TopicFilters {
    fn selector_for(&self, expression: Expression<'_>) -> Option<Arc<Selector>> {
        self.0.iter().find(|it| it.selector.expression() == expression).map(|it| Arc::clone(&it.selector))
    }

    fn selector_of(&self, connection: ConnectionId) -> Option<&Arc<Selector>> {
        self.0.iter().find(|it| it.consumers.contains(&connection)).map(|it| &it.selector)
    }

    fn entry(&mut self, selector: Arc<Selector>) -> &mut FilterUse {
        let index = self.0.iter().position(|it| it.selector == selector).unwrap_or_else(|| {
            self.0.reserve_exact(1);
            self.0.push(FilterUse {
                selector,
                consumers: BTreeSet::new(),
                kept_until: None,
                displaced_until: None,
                is_awaited: false,
            });
            self.0.len() - 1
        });
        &mut self.0[index]
    }

    fn remove(&mut self, connection: ConnectionId) {
        let may_keep = self.0.len() <= KEPT_FILTERS_MAX;
        self.0.retain_mut(|it| !it.consumers.remove(&connection) || it.is_live() || may_keep && it.is_kept());
    }

    /// Lets the filter of `connection` stay live until `until`, if `next` is about to replace it.
    fn displace(&mut self, connection: ConnectionId, next: &Selector, until: Moment) {
        if self.0.len() <= KEPT_FILTERS_MAX
            && let Some(current) = self.0.iter_mut().find(|it| it.consumers.contains(&connection))
            && *current.selector != *next
        {
            current.displaced_until = current.displaced_until.max(Some(until));
        }
    }

    /// Keeps the filters in use if they differ. Returns whether one was not kept before.
    fn keep_if_disputed(&mut self, now: Moment) -> bool {
        let mut has_changed = false;
        if self.0.iter().filter(|it| it.is_live()).count() > 1 {
            for filter in self.0.iter_mut().filter(|it| !it.consumers.is_empty()) {
                has_changed |= filter.kept_until.replace(now.plus(HEARTBEAT_TIMEOUT_MILLIS)).is_none();
            }
        }
        has_changed
    }

    fn expire(&mut self, now: Moment, stops_awaiting: bool) {
        for filter in &mut self.0 {
            filter.is_awaited &= !stops_awaiting;
            filter.displaced_until.take_if(|until| *until <= now);
        }
        self.keep_if_disputed(now);
        self.0.retain_mut(|it| {
            it.kept_until.take_if(|until| *until <= now);
            it.is_live() || it.is_kept()
        });
        if let [only] = &mut self.0[..]
            && !only.consumers.is_empty()
        {
            only.kept_until = None;
        }
    }
}

type FiltersByTopic = BTreeMap<Arc<str>, TopicFilters>;

#[derive(Debug)]
struct LastPop {
    at: Moment,
    bytes: usize,
}

/// The filters of all groups that share their offsets.
#[derive(Debug, Default)]
pub(crate) struct GroupFilters {
    groups: BTreeMap<Arc<str>, FiltersByTopic>,
    /// The subscriptions of each member's last heartbeat.
    heartbeats: BTreeMap<(ConnectionId, Arc<str>), Arc<Subscriptions>>,
    pops: BTreeMap<(ConnectionId, TopicGroup), LastPop>,
    pop_bytes: usize,
    /// The groups that have kept filters.
    disputed: BTreeSet<Arc<str>>,
    /// The groups whose kept filters may differ from the saved ones.
    unsaved: BTreeSet<Arc<str>>,
    /// The last time that the saved filters were loaded.
    pub(crate) loaded: Option<Loaded>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Master,
    /// A slave of a master that is up, or a master that does not serve yet.
    Standby,
    /// A slave without a master. The consumers come to it, and nobody updates the saved filters.
    LoneSlave,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Loaded {
    pub(crate) at: Moment,
    pub(crate) role: Role,
    /// The change count of the topic table, which holds the saved filters.
    pub(crate) revision: u64,
}

pub(crate) fn expression_of(subscription: &SubscriptionData) -> Expression<'_> {
    match subscription.class_filter_mode {
        true => Expression::ALL,
        false => Expression::new(Some(&subscription.expression_type), &subscription.sub_string),
    }
}

impl GroupFilters {
    /// Follows a heartbeat or the departure of a member.
    pub(crate) fn follow(&mut self, now: Moment, consumers: &Consumers, group: Arc<str>, connection: ConnectionId) {
        let sharing = consumers.get(&group).filter(|it| it.message_model == MessageModel::Clustering);
        let key = (connection, Arc::clone(&group));
        let Some(member) = sharing.and_then(|it| it.consumption.get(&connection)) else {
            for topic in self.heartbeats.remove(&key).unwrap_or_default().keys() {
                self.remove(&group, topic, connection);
            }
            return self.forget_pops(connection, |pair| pair.group == group);
        };
        // A DefaultMQPullConsumer lists its topics with `*`, whatever its pulls select. Java's differs from a lite pull
        // consumer by the version 0, and the C++ client has no lite pull consumer.
        let is_cpp = sharing.and_then(|it| it.members.get(&connection)).is_some_and(|it| it.language == language::CPP);
        let is_stated = |subscription: &&SubscriptionData| {
            let is_placeholder = member.consume_type == ConsumeType::ConsumeActively
                && (subscription.sub_version == 0 || is_cpp)
                && expression_of(subscription) == Expression::ALL;
            !is_placeholder && !topic_name::is_retry(&subscription.topic)
        };
        let listed = &member.subscriptions.by_topic;
        let previous = self.heartbeats.insert(key, Arc::clone(listed)).unwrap_or_default();
        if previous == *listed {
            return;
        }
        for topic in previous.values().filter(is_stated).map(|subscription| &subscription.topic) {
            if listed.get(topic).filter(is_stated).is_none() {
                self.remove(&group, topic, connection);
            }
        }
        for subscription in listed.values().filter(is_stated) {
            let (topic, expression) = (&subscription.topic, expression_of(subscription));
            // Only a changed heartbeat is newer than a pop. A Proxy repeats the filter with which its client started.
            let is_news = match previous.get(topic).filter(is_stated) {
                Some(earlier) => expression_of(earlier) != expression,
                None => self.topic(&group, topic).is_none_or(|filters| filters.selector_of(connection).is_none()),
            };
            if is_news {
                let selector = self.selector(&group, topic, expression);
                self.set(now, &group, topic, connection, selector);
            }
        }
    }

    /// Records the filter of a pop, and returns it. Whoever pops moves the group, and so counts as a member.
    pub(crate) fn on_pop(
        &mut self,
        now: Moment,
        pair: &TopicGroup,
        connection: ConnectionId,
        expression: Expression<'_>,
    ) -> Arc<Selector> {
        let selector = self.selector(&pair.group, &pair.topic, expression);
        let (key, bytes) = ((connection, pair.clone()), BYTES_PER_POP + expression.bytes());
        let total = self.pop_bytes - self.pops.get(&key).map_or(0, |earlier| earlier.bytes) + bytes;
        if total <= POP_BYTES_MAX {
            self.pop_bytes = total;
            if let Some(earlier) = self.pops.insert(key, LastPop { at: now, bytes })
                && !self.heartbeats.contains_key(&(connection, Arc::clone(&pair.group)))
                && let Some(filters) = self.groups.get_mut(&pair.group).and_then(|it| it.get_mut(&pair.topic))
            {
                filters.displace(connection, &selector, earlier.at.plus(HEARTBEAT_TIMEOUT_MILLIS));
            }
            self.set(now, &pair.group, &pair.topic, connection, Arc::clone(&selector));
        }
        selector
    }

    pub(crate) fn on_connection_closed(&mut self, connection: ConnectionId) {
        self.forget_pops(connection, |_| true);
    }

    /// Returns the selector for an expression, without an allocation if a member has that filter.
    pub(crate) fn selector(&self, group: &str, topic: &str, expression: Expression<'_>) -> Arc<Selector> {
        let known = self.topic(group, topic).and_then(|filters| filters.selector_for(expression));
        known.unwrap_or_else(|| Arc::new(Selector::new(expression)))
    }

    pub(crate) fn is_disputed(&self, group: &str) -> bool {
        self.disputed.contains(group)
    }

    /// Returns when this broker began to wait for members of the group, if it still does.
    pub(crate) fn awaits_members_since(&self, group: &str) -> Option<Moment> {
        let mut filters = self.groups.get(group)?.values().flat_map(|filters| &filters.0);
        self.loaded.filter(|_| filters.any(|it| it.is_awaited)).map(|loaded| loaded.at)
    }

    /// Returns the filters for a read with the filter `own`, or `None` if no other one is live. The filter that
    /// `ignored` has stated earlier does not count.
    pub(crate) fn for_read(
        &self,
        group: &str,
        topic: &str,
        own: &Arc<Selector>,
        ignored: Option<ConnectionId>,
    ) -> Option<ReadFilters> {
        let has_other_consumer = |it: &FilterUse| {
            it.may_have_unknown_consumers() || it.consumers.iter().any(|connection| Some(*connection) != ignored)
        };
        let others = other_filters(self.groups.get(group)?, topic, Some(own), has_other_consumer);
        (!others.is_empty()).then(|| ReadFilters { own: Some(Arc::clone(own)), others })
    }

    /// Returns the filters other than `own` that are kept but no longer live, if there are any.
    pub(crate) fn departed(&self, group: &str, topic: &str, own: &Arc<Selector>) -> Option<ReadFilters> {
        if !self.is_disputed(group) {
            return None;
        }
        let others = other_filters(self.groups.get(group)?, topic, Some(own), |it| !it.is_live());
        (!others.is_empty()).then_some(ReadFilters { own: None, others })
    }

    /// Returns the filters for a pull of the group's retry topic, by original topic. They include the kept ones.
    pub(crate) fn for_retries(&self, group: &str, connection: ConnectionId) -> BTreeMap<Arc<str>, ReadFilters> {
        let Some(topics) = self.groups.get(group) else { return BTreeMap::new() };
        let for_topic = |(topic, filters): (&Arc<str>, &TopicFilters)| {
            let own = filters.selector_of(connection);
            (Arc::clone(topic), ReadFilters { own: own.cloned(), others: other_filters(topics, topic, own, |_| true) })
        };
        topics.iter().map(for_topic).collect()
    }

    /// Replaces the awaited filters with the saved ones.
    pub(crate) fn load(&mut self, loaded: Loaded, saved: impl Iterator<Item = (Arc<str>, SavedFilters<Selector>)>) {
        for group in &self.disputed {
            for filters in self.groups.get_mut(group).into_iter().flat_map(BTreeMap::values_mut) {
                filters.0.iter_mut().for_each(|it| it.is_awaited = false);
            }
        }
        for (group, by_topic) in saved {
            let topics = self.groups.entry(Arc::clone(&group)).or_default();
            for (topic, selectors) in by_topic {
                let filters = topics.entry(topic.into()).or_default();
                for selector in selectors {
                    let filter = filters.entry(Arc::new(selector));
                    filter.is_awaited = true;
                    filter.kept_until = Some(loaded.at.plus(HEARTBEAT_TIMEOUT_MILLIS));
                }
                filters.keep_if_disputed(loaded.at);
            }
            self.disputed.insert(group);
        }
        self.unsaved.clone_from(&self.disputed);
        self.loaded = Some(loaded);
    }

    /// Returns a group whose filters may have to be saved, and those filters.
    pub(crate) fn take_unsaved(&mut self) -> Option<(Arc<str>, SavedFilters<&Selector>)> {
        let group = self.unsaved.pop_first()?;
        let mut saved = SavedFilters::new();
        for (topic, filters) in self.groups.get(&group).into_iter().flatten() {
            let kept: Vec<&Selector> = filters.0.iter().filter(|it| it.is_kept()).map(|it| &*it.selector).collect();
            if !kept.is_empty() {
                saved.insert(topic.to_string(), kept);
            }
        }
        Some((group, saved))
    }

    /// Drops the filters of which nothing has been heard for a heartbeat timeout.
    pub(crate) fn expire(&mut self, now: Moment) {
        let has_passed = |time: Moment| now.since(time) >= HEARTBEAT_TIMEOUT_MILLIS;
        let idle: Vec<_> = self.pops.iter().filter(|(_, pop)| has_passed(pop.at)).map(|(key, _)| key.clone()).collect();
        for (connection, pair) in idle {
            self.forget_pop(connection, pair);
        }
        let stops_awaiting = self.loaded.is_some_and(|loaded| loaded.role != Role::Standby && has_passed(loaded.at));
        self.unsaved.extend(self.disputed.iter().cloned());
        self.disputed.retain(|group| {
            let Some(topics) = self.groups.get_mut(group) else { return false };
            topics.retain(|_, filters| {
                filters.expire(now, stops_awaiting);
                !filters.0.is_empty()
            });
            let is_disputed = topics.values().flat_map(|filters| &filters.0).any(FilterUse::is_kept);
            if topics.is_empty() {
                self.groups.remove(group);
            }
            is_disputed
        });
    }

    fn topic(&self, group: &str, topic: &str) -> Option<&TopicFilters> {
        self.groups.get(group)?.get(topic)
    }

    fn set(&mut self, now: Moment, group: &Arc<str>, topic: &str, connection: ConnectionId, selector: Arc<Selector>) {
        if self.topic(group, topic).and_then(|filters| filters.selector_of(connection)) == Some(&selector) {
            return;
        }
        let filters = self.groups.entry(Arc::clone(group)).or_default().entry(topic.into()).or_default();
        filters.remove(connection);
        filters.entry(selector).consumers.insert(connection);
        if filters.keep_if_disputed(now) {
            self.disputed.insert(Arc::clone(group));
            self.unsaved.insert(Arc::clone(group));
        }
    }

    fn remove(&mut self, group: &str, topic: &str, connection: ConnectionId) {
        let Some(topics) = self.groups.get_mut(group) else { return };
        let Some(filters) = topics.get_mut(topic) else { return };
        filters.remove(connection);
        if filters.0.is_empty() {
            topics.remove(topic);
        }
        if topics.is_empty() {
            self.groups.remove(group);
        }
    }

    fn forget_pops(&mut self, connection: ConnectionId, is_selected: impl Fn(&TopicGroup) -> bool) {
        let first = (connection, TopicGroup { topic: Arc::default(), group: Arc::default() });
        let keys = self.pops.range(first..).map(|(key, _)| key).take_while(|(other, _)| *other == connection);
        let pairs: Vec<TopicGroup> = keys.map(|(_, pair)| pair.clone()).filter(is_selected).collect();
        for pair in pairs {
            self.forget_pop(connection, pair);
        }
    }

    /// The filter stays in use if the consumer's heartbeats list the topic.
    fn forget_pop(&mut self, connection: ConnectionId, pair: TopicGroup) {
        let listed = self.heartbeats.get(&(connection, Arc::clone(&pair.group)));
        if listed.is_none_or(|listed| !listed.contains_key(&*pair.topic)) {
            self.remove(&pair.group, &pair.topic, connection);
        }
        self.pop_bytes -= self.pops.remove(&(connection, pair)).map_or(0, |pop| pop.bytes);
    }
}

fn other_filters(
    topics: &FiltersByTopic,
    topic: &str,
    own: Option<&Arc<Selector>>,
    counts: impl Fn(&FilterUse) -> bool,
) -> Vec<Arc<Selector>> {
    let filters = [topic, ANY_TOPIC].into_iter().filter_map(|topic| topics.get(topic)).flat_map(|filters| &filters.0);
    filters.filter(|it| Some(&it.selector) != own && counts(it)).map(|it| Arc::clone(&it.selector)).collect()
}
