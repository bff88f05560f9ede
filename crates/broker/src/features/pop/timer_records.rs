//! POP checkpoints and acks that reach the revive topic as timer messages. Some come from a Java broker that used the
//! store before. The others are *twins* and their acks: if a checkpoint has a long invisible time, this broker writes a
//! second copy, the twin, as a timer message, in case a Java broker later uses the store.
//!
//! An ack's timer is due after that of its checkpoint, but when many timers share a slot, the timer wheel may deliver
//! later timers first. An ack that finds no checkpoint (an *early ack*) is therefore kept until all earlier timers have
//! fired and their records have been read from the revive topic.
//!
//! A *lease* is the record of one in-flight message, and the *lease table* holds all leases. A message is *finished*
//! once it is no longer in flight. The *write buffer* collects the records that are to be written to the revive topic.
//! A *run* of the POP service lasts until the next restart, failover or failed write.

use std::collections::BTreeMap;

use mqcontainer_protocol::ids::{Millis, QueueId, QueueOffset};
use mqcontainer_protocol::{timer, topic_name};
use mqcontainer_store::NewMessage;

use super::inflight::{Checkpoint, CheckpointKey, GroupQueue, RevivePosition};
use super::revive_log_reader::REVIVE_QUEUES_MAX;
use super::revive_log_writer::AckOptions;
use super::service::PopService;
use super::{BrokerProgress, Context};
use crate::basics::context::BrokerContext;
use crate::basics::internal_messages::schedule_as_timer;

/// Maximum number of acks that wait for their checkpoints. Further acks are dropped, and their messages may be
/// redelivered.
const EARLY_ACKS_MAX: usize = 262_144;

/// Maximum number of entries in `TimerCheckpointFilter::finished`. Further finished messages are not remembered.
const FINISHED_MESSAGES_MAX: usize = 100_000;

/// How long after the end of its invisible time a Java broker's checkpoint may still arrive from a timer.
const LATE_TIMER_MILLIS: i64 = 60_000;

/// Details of a revive record that a timer delivered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TimerOrigin {
    pub position: RevivePosition,
    pub stored_at: Millis,
    /// Whether a Java broker wrote the record. Only Java gives its records a `UNIQ_KEY`.
    pub is_from_java: bool,
}

/// The acks and finished messages that must be remembered until their checkpoints come out of the timer wheel.
#[derive(Debug, Default)]
pub(crate) struct TimerCheckpointFilter {
    /// Acks that arrived before their checkpoints, keyed by queue, pop time and offset.
    early_acks: BTreeMap<(GroupQueue, Millis, QueueOffset), TimerOrigin>,
    /// Whether an ack was dropped at the limit since `early_acks` was last empty. Only the first dropped ack is
    /// logged.
    has_overflowed: bool,
    /// Messages that were popped before this run of the service and are no longer in flight. The value is the pop time
    /// of the message's latest finished checkpoint.
    finished: BTreeMap<(GroupQueue, QueueOffset), Millis>,
}

impl TimerCheckpointFilter {
    pub(crate) fn has_early_acks(&self) -> bool {
        !self.early_acks.is_empty()
    }

    /// Remembers that a message that was popped before this run of the service is no longer in flight, so that it is
    /// not put in flight again when a client presents its old receipt handle or its checkpoint's twin arrives.
    pub(crate) fn mark_finished(&mut self, key: &CheckpointKey, offset: QueueOffset) {
        if self.finished.len() < FINISHED_MESSAGES_MAX {
            let latest = self.finished.entry((key.queue.clone(), offset)).or_insert(key.pop_time);
            *latest = key.pop_time.max(*latest);
        }
    }

    fn is_finished(&self, key: &CheckpointKey, offset: QueueOffset) -> bool {
        self.finished.get(&(key.queue.clone(), offset)).is_some_and(|latest| key.pop_time <= *latest)
    }

    /// Lowers the positions from which a restart replays the revive topic, so that it finds the early acks again.
    /// `replay_starts` has one (queue id, queue offset) pair for each queue of that topic.
    pub(crate) fn lower_replay_starts(&self, replay_starts: &mut [RevivePosition]) {
        for TimerOrigin { position, .. } in self.early_acks.values() {
            if let Some(replay_start) = replay_starts.iter_mut().find(|replay_start| replay_start.0 == position.0) {
                *replay_start = (*replay_start).min(*position);
            }
        }
    }
}

impl PopService {
    /// Keeps an early ack: one that a timer delivered before its checkpoint is known. `ack_id` is the queue, pop time
    /// and offset of the acknowledged message.
    pub(crate) fn keep_early_ack(
        &mut self,
        ack_id: (GroupQueue, Millis, QueueOffset),
        timer_origin: TimerOrigin,
        context: &BrokerContext,
    ) {
        if self.timer_records.early_acks.len() < EARLY_ACKS_MAX {
            self.timer_records.early_acks.entry(ack_id).or_insert(timer_origin);
        } else if !std::mem::replace(&mut self.timer_records.has_overflowed, true) {
            tracing::warn!(broker = %context.label, limit = EARLY_ACKS_MAX,
                "timers are far behind and too many acks wait for them; acknowledged messages may be delivered again");
        }
    }

    /// Filters a checkpoint that a timer delivered: removes the leases of messages that are known to be finished, or
    /// all leases if the checkpoint is a redundant twin.
    pub(crate) fn remove_finished_leases(&mut self, checkpoint: &mut Checkpoint, timer_origin: TimerOrigin) {
        let key = &checkpoint.key;
        // A twin that this run of the service wrote is redundant, because the lease table already has all leases of
        // this run.
        let is_own_twin =
            !timer_origin.is_from_java && self.can_write && self.is_replay_complete && key.pop_time > self.started_at;
        checkpoint.leases.retain(|lease| {
            let is_acked = self.timer_records.early_acks.contains_key(&(key.queue.clone(), key.pop_time, lease.offset));
            if is_acked {
                // Write the ack again. After a restart, the replay of the revive topic may start between the early ack
                // and this checkpoint, and would then miss the ack.
                self.write_buffer.enqueue_ack(key.clone(), lease.offset, AckOptions::default());
            }
            !is_acked && !is_own_twin && !self.timer_records.is_finished(key, lease.offset)
        });
    }

    /// Drops the early acks whose checkpoints can no longer arrive, because all earlier timers have fired and their
    /// records have been read from the revive topic.
    pub(crate) fn prune_early_acks(&mut self, progress: BrokerProgress) {
        let Some(oldest) = self.timer_records.early_acks.values().map(|timer_origin| timer_origin.stored_at).min()
        else {
            return;
        };
        if self.advance_acks_complete_until(oldest, progress) {
            let complete_until = self.revive_state.acks_complete_until;
            self.timer_records.early_acks.retain(|_, timer_origin| timer_origin.stored_at > complete_until);
            self.timer_records.has_overflowed &= self.timer_records.has_early_acks();
        }
    }

    /// Writes an ack as a timer message if a Java broker may have issued the receipt handle, because Java keeps each
    /// checkpoint in the timer wheel until it is due. `handle_key` is the checkpoint that the handle names. No ack is
    /// written if the message is already known to be finished. Returns whether an ack was added to the write buffer.
    pub(crate) fn ack_timer_checkpoint(
        &mut self,
        handle_key: &CheckpointKey,
        offset: QueueOffset,
        cx: &Context<'_>,
    ) -> bool {
        let may_be_in_timer = handle_key.pop_time < self.started_at
            && (0..REVIVE_QUEUES_MAX).contains(&handle_key.revive_queue.0)
            && cx.broker.time.wall.since(handle_key.visible_at()) < LATE_TIMER_MILLIS
            && self.may_have_checkpoints_in_timers(cx.broker)
            && cx.metadata.group_or_lmq_group(cx.broker, &handle_key.queue.topic_group.group).is_ok()
            && !self.timer_records.is_finished(handle_key, offset);
        if may_be_in_timer {
            self.timer_records.mark_finished(handle_key, offset);
            self.write_buffer.enqueue_ack(
                handle_key.clone(),
                offset,
                AckOptions { needs_timer_ack: true, counts_in_metrics: false },
            );
        }
        may_be_in_timer
    }

    /// Returns whether any checkpoint may still be in a timer, or delivered by one but not yet read into the lease
    /// table.
    fn may_have_checkpoints_in_timers(&self, context: &BrokerContext) -> bool {
        let has_had_timers = context.view.queue_range(topic_name::WHEEL_TIMER, QueueId(0)).max.0 > 0;
        // The wheel's metrics can rule out waiting timers only if they were sampled in this run of the service, at a
        // time when all timer messages had been added to the wheel.
        let wheel_metrics = context
            .view
            .timer_metrics()
            .filter(|wheel| wheel.sampled_at.wall >= self.started_at && wheel.enqueue_lag == 0);
        let may_have_waiting_timers = wheel_metrics.is_none_or(|wheel| {
            wheel.for_topics(std::iter::once(self.revive_log.topic())).any(|(_, timers)| timers.waiting > 0)
        });
        has_had_timers && (may_have_waiting_timers || self.revive_log.is_behind())
    }
}

/// Wraps `record`, which is a twin or an ack of the checkpoint `key`, in a timer message. Returns `None` if timers are
/// disabled or the delay exceeds their maximum.
///
/// The limit on timers per slot (`timerCongestNumEachSlot`) is not enforced here: if the ack of a twin were rejected,
/// the twin would cause a redelivery.
pub(super) fn to_timer_message(
    context: &BrokerContext,
    key: &CheckpointKey,
    mut record: NewMessage,
) -> Option<NewMessage> {
    let (options, now) = (&context.config.timers, context.time.wall);
    if !options.enabled || key.remaining_millis(now) > options.delay_max_millis {
        return None;
    }
    let time = timer::Properties::parse(&record.properties).delivery_time(now)?;
    schedule_as_timer(context, &mut record, time);
    Some(record)
}
