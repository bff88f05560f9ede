//! Counts the unconsumed messages in all lite topics of a parent. Unlike a group's lag, the count includes the lite
//! topics in which no group has an offset yet.

use std::collections::BTreeSet;
use std::sync::Arc;

use mqcontainer_store::{LMQ_QUEUE_ID, View};

use super::attributes::{self, LiteGroup};
use super::{Lite, LiteContext};
use crate::tables::offsets::ConsumerOffsets;

/// The state that the count needs. The lite topics can be too many to list in the broker's turn.
#[derive(Debug)]
pub(super) struct UnconsumedQuery {
    parent: String,
    offsets: ConsumerOffsets,
    wildcard_groups: Vec<Arc<str>>,
    /// The queues to which a group subscribes without having an offset there.
    unstarted_queues: BTreeSet<Arc<str>>,
}

impl UnconsumedQuery {
    pub(super) fn new(lite: &Lite, context: &LiteContext<'_>, parent: &str) -> UnconsumedQuery {
        let groups = context.metadata.groups.iter().map(|(name, config)| LiteGroup { name, config });
        let wildcard_groups =
            groups.filter(|group| attributes::bound_topic(group.config) == Some(parent) && group.is_wildcard());
        let unstarted_queues = lite.subscriptions.subscribers.iter().flat_map(|(consumer, subscriber)| {
            subscriber.queues.iter().filter(|queue| context.offsets.get(queue, &consumer.group, LMQ_QUEUE_ID).is_none())
        });
        UnconsumedQuery {
            parent: parent.to_owned(),
            offsets: context.offsets.snapshot(),
            wildcard_groups: wildcard_groups.map(|group| Arc::clone(group.name)).collect(),
            unstarted_queues: unstarted_queues.cloned().collect(),
        }
    }

    /// Adds up, over the lite topics, the messages that the slowest group has not acknowledged.
    pub(super) fn count(&self, view: &View) -> i64 {
        let count_in = |queue: Arc<str>| {
            let range = view.queue_range(&queue, LMQ_QUEUE_ID);
            let groups = self.offsets.groups_of(&queue).chain(&self.wildcard_groups);
            let lowest = groups.map(|group| self.offsets.get(&queue, group, LMQ_QUEUE_ID).unwrap_or_default()).min();
            let from = lowest.filter(|_| !self.unstarted_queues.contains(&queue)).unwrap_or_default();
            (range.max - from.max(range.min)).max(0)
        };
        view.lite_queues(Some(&self.parent)).into_iter().map(count_in).sum()
    }
}
