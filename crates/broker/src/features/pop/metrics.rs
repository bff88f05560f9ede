//! POP metrics of a broker.

use mqcontainer_protocol::filter::TagFilter;
use mqcontainer_protocol::ids::{Millis, QueueId};

use super::PopState;
use super::inflight::GroupQueue;
use crate::tables::metrics::snapshot::PopMetrics;
use crate::tables::offsets::TopicGroup;

impl PopState {
    /// Returns the number of POP long polls that the broker holds (has suspended) until messages arrive.
    #[must_use]
    pub(crate) fn held_poll_count(&self) -> usize {
        self.service.as_ref().map_or(0, |service| service.polls.count_before_deadline())
    }

    /// Returns the tag filter of a group's waiting polls, or `None` if none waits.
    #[must_use]
    pub(crate) fn tags_of_waiting_polls(&self, pair: &TopicGroup) -> Option<TagFilter> {
        self.service.as_ref()?.polls.iter_for(pair).next().map(|poll| poll.tags.clone())
    }

    /// Returns the number of unacknowledged messages of one topic or of all, or `None` if this broker does not know them.
    #[must_use]
    pub(crate) fn in_flight_count(&self, topic: Option<&str>) -> Option<usize> {
        let service = self.service.as_ref().filter(|service| service.is_replay_complete)?;
        let topic_group = TopicGroup { topic: topic.unwrap_or_default().into(), group: "".into() };
        let cursors = service.leases.cursors().range(GroupQueue { topic_group, id: QueueId(i32::MIN) }..);
        let cursors = cursors.take_while(|(queue, _)| topic.is_none_or(|topic| *queue.topic_group.topic == *topic));
        Some(cursors.map(|(_, cursor)| cursor.in_flight_count()).sum())
    }

    /// Returns the POP metrics, or `None` if this broker's POP service is idle or not running.
    #[must_use]
    pub(crate) fn metrics(&self, now: Millis) -> Option<PopMetrics> {
        let service = self.service.as_ref().filter(|service| !service.is_idle())?;
        // `leases` is the table of in-flight messages and their checkpoints. A checkpoint is overdue if its invisible
        // time has ended and its messages are not in the retry topic yet.
        let oldest_overdue = service.leases.expired().next().and_then(|id| service.leases.get(id));
        Some(PopMetrics {
            checkpoints: service.leases.checkpoints().len(),
            // A consumer offset is committed only once the checkpoints of the popped messages are durable.
            uncommitted_offsets: service.offset_commits.pending_count(),
            overdue_checkpoints: service.leases.expired().count(),
            overdue_millis: oldest_overdue
                .map_or(0, |checkpoint| now.since(checkpoint.key.visible_at()).max(0).unsigned_abs()),
        })
    }
}
