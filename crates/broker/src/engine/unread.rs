//! Tells the store what is unread while its space is short (`features/retention/unread.rs`).
//!
//! A slave judges by its copy of the master's consumer offsets. A copy that lags only makes it delete later, except after
//! a rewind or for a new group. The offsets with which it starts can be that old, so it first waits for the master's.

use std::sync::Arc;

use mqcontainer_protocol::body::heartbeat::MessageModel;
use mqcontainer_protocol::ids::QueueId;
use mqcontainer_protocol::topic_name;
use mqcontainer_store::Store;

use super::core::Core;
use crate::basics::context::BrokerContext;
use crate::features::lite::attributes;
use crate::features::retention::rules::RetentionRules;
use crate::features::retention::unread::Readers;
use crate::tables::clients::Clients;
use crate::tables::clients::registry::ConsumerGroup;
use crate::tables::metadata::Metadata;

impl Core {
    /// Gives the next disk usage check a search for unread messages, if it wants one and this broker knows its groups.
    pub(super) fn offer_unread_search(&mut self, store: &mut Store) {
        let knows_groups = self.ha.condition.lost_tables.is_empty()
            && self.ha.metadata_replay.is_none()
            && (!self.context.is_slave() || self.ha.condition.has_fetched_offsets);
        if !store.wants_unread_search() || !knows_groups {
            return;
        }
        if !self.context.is_slave() {
            self.record_broadcasting_groups();
        }
        let (readers, view) = (self.readers(), self.context.view.clone());
        store.set_unread_search(Box::new(move || readers.search(&view)));
    }

    /// Gives each broadcasting group an offset at the start of its queues. Its consumers commit none, so a restarted
    /// broker and the other replicas would otherwise not know that it reads the topic.
    fn record_broadcasting_groups(&mut self) {
        let Core { clients, metadata, consumer_state, context, .. } = self;
        let groups = known_groups(clients, metadata, context);
        for (group, consumers) in groups.filter(|(_, it)| it.message_model == MessageModel::Broadcasting) {
            for (topic, config) in consumers.last_subscribed_topics().filter_map(|topic| metadata.topics.get(topic)) {
                for queue in (0..config.read_queue_nums).map(QueueId) {
                    if consumer_state.offsets.get(topic, group, queue).is_none() {
                        let start = context.view.queue_range(topic, queue).min;
                        consumer_state.offsets.commit(context.time.wall, topic, group, queue, start);
                    }
                }
            }
        }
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
