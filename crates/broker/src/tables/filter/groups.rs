//! The filters that the consumers of each group use. They differ during a rollout, while the group shares its offsets.
//!
//! Invariant: no read moves a group past a message that only another filter of the group selects. A pop stops at it
//! (`features/pop/stops.rs`), and a pull stops or copies it to the retry topic (`handlers/pull/diversion.rs`).
//!
//! - A consumer has the filter that it has stated last, in a pull, a pop or a changed heartbeat. Many consumers send no
//!   heartbeat with their filter, and a gRPC consumer changes it without one.
//! - A group is *disputed* while a topic has several filters. Each of them is then *kept* for a heartbeat timeout after
//!   its last consumer, which may be restarting. A group that agrees keeps nothing, and so never waits.
//! - Java's Proxy reads for all its consumers over one connection, and sends no heartbeats. A filter that another one
//!   *displaces* on such a connection is therefore kept too.
//! - The master saves the kept filters (`saved_filters.rs`). For a slave they are *awaited*: they count although their
//!   consumers have not connected yet. That ends a heartbeat timeout after it becomes master or loses its master.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mqcontainer_protocol::body::heartbeat::{ConsumeType, MessageModel, SubscriptionData};
use mqcontainer_protocol::codes::language;
use mqcontainer_protocol::ids::{Moment, QueueId};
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

/// The memory for the filters of requests and for former ones. Beyond it, only heartbeats report further filters.
const STATEMENT_BYTES_MAX: usize = 64 << 20;
const BYTES_PER_STATEMENT: usize = 256;

#[derive(Debug)]
struct FilterUse {
    selector: Arc<Selector>,
    consumers: BTreeSet<ConnectionId>,
    kept_until: Option<Moment>,
    is_awaited: bool,
}

impl FilterUse {
    fn is_kept(&self) -> bool {
        self.is_awaited || self.kept_until.is_some()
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
            self.0.push(FilterUse { selector, consumers: BTreeSet::new(), kept_until: None, is_awaited: false });
            self.0.len() - 1
        });
        &mut self.0[index]
    }

    fn remove(&mut self, connection: ConnectionId) {
        let may_keep = self.0.len() <= KEPT_FILTERS_MAX;
        self.0.retain_mut(|it| {
            !it.consumers.remove(&connection) || !it.consumers.is_empty() || it.is_awaited || may_keep && it.is_kept()
        });
    }

    /// Keeps the filter of `connection` until `until`, if `next` is about to replace it.
    fn displace(&mut self, connection: ConnectionId, next: &Selector, until: Moment) {
        if let Some(current) = self.0.iter_mut().find(|it| it.consumers.contains(&connection))
            && *current.selector != *next
        {
            current.kept_until = current.kept_until.max(Some(until));
        }
    }

    /// Keeps the filters in use if they differ. Returns whether one was not kept before.
    fn keep_if_disputed(&mut self, now: Moment) -> bool {
        let mut has_changed = false;
        if self.0.len() > 1 {
            for filter in self.0.iter_mut().filter(|it| !it.consumers.is_empty()) {
                has_changed |= filter.kept_until.replace(now.plus(HEARTBEAT_TIMEOUT_MILLIS)).is_none();
            }
        }
        has_changed
    }

    fn expire(&mut self, now: Moment, stops_awaiting: bool) {
        self.0.retain_mut(|it| {
            it.is_awaited &= !stops_awaiting;
            it.kept_until.take_if(|until| *until <= now);
            !it.consumers.is_empty() || it.is_kept()
        });
        self.keep_if_disputed(now);
        if let [only] = &mut self.0[..]
            && !only.consumers.is_empty()
        {
            only.kept_until = None;
        }
    }
}

type FiltersByTopic = BTreeMap<Arc<str>, TopicFilters>;

/// The last request in which a connection has stated a filter.
#[derive(Debug)]
struct Statement {
    at: Moment,
    /// The queue of a pull, which only one consumer reads at a time.
    queue: Option<QueueId>,
    bytes: usize,
}

/// The filter of a group's last consumer of a topic, which has disconnected.
#[derive(Debug)]
struct FormerFilter {
    at: Moment,
    selector: Arc<Selector>,
}

fn statement_bytes(selector: &Selector) -> usize {
    BYTES_PER_STATEMENT + selector.expression().bytes()
}

/// The filters of all groups that share their offsets.
#[derive(Debug, Default)]
pub(crate) struct GroupFilters {
    groups: BTreeMap<Arc<str>, FiltersByTopic>,
    /// The subscriptions of each member's last heartbeat.
    heartbeats: BTreeMap<(ConnectionId, Arc<str>), Arc<Subscriptions>>,
    statements: BTreeMap<(ConnectionId, TopicGroup), Statement>,
    /// These hold up no read, but may belong to a consumer that pulls again before its next heartbeat.
    former: BTreeMap<TopicGroup, FormerFilter>,
    statement_bytes: usize,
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
                self.remove(now, &group, topic, connection);
            }
            return self.forget_statements(now, connection, |pair| pair.group == group);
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
        for (topic, earlier) in previous.iter() {
            if listed.get(topic).is_none_or(|current| is_stated(&earlier) && !is_stated(&current)) {
                self.remove(now, &group, topic, connection);
            }
        }
        for subscription in listed.values().filter(is_stated) {
            let (topic, expression) = (&subscription.topic, expression_of(subscription));
            // Only a changed heartbeat is newer than a request. A Proxy repeats its client's first filter.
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

    /// Records the filter that a pop or a pull states, and returns it. Whoever reads moves the group, and so counts as a
    /// member. `queue` is that of a pull.
    pub(crate) fn on_request(
        &mut self,
        now: Moment,
        pair: &TopicGroup,
        connection: ConnectionId,
        queue: Option<QueueId>,
        expression: Expression<'_>,
    ) -> Arc<Selector> {
        let key = (connection, pair.clone());
        if let Some(selector) = self.unchanged(pair, connection, expression)
            && let Some(statement) = self.statements.get_mut(&key)
        {
            (statement.at, statement.queue) = (now, queue);
            return selector;
        }
        let selector = self.selector(&pair.group, &pair.topic, expression);
        let bytes = statement_bytes(&selector);
        let total = self.statement_bytes - self.statements.get(&key).map_or(0, |earlier| earlier.bytes) + bytes;
        if total <= STATEMENT_BYTES_MAX {
            self.statement_bytes = total;
            if let Some(earlier) = self.statements.insert(key, Statement { at: now, queue, bytes })
                && (queue.is_none() || earlier.queue != queue)
                && !self.heartbeats.contains_key(&(connection, Arc::clone(&pair.group)))
                && let Some(filters) = self.groups.get_mut(&pair.group).and_then(|it| it.get_mut(&pair.topic))
            {
                filters.displace(connection, &selector, earlier.at.plus(HEARTBEAT_TIMEOUT_MILLIS));
            }
            self.set(now, &pair.group, &pair.topic, connection, Arc::clone(&selector));
        }
        selector
    }

    /// Like [`GroupFilters::on_request`], for a pull that refers to the filter of a heartbeat.
    pub(crate) fn on_pull_by_heartbeat(
        &mut self,
        now: Moment,
        pair: &TopicGroup,
        connection: ConnectionId,
        expression: Expression<'_>,
    ) -> Arc<Selector> {
        self.unchanged(pair, connection, expression).unwrap_or_else(|| {
            let selector = self.selector(&pair.group, &pair.topic, expression);
            if self.is_listed(pair, connection) {
                self.set(now, &pair.group, &pair.topic, connection, Arc::clone(&selector));
            }
            selector
        })
    }

    pub(crate) fn on_connection_closed(&mut self, now: Moment, connection: ConnectionId) {
        self.forget_statements(now, connection, |_| true);
    }

    /// Returns the selector for an expression, without an allocation if a member has that filter.
    pub(crate) fn selector(&self, group: &str, topic: &str, expression: Expression<'_>) -> Arc<Selector> {
        let known = self.topic(group, topic).and_then(|filters| filters.selector_for(expression));
        known.unwrap_or_else(|| Arc::new(Selector::new(expression)))
    }

    pub(crate) fn is_disputed(&self, group: &str) -> bool {
        self.disputed.contains(group)
    }

    /// Returns whether the consumer on `connection`, whose filter is unknown, may drop what another member wants.
    pub(crate) fn may_disagree(&self, pair: &TopicGroup, connection: ConnectionId) -> bool {
        let differs_from = |former: &FormerFilter| {
            self.topic(&pair.group, &pair.topic).is_some_and(|filters| {
                filters.selector_of(connection).is_none() && filters.0.iter().any(|it| it.selector != former.selector)
            })
        };
        self.is_disputed(&pair.group) || self.former.get(pair).is_some_and(differs_from)
    }

    /// Returns whether a current or former consumer of the topic filters by SQL92.
    pub(crate) fn uses_sql(&self, pair: &TopicGroup) -> bool {
        let current = self.topic(&pair.group, &pair.topic).into_iter().flat_map(|filters| &filters.0);
        let former = self.former.get(pair).map(|former| &former.selector);
        current.map(|it| &it.selector).chain(former).any(|selector| selector.is_sql())
    }

    /// Returns whether a consumer of the group is known only by its requests.
    pub(crate) fn has_consumers_without_heartbeats(&self, group: &Arc<str>) -> bool {
        let filters = self.groups.get(group).into_iter().flat_map(BTreeMap::values).flat_map(|filters| &filters.0);
        let mut connections = filters.flat_map(|it| &it.consumers);
        connections.any(|connection| !self.heartbeats.contains_key(&(*connection, Arc::clone(group))))
    }

    /// Returns when this broker began to wait for members of the group, if it still does.
    pub(crate) fn awaits_members_since(&self, group: &str) -> Option<Moment> {
        let mut filters = self.groups.get(group)?.values().flat_map(|filters| &filters.0);
        self.loaded.filter(|_| filters.any(|it| it.is_awaited)).map(|loaded| loaded.at)
    }

    /// Returns the filters for a read with the filter `own`, or `None` if the group has no other one.
    pub(crate) fn for_read(&self, group: &str, topic: &str, own: &Arc<Selector>) -> Option<ReadFilters> {
        let others = other_filters(self.groups.get(group)?, topic, Some(own));
        (!others.is_empty()).then(|| ReadFilters { own: Some(Arc::clone(own)), others })
    }

    /// Returns the filters for a pull of the group's retry topic, by original topic.
    pub(crate) fn for_retries(&self, group: &str, connection: ConnectionId) -> BTreeMap<Arc<str>, ReadFilters> {
        let Some(topics) = self.groups.get(group) else { return BTreeMap::new() };
        let for_topic = |(topic, filters): (&Arc<str>, &TopicFilters)| {
            let own = filters.selector_of(connection);
            (Arc::clone(topic), ReadFilters { own: own.cloned(), others: other_filters(topics, topic, own) })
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
                    filters.entry(Arc::new(selector)).is_awaited = true;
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
        let idle = self.statements.iter().filter(|(_, statement)| has_passed(statement.at));
        for (connection, pair) in idle.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.forget_statement(now, connection, pair);
        }
        let expired = self.former.extract_if(.., |_, former| has_passed(former.at));
        self.statement_bytes -= expired.map(|(_, former)| statement_bytes(&former.selector)).sum::<usize>();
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

    /// Returns the filter of `connection` if it is still `expression`.
    fn unchanged(
        &self,
        pair: &TopicGroup,
        connection: ConnectionId,
        expression: Expression<'_>,
    ) -> Option<Arc<Selector>> {
        let selector = self.topic(&pair.group, &pair.topic)?.selector_of(connection)?;
        (selector.expression() == expression).then(|| Arc::clone(selector))
    }

    /// Returns whether the heartbeats of `connection` list the topic.
    fn is_listed(&self, pair: &TopicGroup, connection: ConnectionId) -> bool {
        let listed = self.heartbeats.get(&(connection, Arc::clone(&pair.group)));
        listed.is_some_and(|listed| listed.contains_key(&*pair.topic))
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

    fn remove(&mut self, now: Moment, group: &Arc<str>, topic: &str, connection: ConnectionId) {
        let Some(topics) = self.groups.get_mut(group) else { return };
        let Some(filters) = topics.get_mut(topic) else { return };
        let Some(selector) = filters.selector_of(connection).cloned() else { return };
        filters.remove(connection);
        if !filters.0.is_empty() {
            return;
        }
        topics.remove(topic);
        if topics.is_empty() {
            self.groups.remove(group);
        }
        let bytes = statement_bytes(&selector);
        if self.statement_bytes + bytes <= STATEMENT_BYTES_MAX {
            let pair = TopicGroup { topic: topic.into(), group: Arc::clone(group) };
            let earlier = self.former.insert(pair, FormerFilter { at: now, selector });
            self.statement_bytes += bytes;
            self.statement_bytes -= earlier.map_or(0, |earlier| statement_bytes(&earlier.selector));
        }
    }

    fn forget_statements(&mut self, now: Moment, connection: ConnectionId, is_selected: impl Fn(&TopicGroup) -> bool) {
        let first = (connection, TopicGroup { topic: Arc::default(), group: Arc::default() });
        let keys = self.statements.range(first..).map(|(key, _)| key).take_while(|(other, _)| *other == connection);
        let pairs: Vec<TopicGroup> = keys.map(|(_, pair)| pair.clone()).filter(is_selected).collect();
        for pair in pairs {
            self.forget_statement(now, connection, pair);
        }
    }

    /// The filter stays in use if the consumer's heartbeats list the topic.
    fn forget_statement(&mut self, now: Moment, connection: ConnectionId, pair: TopicGroup) {
        if !self.is_listed(&pair, connection) {
            self.remove(now, &pair.group, &pair.topic, connection);
        }
        self.statement_bytes -= self.statements.remove(&(connection, pair)).map_or(0, |statement| statement.bytes);
    }
}

fn other_filters(topics: &FiltersByTopic, topic: &str, own: Option<&Arc<Selector>>) -> Vec<Arc<Selector>> {
    let filters = [topic, ANY_TOPIC].into_iter().filter_map(|topic| topics.get(topic)).flat_map(|filters| &filters.0);
    filters.filter(|it| Some(&it.selector) != own).map(|it| Arc::clone(&it.selector)).collect()
}
