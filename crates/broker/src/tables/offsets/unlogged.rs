//! The consumer offsets that a DLedger leader still has to write to the commit log. An entry identifies one such offset
//! by its topic, consumer group and queue.

use std::collections::BTreeSet;

use mqcontainer_protocol::ids::QueueId;

use super::TopicGroup;
use super::pair_table::OffsetsByTopicGroup;

/// A sorted set of entries. It initially contains every entry of a consumer offset table. To avoid copying them all at
/// once, it keeps a snapshot of the table and takes entries from that on demand.
#[derive(Debug, PartialEq)]
pub(super) struct UnloggedEntries {
    entries: BTreeSet<(TopicGroup, QueueId)>,
    /// The part of the initial table that has not been moved to `entries` yet.
    remaining_snapshot: OffsetsByTopicGroup,
}

impl UnloggedEntries {
    pub(super) fn all_of(table: &OffsetsByTopicGroup) -> UnloggedEntries {
        UnloggedEntries { entries: BTreeSet::new(), remaining_snapshot: table.clone() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.remaining_snapshot.iter().all(|(_, queues)| queues.is_empty())
    }

    pub(super) fn extend(&mut self, entries: impl IntoIterator<Item = (TopicGroup, QueueId)>) {
        self.entries.extend(entries);
    }

    /// Removes and returns the smallest entry.
    pub(super) fn pop_first(&mut self) -> Option<(TopicGroup, QueueId)> {
        // Move topic-group pairs from the snapshot to `entries` until the smallest entry is certainly in `entries`.
        loop {
            let next = self.remaining_snapshot.iter().next();
            let next = next.filter(|(pair, _)| self.entries.first().is_none_or(|(first, _)| *pair <= first));
            let Some((pair, queues)) = next else { return self.entries.pop_first() };
            let pair = pair.clone();
            self.entries.extend(queues.keys().map(|queue| (pair.clone(), *queue)));
            self.remaining_snapshot.remove(&pair);
        }
    }
}
