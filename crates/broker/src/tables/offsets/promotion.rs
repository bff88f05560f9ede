//! Consumers that were ahead of a promoted standby's copy. This module does no I/O.
//!
//! The promoted broker gives the queue offsets of the lost messages to new ones. A running consumer still has its old
//! offset, which is valid again as soon as the queue has grown past it, and would skip those messages. So until a group
//! has pulled from its saved offset in a queue, the broker accepts no higher one: it sends a pull back to the saved
//! offset, and ignores a commit.
//!
//! The offsets at the promotion are kept in a file that never changes. A committed offset above them proves that the
//! group has returned, so a restart neither forgets a group that is still away nor rewinds one that has moved on.

use std::collections::BTreeMap;

use mqcontainer_protocol::ids::{QueueId, QueueOffset};

use super::{ConsumerOffsets, TopicGroup};

/// The offsets at the promotion, for the queues from which their group has not pulled since this broker started.
#[derive(Debug, Default)]
pub(crate) struct PromotedOffsets(BTreeMap<(TopicGroup, QueueId), QueueOffset>);

impl PromotedOffsets {
    pub(crate) fn new(at_promotion: &ConsumerOffsets) -> PromotedOffsets {
        let mut offsets = BTreeMap::new();
        for (pair, queues) in at_promotion.iter() {
            offsets.extend(queues.iter().map(|(queue, offset)| ((pair.clone(), *queue), *offset)));
        }
        PromotedOffsets(offsets)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the offset from which the group must continue, if the `claimed` one may stem from the former site.
    pub(crate) fn correction(
        &self,
        offsets: &ConsumerOffsets,
        key: &(TopicGroup, QueueId),
        claimed: QueueOffset,
    ) -> Option<QueueOffset> {
        let (at_promotion, (pair, queue)) = (self.0.get(key)?, key);
        offsets.get(&pair.topic, &pair.group, *queue).filter(|saved| saved <= at_promotion && *saved < claimed)
    }

    /// Like [`PromotedOffsets::correction`]. A pull that needs none shows that the group has returned.
    pub(crate) fn on_pull(
        &mut self,
        offsets: &ConsumerOffsets,
        key: &(TopicGroup, QueueId),
        from: QueueOffset,
    ) -> Option<QueueOffset> {
        let correction = self.correction(offsets, key, from);
        if correction.is_none() {
            self.0.remove(key);
        }
        correction
    }
}

#[cfg(test)]
mod tests {
    use mqcontainer_protocol::ids::Millis;

    use super::*;

    fn key(group: &str) -> (TopicGroup, QueueId) {
        (TopicGroup { topic: "t".into(), group: group.into() }, QueueId(0))
    }

    fn committed(offset: i64) -> ConsumerOffsets {
        let mut offsets = ConsumerOffsets::default();
        offsets.commit(Millis(0), "t", "g", QueueId(0), QueueOffset(offset));
        offsets
    }

    #[test]
    fn a_group_is_sent_back_until_it_has_pulled_from_its_saved_offset() {
        let offsets = committed(10);
        let mut promoted = PromotedOffsets::new(&offsets);
        assert_eq!(promoted.correction(&offsets, &key("g"), QueueOffset(15)), Some(QueueOffset(10)));
        let pulls = [15, 15, 10, 15].map(|from| promoted.on_pull(&offsets, &key("g"), QueueOffset(from)));
        assert_eq!(pulls, [Some(QueueOffset(10)), Some(QueueOffset(10)), None, None]);
    }

    #[test]
    fn a_restart_rewinds_only_the_groups_that_have_not_moved_on() {
        let promoted = PromotedOffsets::new(&committed(10));
        let corrections = [7, 10, 11].map(|saved| promoted.correction(&committed(saved), &key("g"), QueueOffset(15)));
        assert_eq!(corrections, [Some(QueueOffset(7)), Some(QueueOffset(10)), None]);
        assert_eq!(promoted.correction(&committed(10), &key("new"), QueueOffset(15)), None);
    }
}
