//! A slave that has acted for its master could not write. It hands the records to the master that is back, which writes them as its own.
//!
//! Without them the master goes on at the committed offsets, which is before every message in flight: nothing is lost, but what was
//! acknowledged behind such a one comes again.

use bytes::{Bytes, BytesMut};

use super::revive_log_reader::OWN_QUEUE;
use super::service::Tenure;
use super::{Context, Pops};
use crate::broker::engine::context::Turn;
use crate::broker::offsets::ConsumerOffsets;
use crate::broker::pop::inflight::records::Record;
use crate::broker::pop::inflight::{Checkpoint, GroupQueue, Stamp};
use crate::protocol::ids::{Millis, QueueOffset};
use crate::protocol::record::{self, BodyCrc};

/// Bytes of the records that a slave hands over; it is all of them or none.
const HANDED_BYTES_MAX: usize = 8 << 20;

/// Acks that it keeps for that, of messages that its master had given out.
const ACKS_MAX: usize = 10_000;

/// A record of a slave.
#[derive(Debug)]
pub(super) struct Handed {
    record: Record,
    /// Of a checkpoint: its group's committed offset at that slave, once the slave has said it.
    committed: Option<QueueOffset>,
}

impl Pops {
    /// The records of a slave that acts; empty when there are none, or too many.
    #[must_use]
    pub fn hand_over(&mut self, turn: &Turn) -> Bytes {
        let Some(tenure) = self.tenure.as_mut().filter(|tenure| !tenure.writes && tenure.is_loaded) else {
            return Bytes::new();
        };
        let records = tenure.unwritable(turn);
        tenure.is_handed_over = records.is_some();
        records.unwrap_or_default()
    }

    /// What the slave at `address` has handed over is kept until this master has read its own log.
    ///
    /// # Errors
    /// When it is no run of records.
    pub fn take_over(&mut self, address: &str, records: &[u8], turn: &Turn) -> Result<(), String> {
        let read = record::records(records, BodyCrc::Check).map(|stored| {
            let stored = stored.map_err(|error| error.to_string())?;
            let record = Record::read(&stored, &turn.identity.name, turn.time).map_err(|error| error.to_string())?;
            Ok(Handed { record, committed: None })
        });
        self.handed.insert(address.to_owned(), read.collect::<Result<_, String>>()?);
        Ok(())
    }

    /// The offsets of that slave, which it tells afterwards.
    pub fn note_offsets(&mut self, address: &str, offsets: &ConsumerOffsets) {
        for Handed { record, committed } in self.handed.get_mut(address).into_iter().flatten() {
            if let Record::Checkpoint { checkpoint, .. } = record {
                *committed = offsets.committed(&checkpoint.stamp.queue.pair, checkpoint.stamp.queue.id);
            }
        }
    }
}

impl Tenure {
    /// A message is acknowledged at a slave. Its master has to hear of it if the log says that it is in flight.
    pub fn note_ack(&mut self, queue: &GroupQueue, offset: QueueOffset) {
        if !self.writes
            && self.acks_for_master.len() < ACKS_MAX
            && let Some((_, checkpoint, lease)) = self.leases.find(queue, offset)
            && lease.anchor.is_some()
        {
            self.acks_for_master.push((checkpoint.stamp.clone(), offset));
        }
    }

    fn unwritable(&self, turn: &Turn) -> Option<Bytes> {
        let writer = self.writer(turn);
        let acks = self.acks_for_master.iter().map(|(stamp, offset)| writer.ack(stamp, &[*offset]));
        let checkpoints =
            self.leases.checkpoints().values().filter(|checkpoint| checkpoint.pins).filter_map(|checkpoint| {
                Some(writer.checkpoint(checkpoint, self.leases.cursor(&checkpoint.stamp.queue)?.next))
            });
        let mut bytes = BytesMut::new();
        for message in acks.chain(checkpoints) {
            record::encode(&message.as_record(), &mut bytes).ok().filter(|_| bytes.len() <= HANDED_BYTES_MAX)?;
        }
        Some(bytes.freeze())
    }

    /// Does what the slave would have written.
    pub fn inherit(&mut self, Handed { record, committed }: Handed, cx: &mut Context<'_>) {
        match record {
            Record::Checkpoint { checkpoint, next: Some(next) } => {
                // A group that stands further back here was reset or deleted, and the slave has not heard of it.
                let GroupQueue { pair, id } = &checkpoint.stamp.queue;
                if committed.is_some() && cx.offsets.committed(pair, *id) >= committed {
                    self.inherit_checkpoint(*checkpoint, next, cx);
                }
            }
            Record::Ack { queue, pop_time, offsets } => {
                for offset in offsets {
                    if self.pop_time_of(&queue, offset).is_some_and(|known| known <= pop_time) {
                        self.finish(&queue, offset, cx);
                    }
                }
            }
            Record::Checkpoint { .. } | Record::Revival(_) | Record::Reset(_) => {}
        }
    }

    fn inherit_checkpoint(&mut self, mut checkpoint: Checkpoint, next: QueueOffset, cx: &mut Context<'_>) {
        let Stamp { queue, pop_time, .. } = checkpoint.stamp.clone();
        // The slave had messages that this log has not.
        if next > cx.turn.view.queue_range(&queue.pair.topic, queue.id).max {
            return;
        }
        self.adopt_cursor(&queue, cx);
        let cursor = self.leases.cursor_mut(&queue);
        cursor.next = cursor.next.max(next);
        checkpoint.leases.retain(|lease| self.pop_time_of(&queue, lease.offset) < Some(pop_time));
        if !checkpoint.leases.is_empty() {
            checkpoint.stamp.revive_queue = OWN_QUEUE;
            self.lease(Checkpoint { acks_until: None, ..checkpoint });
        }
        // No offset is committed before the next round: a further checkpoint may have earlier messages.
        self.commits.copied(self.leases.cursor_mut(&queue), cx.turn.view.log_range().0);
        self.moved(&queue, cx);
    }

    fn pop_time_of(&self, queue: &GroupQueue, offset: QueueOffset) -> Option<Millis> {
        self.leases.find(queue, offset).map(|(_, known, _)| known.stamp.pop_time)
    }
}
