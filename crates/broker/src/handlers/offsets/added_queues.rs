//! Gives the groups that consume a topic an offset in each queue that is added to it, so that they skip nothing there.

use std::ops::Range;

use mqcontainer_protocol::ids::QueueId;
use mqcontainer_protocol::topic_name;

use crate::basics::context::BrokerContext;
use crate::features::pull::consumer_state::ConsumerState;
use crate::messages::action::Action;
use crate::tables::metadata::Metadata;
use crate::tables::metadata::topics::NewQueues;
use crate::tables::offsets::ConsumerOffsets;
use crate::tables::offsets::added_queues::ConsumersElsewhere;

/// Starts this broker's groups in the queues that this turn has added, and looks for the groups of other brokers.
pub(crate) fn start_groups(
    metadata: &mut Metadata,
    consumer_state: &mut ConsumerState,
    context: &BrokerContext,
    actions: &mut Vec<Action>,
) {
    let ConsumerState { offsets, added_queues, .. } = consumer_state;
    for NewQueues { topic, ids } in metadata.topics.take_new_queues() {
        // Every group starts at the first message of its retry topics anyway.
        if context.is_slave() || topic_name::is_retry(&topic) {
            continue;
        }
        for group in offsets.groups_of(&topic).cloned().collect::<Vec<_>>() {
            start_at_first(offsets, context, &topic, &group, ids.clone());
        }
        added_queues.add(topic, ids);
    }
    actions.extend(added_queues.begin_search().map(|topics| Action::FindConsumersElsewhere { topics }));
}

/// Starts the groups of other brokers in the new queues. A late result may name a group that is newer than a queue and has
/// not reached it yet. It too gets all messages, because that is the lesser harm.
pub(crate) fn on_consumers_found(
    metadata: &Metadata,
    consumer_state: &mut ConsumerState,
    context: &BrokerContext,
    results: &[ConsumersElsewhere],
) {
    let ConsumerState { offsets, added_queues, .. } = consumer_state;
    for found in results {
        let ConsumersElsewhere { topic, groups, .. } = found;
        let ids = added_queues.on_searched(found);
        let Some((_, config)) = metadata.topics.get(topic).filter(|_| !context.is_slave()) else { continue };
        for group in groups {
            start_at_first(offsets, context, topic, group, ids.start..ids.end.min(config.read_queue_nums));
        }
    }
}

/// Leaves the offsets that the group already has.
pub(crate) fn start_at_first(
    offsets: &mut ConsumerOffsets,
    context: &BrokerContext,
    topic: &str,
    group: &str,
    ids: Range<i32>,
) {
    for queue in ids.map(QueueId) {
        if offsets.get(topic, group, queue).is_none() {
            offsets.commit(context.time.wall, topic, group, queue, context.view.queue_range(topic, queue).min);
        }
    }
}
