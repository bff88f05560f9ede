//! Consumer state: consumer offsets, suspended pulls, filters and the credit of limited groups.
//!
//! The types in `ConsumerState` must not contain other parts of the broker's state, such as connected clients, topics,
//! delay levels or the broker's role. The only waiting requests that they may hold are suspended pulls.

use std::collections::BTreeMap;
use std::sync::Arc;

use mqcontainer_protocol::ids::{QueueId, QueueOffset};

use super::first_pulls::FirstPulls;
use super::long_poll::{PendingPulls, Pull, PullCredit};
use crate::basics::context::BrokerContext;
use crate::tables::clients::registry::Consumers;
use crate::tables::filter::groups::GroupFilters;
use crate::tables::filter::sql::FilterCache;
use crate::tables::offsets::ConsumerOffsets;
use crate::tables::offsets::added_queues::AddedQueues;
use crate::tables::offsets::broadcast_resets::BroadcastResets;
use crate::tables::offsets::promotion::PromotedOffsets;
use crate::tables::offsets::reset_order::RecentOffsetChanges;
use crate::tables::rate::Throttles;

/// Consumer offsets, suspended pulls, filters and the credit of limited groups.
#[derive(Debug, Default)]
pub(crate) struct ConsumerState {
    /// The consumer offsets, saved in `consumerOffset.json`.
    pub(crate) offsets: ConsumerOffsets,
    /// Recent resets, clones and deletions of offsets. A reset first looks up its offsets in the store, which can be
    /// slow. This list keeps a slow reset from overwriting a change that was requested later but finished first.
    pub(crate) recent_changes: RecentOffsetChanges,
    /// New queues in which the groups of other brokers have no offset yet.
    pub(crate) added_queues: AddedQueues,
    /// The resets that single members of broadcasting groups have yet to receive.
    pub(crate) broadcast_resets: BroadcastResets,
    /// The groups that may still hold offsets of lost messages, or of the site that this promoted standby has replaced.
    pub(crate) promoted: PromotedOffsets,
    /// The queues beyond whose end a client has committed an offset, with that end.
    pub(crate) overshot_queues: BTreeMap<(Arc<str>, QueueId), QueueOffset>,
    /// Pulls that wait for a message or for credit.
    pub(crate) pending_pulls: PendingPulls,
    /// The consumers that start at the end of a queue.
    pub(crate) first_pulls: FirstPulls,
    /// The parsed SQL92 expressions of subscriptions.
    pub(crate) filters: FilterCache,
    /// The filters that the members of each group use.
    pub(crate) group_filters: GroupFilters,
    /// The credit of the groups that are paused or have a maximum rate.
    pub(crate) throttles: Throttles,
}

impl ConsumerState {
    /// Returns the credit of a pull that delivers nothing.
    pub(crate) fn refund_credit(&mut self, pull: &mut Pull) {
        if let PullCredit::Taken(messages) = pull.credit {
            self.throttles.refund(&pull.group, messages);
            pull.credit = PullCredit::None;
        }
    }

    /// Removes and returns the offset reset that `pull` has to deliver to its consumer, if there is one. A relayed
    /// consumer gets it once, whichever of its connections it was meant for.
    pub(crate) fn take_reset(&mut self, pull: &Pull, consumers: &Consumers) -> Option<QueueOffset> {
        let mut own = None;
        if !self.broadcast_resets.by_connection().is_empty() {
            for connection in
                consumers.other_connections(&pull.group, pull.connection).into_iter().chain([pull.connection])
            {
                own = self.broadcast_resets.take(connection, &pull.topic, &pull.group, pull.queue).or(own);
            }
        }
        self.offsets.take_reset(&pull.topic, &pull.group, pull.queue).or(own)
    }

    /// Like `ConsumerOffsets::commit`. As in Java, the offset may lie beyond the end of the queue, but only until the next
    /// message arrives there (`engine/queue_ends/`).
    pub(crate) fn commit_for_client(
        &mut self,
        context: &BrokerContext,
        (topic, queue): (&str, QueueId),
        group: &str,
        offset: QueueOffset,
    ) -> bool {
        let is_accepted = self.offsets.commit(context.time.wall, topic, group, queue, offset);
        let end = context.view.next_queue_offset(topic, queue);
        if is_accepted && offset > end && !context.is_slave() {
            let earliest_end = self.overshot_queues.entry((topic.into(), queue)).or_insert(end);
            *earliest_end = end.min(*earliest_end);
        }
        is_accepted
    }
}
