//! Builds the per-topic and per-group part of a broker's metrics snapshot, in chunks so that requests are served in
//! between. `broker/engine/metrics.rs` collects the broker-wide values.
//!
//! A pair is a topic and a consumer group. A series is one exported Prometheus time series. Only a limited number of
//! topics and pairs get their own series, and the rest are summed under the label `(others)`. "Incoming" counts are of
//! stored messages, and "outgoing" counts are of delivered ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mqcontainer_protocol::body::topic::TopicConfig;
use mqcontainer_protocol::ids::{Moment, QueueId, QueueOffset};
use mqcontainer_protocol::sys_flag::perm;
use mqcontainer_protocol::{lite, topic_name};

use crate::basics::context::BrokerContext;
use crate::features::ha::HaState;
use crate::features::ha::replication::catch_up::UpstreamStatus;
use crate::features::pull::consumer_state::ConsumerState;
use crate::handlers::offsets::progress::ConsumerView;
use crate::tables::clients::registry::{ClientsByConnection, ConsumerGroup};
use crate::tables::metadata::Metadata;
use crate::tables::metadata::table::Table as _;
use crate::tables::metrics::lag::MeasuredPair;
use crate::tables::metrics::snapshot::{
    ConsumerConnections, GroupCounts, OVERFLOW_LABEL, ProducerConnections, SnapshotChunk, SnapshotCursor, TopicCounts,
};
use crate::tables::metrics::stats::{
    GroupTotals, KindCounts, MessageKind, Stats, TOPIC_GROUP_SERIES_MAX, TOPIC_SERIES_MAX,
};
use crate::tables::offsets::progress::GroupProgress;
use crate::tables::offsets::{ConsumerOffsets, TopicGroup};

/// Maximum number of topics, groups or topic-group pairs per chunk. Building a chunk then takes the actor less time
/// than handling a batch of a few sends.
pub(crate) const CHUNK_SIZE_MAX: usize = 128;

/// The topic attribute that declares the topic's message type.
pub(crate) const MESSAGE_TYPE_ATTRIBUTE: &str = "message.type";

/// Returns the cursor of a snapshot's first chunk. `last_topic_revision` is the topic table's change count at the last
/// snapshot. If the table has changed since, the cursor also visits the topics that have no counters yet, so that they
/// are exported with the value 0 before their first message.
pub(crate) fn first_cursor(
    metadata: &Metadata,
    stats: &Stats,
    last_topic_revision: &mut Option<u64>,
) -> SnapshotCursor {
    let remaining = stats.topics_with_own_series().cloned().collect();
    let revision = metadata.topics.change_count();
    let has_table_changed = last_topic_revision.replace(revision) != Some(revision);
    SnapshotCursor::Topics { remaining, has_table_changed }
}

/// The state from which the chunks of a snapshot are built.
pub(crate) struct ChunkCollector<'a> {
    pub stats: &'a mut Stats,
    pub ha: &'a HaState,
    pub consumer_view: ConsumerView<'a>,
}

impl ChunkCollector<'_> {
    /// Returns the chunk at `cursor` and the cursor of the next chunk, which is `None` after the last chunk.
    pub(crate) fn next_chunk(&mut self, cursor: SnapshotCursor) -> (SnapshotChunk, Option<SnapshotCursor>) {
        let ConsumerView { metadata, context, .. } = self.consumer_view;
        let mut chunk = SnapshotChunk::default();
        let next = match cursor {
            SnapshotCursor::Topics { mut remaining, has_table_changed } => {
                for topic in &remaining.split_off(remaining.len().saturating_sub(CHUNK_SIZE_MAX)) {
                    collect_incoming(metadata, self.stats, topic, &mut chunk.incoming);
                }
                match (remaining.is_empty(), has_table_changed) {
                    (false, _) => SnapshotCursor::Topics { remaining, has_table_changed },
                    (true, true) => SnapshotCursor::NewTopics("".into()),
                    (true, false) => SnapshotCursor::Offsets(None),
                }
            }
            SnapshotCursor::NewTopics(first) => {
                let mut names = metadata.topics.names_from(first);
                for topic in names.by_ref().take(CHUNK_SIZE_MAX) {
                    if self.stats.topic(topic).is_none() {
                        preregister_topic(metadata, self.stats, context, topic);
                        collect_incoming(metadata, self.stats, topic, &mut chunk.incoming);
                    }
                }
                names.next().cloned().map_or(SnapshotCursor::Offsets(None), SnapshotCursor::NewTopics)
            }
            SnapshotCursor::Offsets(after) => match self.collect_progress(after.as_ref(), &mut chunk.progress) {
                Some(last) => SnapshotCursor::Offsets(Some(last)),
                None => SnapshotCursor::Groups(None),
            },
            SnapshotCursor::Groups(after) => match self.collect_consumers(after.as_ref(), &mut chunk) {
                Some(last) => SnapshotCursor::Groups(Some(last)),
                None => SnapshotCursor::Outgoing(None),
            },
            SnapshotCursor::Outgoing(after) => {
                let now = context.time.steady;
                match collect_outgoing(metadata, self.stats, now, after.as_ref(), &mut chunk.outgoing) {
                    Some(last) => SnapshotCursor::Outgoing(Some(last)),
                    None if context.view.timer_metrics().is_some_and(|wheel| wheel.has_topics()) => {
                        SnapshotCursor::Timers("".into())
                    }
                    None => return (chunk, None),
                }
            }
            SnapshotCursor::Timers(first) => {
                let mut names = metadata.topics.names_from(first).cloned();
                chunk.timer_topics.extend(names.by_ref().take(CHUNK_SIZE_MAX));
                return (chunk, names.next().map(SnapshotCursor::Timers));
            }
        };
        (chunk, Some(next))
    }

    /// Collects the progress of the next pairs after `after` that have committed offsets. Returns the last pair
    /// visited, or `None` if no pairs remain or this broker does not report lag.
    fn collect_progress(&mut self, after: Option<&TopicGroup>, progress: &mut Vec<MeasuredPair>) -> Option<TopicGroup> {
        let ConsumerView { metadata, clients, offsets, context, .. } = self.consumer_view;
        if !self.ha.reports_lag(context) {
            return None;
        }
        let mut last = None;
        for (pair, _) in offsets.iter_after(after).take(CHUNK_SIZE_MAX) {
            last = Some(pair.clone());
            // A deleted group may have kept its offsets.
            if clients.consumers.last_known(&pair.group).is_some() || metadata.groups.get(&pair.group).is_some() {
                progress.extend(self.measured_pair(pair.clone()));
            }
        }
        preregister_pairs(offsets, self.stats, context, progress);
        last
    }

    /// Collects the connections of the next groups after `after`, and their progress in topics without committed
    /// offsets. Returns the last group visited, or `None` if no groups remain.
    fn collect_consumers(&mut self, after: Option<&Arc<str>>, chunk: &mut SnapshotChunk) -> Option<Arc<str>> {
        let ConsumerView { metadata, clients, offsets, context, .. } = self.consumer_view;
        // A slave serves groups that are not in its table.
        let registered = clients.consumers.last_known_after(after).map(|(name, _)| name).take(CHUNK_SIZE_MAX);
        let names: BTreeSet<_> = metadata.groups.names_after(after).take(CHUNK_SIZE_MAX).chain(registered).collect();
        let mut last = None;
        for name in names.into_iter().take(CHUNK_SIZE_MAX) {
            last = Some(Arc::clone(name));
            if let Some(group) = clients.consumers.get(name) {
                chunk.consumers.extend(consumer_connections(name, group));
            }
            if self.ha.reports_lag(context) {
                let pairs = self.consumer_view.pairs_without_offsets(name);
                chunk.progress.extend(pairs.into_iter().filter_map(|pair| self.measured_pair(pair)));
            }
        }
        preregister_pairs(offsets, self.stats, context, &chunk.progress);
        last
    }

    /// Returns `None` if the topic does not exist, or if it is neither readable nor writable on this broker.
    fn measured_pair(&self, pair: TopicGroup) -> Option<MeasuredPair> {
        let ConsumerView { metadata, context, .. } = self.consumer_view;
        let (name, topic) = metadata.topics.get(lite::parent_or_self(&pair.topic))?;
        if topic.perm & i32::from(context.config.requests.permission) & (perm::READ | perm::WRITE) == 0 {
            return None;
        }
        // For a lite topic, `name` is the name of its parent topic.
        let is_lite_topic = *name != pair.topic;
        Some(MeasuredPair {
            is_system: is_system_pair(metadata, &pair.topic, &pair.group),
            is_lite: is_lite_topic || self.consumer_view.reads_lite_topics(&pair),
            progress: self.consumer_view.group_progress(pair, if is_lite_topic { 1 } else { topic.read_queue_nums }),
        })
    }
}

impl HaState {
    /// Returns whether this broker reports consumer lag. Only the replica that serves consumers reports the lag, so
    /// a slave reports it only while its master is unreachable. A DLedger follower does not report it.
    fn reports_lag(&self, context: &BrokerContext) -> bool {
        self.performs_master_duties(context)
            || context.is_slave()
                && self.log.raft_member.is_none()
                && self.upstream_status() == UpstreamStatus::Unreachable
    }
}

/// Returns the number of topic-group pairs that have consumer offsets.
pub(crate) fn topic_group_count(consumer_state: &ConsumerState) -> usize {
    consumer_state.offsets.topic_group_count()
}

fn is_system_pair(metadata: &Metadata, topic: &str, group: &str) -> bool {
    metadata.is_internal_topic(topic) || is_system_group(group)
}

/// Creates a topic's series at 0, so that Prometheus sees its first messages as an increase of the counters. If there
/// are more than `TOPIC_SERIES_MAX` topics, this is done only for topics that hold messages.
fn preregister_topic(metadata: &Metadata, stats: &mut Stats, context: &BrokerContext, topic: &Arc<str>) {
    let Some((topic, config)) = metadata.topics.get(topic) else { return };
    let (is_within_series_limit, view) = (metadata.topics.len() <= TOPIC_SERIES_MAX, &context.view);
    let has_messages = |queue| {
        let range = view.queue_range(topic, QueueId(queue));
        range.min < range.max
    };
    stats.preregister_topic(topic, || {
        expected_kind(topic, config).is_some()
            && (is_within_series_limit || (0..config.write_queue_nums).any(has_messages))
    });
}

/// Adds the counts of the messages stored in a topic, by message type, if the topic has its own series.
fn collect_incoming(metadata: &Metadata, stats: &Stats, topic: &Arc<str>, counts: &mut Vec<TopicCounts>) {
    let Some(stats) = stats.topic(topic).filter(|stats| stats.has_own_series()) else { return };
    let expected = metadata.topics.get(topic).and_then(|(topic, config)| expected_kind(topic, config));
    for kind in MessageKind::ALL {
        let kind_counts = stats.counts_for(kind);
        if kind_counts.messages > 0 || expected == Some(kind) {
            counts.push(topic_counts(topic, metadata.is_system_topic(topic), kind, kind_counts));
        }
    }
}

/// Returns the combined counts of topics without their own series. They are exported as soon as the number of topics
/// reaches half the series limit, so that the combined series exist before they are first needed.
pub(crate) fn incoming_of_other_topics(metadata: &Metadata, stats: &Stats) -> Vec<TopicCounts> {
    let others = stats.other_topics();
    if metadata.topics.len() < TOPIC_SERIES_MAX / 2 && others.iter().all(|kind| kind.messages == 0) {
        return Vec::new();
    }
    let topic: Arc<str> = OVERFLOW_LABEL.into();
    MessageKind::ALL.map(|kind| topic_counts(&topic, false, kind, others[kind as usize])).into()
}

/// Collects the delivery counts of the next pairs after `after`. Returns the last pair visited, or `None` if no pairs
/// remain.
fn collect_outgoing(
    metadata: &Metadata,
    stats: &Stats,
    now: Moment,
    after: Option<&TopicGroup>,
    counts: &mut Vec<GroupCounts>,
) -> Option<TopicGroup> {
    let mut last = None;
    for (pair, stats) in stats.pairs(after).take(CHUNK_SIZE_MAX) {
        last = Some(pair);
        if stats.has_own_series() {
            counts.push(GroupCounts {
                topic: Arc::clone(&pair.topic),
                group: Arc::clone(&pair.group),
                is_retry: topic_name::is_retry(&pair.topic),
                is_system: is_system_pair(metadata, &pair.topic, &pair.group),
                totals: stats.totals(),
                delivery_rate: stats.recent_rate(now),
            });
        }
    }
    last.cloned()
}

/// Returns the combined counts of pairs without their own series. They are exported as soon as the number of pairs
/// reaches half the series limit, so that the combined series exist before they are first needed.
pub(crate) fn outgoing_of_other_pairs(offsets: &ConsumerOffsets, stats: &Stats) -> Option<GroupCounts> {
    let totals = stats.other_pairs();
    let is_unneeded = offsets.topic_group_count() < TOPIC_GROUP_SERIES_MAX / 2 && totals == GroupTotals::default();
    let counts = || GroupCounts {
        topic: OVERFLOW_LABEL.into(),
        group: OVERFLOW_LABEL.into(),
        is_retry: false,
        is_system: false,
        totals,
        delivery_rate: 0.0,
    };
    (!is_unneeded).then(counts)
}

/// Creates the series of topic-group pairs at 0. If there are more than `TOPIC_GROUP_SERIES_MAX` pairs, this is done
/// only for those whose group has consumed a message that is still in the log.
fn preregister_pairs(offsets: &ConsumerOffsets, stats: &mut Stats, context: &BrokerContext, pairs: &[MeasuredPair]) {
    let (is_within_series_limit, view) = (offsets.topic_group_count() <= TOPIC_GROUP_SERIES_MAX, &context.view);
    for GroupProgress { pair, committed, .. } in
        pairs.iter().map(|it| &it.progress).filter(|entry| lite::split(&entry.pair.topic).is_none())
    {
        let has_consumed =
            |(queue, offset): (&QueueId, &QueueOffset)| *offset > view.queue_range(&pair.topic, *queue).min;
        stats.preregister_pair(pair, || is_within_series_limit || committed.iter().any(has_consumed));
    }
}

/// Returns the message type that a topic is expected to receive. The series for that type are exported before the first
/// message arrives.
fn expected_kind(topic: &str, config: &TopicConfig) -> Option<MessageKind> {
    if topic_name::is_system(topic) || topic_name::is_dlq(topic) {
        return None;
    }
    Some(match config.attributes.get(MESSAGE_TYPE_ATTRIBUTE).map(String::as_str) {
        // Retries reach a retry topic as delayed messages.
        _ if topic_name::is_retry(topic) => MessageKind::Delay,
        Some("DELAY") => MessageKind::Delay,
        Some("FIFO") => MessageKind::Fifo,
        Some("PRIORITY") => MessageKind::Priority,
        _ => MessageKind::Normal,
    })
}

fn topic_counts(topic: &Arc<str>, is_system: bool, kind: MessageKind, counts: KindCounts) -> TopicCounts {
    let KindCounts { messages, bytes, sizes } = counts;
    TopicCounts { topic: Arc::clone(topic), kind, is_system, messages, bytes, sizes }
}

fn consumer_connections<'a>(
    name: &'a Arc<str>,
    group: &'a ConsumerGroup,
) -> impl Iterator<Item = ConsumerConnections> + 'a {
    count_by_client_version(&group.members).into_iter().map(|((language, version), connection_count)| {
        ConsumerConnections {
            group: Arc::clone(name),
            consume_type: group.consume_type,
            message_model: group.message_model,
            is_system: is_system_group(name),
            language,
            version,
            connections: connection_count,
        }
    })
}

/// Returns whether the name has the prefix of system groups, ignoring case (Java:
/// `BrokerMetricsManager.isSystemGroup`).
fn is_system_group(group: &str) -> bool {
    let prefix = topic_name::SYSTEM_GROUP_PREFIX;
    group.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix))
}

pub(crate) fn producer_connections<'a>(
    groups: impl Iterator<Item = &'a ClientsByConnection>,
) -> Vec<ProducerConnections> {
    let mut counts: BTreeMap<(u8, i32), usize> = BTreeMap::new();
    for members in groups {
        for (client, count) in count_by_client_version(members) {
            *counts.entry(client).or_default() += count;
        }
    }
    let counts = counts.into_iter();
    counts.map(|((language, version), connections)| ProducerConnections { language, version, connections }).collect()
}

/// Counts a group's members by client language and version.
fn count_by_client_version(members: &ClientsByConnection) -> BTreeMap<(u8, i32), usize> {
    let mut counts = BTreeMap::new();
    for member in members.values() {
        *counts.entry((member.language, member.version)).or_default() += 1;
    }
    counts
}
