//! Finds the oldest unread message, at which forced cleaning stops unless `cleanFileForciblyEnable` is set.
//!
//! A topic's groups are those that have an offset in it or subscribe to it. Only a committed offset proves consumption, so
//! a queue is unread from the lowest one on, and from its start if a group has none there or the topic has no group.
//!
//! | Topic | Exception |
//! |---|---|
//! | An archived one | It holds nothing, because the archive keeps its files until it has their messages. |
//! | A parent to which a group is bound | Its lite topics are judged instead, unless other groups read the parent. |
//! | Dead letters | Those that `mqcontainer dlq` has resent or dropped count as consumed by one more group. |
//! | A system topic, or the topic of replies | Without a group, it holds nothing, apart from abandoned transactions. |
//!
//! Timers, delayed and half messages and popped messages in flight are pending work, which retention copies forward
//! (`pending.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mqcontainer_auth::possible_group_topic_pairs;
use mqcontainer_protocol::body::disk::SpaceHolder;
use mqcontainer_protocol::ids::{PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::{lite, topic_name};
use mqcontainer_store::{ArchivePolicy, Unread, View};

use super::pending::PendingQueue;
use super::rules::RetentionRules;
use crate::tables::metadata::groups;
use crate::tables::offsets::{ConsumerOffsets, TopicGroup};

type Groups = BTreeSet<Arc<str>>;

/// The groups of all topics and their progress at one moment.
pub(crate) struct Readers {
    offsets: ConsumerOffsets,
    rules: RetentionRules,
    reply_topic: String,
    /// The subscribers of each topic or lite topic.
    subscribers: BTreeMap<Arc<str>, Groups>,
    broadcasting_groups: Groups,
    /// The groups that are bound to each parent of lite topics.
    lite_groups: BTreeMap<Arc<str>, Groups>,
    /// Those of them that receive all its lite topics.
    wildcard_groups: Groups,
}

/// Where the unread messages of a queue begin.
struct FirstUnread<'a> {
    offset: QueueOffset,
    /// The slowest group, if there is one.
    group: Option<&'a Arc<str>>,
}

impl Readers {
    pub(crate) fn new(offsets: ConsumerOffsets, rules: RetentionRules, reply_topic: String) -> Readers {
        Readers {
            offsets,
            rules,
            reply_topic,
            subscribers: BTreeMap::new(),
            broadcasting_groups: Groups::new(),
            lite_groups: BTreeMap::new(),
            wildcard_groups: Groups::new(),
        }
    }

    pub(crate) fn add_subscriber(&mut self, topic: Arc<str>, group: &Arc<str>) {
        if !groups::is_system(group) {
            self.subscribers.entry(topic).or_default().insert(Arc::clone(group));
        }
    }

    pub(crate) fn add_broadcasting_group(&mut self, group: &Arc<str>) {
        self.broadcasting_groups.insert(Arc::clone(group));
    }

    pub(crate) fn add_lite_group(&mut self, parent: &str, group: &Arc<str>, is_wildcard: bool) {
        self.lite_groups.entry(parent.into()).or_default().insert(Arc::clone(group));
        if is_wildcard {
            self.wildcard_groups.insert(Arc::clone(group));
        }
    }

    /// Blocks on I/O.
    pub(crate) fn search(&self, view: &View, pending: &[PendingQueue]) -> Unread {
        let (from, queue) = view.oldest_unread(|topic, queue| Some(self.first_unread(topic, queue)?.offset));
        let unread_bytes = u64::try_from(view.log_range().1 - from).unwrap_or(0);
        let held_from = PhysicalOffset(from.0 - from.0 % view.segment_bytes());
        let sizes: Vec<_> = pending.iter().map(|queue| (queue.bytes_before(view, held_from), queue.topic)).collect();
        let pending_bytes = sizes.iter().map(|(bytes, _)| bytes).sum::<u64>();
        let bytes = unread_bytes + pending_bytes;
        let holder = match sizes.into_iter().max().filter(|_| pending_bytes > unread_bytes) {
            Some((_, topic)) => Some(SpaceHolder { topic: topic.to_owned(), bytes, ..SpaceHolder::default() }),
            None => queue.map(|(topic, queue)| self.holder(&topic, queue, bytes)),
        };
        Unread { from, pending_bytes, holder }
    }

    /// Returns `None` if the queue holds nothing.
    fn first_unread<'a>(&'a self, topic: &'a str, queue: QueueId) -> Option<FirstUnread<'a>> {
        if self.rules.archived_retention(topic).is_some() {
            return None;
        }
        let position = |group: &'a Arc<str>| FirstUnread {
            offset: self.offsets.get(topic, group, queue).unwrap_or_default(),
            group: Some(group),
        };
        let slowest = self.groups_of(topic).map(position).min_by_key(|first| first.offset);
        slowest.or_else(|| self.awaits_a_group(topic).then_some(FirstUnread { offset: QueueOffset(0), group: None }))
    }

    /// Iterates over the groups that read a topic's own queues. A group may appear twice.
    fn groups_of<'a>(&'a self, topic: &'a str) -> impl Iterator<Item = &'a Arc<str>> {
        // The broker's own groups track pending work, and tools only look, except when they resend dead letters.
        let consumes = move |group: &&Arc<str>| topic_name::is_dlq(topic) || !groups::is_system(group);
        let bound_to_parent = lite::split(topic).and_then(|(parent, _)| self.lite_groups.get(parent));
        let wildcards = bound_to_parent.into_iter().flatten().filter(|group| self.wildcard_groups.contains(*group));
        let bound = self.lite_groups.get(topic);
        self.offsets
            .groups_of(topic)
            .filter(consumes)
            .chain(self.subscribers.get(topic).into_iter().flatten())
            .chain(wildcards)
            .filter(move |group| bound.is_none_or(|bound| !bound.contains(*group)))
    }

    /// Returns whether a topic's messages count as unread while no group reads its queues.
    fn awaits_a_group(&self, topic: &str) -> bool {
        topic == topic_name::TRANSACTION_CHECK_MAX_TIME
            || !(topic_name::is_system(topic) || topic == self.reply_topic || self.lite_groups.contains_key(topic))
    }

    fn holder(&self, queue_name: &str, queue: QueueId, bytes: u64) -> SpaceHolder {
        let slowest = self.first_unread(queue_name, queue).and_then(|first| first.group);
        let group = slowest.map(|group| &**group).filter(|group| !groups::is_system(group));
        let group = group.or_else(|| self.owner_of_retries(queue_name));
        let topic = lite::parent_or_self(queue_name);
        SpaceHolder {
            topic: topic.to_owned(),
            group: group.map(str::to_owned),
            is_broadcasting: group.is_some_and(|group| self.broadcasting_groups.contains(group)),
            may_purge: self.rules.may_have_floor(topic),
            bytes,
        }
    }

    /// Returns the group after which a retry topic is named.
    fn owner_of_retries<'a>(&self, topic: &'a str) -> Option<&'a str> {
        let pops = |(group, topic): &(&str, &str)| {
            self.offsets.contains(&TopicGroup { topic: (*topic).into(), group: (*group).into() })
        };
        let pop_group = possible_group_topic_pairs(topic).find(pops).map(|(group, _)| group);
        pop_group.or_else(|| topic.strip_prefix(topic_name::RETRY_PREFIX))
    }
}
