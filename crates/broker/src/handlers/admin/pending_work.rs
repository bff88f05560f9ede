//! The counts of pending work that admin tools show before a topic or broker is removed.

use std::iter;
use std::sync::Arc;

use mqcontainer_protocol::headers::operations::PendingWorkFields;
use mqcontainer_protocol::ids::QueueId;
use mqcontainer_protocol::topic_name;

use crate::basics::context::BrokerContext;
use crate::features::pop::PopState;
use crate::features::scheduled::delay::levels::{Delays, queue_of};
use crate::features::transactions::Transactions;

/// The features that can hold messages which consumers have yet to receive or acknowledge.
pub(crate) struct PendingWork<'a> {
    pub delays: &'a Delays,
    pub transactions: &'a Transactions,
    pub pop: &'a PopState,
    pub context: &'a BrokerContext,
}

impl PendingWork<'_> {
    /// Counts the pending work of one topic, or of all topics.
    pub(crate) fn count(&self, topic: Option<&str>) -> PendingWorkFields {
        let to_field = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        PendingWorkFields {
            timers: self.pending_timers(topic),
            // A slave's progress in the delay levels is only a copy, which may be old.
            delayed: (!self.context.is_slave()).then(|| self.delayed_messages()),
            transactions: self.transactions.open_count(topic).map(to_field),
            in_flight: self.pop.in_flight_count(topic).map(to_field),
        }
    }

    fn pending_timers(&self, topic: Option<&str>) -> Option<i64> {
        let Some(wheel) = self.context.view.timer_metrics() else {
            let records = self.context.view.queue_range(topic_name::WHEEL_TIMER, QueueId(0));
            return (records.min == records.max).then_some(0);
        };
        let waiting_in = |topic: &str| -> i64 {
            wheel.for_topics(iter::once(&Arc::from(topic))).map(|(_, counts)| counts.waiting).sum()
        };
        Some(match topic {
            Some(topic) => waiting_in(topic),
            // The timers of the revive topic are copies of POP checkpoints, whose messages count as in flight.
            None => {
                let checkpoints = waiting_in(&topic_name::revive_topic(&self.context.identity.cluster));
                (wheel.totals.waiting - checkpoints).max(0) + wheel.enqueue_lag
            }
        })
    }

    fn delayed_messages(&self) -> i64 {
        let waiting = self.delays.progress().map(|(level, next)| {
            let stored = self.context.view.queue_range(topic_name::SCHEDULE, queue_of(level));
            (stored.max.0 - next.max(stored.min).0).max(0)
        });
        waiting.sum()
    }
}
