//! Decides which topics a group reads, and collects what the features know of its consumption of each.

use std::collections::BTreeSet;
use std::sync::Arc;

use mqcontainer_protocol::body::heartbeat::{ConsumeFromWhere, ConsumeType, MessageModel};
use mqcontainer_protocol::filter::{self, TagFilter};
use mqcontainer_protocol::ids::QueueId;
use mqcontainer_protocol::{lite, topic_name};

use crate::basics::context::BrokerContext;
use crate::features::lite::Lite;
use crate::features::pop::PopState;
use crate::handlers::lite::admin::consumes_lite_topics;
use crate::handlers::pull::tag_filter_of;
use crate::tables::clients::Clients;
use crate::tables::filter::retry::has_pop_consumers;
use crate::tables::metadata::Metadata;
use crate::tables::metadata::groups::is_expiring;
use crate::tables::offsets::added_queues::AddedQueues;
use crate::tables::offsets::progress::{GroupProgress, Tracking};
use crate::tables::offsets::start::Start;
use crate::tables::offsets::{ConsumerOffsets, TopicGroup};

/// A read-only view of the features that track consumers.
#[derive(Clone, Copy)]
pub(crate) struct ConsumerView<'a> {
    pub metadata: &'a Metadata,
    pub clients: &'a Clients,
    pub offsets: &'a ConsumerOffsets,
    pub added_queues: &'a AddedQueues,
    pub pop: &'a PopState,
    pub lite: &'a Lite,
    pub context: &'a BrokerContext,
}

impl ConsumerView<'_> {
    /// Returns the topics that a group reads. Every report of its lag covers these.
    ///
    /// A topic in which the group has an offset always counts, because the member that reads it may only be away. A lite
    /// group has very many of those, so callers that cover it may visit the offset table and
    /// [`ConsumerView::pairs_without_offsets`] separately.
    pub(crate) fn topics_of(&self, group: &str) -> BTreeSet<String> {
        self.offsets.topics_of(group).map(ToString::to_string).chain(self.unstarted_topics(group)).collect()
    }

    /// Returns the topics that a group reads although it has no offset in them: those to which any member has
    /// subscribed since this broker started, and its retry topic if that holds messages.
    pub(crate) fn pairs_without_offsets(&self, group: &str) -> BTreeSet<TopicGroup> {
        let retry_topic = topic_name::retry_topic(group);
        let has_retries = self.metadata.topics.get(&retry_topic).is_some_and(|(topic, config)| {
            let mut ranges = (0..config.read_queue_nums).map(|id| self.context.view.queue_range(topic, QueueId(id)));
            // The messages of a shared retry topic may all be another group's.
            ranges.any(|range| range.min < range.max) && !has_pop_consumers(self.offsets, topic)
        });
        let subscribed =
            self.clients.consumers.last_known(group).into_iter().flat_map(|it| it.last_subscribed_topics());
        let pairs = subscribed.chain(has_retries.then_some(&retry_topic)).filter_map(|name| {
            let (topic, _) = self.metadata.topic_or_lmq(self.context, name).ok()?;
            Some(TopicGroup { topic, group: Arc::from(group) })
        });
        pairs.filter(|pair| !self.offsets.contains(pair)).collect()
    }

    /// Returns the topics of [`ConsumerView::pairs_without_offsets`] in which the group can have a lag.
    pub(crate) fn unstarted_topics(&self, group: &str) -> Vec<String> {
        let is_connected = self.clients.consumers.get(group).is_some();
        let can_have_lag = |pair: &TopicGroup| match self.tracking(pair) {
            Tracking::Offsets(_) => true,
            Tracking::Deliveries => is_connected || self.offsets.pull_offsets(pair).is_some(),
            Tracking::Untracked => self.reads_lite_topics(pair),
        };
        self.pairs_without_offsets(group).into_iter().filter(can_have_lag).map(|pair| pair.topic.to_string()).collect()
    }

    /// Returns whether a group reads the lite topics of `topic` instead of its queues.
    pub(crate) fn reads_lite_topics(&self, pair: &TopicGroup) -> bool {
        let consumers = self.clients.consumers.last_known(&pair.group);
        consumes_lite_topics(self.metadata, &pair.group, &pair.topic)
            || consumers.is_some_and(|consumers| consumers.message_model == MessageModel::LiteSelective)
    }

    /// Returns how a group's position in a topic is known, judging by its last heartbeat.
    pub(crate) fn tracking(&self, pair: &TopicGroup) -> Tracking {
        if lite::split(&pair.topic).is_some() {
            return Tracking::Offsets(Start::First);
        }
        if self.reads_lite_topics(pair) {
            return Tracking::Untracked;
        }
        let is_expiring = is_expiring(&self.context.config, &pair.group);
        let Some(consumers) = self.clients.consumers.last_known(&pair.group) else {
            return Tracking::Offsets(if is_expiring { Start::NextMessage } else { Start::End });
        };
        let reads_all_queues = || consumers.last_subscription(&pair.topic).is_some() && self.offsets.contains(pair);
        match (consumers.message_model, consumers.consume_type, consumers.consume_from_where) {
            (MessageModel::Broadcasting, _, _) => Tracking::Untracked,
            (_, ConsumeType::ConsumeActively, _) if !reads_all_queues() => Tracking::Deliveries,
            (_, _, ConsumeFromWhere::ConsumeFromFirstOffset) => Tracking::Offsets(Start::First),
            (_, _, from) if is_expiring && from != ConsumeFromWhere::ConsumeFromTimestamp => {
                Tracking::Offsets(Start::NextMessage)
            }
            (_, ConsumeType::ConsumePop, _) => {
                Tracking::Offsets(Start::LastMessage { accepts_offer: self.context.config.pop.begins_with_recent })
            }
            _ => Tracking::Offsets(Start::End),
        }
    }

    /// Returns the tag filter of the group's waiting pops, or else that of its newest subscription.
    fn tags(&self, pair: &TopicGroup) -> TagFilter {
        let subscribed = || {
            let subscription = self.clients.consumers.last_known(&pair.group)?.last_subscription(&pair.topic)?;
            filter::is_tag_type(Some(&subscription.expression_type)).then(|| tag_filter_of(subscription))
        };
        self.pop.tags_of_waiting_polls(pair).or_else(subscribed).unwrap_or(TagFilter::All)
    }

    /// Returns a group's progress in a topic or lite topic that has `queue_count` readable queues.
    pub(crate) fn group_progress(&self, pair: TopicGroup, queue_count: i32) -> GroupProgress {
        let offsets = self.offsets;
        let committed = offsets.committed_offsets(&pair);
        let in_flight = if lite::split(&pair.topic).is_some() {
            self.lite.in_flight(&pair)
        } else {
            self.pop.leases().map(|leases| leases.in_flight(&pair, committed))
        };
        GroupProgress {
            tracking: self.tracking(&pair),
            tags: self.tags(&pair),
            queue_count,
            committed: committed.cloned().unwrap_or_default(),
            delivered: offsets.pull_offsets(&pair).cloned().unwrap_or_default(),
            pop_in_flight: in_flight.unwrap_or_default(),
            pair,
        }
    }
}
