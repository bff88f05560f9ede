//! The retention pin of a replica that does not serve POP consumers.
//!
//! Such a replica has no lease table, but may become master. It must therefore keep the file of each message in flight
//! until it has replicated the message's ack or its master's copy. Before retention deletes files, the replica replays
//! the revive topic as a new master would, and finds the oldest message that is still in flight.

use std::collections::BTreeMap;
use std::sync::Arc;

use mqcontainer_protocol::ids::{Millis, Now, PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::topic_name;
use mqcontainer_store::{PinSearch, ReadError, ReadMode, View};

use super::inflight::records::ReviveRecord;
use super::inflight::{GroupQueue, RevivePosition};
use super::revive_log_reader::{ReviveLogReader, read_batch};
use crate::basics::context::BrokerContext;
use crate::tables::offsets::ConsumerOffsets;

/// Returns a search for the oldest message in flight, or `None` if the revive topic shows that there is none.
pub(crate) fn search(context: &BrokerContext, offsets: &ConsumerOffsets) -> Option<PinSearch> {
    let reader = ReviveLogReader::new(context);
    let starts = reader.unfinished_queues(&context.view, offsets);
    if starts.is_empty() {
        return None;
    }
    let replay = Replay {
        view: context.view.clone(),
        topic: Arc::clone(reader.topic()),
        starts,
        broker_name: context.identity.name.clone(),
        now: context.time,
    };
    let label = context.label.clone();
    Some(Box::new(move || {
        replay.needed_log_start().unwrap_or_else(|error| {
            tracing::warn!(broker = %label, %error, "cannot find the oldest POP message in flight; retention keeps all files for now");
            PhysicalOffset(0)
        })
    }))
}

struct Replay {
    view: View,
    /// The revive topic.
    topic: Arc<str>,
    starts: Vec<RevivePosition>,
    broker_name: String,
    now: Now,
}

impl Replay {
    /// Returns a commit log offset before which no message is in flight. Blocks on disk I/O.
    fn needed_log_start(&self) -> Result<PhysicalOffset, ReadError> {
        let view = &self.view;
        let dispatched = view.dispatched();
        let mut in_flight = InFlight::default();
        for (queue, start) in self.starts.iter().copied() {
            let end = view.queue_range(&self.topic, queue).max;
            let mut next = start;
            while next < end {
                let batch =
                    read_batch(view, &self.topic, (queue, next), &self.broker_name, self.now, ReadMode::Blocking)?;
                batch.records.into_iter().for_each(|(record, _)| in_flight.apply(record));
                next = batch.next.max(next + 1);
            }
        }
        Ok(in_flight.oldest_position(view)?.unwrap_or(dispatched))
    }
}

/// The latest delivery of each unacknowledged message.
#[derive(Default)]
struct InFlight(BTreeMap<GroupQueue, BTreeMap<QueueOffset, Delivery>>);

struct Delivery {
    pop_time: Millis,
    retention_copy_offset: Option<QueueOffset>,
}

impl InFlight {
    /// Applies a record by the rules of `PopService::apply`.
    fn apply(&mut self, record: ReviveRecord) {
        match record {
            ReviveRecord::Checkpoint { checkpoint, next } => {
                let pop_time = checkpoint.key.pop_time;
                let deliveries = self.0.entry(checkpoint.key.queue.clone()).or_default();
                for lease in &checkpoint.leases {
                    let known = deliveries.get(&lease.offset).map(|delivery| delivery.pop_time);
                    if known < Some(pop_time) || known == Some(pop_time) && next.is_some() {
                        let retention_copy_offset = lease.retention_copy_offset;
                        deliveries.insert(lease.offset, Delivery { pop_time, retention_copy_offset });
                    }
                }
            }
            ReviveRecord::Ack { queue, pop_time, offsets } => {
                let Some(deliveries) = self.0.get_mut(&queue) else { return };
                for offset in offsets {
                    if deliveries.get(&offset).is_some_and(|delivery| delivery.pop_time == pop_time) {
                        deliveries.remove(&offset);
                    }
                }
            }
            ReviveRecord::ReviveMarker(ack) => self.apply(*ack),
            ReviveRecord::Reset(_) => {}
        }
    }

    /// Returns the lowest commit log offset of a message in flight, or of its copy if it has one.
    fn oldest_position(&self, view: &View) -> Result<Option<PhysicalOffset>, ReadError> {
        let mut positions = Vec::new();
        let mut copies = Vec::new();
        for (queue, deliveries) in &self.0 {
            let originals = deliveries.iter().filter(|(_, delivery)| delivery.retention_copy_offset.is_none());
            let offsets = originals.map(|(offset, _)| *offset);
            positions.extend(first_position_in_log(view, &queue.topic_group.topic, queue.id, offsets)?);
            copies.extend(deliveries.values().filter_map(|delivery| delivery.retention_copy_offset));
        }
        copies.sort_unstable();
        positions.extend(first_position_in_log(view, topic_name::POP_KEPT, QueueId(0), copies.into_iter())?);
        Ok(positions.into_iter().min())
    }
}

/// Returns the commit log offset of the first message at the ascending `offsets` that is still in the log. A message
/// that has expired, was purged or is only in the archive pins nothing.
fn first_position_in_log(
    view: &View,
    topic: &str,
    queue: QueueId,
    offsets: impl Iterator<Item = QueueOffset>,
) -> Result<Option<PhysicalOffset>, ReadError> {
    for offset in offsets.filter(|offset| !view.is_archived(topic, queue, *offset)) {
        if let Some(entry) = view.queue_entry(topic, queue, offset, ReadMode::Blocking)?
            && entry.physical_offset >= view.log_range().0
        {
            return Ok(Some(entry.physical_offset));
        }
    }
    Ok(None)
}
