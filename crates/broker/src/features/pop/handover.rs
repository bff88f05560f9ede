//! Handover of POP state from an acting master. A slave that acts as master cannot write to the commit log, so it sends
//! its checkpoints and acks to the returning master, which writes them as its own.
//!
//! Without the handover, the master resumes at the committed offsets, which precede every in-flight message. Nothing is
//! lost, but acknowledged messages that follow an in-flight one are redelivered.
//!
//! A *lease* is the record of one in-flight message, and a *cursor* holds a group's next offset to pop in one queue.
//! The handover includes the checkpoints whose `pins_offset` flag is set, which means that the committed offset must
//! not pass their messages. The flag is set on the checkpoints of ordered messages, and on all checkpoints that the
//! slave could not write to the commit log.

use bytes::{Bytes, BytesMut};
use mqcontainer_protocol::ids::{Millis, QueueOffset};
use mqcontainer_protocol::record::{self, BodyCrc};

use super::inflight::records::ReviveRecord;
use super::inflight::{Checkpoint, CheckpointKey, GroupQueue};
use super::revive_log_reader::DEFAULT_REVIVE_QUEUE;
use super::service::PopService;
use super::{Context, PopState};
use crate::basics::context::BrokerContext;
use crate::tables::offsets::ConsumerOffsets;

/// Maximum size of a handover. If the records exceed it, the slave hands over none of them.
const HANDOVER_BYTES_MAX: usize = 8 << 20;

/// Maximum number of acks that a slave keeps for the handover. They refer to messages that the master delivered before
/// it went down.
const HANDOVER_ACKS_MAX: usize = 10_000;

/// A checkpoint or ack that a slave has handed over.
#[derive(Debug)]
pub(crate) struct HandoverRecord {
    record: ReviveRecord,
    /// For a checkpoint, its group's committed offset at the slave, once the slave has reported it.
    committed_at_slave: Option<QueueOffset>,
}

impl PopState {
    /// On an acting master, returns the encoded checkpoints and acks to hand over, and marks them as handed over. The
    /// result is empty if there are none. It is also empty, and nothing is marked, if they exceed the size limit.
    #[must_use]
    pub(crate) fn hand_over(&mut self, context: &BrokerContext) -> Bytes {
        let Some(service) = self.service.as_mut().filter(|service| !service.can_write && service.is_replay_complete)
        else {
            return Bytes::new();
        };
        let records = service.encode_handover(context);
        service.is_handed_over = records.is_some();
        records.unwrap_or_default()
    }

    /// Keeps the records from the slave at `address` until this master has replayed its own revive topic.
    ///
    /// # Errors
    /// If `records` is not a sequence of valid revive records.
    pub(crate) fn receive_handover(
        &mut self,
        address: &str,
        records: &[u8],
        context: &BrokerContext,
    ) -> Result<(), String> {
        let parsed_records = record::records(records, BodyCrc::Check).map(|stored| {
            let stored = stored.map_err(|error| error.to_string())?;
            let record =
                ReviveRecord::read(&stored, &context.identity.name, context.time).map_err(|error| error.to_string())?;
            Ok(HandoverRecord { record, committed_at_slave: None })
        });
        self.handovers.insert(address.to_owned(), parsed_records.collect::<Result<_, String>>()?);
        Ok(())
    }

    /// Notes, for each checkpoint received from the slave at `address`, the group's committed offset at that slave. The
    /// slave reports its `offsets` after the handover.
    pub(crate) fn record_slave_offsets(&mut self, address: &str, offsets: &ConsumerOffsets) {
        for HandoverRecord { record, committed_at_slave } in self.handovers.get_mut(address).into_iter().flatten() {
            if let ReviveRecord::Checkpoint { checkpoint, .. } = record {
                *committed_at_slave = offsets.committed(&checkpoint.key.queue.topic_group, checkpoint.key.queue.id);
            }
        }
    }
}

impl PopService {
    /// On an acting master, remembers an ack for the handover if the message was popped from the real master. Only such
    /// a message has a lease with a `revive_position`, because only the real master can write a checkpoint to the
    /// revive topic.
    pub(crate) fn record_ack_for_master(&mut self, queue: &GroupQueue, offset: QueueOffset) {
        if !self.can_write
            && self.acks_for_master.len() < HANDOVER_ACKS_MAX
            && let Some((_, checkpoint, lease)) = self.leases.find(queue, offset)
            && lease.revive_position.is_some()
        {
            self.acks_for_master.push((checkpoint.key.clone(), offset));
        }
    }

    /// Encodes the acks and checkpoints as commit log records. Returns `None` if a record cannot be encoded or if the
    /// records exceed `HANDOVER_BYTES_MAX`.
    fn encode_handover(&self, context: &BrokerContext) -> Option<Bytes> {
        let builder = self.record_builder(context);
        let acks = self.acks_for_master.iter().map(|(key, offset)| builder.ack(key, &[*offset]));
        let checkpoints =
            self.leases.checkpoints().values().filter(|checkpoint| checkpoint.pins_offset).filter_map(|checkpoint| {
                Some(builder.checkpoint(checkpoint, self.leases.cursor(&checkpoint.key.queue)?.next))
            });
        let mut bytes = BytesMut::new();
        for message in acks.chain(checkpoints) {
            record::encode(&message.as_record(), &mut bytes).ok().filter(|_| bytes.len() <= HANDOVER_BYTES_MAX)?;
        }
        Some(bytes.freeze())
    }

    /// On the returning master, applies a record that the slave has handed over.
    pub(crate) fn apply_handover_record(
        &mut self,
        HandoverRecord { record, committed_at_slave }: HandoverRecord,
        cx: &mut Context<'_>,
    ) {
        match record {
            ReviveRecord::Checkpoint { checkpoint, next: Some(next) } => {
                // If the group's offset is lower here than at the slave, the group was reset or deleted without the
                // slave's knowledge, and the checkpoint is ignored.
                let GroupQueue { topic_group, id } = &checkpoint.key.queue;
                if committed_at_slave.is_some() && cx.offsets.committed(topic_group, *id) >= committed_at_slave {
                    self.apply_handover_checkpoint(*checkpoint, next, cx);
                }
            }
            ReviveRecord::Ack { queue, pop_time, offsets } => {
                // An ack does not apply to a message that was popped again after `pop_time`.
                for offset in offsets {
                    if self.pop_time_of(&queue, offset).is_some_and(|current_pop_time| current_pop_time <= pop_time) {
                        self.finish_message(&queue, offset, cx);
                    }
                }
            }
            ReviveRecord::Checkpoint { .. } | ReviveRecord::ReviveMarker(_) | ReviveRecord::Reset(_) => {}
        }
    }

    /// Adds a slave's checkpoint to this master's state. `next` is the slave's next offset to pop in the checkpoint's
    /// queue.
    fn apply_handover_checkpoint(&mut self, mut checkpoint: Checkpoint, next: QueueOffset, cx: &mut Context<'_>) {
        let CheckpointKey { queue, pop_time, .. } = checkpoint.key.clone();
        // Ignore the checkpoint if the slave has popped messages that this master does not have.
        if next > cx.broker.view.queue_range(&queue.topic_group.topic, queue.id).max {
            return;
        }
        self.init_cursor_from_committed(&queue, cx);
        let cursor = self.leases.cursor_mut(&queue);
        cursor.next = cursor.next.max(next);
        // Skip the messages for which this master already has a lease from the same pop or a later one.
        checkpoint.leases.retain(|lease| self.pop_time_of(&queue, lease.offset) < Some(pop_time));
        if !checkpoint.leases.is_empty() {
            checkpoint.key.revive_queue = DEFAULT_REVIVE_QUEUE;
            self.add_checkpoint(Checkpoint { acks_due_by: None, ..checkpoint });
        }
        // Delay the offset commit until the next periodic commit round (`inflight/offset_commit.rs`). Later checkpoints
        // of this handover may hold in-flight messages at lower offsets, and the committed offset must not pass those.
        let (log_start, _) = cx.broker.view.log_range();
        self.offset_commits.retain_until_next_commit_round(self.leases.cursor_mut(&queue), log_start);
        self.on_cursor_moved(&queue, cx);
    }

    /// Returns when the message at `offset` was last popped, or `None` if it is not in flight.
    fn pop_time_of(&self, queue: &GroupQueue, offset: QueueOffset) -> Option<Millis> {
        self.leases.find(queue, offset).map(|(_, checkpoint, _)| checkpoint.key.pop_time)
    }
}
