//! Where a waiting message goes when its time has come: its topic may have lost queues or been deleted since it was sent.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Catalogue;
use crate::broker::engine::context::Turn;
use crate::broker::error::Error;
use crate::protocol::ids::{PhysicalOffset, QueueId};

/// Tombstones of this broker that the store may not have dispatched yet (`store/consume_queue/tombstones.rs`).
#[derive(Debug, Default)]
pub struct PendingTombstones {
    /// The end of each one's record; none until it is written.
    ends: BTreeMap<Arc<str>, Option<PhysicalOffset>>,
}

impl PendingTombstones {
    /// A tombstone is about to be appended.
    pub fn begin(&mut self, turn: &Turn, topic: Arc<str>) {
        self.ends.retain(|_, end| end.is_none_or(|end| turn.view.dispatched() < end));
        self.ends.insert(topic, None);
    }

    /// It is in the log up to `end`. After a failed append `end` is the end of the log.
    pub fn on_appended(&mut self, topic: Arc<str>, end: PhysicalOffset) {
        self.ends.insert(topic, Some(end));
    }

    /// The end of the newest one.
    #[must_use]
    pub fn latest_end(&self) -> PhysicalOffset {
        self.ends.values().flatten().max().copied().unwrap_or_default()
    }

    /// Whether one for `topic` stands after `position` and is not dispatched. The log may have been truncated below its end.
    fn is_pending(&self, turn: &Turn, topic: &str, position: PhysicalOffset) -> bool {
        let is_ahead = |end: PhysicalOffset| position.max(turn.view.dispatched()) < end.min(turn.view.log_range().1);
        self.ends.get(topic).is_some_and(|end| end.is_none_or(is_ahead))
    }
}

impl Catalogue {
    /// The queue for a message that was sent to `queue` of `topic` and waits at `position` of the log. None when the topic was deleted since, even if it
    /// exists again.
    ///
    /// # Errors
    /// [`Error::Busy`] while a deletion is not confirmed.
    pub fn destination_queue(
        &self,
        turn: &Turn,
        topic: &str,
        queue: QueueId,
        position: PhysicalOffset,
    ) -> Result<Option<QueueId>, Error> {
        self.check_not_being_deleted(turn, topic)?;
        match turn.view.is_deleted_after(topic, position) {
            Some(true) => Ok(None),
            Some(false) if !self.tombstones.is_pending(turn, topic, position) => {
                Ok(Some(self.readable_queue(topic, queue)))
            }
            _ => Err(Error::Busy { reason: format!("topic {topic} may be being deleted, try again") }),
        }
    }

    /// `queue`, or another one when consumers do not read it: the topic may have fewer queues now, and a retry topic need not have as many as its group
    /// asks for.
    fn readable_queue(&self, topic: &str, queue: QueueId) -> QueueId {
        let queues = self.topics.get(topic).map_or(0, |(_, config)| config.read_queue_nums);
        if queues > 0 { QueueId(queue.0.rem_euclid(queues)) } else { queue }
    }
}
