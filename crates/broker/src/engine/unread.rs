//! Tells the store what is unread while its space is short (`features/retention/unread.rs`).
//!
//! A slave judges by its copy of the master's consumer offsets. A copy that lags only makes it delete later, except after
//! a rewind or for a new group. The offsets with which it starts can be that old, so it first waits for the master's.

use std::sync::Arc;

use mqcontainer_protocol::body::heartbeat::MessageModel;
use mqcontainer_protocol::ids::{QueueId, QueueOffset};
use mqcontainer_protocol::topic_name;
use mqcontainer_store::Store;

use super::core::Core;
use super::retention_pins::oldest_pending_messages;
use crate::basics::context::BrokerContext;
use crate::features::lite::attributes;
use crate::features::retention::pending::PendingQueue;
use crate::features::retention::rules::RetentionRules;
use crate::features::retention::unread::Readers;
use crate::handlers::offsets::added_queues::start_at_first;
use crate::tables::clients::Clients;
use crate::tables::clients::registry::ConsumerGroup;
use crate::tables::metadata::Metadata;
use crate::tables::offsets::TopicGroup;

impl Core {
    /// Gives the next disk usage check a search for unread messages, if it wants one and this broker knows its groups.
    pub(super) fn offer_unread_search(&self, store: &mut Store) {
        let knows_groups = self.ha.condition.lost_tables.is_empty()
            && self.ha.metadata_replay.is_none()
            && (!self.context.is_slave() || self.ha.condition.has_fetched_offsets);
        if !store.wants_unread_search() || !knows_groups {
            return;
        }
        let (readers, pending, view) = (self.readers(), self.pending_queues(), self.context.view.clone());
        store.set_unread_search(Box::new(move || readers.search(&view, &pending)));
    }

    /// Gives a broadcasting group an offset at the start of the topics in its last heartbeat. Its consumers commit none,
    /// so a restarted broker and the other replicas would otherwise not know that it reads them.
    pub(super) fn record_if_broadcasting(&mut self, group: &Arc<str>) {
        let Core { clients, metadata, consumer_state, ha, context, .. } = self;
        let consumers = clients.consumers.get(group).filter(|it| it.message_model == MessageModel::Broadcasting);
        let Some(consumers) = consumers else { return };
        if context.is_slave() || !ha.accepts_offset_commits(context) || metadata.groups.get(group).is_none() {
            return;
        }
        for (topic, config) in consumers.subscriptions.keys().filter_map(|topic| metadata.topics.get(topic)) {
            let pair = TopicGroup { topic: Arc::clone(topic), group: Arc::clone(group) };
            if !topic_name::is_retry(topic) && !consumer_state.offsets.contains(&pair) {
                start_at_first(&mut consumer_state.offsets, context, topic, group, 0..config.read_queue_nums);
            }
        }
    }

    fn pending_queues(&self) -> Vec<PendingQueue> {
        let counts = self.pending_work().count(None);
        let oldest = oldest_pending_messages(&self.consumer_state, &self.schedule);
        let counted = |topic, from: Option<QueueOffset>, count: Option<i64>| {
            Some(PendingQueue { topic, id: QueueId(0), from: from?, count: Some(count?) })
        };
        let level = |(id, from)| PendingQueue { topic: topic_name::SCHEDULE, id, from, count: None };
        let levels = oldest.oldest_delayed_offsets.into_iter().map(level);
        levels
            .chain(counted(topic_name::WHEEL_TIMER, Some(QueueOffset(0)), counts.timers))
            .chain(counted(topic_name::TRANSACTION_HALF, oldest.oldest_half_offset, counts.transactions))
            .collect()
    }

    fn readers(&self) -> Readers {
        let Core { clients, metadata, consumer_state, lite, context, .. } = self;
        let mut readers = Readers::new(
            consumer_state.offsets.snapshot(),
            RetentionRules::new(metadata, &context.config),
            topic_name::reply_topic(&context.identity.cluster),
        );
        for (group, consumers) in known_groups(clients, metadata, context) {
            // Only the master hears that a group has given up a topic, so a slave believes only connected members.
            let is_connected_to = |topic: &str| !consumers.members.is_empty() && consumers.subscribes_to(topic);
            for topic in consumers.last_subscribed_topics().filter(|it| !context.is_slave() || is_connected_to(it)) {
                readers.add_subscriber(topic.as_str().into(), group);
            }
            if consumers.message_model == MessageModel::Broadcasting {
                readers.add_broadcasting_group(group);
            }
        }
        for (name, config) in metadata.groups.iter() {
            if let Some(parent) = attributes::bound_topic(config) {
                readers.add_lite_group(parent, name, attributes::LiteGroup { name, config }.is_wildcard());
            }
        }
        for (queue, group) in lite.subscriptions.queues_with_groups() {
            readers.add_subscriber(Arc::clone(queue), group);
        }
        readers
    }
}

/// Iterates over the groups that have sent a heartbeat since the start. A deleted group can still have members.
fn known_groups<'a>(
    clients: &'a Clients,
    metadata: &'a Metadata,
    context: &'a BrokerContext,
) -> impl Iterator<Item = (&'a Arc<str>, &'a ConsumerGroup)> {
    let groups = clients.consumers.last_known_after(None);
    groups.filter(|(group, _)| metadata.groups.get(group).is_some() || context.serves_lmq_group(group))
}
