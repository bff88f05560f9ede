//! Collects what the features know of a group's consumption of a topic.

use mqcontainer_protocol::body::heartbeat::{ConsumeFromWhere, ConsumeType, MessageModel};
use mqcontainer_protocol::filter::{self, TagFilter};
use mqcontainer_protocol::lite;

use crate::basics::context::BrokerContext;
use crate::features::lite::Lite;
use crate::features::pop::PopState;
use crate::handlers::lite::admin::consumes_lite_topics;
use crate::handlers::pull::tag_filter_of;
use crate::tables::clients::Clients;
use crate::tables::metadata::Metadata;
use crate::tables::offsets::progress::{GroupProgress, Tracking};
use crate::tables::offsets::start::Start;
use crate::tables::offsets::{ConsumerOffsets, TopicGroup};

/// A read-only view of the features that track consumers.
#[derive(Clone, Copy)]
pub(crate) struct ConsumerView<'a> {
    pub metadata: &'a Metadata,
    pub clients: &'a Clients,
    pub offsets: &'a ConsumerOffsets,
    pub pop: &'a PopState,
    pub lite: &'a Lite,
    pub context: &'a BrokerContext,
}

impl ConsumerView<'_> {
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
        let Some(consumers) = self.clients.consumers.last_known(&pair.group) else {
            return Tracking::Offsets(Start::End);
        };
        let reads_all_queues = || consumers.subscriptions.contains_key(&*pair.topic) && self.offsets.contains(pair);
        match (consumers.message_model, consumers.consume_type, consumers.consume_from_where) {
            (MessageModel::Broadcasting, _, _) => Tracking::Untracked,
            (_, ConsumeType::ConsumeActively, _) if !reads_all_queues() => Tracking::Deliveries,
            (_, _, ConsumeFromWhere::ConsumeFromFirstOffset) => Tracking::Offsets(Start::First),
            (_, ConsumeType::ConsumePop, _) => {
                Tracking::Offsets(Start::LastMessage { accepts_offer: self.context.config.pop.begins_with_recent })
            }
            _ => Tracking::Offsets(Start::End),
        }
    }

    /// Returns the tag filter of the group's waiting pops, or else that of its last heartbeat.
    fn tags(&self, pair: &TopicGroup) -> TagFilter {
        let subscribed = || {
            let subscription = self.clients.consumers.last_known(&pair.group)?.subscriptions.get(&*pair.topic)?;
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
