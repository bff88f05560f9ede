//! How far consumer groups have come (Java: `ConsumerOffsetManager`, `consumerOffset.json`).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::rewinds::Rewinds;
use crate::broker::changes::Changes;
use crate::ordered::OrderedMap;
use crate::protocol::body::data_version::DataVersion;
use crate::protocol::ids::{Millis, PhysicalOffset, QueueId, QueueOffset};
use crate::protocol::json;
use crate::protocol::lite;
use crate::protocol::topic_name;

/// A topic and a group; written `topic@group` in the file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicGroup {
    /// The topic.
    pub topic: Arc<str>,
    /// The group.
    pub group: Arc<str>,
}

impl TopicGroup {
    fn key(topic: &str, group: &str) -> TopicGroup {
        TopicGroup { topic: topic.into(), group: group.into() }
    }

    /// From `topic@group`.
    pub(super) fn from_file(key: &str) -> Option<TopicGroup> {
        key.split_once('@').map(|(topic, group)| TopicGroup::key(topic, group))
    }
}

impl fmt::Display for TopicGroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.topic, self.group)
    }
}

/// Offsets of one topic and group, by queue.
pub type QueueOffsets = OrderedMap<QueueId, QueueOffset>;

/// Offsets of many groups.
pub type OffsetTable = OrderedMap<TopicGroup, QueueOffsets>;

/// A record of a group's log says so of a queue in which the consumers have no offset any more.
const GONE: QueueOffset = QueueOffset(-1);

/// At most this many (topic, group) pairs are kept; a client that invents groups cannot fill the memory.
pub const PAIRS_MAX: usize = 1_000_000;

/// All consumer offsets of a broker.
#[derive(Debug, Default)]
pub struct ConsumerOffsets {
    committed: OrderedMap<TopicGroup, QueueOffsets>,
    /// Offsets up to which messages were handed out, for the in-flight figures.
    pulled: OrderedMap<TopicGroup, QueueOffsets>,
    /// Resets by an operator that the client has not followed yet; commits are ignored until it has.
    reset: OrderedMap<TopicGroup, QueueOffsets>,
    /// On a slave, the pairs that the master had when it was last asked.
    masters: BTreeSet<TopicGroup>,
    /// Outside of a DLedger group, whose log says what is newer.
    rewinds: Rewinds,
    /// Read from a file of Java's or of an older release, which knows nothing of them.
    is_javas: bool,
    version: DataVersion,
    commits_since_version: u32,
    changes: Changes,
    /// Groups of light message queues stand in a table of their own in the file (Java: `LmqConsumerOffsetManager`).
    lmq_apart: bool,
    /// In a DLedger group, everything that its log says before is in this table.
    position: Option<PhysicalOffset>,
    /// At the leader of such a group, what its log does not say yet.
    unlogged: Option<BTreeSet<(TopicGroup, QueueId)>>,
}

/// The one queue of a light message queue's topic, as files write it.
const LMQ_QUEUE: &str = "0";

/// Commits between two versions (Java: `consumerOffsetUpdateVersionStep`).
const COMMITS_PER_VERSION: u32 = 500;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct OffsetsFile {
    #[serde(default)]
    data_version: DataVersion,
    /// Java writes it also when it is empty: what is without it is another file's content.
    offset_table: BTreeMap<String, BTreeMap<String, i64>>,
    /// By topic and group only: such a topic has one queue.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    lmq_offset_table: BTreeMap<String, i64>,
    /// Ours, in a DLedger group. Java and older releases pass it over and write the file without it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    log_position: Option<i64>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pull_offset_table: BTreeMap<String, BTreeMap<String, i64>>,
    /// Ours as well, outside of such a group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rewinds: Option<BTreeMap<String, i64>>,
}

impl ConsumerOffsets {
    /// Reads the file as Java or we wrote it.
    ///
    /// # Errors
    /// When it is not such JSON.
    pub fn from_json(content: &[u8]) -> Result<ConsumerOffsets, json::JsonError> {
        let mut file: OffsetsFile = json::from_java(content)?;
        let only_queue = |(key, offset): (String, i64)| (key, BTreeMap::from([(LMQ_QUEUE.to_owned(), offset)]));
        file.offset_table.extend(file.lmq_offset_table.into_iter().map(only_queue));
        Ok(ConsumerOffsets {
            committed: table_from_file(file.offset_table),
            pulled: table_from_file(file.pull_offset_table),
            is_javas: file.rewinds.is_none(),
            rewinds: Rewinds::from_file(file.rewinds.unwrap_or_default()),
            version: file.data_version,
            position: file.log_position.map(PhysicalOffset),
            ..ConsumerOffsets::default()
        })
    }

    /// How the file holds groups of light message queues.
    pub fn sets_lmq_apart(&mut self, apart: bool) {
        self.lmq_apart = apart;
    }

    /// The file's content.
    #[must_use]
    pub fn to_json(&self) -> Vec<u8> {
        let mut offset_table = table_to_file(&self.committed);
        let mut lmq_offset_table = BTreeMap::new();
        if self.lmq_apart {
            let is_lmq = |key: &str| key.split_once('@').is_some_and(|(_, group)| topic_name::is_lmq(group));
            for (key, queues) in offset_table.extract_if(.., |key, _| is_lmq(key)) {
                lmq_offset_table.extend(queues.get(LMQ_QUEUE).map(|offset| (key, *offset)));
            }
        }
        json::to_java(&OffsetsFile {
            data_version: self.version,
            offset_table,
            lmq_offset_table,
            log_position: self.position.map(|position| position.0),
            pull_offset_table: table_to_file(&self.pulled),
            rewinds: self.position.is_none().then(|| self.rewinds.to_file()),
        })
    }

    /// Whether this is the younger one of two tables that a broker has written. Their versions say so, but for the last
    /// commits, which move groups forward.
    #[must_use]
    pub fn is_younger_than(&self, other: &ConsumerOffsets) -> bool {
        // Java counts from 0 again in a new file.
        let version = |table: &ConsumerOffsets| (table.version.timestamp, table.version.counter);
        let further = |(key, queue): (TopicGroup, QueueId)| {
            let offset = |table: &ConsumerOffsets| table.committed.get(&key)?.get(&queue).copied();
            Some(offset(self)?.cmp(&offset(other)?) as i64)
        };
        let balance: i64 = entries(&self.committed).filter_map(further).sum();
        let count = |table: &ConsumerOffsets| entries(&table.committed).count();
        version(self).cmp(&version(other)).then(balance.cmp(&0)).then(count(self).cmp(&count(other))).is_gt()
    }

    /// The table stood in another file until now, which is the older one from here on.
    pub fn moved(&mut self, now: Millis) {
        self.version.next(now.max(Millis(self.version.timestamp + 1)), 0);
        self.changes.mark();
    }

    /// Whether something changed since the last [`ConsumerOffsets::persisting`].
    #[must_use]
    pub fn is_dirty(&self) -> bool {
        self.changes.is_dirty()
    }

    /// Changes since the start.
    #[must_use]
    pub fn changes(&self) -> u64 {
        self.changes.count()
    }

    /// The content is about to be written; later changes make it dirty again.
    pub fn persisting(&mut self) -> Vec<u8> {
        self.changes.saving();
        self.to_json()
    }

    /// The version of the table (Java compares it between master and slave).
    #[must_use]
    pub fn version(&self) -> &DataVersion {
        &self.version
    }

    /// Takes the offsets of the master over. Pairs that the master had and has no more go; those that only this slave has,
    /// because consumers committed here while the master was away, stay. A table that says nothing changes nothing.
    ///
    /// A member of a DLedger group has what its leader has, and nothing else.
    pub fn adopt(&mut self, master: ConsumerOffsets) {
        if self.position.is_some() {
            return self.adopt_whole(master);
        }
        let ConsumerOffsets { committed, version, rewinds, .. } = master;
        if committed.is_empty() && rewinds.is_empty() {
            return;
        }
        let deleted = self.follow_deletions(&committed, &rewinds);
        self.changes.mark_if(deleted > 0);
        self.rewinds = rewinds;
        let before = std::mem::take(&mut self.masters);
        for key in before.into_iter().filter(|key| !committed.contains_key(key)) {
            self.changes.mark_if(self.committed.remove(&key).is_some());
        }
        self.masters = committed.keys().cloned().collect();
        for (key, queues) in committed {
            if self.committed.get(&key) != Some(&queues) {
                self.committed.insert(key, queues);
                self.changes.mark();
            }
        }
        self.changes.mark_if(self.version != version);
        self.version = version;
    }

    /// A pair that only this member has was deleted while it was away, and its record would count as older than the table.
    fn adopt_whole(&mut self, leader: ConsumerOffsets) {
        let ConsumerOffsets { committed, version, position, .. } = leader;
        let is_older = match position {
            Some(_) => position < self.position,
            // Of a release that does not say how much of the log it holds.
            None => committed.is_empty(),
        };
        if is_older {
            return;
        }
        self.position = self.position.max(position);
        self.changes.mark_if((&self.committed, &self.version) != (&committed, &version));
        (self.committed, self.version) = (committed, version);
    }

    /// No offset stays beyond the end of its queue, as far as that is known: new messages with those numbers would be passed over.
    pub fn lower(&mut self, end_of: impl Fn(&str, QueueId) -> Option<QueueOffset>) {
        for (key, queues) in &mut self.committed {
            for (queue, offset) in queues {
                if let Some(end) = end_of(&key.topic, *queue).filter(|end| end < offset) {
                    *offset = end;
                    self.changes.mark();
                }
            }
        }
    }

    /// Pairs that another table has deleted go, unless that is known here. Returns how many.
    fn follow_deletions(&mut self, committed: &OffsetTable, rewinds: &Rewinds) -> usize {
        let news = rewinds.unknown_to(&self.rewinds).filter(|key| !committed.contains_key(key));
        news.filter(|key| self.committed.remove(key).is_some()).count()
    }

    /// Takes over what consumers have committed to a slave while this master was away: each offset that is further than the one
    /// here, of topics that are here; and what was moved back or deleted since, as far as only one of the two knows of it.
    ///
    /// Java goes by the versions of the tables and takes all or nothing. They move with every 500 commits, too, so that undoes the last moments of
    /// a busy master, or all that a slave has done for it. Returns how many have changed.
    pub fn raise(&mut self, now: Millis, slave: ConsumerOffsets, is_known: impl Fn(&str) -> bool) -> usize {
        let ConsumerOffsets { committed, version, rewinds, is_javas, .. } = slave;
        let mut raised = self.follow_deletions(&committed, &rewinds);
        // Such a slave has the version of what it has copied.
        let copied = if is_javas { Millis(version.timestamp) } else { Millis(0) };
        for (key, queues) in committed.into_iter().filter(|(key, _)| is_known(lite::topic_of(&key.topic))) {
            if self.committed.len() >= PAIRS_MAX && !self.committed.contains_key(&key) {
                continue;
            }
            let (here, there) = (self.rewinds.of(&key), rewinds.of(&key));
            if there.max(copied) < here {
                continue;
            }
            let own = self.committed.entry(key).or_default();
            for (queue, offset) in queues {
                let known = own.entry(queue).or_insert(QueueOffset(-1));
                if *known < offset || here < there && *known != offset {
                    *known = offset;
                    raised += 1;
                }
            }
        }
        self.rewinds.learn(rewinds);
        if raised > 0 {
            self.changed(now);
        }
        raised
    }

    /// Commits an offset; `false` when it is ignored because an operator's reset waits for the client, or the table is
    /// full.
    pub fn commit(&mut self, now: Millis, topic: &str, group: &str, queue: QueueId, offset: QueueOffset) -> bool {
        let key = TopicGroup::key(topic, group);
        if self.reset.get(&key).is_some_and(|queues| queues.contains_key(&queue)) {
            return false;
        }
        if self.committed.len() >= PAIRS_MAX && !self.committed.contains_key(&key) {
            return false;
        }
        let before = self.committed.entry(key).or_default().insert(queue, offset);
        if before != Some(offset)
            && let Some(unlogged) = &mut self.unlogged
        {
            unlogged.insert((TopicGroup::key(topic, group), queue));
        }
        if before > Some(offset) {
            self.rewound(now, [TopicGroup::key(topic, group)]);
        }
        self.changed(now);
        true
    }

    /// Notes up to where messages were handed out.
    pub fn pulled(&mut self, topic: &str, group: &str, queue: QueueId, offset: QueueOffset) {
        let key = TopicGroup::key(topic, group);
        if self.pulled.len() < PAIRS_MAX || self.pulled.contains_key(&key) {
            self.pulled.entry(key).or_default().insert(queue, offset);
        }
    }

    /// The offset a group goes on from: an operator's reset, else the committed one.
    #[must_use]
    pub fn get(&self, topic: &str, group: &str, queue: QueueId) -> Option<QueueOffset> {
        let key = TopicGroup::key(topic, group);
        let reset = self.reset.get(&key).and_then(|queues| queues.get(&queue));
        reset.or_else(|| self.committed.get(&key).and_then(|queues| queues.get(&queue))).copied()
    }

    /// The committed offset.
    #[must_use]
    pub fn committed(&self, pair: &TopicGroup, queue: QueueId) -> Option<QueueOffset> {
        self.committed.get(pair)?.get(&queue).copied()
    }

    /// Up to where messages were handed out, at least the committed offset.
    #[must_use]
    pub fn pull_position(&self, topic: &str, group: &str, queue: QueueId) -> Option<QueueOffset> {
        let key = TopicGroup::key(topic, group);
        let pulled = self.pulled.get(&key).and_then(|queues| queues.get(&queue)).copied();
        pulled.max(self.get(topic, group, queue))
    }

    /// An operator moves a group; the next pull of that queue learns the new offset.
    pub fn reset(&mut self, now: Millis, topic: &str, group: &str, queue: QueueId, offset: QueueOffset) {
        let key = TopicGroup::key(topic, group);
        self.reset.entry(key.clone()).or_default().insert(queue, offset);
        let before = self.committed.entry(key.clone()).or_default().insert(queue, offset);
        self.pulled.remove(&key);
        if let Some(unlogged) = &mut self.unlogged {
            unlogged.insert((key.clone(), queue));
        }
        if before > Some(offset) {
            self.rewound(now, [key]);
        }
        self.changed(now);
    }

    /// The reset offset of a queue, once: after this commits count again.
    pub fn take_reset(&mut self, topic: &str, group: &str, queue: QueueId) -> Option<QueueOffset> {
        if self.reset.is_empty() {
            return None;
        }
        let key = TopicGroup::key(topic, group);
        let queues = self.reset.get_mut(&key)?;
        let offset = queues.remove(&queue);
        if queues.is_empty() {
            self.reset.remove(&key);
        }
        offset
    }

    /// The topics a group has offsets of.
    pub fn topics_of<'a>(&'a self, group: &'a str) -> impl Iterator<Item = &'a Arc<str>> {
        self.committed.keys().filter(move |key| &*key.group == group).map(|key| &key.topic)
    }

    /// The groups that have offsets of a topic.
    pub fn groups_of<'a>(&'a self, topic: &'a str) -> impl Iterator<Item = &'a Arc<str>> {
        self.committed.keys().filter(move |key| &*key.topic == topic).map(|key| &key.group)
    }

    /// Every pair with its offsets.
    pub fn iter(&self) -> impl Iterator<Item = (&TopicGroup, &QueueOffsets)> {
        self.committed.iter()
    }

    /// The pairs behind `after` with their offsets, and those up to which messages were handed out.
    pub fn behind<'a>(
        &'a self,
        after: Option<&TopicGroup>,
    ) -> impl Iterator<Item = (&'a TopicGroup, &'a QueueOffsets, Option<&'a QueueOffsets>)> {
        let pairs = self.committed.after(after);
        pairs.map(|(pair, offsets)| (pair, offsets, self.pulled.get(pair)))
    }

    /// Up to where messages of a pair were handed out.
    #[must_use]
    pub fn handed_out(&self, pair: &TopicGroup) -> Option<&QueueOffsets> {
        self.pulled.get(pair)
    }

    /// How many pairs have offsets.
    #[must_use]
    pub fn pairs(&self) -> usize {
        self.committed.len()
    }

    /// Whether a group has offsets of a topic.
    #[must_use]
    pub fn has(&self, pair: &TopicGroup) -> bool {
        self.committed.contains_key(pair)
    }

    /// Copies the offsets of one group to another.
    pub fn clone_group(&mut self, now: Millis, topic: &str, from: &str, to: &str) {
        if let Some(offsets) = self.committed.get(&TopicGroup::key(topic, from)).cloned() {
            let key = TopicGroup::key(topic, to);
            if let Some(unlogged) = &mut self.unlogged {
                unlogged.extend(offsets.keys().map(|queue| (key.clone(), *queue)));
            }
            if self.committed.insert(key.clone(), offsets).is_some() {
                self.rewound(now, [key]);
            }
            self.changed(now);
        }
    }

    /// Forgets a deleted group.
    pub fn remove_group(&mut self, now: Millis, group: &str) {
        self.retain(now, |key| &*key.group != group);
    }

    /// Forgets a deleted topic.
    pub fn remove_topic(&mut self, now: Millis, topic: &str) {
        self.retain(now, |key| lite::topic_of(&key.topic) != topic);
    }

    /// The log says there that the topic is gone. What is in the table already is of one that was made again.
    pub fn topic_gone(&mut self, now: Millis, start: PhysicalOffset, topic: &str) {
        if !self.holds(start) {
            self.remove_topic(now, topic);
        }
    }

    /// Forgets the pairs that are not to be kept.
    pub fn retain(&mut self, now: Millis, keep: impl Fn(&TopicGroup) -> bool) {
        if let Some(unlogged) = &mut self.unlogged {
            unlogged.extend(entries(&self.committed).filter(|(key, _)| !keep(key)));
        }
        let gone: Vec<_> = self.committed.extract(|key, _| !keep(key)).into_iter().map(|(key, _)| key).collect();
        if !gone.is_empty() {
            self.rewound(now, gone);
        }
        self.pulled.retain(|key, _| keep(key));
        self.reset.retain(|key, _| keep(key));
        self.changed(now);
    }

    /// Everything that the log of the DLedger group says before is in the table; none outside of such a group.
    #[must_use]
    pub fn position(&self) -> Option<PhysicalOffset> {
        self.position
    }

    /// Whether what the log says there is in the table.
    #[must_use]
    pub fn holds(&self, start: PhysicalOffset) -> bool {
        self.position.is_some_and(|position| start < position)
    }

    /// See [`ConsumerOffsets::position`].
    pub fn hold_log_to(&mut self, position: Option<PhysicalOffset>) {
        self.position = position;
    }

    /// This member leads its group: the log is to say the whole table, then what changes. Or it leads no more.
    pub fn log_changes(&mut self, leads: bool) {
        self.unlogged = leads.then(|| entries(&self.committed).collect());
    }

    /// Whether there is something that the log does not say.
    #[must_use]
    pub fn is_unlogged(&self) -> bool {
        self.unlogged.as_ref().is_some_and(|unlogged| !unlogged.is_empty())
    }

    /// Some of that, about so many bytes long.
    pub fn take_unlogged(&mut self, bytes: usize) -> OffsetTable {
        const NUMBERS: usize = 32;
        let (mut table, mut taken) = (OffsetTable::new(), 0);
        while taken < bytes
            && let Some((key, queue)) = self.unlogged.as_mut().and_then(BTreeSet::pop_first)
        {
            let offset = self.committed.get(&key).and_then(|queues| queues.get(&queue)).copied();
            taken += key.topic.len() + key.group.len() + NUMBERS;
            table.entry(key).or_default().insert(queue, offset.unwrap_or(GONE));
        }
        table
    }

    /// Their record was not written.
    pub fn log_again(&mut self, table: &OffsetTable) {
        if let Some(unlogged) = &mut self.unlogged {
            unlogged.extend(entries(table));
        }
    }

    /// The log says so.
    pub fn apply(&mut self, table: OffsetTable) {
        for (key, queues) in table {
            let own = self.committed.entry(key.clone()).or_default();
            own.extend(queues);
            own.retain(|_, offset| *offset != GONE);
            if own.is_empty() {
                self.committed.remove(&key);
            }
        }
        self.changes.mark();
    }

    /// Positions were moved back or deleted, which no older copy is to undo. Java's copies know it by the version.
    fn rewound(&mut self, now: Millis, keys: impl IntoIterator<Item = TopicGroup>) {
        if self.position.is_none() {
            self.rewinds.note(now, keys);
            self.version.next(now, 0);
        }
    }

    fn changed(&mut self, now: Millis) {
        self.changes.mark();
        self.commits_since_version += 1;
        if self.commits_since_version >= COMMITS_PER_VERSION {
            self.commits_since_version = 0;
            self.version.next(now, 0);
        }
    }
}

fn entries(table: &OffsetTable) -> impl Iterator<Item = (TopicGroup, QueueId)> {
    table.iter().flat_map(|(key, queues)| queues.keys().map(|queue| (key.clone(), *queue)))
}

/// From `{"topic@group":{"queue":offset}}`.
pub fn table_from_file(table: BTreeMap<String, BTreeMap<String, i64>>) -> OffsetTable {
    table
        .into_iter()
        .filter_map(|(key, queues)| {
            let key = TopicGroup::from_file(&key)?;
            let queues =
                queues.iter().filter_map(|(queue, offset)| Some((QueueId(queue.parse().ok()?), QueueOffset(*offset))));
            Some((key, queues.collect()))
        })
        .collect()
}

/// To that.
#[must_use]
pub fn table_to_file(table: &OffsetTable) -> BTreeMap<String, BTreeMap<String, i64>> {
    table
        .iter()
        .map(|(key, queues)| {
            let queues = queues.iter().map(|(queue, offset)| (queue.to_string(), offset.0)).collect();
            (key.to_string(), queues)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUEUE: QueueId = QueueId(0);

    #[test]
    fn reads_what_java_writes() {
        let java = br#"{
	"dataVersion":{"counter":1,"stateVersion":0,"timestamp":1700000000000},
	"groupTopicMap":{"g":["t"]},
	"offsetTable":{"t@g":{0:12,1:7}},
	"pullOffsetTable":{}
}"#;
        let offsets = ConsumerOffsets::from_json(java).unwrap();
        let got = (offsets.get("t", "g", QUEUE), offsets.get("t", "g", QueueId(1)), offsets.get("t", "h", QUEUE));
        assert_eq!(got, (Some(QueueOffset(12)), Some(QueueOffset(7)), None));
        assert_eq!(ConsumerOffsets::from_json(&offsets.to_json()).unwrap().committed, offsets.committed);
    }

    #[test]
    fn groups_of_light_queues_stand_where_java_wants_them() {
        let java = br#"{"dataVersion":{"counter":0,"stateVersion":0,"timestamp":1},"lmqOffsetTable":{"%LMQ%t@%LMQ%g":7},"offsetTable":{"t@g":{0:12}}}"#;
        let mut offsets = ConsumerOffsets::from_json(java).unwrap();
        assert_eq!(offsets.get("%LMQ%t", "%LMQ%g", QUEUE), Some(QueueOffset(7)));
        let plain = String::from_utf8(offsets.to_json()).unwrap();
        assert!(plain.contains(r#""%LMQ%t@%LMQ%g":{"0":7}"#), "{plain}");
        offsets.sets_lmq_apart(true);
        let apart = String::from_utf8(offsets.to_json()).unwrap();
        for table in [r#""lmqOffsetTable":{"%LMQ%t@%LMQ%g":7}"#, r#""offsetTable":{"t@g":{"0":12}}"#] {
            assert!(apart.contains(table), "{apart}");
        }
    }

    #[test]
    fn a_reset_hides_commits_until_the_client_has_followed() {
        let mut offsets = ConsumerOffsets::default();
        assert!(offsets.commit(Millis(1), "t", "g", QUEUE, QueueOffset(9)));
        offsets.reset(Millis(2), "t", "g", QUEUE, QueueOffset(3));
        assert!(!offsets.commit(Millis(3), "t", "g", QUEUE, QueueOffset(10)));
        assert_eq!(offsets.get("t", "g", QUEUE), Some(QueueOffset(3)));
        assert_eq!(offsets.take_reset("t", "g", QUEUE), Some(QueueOffset(3)));
        assert_eq!(offsets.take_reset("t", "g", QUEUE), None);
        assert!(offsets.commit(Millis(4), "t", "g", QUEUE, QueueOffset(4)));
        assert_eq!(offsets.get("t", "g", QUEUE), Some(QueueOffset(4)));
    }

    #[test]
    fn the_log_of_a_group_says_everything_once() {
        let mut offsets = ConsumerOffsets::default();
        offsets.commit(Millis(0), "t", "old", QUEUE, QueueOffset(1));
        offsets.commit(Millis(0), "t", "g", QUEUE, QueueOffset(4));
        assert!(!offsets.is_unlogged(), "it leads no group");
        offsets.log_changes(true);
        let mut other = ConsumerOffsets::default();
        while offsets.is_unlogged() {
            other.apply(offsets.take_unlogged(1));
        }
        assert_eq!(other.committed, offsets.committed);
        offsets.commit(Millis(2), "t", "g", QUEUE, QueueOffset(4));
        assert!(!offsets.is_unlogged(), "who stands still costs nothing");
        offsets.commit(Millis(2), "t", "g", QUEUE, QueueOffset(5));
        offsets.remove_group(Millis(2), "old");
        let lost = offsets.take_unlogged(usize::MAX);
        offsets.log_again(&lost);
        let written = table_from_file(table_to_file(&offsets.take_unlogged(usize::MAX)));
        assert_eq!(written, lost);
        other.apply(written);
        assert_eq!((other.committed.len(), other.get("t", "g", QUEUE)), (1, Some(QueueOffset(5))));
    }

    #[test]
    fn deleted_groups_and_topics_leave_nothing() {
        let mut offsets = ConsumerOffsets::default();
        for (topic, group) in [("a", "g"), ("a", "h"), ("b", "g")] {
            offsets.commit(Millis(0), topic, group, QUEUE, QueueOffset(1));
        }
        offsets.remove_group(Millis(1), "g");
        assert_eq!(offsets.iter().map(|(key, _)| key.clone()).collect::<Vec<_>>(), [TopicGroup::key("a", "h")]);
        offsets.remove_topic(Millis(1), "a");
        assert_eq!(offsets.iter().count(), 0);
    }

    fn at(offsets: &ConsumerOffsets, group: &str) -> Option<i64> {
        offsets.committed.get(&TopicGroup::key("t", group))?.get(&QUEUE).map(|offset| offset.0)
    }

    /// As another broker reads it, or the same one after a restart.
    fn copy(offsets: &ConsumerOffsets) -> ConsumerOffsets {
        ConsumerOffsets::from_json(&offsets.to_json()).unwrap()
    }

    fn table(offsets: &[(&str, i64)]) -> ConsumerOffsets {
        let mut table = ConsumerOffsets::default();
        for (group, offset) in offsets {
            table.commit(Millis(1), "t", group, QUEUE, QueueOffset(*offset));
        }
        table
    }

    #[test]
    fn a_slave_that_was_away_undoes_nothing() {
        let mut master = table(&[("reset", 500), ("back", 500), ("gone", 500), ("again", 500), ("on", 500)]);
        let mut slave = copy(&master);
        master.reset(Millis(10), "t", "reset", QUEUE, QueueOffset(100));
        // As `mqadmin` moves a group without consumers.
        master.commit(Millis(10), "t", "back", QUEUE, QueueOffset(100));
        master.remove_group(Millis(10), "gone");
        master.remove_group(Millis(10), "again");
        master.commit(Millis(11), "t", "again", QUEUE, QueueOffset(3));
        // Consumers went on at the slave, which says so with newer versions than the master has.
        for offset in 0..1_000 {
            slave.commit(Millis(20), "t", "on", QUEUE, QueueOffset(501 + offset));
        }
        let expected =
            [("reset", Some(100)), ("back", Some(100)), ("gone", None), ("again", Some(3)), ("on", Some(1_500))];
        let check =
            |offsets: &ConsumerOffsets| assert_eq!(expected.map(|(group, _)| (group, at(offsets, group))), expected);
        let java = ConsumerOffsets {
            is_javas: true,
            version: DataVersion::new(Millis(1)),
            ..copy(&table(&[("reset", 500), ("gone", 500)]))
        };
        for slave in [java, copy(&slave)] {
            let mut back = copy(&master);
            back.raise(Millis(30), slave, |_| true);
            master = back;
        }
        check(&master);
        let mut slave = copy(&slave);
        slave.adopt(copy(&master));
        check(&slave);
        // And the other way round: the master has lost its last moments.
        let mut older = table(&[("reset", 500), ("back", 500), ("gone", 500), ("again", 500), ("on", 500)]);
        older.raise(Millis(40), copy(&slave), |_| true);
        check(&older);
    }

    #[test]
    fn what_a_slave_has_done_counts_however_busy_the_master_was() {
        let mut master = table(&[("g", 1)]);
        master.commit(Millis(2), "t", "g", QUEUE, QueueOffset(0));
        let mut slave = copy(&master);
        for _ in 0..1_000 {
            master.commit(Millis(3), "t", "h", QUEUE, QueueOffset(7));
        }
        slave.commit(Millis(4), "t", "g", QUEUE, QueueOffset(9));
        assert!(slave.version < master.version);
        let java = ConsumerOffsets { rewinds: Rewinds::default(), is_javas: true, ..copy(&slave) };
        for slave in [copy(&slave), java] {
            let mut back = copy(&master);
            assert_eq!((back.raise(Millis(5), slave, |_| true), at(&back, "g"), at(&back, "h")), (1, Some(9), Some(7)));
        }
    }

    #[test]
    fn a_member_has_what_its_leader_has_and_nothing_else() {
        let holding = |offsets: &[(&str, i64)], position: i64| {
            let mut table = table(offsets);
            table.hold_log_to(Some(PhysicalOffset(position)));
            copy(&table)
        };
        // Deleted while it was away; the record comes later.
        let mut member = holding(&[("gone", 5), ("g", 5)], 10);
        member.adopt(holding(&[("g", 6)], 50));
        assert_eq!(
            (at(&member, "gone"), at(&member, "g"), member.position()),
            (None, Some(6), Some(PhysicalOffset(50)))
        );
        assert!(member.holds(PhysicalOffset(49)) && !member.holds(PhysicalOffset(50)));
        // The topic was made again before the leader's table came.
        member.topic_gone(Millis(1), PhysicalOffset(40), "t");
        assert_eq!(at(&member, "g"), Some(6));
        // Still under way from a leader that was deposed.
        member.adopt(holding(&[("gone", 5)], 49));
        assert_eq!((at(&member, "gone"), at(&member, "g")), (None, Some(6)));
        // An older release says no position.
        member.adopt(table(&[("g", 8)]));
        member.adopt(table(&[]));
        assert_eq!((at(&member, "g"), member.position()), (Some(8), Some(PhysicalOffset(50))));
        member.topic_gone(Millis(1), PhysicalOffset(60), "t");
        assert_eq!(member.pairs(), 0);
        let mut member = holding(&[("gone", 5)], 10);
        member.adopt(holding(&[], 50));
        assert_eq!(member.pairs(), 0);
    }
}
