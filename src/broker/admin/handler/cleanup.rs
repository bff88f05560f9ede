//! What an operator has cleaned up by hand: 306, 316, 329 (Java: `AdminBrokerProcessor`). The answer comes when the work is
//! ordered; files go behind it, as those of a deleted topic do.

use std::sync::Arc;

use crate::broker::engine::action::{Action, CleanupTarget};
use crate::broker::engine::context::Turn;
use crate::broker::metadata::Catalogue;
use crate::broker::metrics::stats::Stats;
use crate::protocol::topic_name;

use crate::broker::engine::request::ok;
use crate::broker::requests::Outcome;

/// CLEAN_EXPIRED_CONSUMEQUEUE and DELETE_EXPIRED_COMMITLOG.
pub(crate) fn clean(turn: &Turn, cleaning: CleanupTarget, actions: &mut Vec<Action>) -> Outcome {
    tracing::info!(broker = %turn.identity, ?cleaning, "cleaning asked for");
    actions.push(Action::Clean(cleaning));
    ok().into()
}

/// CLEAN_UNUSED_TOPIC: queues of topics that are not in the table, such as a deletion that a crash cut short left.
pub(crate) fn clean_unused_topics(
    catalogue: &Catalogue,
    stats: &mut Stats,
    turn: &Turn,
    actions: &mut Vec<Action>,
) -> Outcome {
    let in_use = |topic: &Arc<str>| {
        let is_known = catalogue.topics.get(topic).is_some() || catalogue.is_being_deleted(turn, topic);
        is_known || catalogue.is_system_topic(topic) || topic_name::is_lmq(topic)
    };
    let unused: Vec<Arc<str>> = turn.view.topics().into_iter().filter(|topic| !in_use(topic)).collect();
    for topic in unused {
        tracing::info!(broker = %turn.identity, %topic, "queues of an unknown topic deleted");
        stats.remove_topic(&topic);
        actions.push(Action::DeleteTopic { topic });
    }
    ok().into()
}
