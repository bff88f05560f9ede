//! Writer of the revive topic. The `ReviveWriteBuffer` collects the changes to *leases* (one per in-flight message)
//! during a *turn* (one batch of events in the broker's actor), and appends them to the commit log as checkpoint and
//! ack records. Responses that depend on those changes wait for the append.
//!
//! A Java broker may later use this store, and expects checkpoints and acks to reach the revive topic as timer
//! messages. A checkpoint with a long invisible time, and its acks, are therefore also written as timer messages.
//!
//! The three commit log writes of a popped message (the message, its checkpoint and its ack) cannot be combined. A
//! response waits for each, and the checkpoint follows the dispatch of the message.

use std::collections::{BTreeMap, VecDeque};

use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::{PhysicalOffset, QueueOffset};
use mqcontainer_protocol::pop::BATCH_MAX;
use mqcontainer_store::{Append, NewMessage};
use smallvec::SmallVec;

use super::inflight::records::{self, RecordBuilder};
use super::inflight::{Checkpoint, CheckpointId, CheckpointKey, GroupQueue, Lease};
use super::revive_log_reader::DEFAULT_REVIVE_QUEUE;
use super::service::PopService;
use super::timer_records::to_timer_message;
use super::{AppendPurpose, Context, PopAppendTag, PopEffect};
use crate::basics::context::BrokerContext;
use crate::basics::request::RequestId;

/// How many of the latest pending acks are searched when a new ack is to be merged with one for the same checkpoint.
const ACK_MERGE_WINDOW: usize = 32;

/// At startup, the broker should have to replay at most this many revive records, plus [`RECORDS_PER_CHECKPOINT`] for
/// each checkpoint in flight. A checkpoint whose record is more records than that behind the end of the revive topic
/// is therefore written again at the end.
pub(super) const REPLAY_RECORDS_BASE: i64 = 8_192;
const RECORDS_PER_CHECKPOINT: i64 = 4;

/// Maximum number of checkpoints that `rewrite_old_checkpoints` writes again in one call. The POP service calls it
/// periodically, before it commits consumer offsets.
const REWRITES_MAX: usize = 4_096;

/// An ack record that is still to be written. It lists the messages of one checkpoint whose leases have ended.
#[derive(Debug)]
struct PendingAck {
    key: CheckpointKey,
    offsets: SmallVec<QueueOffset, 4>,
    options: AckOptions,
}

/// What to do, besides writing the ack record, when a lease ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct AckOptions {
    /// Whether the ack is also written as a timer message, because the checkpoint or a copy of it may still be waiting
    /// in the timer wheel.
    pub needs_timer_ack: bool,
    /// Whether the end of the lease is counted in the ack metrics.
    pub counts_in_metrics: bool,
}

/// The revive records that the current turn has yet to append, and the responses that wait for revive records.
#[derive(Debug, Default)]
pub(crate) struct ReviveWriteBuffer {
    /// The queues whose offsets were reset.
    resets: Vec<GroupQueue>,
    /// The checkpoints to write, each with a flag that is true if it is written for the first time.
    checkpoints: BTreeMap<CheckpointId, bool>,
    /// The acks to write, for the leases that have ended.
    acks: Vec<PendingAck>,
    /// The responses produced in this turn.
    pub responses: Vec<(RequestId, Command)>,
    /// The commit log offset at which the last appended record ends.
    pub end: PhysicalOffset,
    /// For each batch of responses that waits for its records to become durable: the commit log offset at which the
    /// records end, and the total size of the response bodies.
    waiting_responses: VecDeque<(PhysicalOffset, usize)>,
    /// The sum of the sizes in `waiting_responses`. The POP service starts no further reads while this sum is at its
    /// limit.
    pub waiting_bytes: usize,
}

impl ReviveWriteBuffer {
    pub(crate) fn is_empty(&self) -> bool {
        self.resets.is_empty() && self.checkpoints.is_empty() && self.acks.is_empty()
    }

    pub(crate) fn enqueue_offset_reset(&mut self, queue: &GroupQueue) {
        self.resets.push(queue.clone());
    }

    /// Queues the ack record for a lease that has ended, merging it with a recent ack of the same checkpoint if
    /// possible.
    pub(crate) fn enqueue_ack(&mut self, key: CheckpointKey, offset: QueueOffset, options: AckOptions) {
        // In an ordered queue, merge only with the queue's latest ack. The acks then stay in order, so a truncated
        // commit log never has a later ack without the earlier ones.
        let is_candidate = |ack: &&mut PendingAck| match key.is_ordered {
            true => ack.key.queue == key.queue,
            false => ack.key == key && ack.options == options,
        };
        let candidate = self.acks.iter_mut().rev().take(ACK_MERGE_WINDOW).find(is_candidate);
        match candidate.filter(|ack| ack.key == key && ack.options == options && ack.offsets.len() < BATCH_MAX) {
            Some(ack) => ack.offsets.push(offset),
            None => self.acks.push(PendingAck { key, offsets: SmallVec::from([offset]), options }),
        }
    }

    /// Notes that a record ending at `end` was appended, and that `responses` wait for it to become durable.
    pub(crate) fn on_appended(&mut self, end: PhysicalOffset, responses: &[(RequestId, Command)]) {
        self.end = end;
        let bytes = responses.iter().map(|(_, response)| response.body.len()).sum();
        if bytes > 0 {
            self.waiting_responses.push_back((end, bytes));
            self.waiting_bytes += bytes;
        }
    }

    /// Subtracts from `waiting_bytes` the responses whose records end at or before the commit log offset `up_to`.
    pub(crate) fn on_responses_sent(&mut self, up_to: PhysicalOffset) {
        while let Some((_, bytes)) = self.waiting_responses.pop_front_if(|(end, _)| *end <= up_to) {
            self.waiting_bytes -= bytes;
        }
    }
}

impl PopService {
    /// Puts the checkpoint's messages in flight, ending any leases that they had before.
    pub(crate) fn add_checkpoint(&mut self, mut checkpoint: Checkpoint) {
        let was_passable = |lease: &Lease| {
            let previous = self.leases.find(&checkpoint.key.queue, lease.offset);
            previous.is_some_and(|(_, previous, _)| !previous.pins_offset || previous.may_be_passed)
        };
        checkpoint.may_be_passed |= checkpoint.key.is_ordered && checkpoint.leases.iter().any(was_passable);
        checkpoint.leases.iter().for_each(|lease| self.end_lease(&checkpoint.key.queue, lease.offset));
        match self.can_write {
            true => checkpoint.set_revive_position(self.revive_log.next_offset(DEFAULT_REVIVE_QUEUE)),
            // An acting master is a slave and writes no checkpoint record. So that the messages are still redelivered
            // after a crash, `pins_offset` keeps the committed consumer offset from advancing past them.
            false => checkpoint.pins_offset = true,
        }
        let id = self.leases.insert(checkpoint);
        let is_first_write = true;
        self.write_buffer.checkpoints.insert(id, is_first_write);
    }

    /// Ends the lease of a message, if it has one, and queues the ack record.
    pub(crate) fn end_lease(&mut self, queue: &GroupQueue, offset: QueueOffset) {
        if let Some(key) = self.leases.release(queue, offset) {
            // If the checkpoint was written before this POP service started, a timer may still deliver it to the revive
            // topic. Remember that the message is finished, so that the late checkpoint does not put it in flight
            // again.
            if key.pop_time < self.started_at && !key.is_ordered {
                self.timer_records.mark_finished(&key, offset);
            }
            let options =
                AckOptions { needs_timer_ack: records::has_long_invisible_time(&key), counts_in_metrics: true };
            self.write_buffer.enqueue_ack(key, offset, options);
            self.revive_log.needs_commit = true;
        }
    }

    /// Writes a checkpoint again, so that its older records are not needed.
    pub(crate) fn rewrite_checkpoint(&mut self, id: CheckpointId) {
        self.leases.update(id, |checkpoint| {
            checkpoint.set_revive_position(self.revive_log.next_offset(checkpoint.key.revive_queue))
        });
        let is_first_write = false;
        self.write_buffer.checkpoints.entry(id).or_insert(is_first_write);
    }

    /// Rewrites the checkpoints whose records are too far back in the revive topic, to keep the replay at startup short
    /// (see `REPLAY_RECORDS_BASE`).
    pub(crate) fn rewrite_old_checkpoints(&mut self) {
        let live_checkpoints = self.leases.checkpoints().len() as i64;
        let cutoff = self.revive_log.next_offset(DEFAULT_REVIVE_QUEUE)
            + -(REPLAY_RECORDS_BASE + RECORDS_PER_CHECKPOINT * live_checkpoints);
        for _ in 0..REWRITES_MAX {
            match self.leases.oldest_in_revive_queue(DEFAULT_REVIVE_QUEUE) {
                Some((offset, id)) if self.can_write && offset < cutoff => self.rewrite_checkpoint(id),
                _ => break,
            }
        }
    }

    /// Appends the write buffer's records to the commit log. If there are none, the responses stay in the write buffer
    /// for the caller to send.
    pub(crate) fn append_buffered_records(&mut self, cx: &mut Context<'_>) {
        if self.write_buffer.is_empty() {
            return;
        }
        let mut records = if self.can_write { self.build_records(cx) } else { Vec::new() }.into_iter();
        self.write_buffer.resets.clear();
        self.write_buffer.checkpoints.clear();
        self.write_buffer.acks.clear();
        while let Some(record) = records.next() {
            // The responses go with the last record, so that they wait for all of the records.
            let responses =
                if records.len() == 0 { std::mem::take(&mut self.write_buffer.responses) } else { Vec::new() };
            let queue = (record.topic == *self.revive_log.topic()).then_some(record.queue);
            cx.effects
                .push(self.append_effect(SmallVec::from([record]), AppendPurpose::ReviveRecord { queue, responses }));
        }
    }

    /// Builds the write buffer's records, checkpoints before acks. A change of invisible time writes a new checkpoint
    /// and an ack for the old one. In this order, the message stays in flight even if a crash loses the second record.
    fn build_records(&self, cx: &mut Context<'_>) -> Vec<NewMessage> {
        let builder = self.record_builder(cx.broker);
        let mut records: Vec<_> =
            self.write_buffer.resets.iter().map(|queue| builder.reset(DEFAULT_REVIVE_QUEUE, queue)).collect();
        for (checkpoint, is_new, resume_at) in self.unwritten_checkpoints().into_iter().rev() {
            records.push(builder.checkpoint(checkpoint, resume_at));
            // In an ordered queue, an ack is deferred while an earlier message is unacknowledged. A checkpoint that
            // only records such an ack is not a new delivery.
            if !checkpoint.is_ack_deferred {
                cx.stats.record_checkpoint(cx.broker.time.steady, &checkpoint.key.queue.topic_group);
            }
            if is_new && records::has_long_invisible_time(&checkpoint.key) {
                records.extend(to_timer_message(cx.broker, &checkpoint.key, builder.checkpoint_for_timer(checkpoint)));
            }
        }
        for PendingAck { key, offsets, options } in &self.write_buffer.acks {
            if options.needs_timer_ack {
                records.extend(to_timer_message(cx.broker, key, builder.ack_for_timer(key, offsets)));
            }
            records.push(builder.ack(key, offsets));
            // Leases that end because their topic or group was deleted do not count as acks. Their queue no longer has
            // a cursor (the group's POP position).
            if options.counts_in_metrics && self.leases.cursor(&key.queue).is_some() {
                cx.stats.record_acks(cx.broker.time.steady, &key.queue.topic_group, offsets.len() as u64);
            }
        }
        records
    }

    /// Returns the write buffer's checkpoints, newest first. Each comes with a flag that is true if it is written for
    /// the first time, and with its resume offset.
    ///
    /// The resume offset is the queue offset from which the group pops if a crash loses all records after that
    /// checkpoint. It must not lie beyond any message of the later, lost checkpoints, or that message would never be
    /// redelivered.
    fn unwritten_checkpoints(&self) -> Vec<(&Checkpoint, bool, QueueOffset)> {
        let existing =
            self.write_buffer.checkpoints.iter().filter_map(|(id, is_new)| Some((self.leases.get(*id)?, *is_new)));
        let mut resume_by_queue = BTreeMap::new();
        let with_resume_offset = existing.collect::<Vec<_>>().into_iter().rev().map(|(checkpoint, is_new)| {
            let queue = &checkpoint.key.queue;
            let cursor_next = self.leases.cursor(queue).map(|cursor| cursor.next).unwrap_or_default();
            let lowest = resume_by_queue.entry(queue).or_insert(cursor_next);
            let resume_at = *lowest;
            *lowest = checkpoint.leases.iter().filter(|_| is_new).map(|lease| lease.offset).fold(resume_at, Ord::min);
            (checkpoint, is_new, resume_at)
        });
        with_resume_offset.collect()
    }

    pub(crate) fn record_builder<'a>(&'a self, context: &'a BrokerContext) -> RecordBuilder<'a> {
        RecordBuilder {
            topic: self.revive_log.topic(),
            broker_name: &context.identity.name,
            host: context.store_host(),
            now: context.time.wall,
            has_timers: context.config.timers.enabled,
        }
    }

    pub(crate) fn append_effect(&self, messages: SmallVec<NewMessage, 1>, purpose: AppendPurpose) -> PopEffect {
        PopEffect::Append { messages: Append { messages }, tag: PopAppendTag { run_id: self.id, purpose } }
    }
}
