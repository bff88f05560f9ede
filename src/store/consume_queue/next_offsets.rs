//! The next number of each queue when a follower becomes leader: the queues know it, except for records that are not
//! dispatched yet, which are looked through.

use std::collections::{BTreeMap, HashMap};
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;

use super::lite;
use super::queue::Queue;
use super::tombstones;
use crate::protocol::ids::{PhysicalOffset, QueueOffset};
use crate::protocol::topic_name::TOPIC_TOMBSTONES;
use crate::store::commit_log::iter::walk;
use crate::store::dispatch::dispatcher;
use crate::store::error::Error;
use crate::store::recovery::corruption;
use crate::store::shared::Shared;

/// The numbers that follow the records up to a position.
pub(crate) struct NextOffsets {
    /// The log ended here.
    pub(crate) end: PhysicalOffset,
    /// Each queue with its next number and the position of its last record or tombstone.
    queues: Vec<(Arc<Queue>, QueueOffset, PhysicalOffset)>,
    /// Changes of the tables of the group among the records: where each starts, and the record.
    pub(crate) metadata_changes: Vec<(PhysicalOffset, Bytes)>,
}

impl NextOffsets {
    /// All records up to `end` are in their queues.
    pub(crate) fn all_dispatched(end: PhysicalOffset) -> NextOffsets {
        NextOffsets { end, queues: Vec::new(), metadata_changes: Vec::new() }
    }

    /// All queues assign from here on. Dispatch went on during the count, up to `dispatched`, and may have removed queues.
    pub(crate) fn apply(&self, shared: &Shared, dispatched: PhysicalOffset) {
        shared.queues.all().iter().for_each(|queue| queue.assign_from_end());
        for (queue, next, last) in &self.queues {
            if queue.is_deleted() && *last >= dispatched {
                shared.queues.successor(queue).assign_from(*next);
            } else {
                queue.assign_from(*next);
            }
        }
    }
}

/// Looks through the records from `from`, the first that is not dispatched, to the end of the log. Records of `deleted`
/// topics before their positions have no queue.
pub(crate) fn scan_next_offsets(
    shared: &Shared,
    from: PhysicalOffset,
    to: PhysicalOffset,
    deleted: &HashMap<String, PhysicalOffset>,
) -> Result<NextOffsets, Error> {
    let mut queues: BTreeMap<u64, (Arc<Queue>, QueueOffset, PhysicalOffset)> = BTreeMap::new();
    let mut metadata_changes = Vec::new();
    walk(shared, from, to, |record| {
        if dispatcher::is_metadata_change(shared, record) && !corruption::is_lost(record) {
            metadata_changes.push((record.physical_offset, Bytes::copy_from_slice(record.bytes)));
        }
        if record.topic == TOPIC_TOMBSTONES
            && let Some(topic) = tombstones::deleted_topic(record)
        {
            // The topic counts from 0 again. Dispatch may already have removed queues that were counted here.
            let counted = queues.values().map(|(queue, ..)| queue).filter(|queue| *queue.topic == *topic);
            let restarted: Vec<_> = counted.cloned().chain(shared.queues.of_topic(topic)).collect();
            for queue in restarted {
                queues.insert(queue.serial, (queue, QueueOffset(0), record.physical_offset));
            }
        }
        if deleted.get(record.topic).is_some_and(|written| record.physical_offset < *written) {
            return ControlFlow::Continue(());
        }
        if let Some(queue) = dispatcher::queue_of(shared, record) {
            queues.insert(queue.serial, (queue, record.queue_offset + 1, record.physical_offset));
            if let Some((name, offset)) = lite::record_queue_and_offset(record) {
                let queue = lite::queue(shared, name);
                queues.insert(queue.serial, (queue, offset + 1, record.physical_offset));
            }
        }
        ControlFlow::Continue(())
    })?;
    Ok(NextOffsets { end: to, queues: queues.into_values().collect(), metadata_changes })
}
