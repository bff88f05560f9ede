//! Determines each queue's next offset when a follower (slave) becomes leader (master). Records that are already
//! dispatched have consume queue entries, so the queues' max offsets account for them. The rest of the commit log is
//! scanned.

use std::collections::{BTreeMap, HashMap};
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;

use super::dispatcher;
use crate::protocol::ids::{PhysicalOffset, QueueOffset};
use crate::protocol::topic_name::TOPIC_TOMBSTONES;
use crate::store::commit_log::iter::walk;
use crate::store::commit_log::segments::CommitLog;
use crate::store::consume_queue::queue::{Queue, is_valid_offset};
use crate::store::consume_queue::table::QueueTable;
use crate::store::consume_queue::tombstones;
use crate::store::error::Error;
use crate::store::floors::Floors;
use crate::store::options::Options;
use crate::store::record::corruption;

/// The next offset of each queue, given the records up to `end`.
pub(crate) struct NextOffsets {
    /// End of the log at the time of the scan.
    pub(crate) end: PhysicalOffset,
    /// For each queue: the queue, its next offset, and the commit log position of the last record that affected it.
    /// That record is a message or the tombstone of the queue's topic.
    queues: Vec<(Arc<Queue>, QueueOffset, PhysicalOffset)>,
    /// The records found by the scan that change the metadata of a DLedger group (such as topics and subscription
    /// groups), each with its position.
    pub(crate) metadata_changes: Vec<(PhysicalOffset, Bytes)>,
}

impl NextOffsets {
    /// Creates the result for a log in which all records up to `end` are dispatched.
    pub(crate) fn all_dispatched(end: PhysicalOffset) -> NextOffsets {
        NextOffsets { end, queues: Vec::new(), metadata_changes: Vec::new() }
    }

    /// Sets the queue offset that each queue gives to its next message. While the scan ran, dispatch continued up to
    /// the log position `dispatched_end` and may have removed the queues of deleted topics. If a removed queue still
    /// has undispatched records, the offset goes to the new queue that replaces it.
    pub(crate) fn apply(&self, queues: &QueueTable, dispatched_end: PhysicalOffset) {
        queues.all().iter().for_each(|queue| queue.reset_next_offset_to_max());
        for (queue, next_offset, last_position) in &self.queues {
            if queue.is_deleted() && *last_position >= dispatched_end {
                queues.get_or_create_replacement(queue).preset_next_offset(*next_offset);
            } else {
                queue.preset_next_offset(*next_offset);
            }
        }
    }
}

/// Scans the records from `from`, the first undispatched one, to `to`. `deleted_topics` maps each deleted topic to the
/// log's end at its deletion. Earlier records of that topic are skipped.
pub(in crate::store) fn scan_next_offsets(
    options: &Options,
    log: &CommitLog,
    queues: &QueueTable,
    floors: &Floors,
    from: PhysicalOffset,
    to: PhysicalOffset,
    deleted_topics: &HashMap<String, PhysicalOffset>,
) -> Result<NextOffsets, Error> {
    // The key is the queue's serial, a number that is unique to the queue within the store.
    let mut scanned: BTreeMap<u64, (Arc<Queue>, QueueOffset, PhysicalOffset)> = BTreeMap::new();
    let mut metadata_changes = Vec::new();
    walk(log, from, to, |record| {
        if dispatcher::is_metadata_change(options, record) && !corruption::is_lost_message_placeholder(record) {
            metadata_changes.push((record.physical_offset, Bytes::copy_from_slice(record.bytes)));
        }
        // The new master serves reads before it has dispatched these records, and their floors may be acknowledged.
        floors.on_record(record);
        if record.topic == TOPIC_TOMBSTONES
            && let Some(topic) = tombstones::deleted_topic(record)
        {
            // The topic was deleted, so the offsets of its queues restart at 0. Include the queues seen earlier in this
            // scan, because dispatch runs concurrently and may already have removed them from `queues`.
            let scanned_queues = scanned.values().map(|(queue, ..)| queue).filter(|queue| *queue.topic == *topic);
            let deleted_queues: Vec<_> = scanned_queues.cloned().chain(queues.queues_for_topic(topic)).collect();
            for queue in deleted_queues {
                scanned.insert(queue.serial, (queue, QueueOffset(0), record.physical_offset));
            }
        }
        let is_deleted =
            |topic: &str| deleted_topics.get(topic).is_some_and(|deleted_at| record.physical_offset < *deleted_at);
        if !is_deleted(record.topic)
            && is_valid_offset(record.queue_offset)
            && let Some(queue) = dispatcher::get_or_create_queue(queues, record)
        {
            scanned.insert(queue.serial, (queue, record.queue_offset + 1, record.physical_offset));
        }
        for (queue, offset) in dispatcher::get_or_create_lmqs(queues, record, is_deleted) {
            scanned.insert(queue.serial, (queue, offset + 1, record.physical_offset));
        }
        ControlFlow::Continue(())
    })?;
    Ok(NextOffsets { end: to, queues: scanned.into_values().collect(), metadata_changes })
}
