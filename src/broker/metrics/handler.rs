//! Builds a broker's metrics snapshot from the state of all features, in chunks so that requests are served in between.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::snapshot::ConsumerConnections;
use super::snapshot::Cursor;
use super::snapshot::GroupCounts;
use super::snapshot::OTHERS;
use super::snapshot::Piece;
use super::snapshot::ProducerConnections;
use super::snapshot::Snapshot;
use super::snapshot::TopicCounts;
use super::stats::GroupTotals;
use super::stats::MessageKind;
use super::stats::PAIRS_SHOWN_MAX;
use super::stats::TOPICS_SHOWN_MAX;
use crate::broker::clients::registry::{ConsumerGroup, Members};
use crate::broker::engine::consumption::Consumption;
use crate::broker::engine::context::Turn;
use crate::broker::engine::core::Core;
use crate::broker::ha::Leadership;
use crate::broker::ha::replication::catch_up::Original;
use crate::broker::metadata::Catalogue;
use crate::broker::metadata::table::Table as _;
use crate::broker::metrics::lag::{Begin, Consumed};
use crate::broker::metrics::stats::{KindCounts, Stats};
use crate::broker::offsets::{QueueOffsets, TopicGroup};
use crate::protocol::body::heartbeat::{ConsumeType, MessageModel};
use crate::protocol::body::topic::TopicConfig;
use crate::protocol::ids::{Now, QueueId, QueueOffset};
use crate::protocol::pop::Source;
use crate::protocol::sys_flag::perm;
use crate::protocol::{lite, topic_name};

/// Topics, groups, or pairs of both in one piece: what the owner task does for it takes less than a turn with a few sends.
const PIECE_MAX: usize = 128;

/// The attribute of a topic that says what is stored in it.
const MESSAGE_TYPE: &str = "message.type";

impl Core {
    /// The broker's figures now, without those of topics and groups, and where they begin.
    #[must_use]
    pub fn snapshot(&mut self, now: Now) -> (Snapshot, Cursor) {
        let now = now.wall;
        let shown = self.stats.topics().filter(|(_, stats)| stats.is_shown());
        let mut topics: Vec<Arc<str>> = shown.map(|(topic, _)| Arc::clone(topic)).collect();
        let changes = Some(self.catalogue.topics.changes());
        if std::mem::replace(&mut self.topics_seen, changes) != changes {
            topics.extend(self.catalogue.topics.names().filter(|topic| self.stats.topic(topic).is_none()).cloned());
        }
        let cursor = Cursor::Topics(topics);
        let timers = self.turn.view.timers();
        let timers_by_topic = timers
            .iter()
            .flat_map(|wheel| wheel.of_topics(self.catalogue.topics.names()))
            .take(TOPICS_SHOWN_MAX)
            .collect();
        let mut transactions = self.transactions.counts();
        transactions.retain(|(topic, _)| topic.as_ref().is_none_or(|topic| self.catalogue.topics.get(topic).is_some()));
        let snapshot = Snapshot {
            identity: self.turn.identity.clone(),
            role: self.turn.role,
            address: self.turn.store_host(),
            taken: now,
            started: self.turn.started.wall,
            permission: i32::from(self.turn.config.requests.permission),
            failed: self.failed.clone(),
            takes_messages: self.takes_messages(),
            is_up: self.is_up(),
            left_out: self.stats.left_out(),
            topics: self.catalogue.topics.len(),
            groups: self.catalogue.groups.len(),
            incoming: incoming_of_others(&self.catalogue, &self.stats),
            outgoing: outgoing_of_others(&self.consumption, &self.stats).into_iter().collect(),
            transactions,
            producers: producers(self.clients.producers.iter().map(|(_, members)| members)),
            consumers: Vec::new(),
            lags: Vec::new(),
            store: self.turn.view.usage(),
            timers,
            timers_by_topic,
            puts_failed: self.stats.put_failed,
            pulls_missed: self.stats.missed.total(),
            put_latency: self.stats.put_latency().clone(),
            creations: self.catalogue.creations.times().collect(),
            held_pulls: self.consumption.pending_pulls.len() + self.pops.held(),
            pops: self.pops.figures(now),
            flush_waiters: self.answers.waiters.len(),
            replicas_in_sync: self.leadership.replicas_in_sync(&self.turn),
            replicas_expected: self.leadership.replicas_expected(&self.turn),
            replica_lags: self.leadership.replica_lags(&self.turn),
            following: self.turn.is_slave().then_some(self.leadership.replicas.following.is_some()),
            acting: self.leadership.part.is_acting(),
            raft: self.leadership.raft_status(),
        };
        (snapshot, cursor)
    }

    /// The next piece, and where the one behind it begins; none after the last.
    #[must_use]
    pub fn look(&mut self, cursor: Cursor) -> (Piece, Option<Cursor>) {
        let mut piece = Piece::default();
        let next = match cursor {
            Cursor::Topics(mut topics) => {
                let now = topics.split_off(topics.len().saturating_sub(PIECE_MAX));
                for topic in &now {
                    expect_topic(&self.catalogue, &mut self.stats, &self.turn, topic);
                    incoming(&self.catalogue, &self.stats, topic, &mut piece.incoming);
                }
                if topics.is_empty() { Cursor::Offsets(None) } else { Cursor::Topics(topics) }
            }
            Cursor::Offsets(after) => match self.consumed(after.as_ref(), &mut piece.consumed) {
                Some(last) => Cursor::Offsets(Some(last)),
                None => Cursor::Groups(None),
            },
            Cursor::Groups(after) => match self.consumers(after.as_ref(), &mut piece) {
                Some(last) => Cursor::Groups(Some(last)),
                None => Cursor::Outgoing(None),
            },
            Cursor::Outgoing(after) => {
                match outgoing(&self.catalogue, &self.stats, after.as_ref(), &mut piece.outgoing) {
                    Some(last) => Cursor::Outgoing(Some(last)),
                    None => return (piece, None),
                }
            }
        };
        (piece, Some(next))
    }

    /// How far the groups behind `after` have come, by what they have committed.
    fn consumed(&mut self, after: Option<&TopicGroup>, found: &mut Vec<Consumed>) -> Option<TopicGroup> {
        if !self.leadership.tells_lag(&self.turn) {
            return None;
        }
        let mut last = None;
        for (pair, committed, handed_out) in self.consumption.offsets.behind(after).take(PIECE_MAX) {
            last = Some(pair.clone());
            let group = self.clients.consumers.last_known(&pair.group);
            // Who consumes other topics now has left this one. A consumer that is told its queues subscribes to nothing.
            let has_left = group.is_some_and(|group| {
                let topic = Source::popped_topic(lite::topic_of(&pair.topic), &pair.group);
                !group.subscriptions.is_empty() && !group.subscriptions.contains_key(topic)
            });
            if !has_left && (group.is_some() || self.catalogue.groups.get(&pair.group).is_some()) {
                found.extend(self.consumed_by(pair, group, Some(committed), handed_out));
            }
        }
        expect_pairs(&self.consumption, &mut self.stats, &self.turn, found);
        last
    }

    /// The groups behind `after`: their consumers, and how far they have come in topics of which they have committed nothing.
    fn consumers(&mut self, after: Option<&Arc<str>>, piece: &mut Piece) -> Option<Arc<str>> {
        let mut last = None;
        for (name, group) in self.clients.consumers.last_known_after(after).take(PIECE_MAX) {
            last = Some(Arc::clone(name));
            piece.consumers.extend(connections(name, group));
            if !self.leadership.tells_lag(&self.turn) {
                continue;
            }
            for topic in group.subscriptions.keys() {
                let Some((topic, _)) = self.catalogue.topics.get(topic) else { continue };
                let pair = TopicGroup { topic: Arc::clone(topic), group: Arc::clone(name) };
                if !self.consumption.offsets.has(&pair) {
                    let handed_out = self.consumption.offsets.handed_out(&pair);
                    piece.consumed.extend(self.consumed_by(&pair, Some(group), None, handed_out));
                }
            }
        }
        expect_pairs(&self.consumption, &mut self.stats, &self.turn, &piece.consumed);
        last
    }

    fn consumed_by(
        &self,
        pair: &TopicGroup,
        group: Option<&ConsumerGroup>,
        committed: Option<&QueueOffsets>,
        handed_out: Option<&QueueOffsets>,
    ) -> Option<Consumed> {
        let (name, topic) = self.catalogue.topics.get(lite::topic_of(&pair.topic))?;
        if topic.perm & i32::from(self.turn.config.requests.permission) & (perm::READ | perm::WRITE) == 0 {
            return None;
        }
        let begin = match group {
            // Its members keep their offsets themselves, and some that pull do.
            Some(group) if group.message_model == MessageModel::Broadcasting => Begin::End,
            Some(group) if group.consume_type == ConsumeType::ConsumeActively => Begin::HandedOut,
            _ => Begin::Start,
        };
        let is_lite_topic = *name != pair.topic;
        let is_lite = is_lite_topic || group.is_some_and(|group| group.message_model == MessageModel::LiteSelective);
        let popped = match is_lite {
            true => self.lite.in_flight(pair),
            false => self.pops.leases().map(|leases| leases.in_flight(pair, committed)),
        };
        Some(Consumed {
            pair: pair.clone(),
            is_system: is_system(&self.catalogue, &pair.topic, &pair.group),
            is_lite,
            // Lite consumers read none of the parent's own queues.
            queues: if is_lite { is_lite_topic.into() } else { topic.write_queue_nums },
            committed: committed.cloned().unwrap_or_default(),
            handed_out: handed_out.cloned().unwrap_or_default(),
            popped: popped.unwrap_or_default(),
            begin,
        })
    }
}

impl Leadership {
    /// Whether the lag of consumers is told here: where they consume. That is one broker of a group; a copy tells it only while its master is
    /// away.
    fn tells_lag(&self, turn: &Turn) -> bool {
        self.delivers(turn) || turn.is_slave() && self.log.member.is_none() && self.original() == Original::Away
    }
}

/// Pairs of topic and group with offsets.
pub(crate) fn pairs(consumption: &Consumption) -> usize {
    consumption.offsets.pairs()
}

fn is_system(catalogue: &Catalogue, topic: &str, group: &str) -> bool {
    catalogue.is_system_topic(topic) || is_system_group(group)
}

/// Its first messages are to be seen as a growth from 0. When there are more topics than places, these are for topics that hold messages.
fn expect_topic(catalogue: &Catalogue, stats: &mut Stats, turn: &Turn, topic: &Arc<str>) {
    let Some((topic, config)) = catalogue.topics.get(topic) else { return };
    let (are_few, view) = (catalogue.topics.len() <= TOPICS_SHOWN_MAX, &turn.view);
    let holds_some = |queue| {
        let range = view.queue_range(topic, QueueId(queue));
        range.min < range.max
    };
    stats.expect_topic(topic, || {
        expected_kind(topic, config).is_some() && (are_few || (0..config.write_queue_nums).any(holds_some))
    });
}

fn incoming(catalogue: &Catalogue, stats: &Stats, topic: &Arc<str>, counts: &mut Vec<TopicCounts>) {
    let Some(stats) = stats.topic(topic).filter(|stats| stats.is_shown()) else { return };
    let expected = catalogue.topics.get(topic).and_then(|(topic, config)| expected_kind(topic, config));
    for kind in MessageKind::ALL {
        let of_kind = stats.of_kind(kind);
        if of_kind.messages > 0 || expected == Some(kind) {
            counts.push(topic_counts(topic, catalogue.is_system_topic(topic), kind, of_kind));
        }
    }
}

/// What was stored in topics that have no series of their own; there before the first of them.
fn incoming_of_others(catalogue: &Catalogue, stats: &Stats) -> Vec<TopicCounts> {
    let others = stats.other_topics();
    if catalogue.topics.len() < TOPICS_SHOWN_MAX / 2 && others.iter().all(|kind| kind.messages == 0) {
        return Vec::new();
    }
    let topic: Arc<str> = OTHERS.into();
    MessageKind::ALL.map(|kind| topic_counts(&topic, false, kind, others[kind as usize])).into()
}

fn outgoing(
    catalogue: &Catalogue,
    stats: &Stats,
    after: Option<&TopicGroup>,
    counts: &mut Vec<GroupCounts>,
) -> Option<TopicGroup> {
    let mut last = None;
    for (pair, stats) in stats.groups(after).take(PIECE_MAX) {
        last = Some(pair);
        if stats.is_shown() {
            counts.push(GroupCounts {
                topic: Arc::clone(&pair.topic),
                group: Arc::clone(&pair.group),
                is_retry: topic_name::is_retry(&pair.topic),
                is_system: is_system(catalogue, &pair.topic, &pair.group),
                totals: stats.totals(),
            });
        }
    }
    last.cloned()
}

/// What became of messages of pairs that have no series of their own; there before the first of them.
fn outgoing_of_others(consumption: &Consumption, stats: &Stats) -> Option<GroupCounts> {
    let totals = stats.other_pairs();
    let few = consumption.offsets.pairs() < PAIRS_SHOWN_MAX / 2 && totals == GroupTotals::default();
    let counts =
        || GroupCounts { topic: OTHERS.into(), group: OTHERS.into(), is_retry: false, is_system: false, totals };
    (!few).then(counts)
}

/// As with topics. When there are more pairs than places, these are for groups that have consumed something the log still holds.
fn expect_pairs(consumption: &Consumption, stats: &mut Stats, turn: &Turn, consumed: &[Consumed]) {
    let (are_few, view) = (consumption.offsets.pairs() <= PAIRS_SHOWN_MAX, &turn.view);
    for Consumed { pair, committed, .. } in consumed.iter().filter(|one| lite::split(&one.pair.topic).is_none()) {
        let is_there = |(queue, offset): (&QueueId, &QueueOffset)| *offset > view.queue_range(&pair.topic, *queue).min;
        stats.expect_pair(pair, || are_few || committed.iter().any(is_there));
    }
}

/// What is stored in a topic as a rule: its series are there before the first message.
fn expected_kind(topic: &str, config: &TopicConfig) -> Option<MessageKind> {
    if topic_name::is_system(topic) || topic_name::is_dlq(topic) {
        return None;
    }
    Some(match config.attributes.get(MESSAGE_TYPE).map(String::as_str) {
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

fn connections<'a>(name: &'a Arc<str>, group: &'a ConsumerGroup) -> impl Iterator<Item = ConsumerConnections> + 'a {
    by_client(&group.members).into_iter().map(|((language, version), connections)| ConsumerConnections {
        group: Arc::clone(name),
        consume_type: group.consume_type,
        message_model: group.message_model,
        is_system: is_system_group(name),
        language,
        version,
        connections,
    })
}

/// `BrokerMetricsManager.isSystemGroup`.
fn is_system_group(group: &str) -> bool {
    let prefix = topic_name::SYSTEM_GROUP_PREFIX;
    group.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix))
}

fn producers<'a>(groups: impl Iterator<Item = &'a Members>) -> Vec<ProducerConnections> {
    let mut counts: BTreeMap<(u8, i32), usize> = BTreeMap::new();
    for members in groups {
        for (client, count) in by_client(members) {
            *counts.entry(client).or_default() += count;
        }
    }
    let counts = counts.into_iter();
    counts.map(|((language, version), connections)| ProducerConnections { language, version, connections }).collect()
}

/// Members by language and version.
fn by_client(members: &Members) -> BTreeMap<(u8, i32), usize> {
    let mut counts = BTreeMap::new();
    for member in members.values() {
        *counts.entry((member.language, member.version)).or_default() += 1;
    }
    counts
}
