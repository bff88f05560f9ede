//! Effects of admin operations on the retries of a group.
//!
//! ```text
//! operation                    POP retries (%RETRY%group_topic)    pull retries (%RETRY%group and the delay levels)
//! skip, forward reset          discarded                           those of the topic are discarded
//! backward reset               kept                                kept
//! delete a topic               deleted with their retry topic      those of the topic are discarded
//! delete a group and offsets   deleted with their retry topics     discarded
//! ```
//!
//! *Discarded* retries stay in the store, but an attribute of the retry topic (a *discard*) makes reads filter them out
//! (`tables/filter/retry.rs`).
//!
//! A *skip* is an offset reset that moves a group forward, past some or all of its backlog;
//! `tables/offsets/reset_plan.rs` distinguishes it from a backward reset. As in Java, a backward reset keeps all
//! retries, even those of the messages that will be consumed again. A retry does not record its original offset, so
//! those retries cannot be identified.
//!
//! A retry topic that another group may also use is never deleted implicitly. The retries of the affected group are
//! discarded instead. Groups can share a retry topic because its name is ambiguous: `%RETRY%a_b` holds both the pull
//! retries of group `a_b` and the POP retries of group `a` from topic `b`.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use mqcontainer_auth::possible_group_topic_pairs;
use mqcontainer_protocol::body::topic::TopicConfig;
use mqcontainer_protocol::ids::{QueueId, QueueOffset};
use mqcontainer_protocol::pop::Source;
use mqcontainer_protocol::topic_name::{self, RETRY_PREFIX};

use crate::basics::context::BrokerContext;
use crate::features::pop::PopState;
use crate::features::pop::inflight::GroupQueue;
use crate::tables::filter::retry::{Discard, PULL_GROUP_DELETED, RetryOwner, has_pop_consumers, may_hold_pull_retries};
use crate::tables::metadata::Metadata;
use crate::tables::offsets::reset_plan::{self, QueueReset, ResetTarget};
use crate::tables::offsets::{ConsumerOffsets, TopicGroup};

/// Maximum size of the attributes of one retry topic. It is enough to record about a hundred discards.
const ATTRIBUTE_BYTES_MAX: usize = 8 << 10;

fn to_topic_group((group, topic): (&str, &str)) -> TopicGroup {
    TopicGroup { topic: topic.into(), group: group.into() }
}

/// The parts of a broker's state that one admin operation needs to change retry topics.
pub(crate) struct RetryTopics<'a> {
    metadata: &'a mut Metadata,
    offsets: &'a mut ConsumerOffsets,
    pop: &'a mut PopState,
    context: &'a BrokerContext,
}

impl<'a> RetryTopics<'a> {
    pub(crate) fn new(
        metadata: &'a mut Metadata,
        offsets: &'a mut ConsumerOffsets,
        pop: &'a mut PopState,
        context: &'a BrokerContext,
    ) -> RetryTopics<'a> {
        RetryTopics { metadata, offsets, pop, context }
    }

    /// Prepares for an operator's reset of a group to `offsets`, which are sorted by queue. Notifies POP, and discards
    /// the retries from queues that the reset skips forward.
    pub(crate) fn before_offset_reset(
        &mut self,
        topic_group: &TopicGroup,
        target: ResetTarget,
        offsets: &[(QueueId, QueueOffset)],
    ) {
        let resets = offsets.iter().map(|&(queue, to)| QueueReset {
            queue,
            from: self.consumer_position(topic_group, queue).unwrap_or(to),
            to,
            max_offset: self.context.view.queue_range(&topic_group.topic, queue).max,
        });
        let skipped = reset_plan::skipped_queues(target, &resets.collect::<Vec<_>>(), self.context.time.wall);
        for &(queue, to) in offsets {
            let is_skipped = skipped.iter().any(|queues| queues.contains(&queue.0));
            // A skip cancels every in-flight message of the queue. Any other reset keeps those before the new offset.
            let keep_before = if is_skipped { QueueOffset(0) } else { to };
            self.pop.on_offset_reset(&topic_group.topic, &topic_group.group, queue, keep_before);
        }
        if !topic_name::is_retry(&topic_group.topic) {
            skipped.into_iter().for_each(|queues| self.discard_skipped(topic_group, queues));
        }
    }

    /// Returns a group's actual position in a queue, which may be ahead of its committed offset. Returns `None` until
    /// POP has rebuilt its state from the revive topic, and if the group has no position in the queue.
    ///
    /// The position comes from POP's cursor, its record of the group's progress in the queue. The group's pull offset
    /// is used instead if there is no cursor, or if something other than POP has changed the committed offset.
    fn consumer_position(&self, topic_group: &TopicGroup, id: QueueId) -> Option<QueueOffset> {
        let cursor = self.pop.leases()?.cursor(&GroupQueue { topic_group: topic_group.clone(), id });
        match cursor.filter(|cursor| cursor.committed == self.offsets.committed(topic_group, id)) {
            Some(cursor) => Some(cursor.committable_offset()),
            None => self.offsets.pull_offset(&topic_group.topic, &topic_group.group, id),
        }
    }

    /// Discards the POP and pull retries that come from these queues.
    fn discard_skipped(&mut self, topic_group: &TopicGroup, queues: Range<i32>) {
        // Decide whether the discard can omit its queue range, which makes it apply to every queue. That would include
        // queues that were removed by lowering the topic's queue count. The reset does not affect those, so their
        // retries must be kept. Omit the range only if all current queues are skipped and the group has no offset in a
        // removed queue.
        let read_queue_count =
            self.metadata.topics.get(&topic_group.topic).map_or(0, |(_, topic)| topic.read_queue_nums);
        let covers_all_queues = queues == (0..read_queue_count)
            && self.offsets.queues_of(topic_group).iter().all(|id| id.0 < read_queue_count);
        let queues = (!covers_all_queues).then_some(queues);
        for retry_topic in self.restore_and_list_pop_retry_topics(topic_group) {
            self.discard_pop_retries(&retry_topic, &topic_group.group, queues.clone());
        }
        self.discard(
            &topic_name::retry_topic(&topic_group.group),
            RetryOwner::Pull(Some(Arc::clone(&topic_group.topic))),
            queues,
        );
    }

    /// Prepares for the deletion of a topic. Returns the topics to delete, usually the topic itself and its POP retry
    /// topics. Returns none if the topic is a group's pull retry topic that also holds another group's POP retries.
    pub(crate) fn prepare_topics_to_delete(&mut self, topic: &Arc<str>) -> Vec<Arc<str>> {
        if may_hold_pull_retries(self.metadata, self.offsets, topic) && has_pop_consumers(self.offsets, topic) {
            tracing::info!(broker = %self.context.label, %topic,
                "retry topic not deleted, because it also holds the POP retries of another group; its pull retries \
                 are discarded");
            self.update_topic(topic, |config| drop(config.attributes.remove(PULL_GROUP_DELETED)));
            self.discard(topic, RetryOwner::Pull(None), None);
            return Vec::new();
        }
        let groups: BTreeSet<_> = self.offsets.consuming_groups_of(topic).cloned().collect();
        for group in &groups {
            self.discard(&topic_name::retry_topic(group), RetryOwner::Pull(Some(Arc::clone(topic))), None);
        }
        let mut topic_groups =
            self.topic_groups_with_retry_topic(RETRY_PREFIX, |(_, owner_topic)| *owner_topic == **topic);
        topic_groups.extend(groups.into_iter().map(|group| TopicGroup { topic: Arc::clone(topic), group }));
        [vec![Arc::clone(topic)], self.prepare_pop_retry_deletion(&topic_groups)].concat()
    }

    /// Prepares for the deletion of a group's offsets in one topic. Returns the retry topics to delete with them.
    pub(crate) fn before_offsets_deletion(&mut self, pair: &TopicGroup) -> Vec<Arc<str>> {
        self.pop.on_offsets_deleted(pair);
        self.discard(&topic_name::retry_topic(&pair.group), RetryOwner::Pull(Some(Arc::clone(&pair.topic))), None);
        self.prepare_pop_retry_deletion(&BTreeSet::from([pair.clone()]))
    }

    /// Prepares for the deletion of a group. Returns the retry topics to delete with it. A group that keeps its offsets
    /// keeps its retries too.
    pub(crate) fn before_group_deletion(&mut self, group: &Arc<str>, keeps_offsets: bool) -> Vec<Arc<str>> {
        self.pop.on_group_deleted(group, keeps_offsets);
        let pull_retry_topic: Arc<str> = topic_name::retry_topic(group).into();
        // `mqadmin deleteSubGroup` deletes `%RETRY%group` next. If another group has POP retries in that topic, this
        // attribute makes `prepare_topics_to_delete` keep it.
        if has_pop_consumers(self.offsets, &pull_retry_topic) {
            self.update_topic(&pull_retry_topic, |config| {
                drop(config.attributes.insert(PULL_GROUP_DELETED.to_owned(), "true".to_owned()))
            });
        }
        if keeps_offsets {
            return Vec::new();
        }
        self.discard(&pull_retry_topic, RetryOwner::Pull(None), None);
        let pop_retry_prefix: &str = &pull_retry_topic;
        let mut topic_groups =
            self.topic_groups_with_retry_topic(pop_retry_prefix, |(owner_group, _)| *owner_group == **group);
        let topics = self.offsets.topics_of(group);
        topic_groups.extend(topics.map(|topic| TopicGroup { topic: Arc::clone(topic), group: Arc::clone(group) }));
        self.prepare_pop_retry_deletion(&topic_groups)
    }

    /// Splits the names of the retry topics that start with `prefix` into group and topic, and returns the pairs that
    /// `is_wanted` accepts. The offset table may lack some of these pairs, because older releases left retry topics
    /// behind when they deleted a group.
    fn topic_groups_with_retry_topic(
        &self,
        prefix: &str,
        is_wanted: impl Fn((&str, &str)) -> bool,
    ) -> BTreeSet<TopicGroup> {
        let names = self.metadata.topics.names_from(prefix.into()).take_while(|name| name.starts_with(prefix));
        let owners = names.flat_map(|name| possible_group_topic_pairs(name));
        owners.filter(|owner| is_wanted(*owner)).map(to_topic_group).collect()
    }

    /// Returns the retry topics that only these pairs of topic and group use, for the caller to delete. In shared retry
    /// topics, discards the pairs' retries instead.
    fn prepare_pop_retry_deletion(&mut self, topic_groups: &BTreeSet<TopicGroup>) -> Vec<Arc<str>> {
        let mut unshared = Vec::new();
        for topic_group in topic_groups {
            for retry_topic in self.restore_and_list_pop_retry_topics(topic_group) {
                match self.is_shared(&retry_topic, topic_group) {
                    true => self.discard_pop_retries(&retry_topic, &topic_group.group, None),
                    false => unshared.push(retry_topic),
                }
            }
        }
        unshared
    }

    /// Returns whether any consumer other than `topic_group` may have retries in the topic.
    fn is_shared(&self, retry_topic: &Arc<str>, topic_group: &TopicGroup) -> bool {
        let may_pop = |other: TopicGroup| {
            self.metadata.topics.get(&other.topic).is_some()
                && (self.metadata.groups.get(&other.group).is_some() || self.offsets.contains(&other))
        };
        may_hold_pull_retries(self.metadata, self.offsets, retry_topic)
            || possible_group_topic_pairs(retry_topic)
                .map(to_topic_group)
                .filter(|other| other != topic_group)
                .any(may_pop)
    }

    /// Returns the existing POP retry topics of a topic and group, in both the v1 and v2 naming. A topic that a crash
    /// left in the commit log but not in the topic table is added to the table again.
    fn restore_and_list_pop_retry_topics(&mut self, topic_group: &TopicGroup) -> Vec<Arc<str>> {
        let names =
            [Source::RetryV1, Source::RetryV2].map(|source| source.topic(&topic_group.topic, &topic_group.group));
        let existing = names.iter().filter_map(|name| {
            let exists =
                self.metadata.topics.get(name).is_some() || self.context.view.queue_range(name, QueueId(0)).max.0 > 0;
            if !exists || self.metadata.is_being_deleted(self.context, name) {
                return None;
            }
            let (now, queue_count, is_ordered, sys_flag) = (self.context.time.wall, 1, false, 0);
            self.metadata.topics.get_or_create(now, name, queue_count, is_ordered, sys_flag).map(|(name, _)| name)
        });
        existing.collect()
    }

    /// Discards a group's POP retries that come from these queues of the original topic. `None` stands for all queues.
    fn discard_pop_retries(&mut self, retry_topic: &Arc<str>, group: &Arc<str>, queues: Option<Range<i32>>) {
        let retry_topic_group = TopicGroup { topic: Arc::clone(retry_topic), group: Arc::clone(group) };
        // If the retries from all queues are discarded, also move the group's offsets to the end of the retry topic.
        // The discard alone would hide the retries from consumers, but they would count as lag until the next pop.
        for id in self.offsets.queues_of(&retry_topic_group).into_iter().filter(|_| queues.is_none()) {
            let end = self.context.view.queue_range(retry_topic, id).max;
            self.offsets.commit(self.context.time.wall, retry_topic, group, id, end);
            self.pop.on_offset_reset(retry_topic, group, id, QueueOffset(0));
        }
        self.discard(retry_topic, RetryOwner::Pop(Arc::clone(group)), queues);
    }

    /// Marks the retries of `owner` that are currently in the commit log as discarded. `queues` selects the queues that
    /// they originally came from, and `None` selects all. `RetryOwner::Pull` names the original topic, or `None` for
    /// all topics.
    fn discard(&mut self, retry_topic: &str, owner: RetryOwner, queues: Option<Range<i32>>) {
        let context = self.context;
        let (log_start, end) = context.view.log_range();
        let discard = Discard { owner, queues, log_end: end, discarded_at: context.time.wall };
        // A DLedger group writes each topic change to the commit log, so the topic's settings must fit into one
        // message.
        let bytes_max = ATTRIBUTE_BYTES_MAX.min(context.config.store.max_message_bytes / 2);
        self.update_topic(retry_topic, |config| {
            let evicted = discard.add_to(&mut config.attributes, log_start, bytes_max);
            if evicted > 0 {
                tracing::warn!(broker = %context.label, topic = retry_topic, evicted,
                    "too many resets and deletions are recorded for this retry topic; dropped the oldest, so \
                     retries that they discarded may be delivered");
            }
        });
    }

    /// Changes a topic, if it exists.
    fn update_topic(&mut self, name: &str, change: impl FnOnce(&mut TopicConfig)) {
        let Some((_, current)) = self.metadata.topics.get(name) else { return };
        let mut config = (**current).clone();
        change(&mut config);
        if config != **current {
            self.metadata.topics.put(self.context.time.wall, config);
        }
    }
}
