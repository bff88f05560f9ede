//! Checkpoints and acks that go through timers: those of a Java broker that had the store, and the twins that this
//! broker writes for Java when an invisible time is long.
//!
//! An ack is due after its checkpoint, but the wheel lets later timers overtake a burst. So an ack that finds no
//! checkpoint is kept until every earlier timer has been read.

use std::collections::BTreeMap;

use super::revive_log_reader::REVIVE_QUEUES_MAX;
use super::revive_log_writer::AckOptions;
use super::service::PopService;
use super::{BrokerProgress, Context};
use crate::broker::engine::context::Turn;
use crate::broker::engine::internal_messages::schedule_as_timer;
use crate::broker::pop::inflight::{Checkpoint, CheckpointKey, GroupQueue, RevivePosition};
use crate::protocol::ids::{Millis, QueueId, QueueOffset};
use crate::protocol::{timer, topic_name};
use crate::store::NewMessage;

/// Acks that wait for their checkpoints. The message of a further one may come again.
const EARLY_ACKS_MAX: usize = 262_144;

/// Messages for which the end of a checkpoint from an earlier tenure is remembered.
const FINISHED_MAX: usize = 100_000;

/// For so long after its invisible time a checkpoint of Java's may still be on its way.
const LATE_TIMER_MILLIS: i64 = 60_000;

/// How a record of the revive topic came out of a timer.
#[derive(Clone, Copy, Debug)]
pub(super) struct TimerOrigin {
    pub position: RevivePosition,
    pub stored_at: Millis,
    /// Java gives its records a `UNIQ_KEY`.
    pub is_from_java: bool,
}

#[derive(Debug, Default)]
pub(super) struct TimerRecords {
    /// By queue, pop time and offset.
    early_acks: BTreeMap<(GroupQueue, Millis, QueueOffset), TimerOrigin>,
    /// An ack was dropped at the limit since `early_acks` was last empty.
    has_overflowed: bool,
    /// For each message, the pop time of the latest checkpoint from before this tenure that has ended during it.
    finished: BTreeMap<(GroupQueue, QueueOffset), Millis>,
}

impl TimerRecords {
    pub fn has_early_acks(&self) -> bool {
        !self.early_acks.is_empty()
    }

    /// Remembers that a checkpoint from before this tenure has ended for a message, so that neither its handle nor its
    /// twin puts the message in flight again.
    pub fn mark_finished(&mut self, key: &CheckpointKey, offset: QueueOffset) {
        if self.finished.len() < FINISHED_MAX {
            let latest = self.finished.entry((key.queue.clone(), offset)).or_insert(key.pop_time);
            *latest = key.pop_time.max(*latest);
        }
    }

    fn is_finished(&self, key: &CheckpointKey, offset: QueueOffset) -> bool {
        self.finished.get(&(key.queue.clone(), offset)).is_some_and(|latest| key.pop_time <= *latest)
    }

    /// Lowers the places from which a restart reads the revive topic, so that it finds the early acks again.
    pub fn lower_replay_starts(&self, replay_starts: &mut [RevivePosition]) {
        for TimerOrigin { position, .. } in self.early_acks.values() {
            if let Some(replay_start) = replay_starts.iter_mut().find(|replay_start| replay_start.0 == position.0) {
                *replay_start = (*replay_start).min(*position);
            }
        }
    }
}

impl PopService {
    /// Keeps an ack from a timer whose checkpoint is not known.
    pub fn keep_early_ack(
        &mut self,
        ack_id: (GroupQueue, Millis, QueueOffset),
        timer_origin: TimerOrigin,
        turn: &Turn,
    ) {
        if self.timer_records.early_acks.len() < EARLY_ACKS_MAX {
            self.timer_records.early_acks.entry(ack_id).or_insert(timer_origin);
        } else if !std::mem::replace(&mut self.timer_records.has_overflowed, true) {
            tracing::warn!(broker = %turn.identity, limit = EARLY_ACKS_MAX,
                "timers are far behind and too many acks wait for them; acknowledged messages may be delivered again");
        }
    }

    /// Removes the messages that are known to be finished from a checkpoint that came out of a timer.
    pub fn drop_finished(&mut self, checkpoint: &mut Checkpoint, timer_origin: TimerOrigin) {
        let key = &checkpoint.key;
        // The table has every lease that this tenure has made, so its own twins add nothing.
        let is_own_twin =
            !timer_origin.is_from_java && self.can_write && self.is_loaded && key.pop_time > self.started_at;
        checkpoint.leases.retain(|lease| {
            let is_acked = self.timer_records.early_acks.contains_key(&(key.queue.clone(), key.pop_time, lease.offset));
            if is_acked {
                // A restart may begin to read between the early ack and this checkpoint, so the ack is written again.
                self.journal.ended(key.clone(), lease.offset, AckOptions::default());
            }
            !is_acked && !is_own_twin && !self.timer_records.is_finished(key, lease.offset)
        });
    }

    /// Forgets the early acks before which no timer is left.
    pub fn forget_early_acks(&mut self, progress: BrokerProgress) {
        let Some(oldest) = self.timer_records.early_acks.values().map(|timer_origin| timer_origin.stored_at).min()
        else {
            return;
        };
        if self.has_all_acks_until(oldest, progress) {
            let existing = self.revive_state.acks_complete_until;
            self.timer_records.early_acks.retain(|_, timer_origin| timer_origin.stored_at > existing);
            self.timer_records.has_overflowed &= self.timer_records.has_early_acks();
        }
    }

    /// The checkpoint of a handle that a Java broker gave out is in a timer until it is due, and its ack follows it
    /// there. Returns whether this may be such a handle, of a message that is not known to be finished.
    pub fn ack_timer_checkpoint(&mut self, handle_key: &CheckpointKey, offset: QueueOffset, cx: &Context<'_>) -> bool {
        let may_be_in_timer = handle_key.pop_time < self.started_at
            && (0..REVIVE_QUEUES_MAX).contains(&handle_key.revive_queue.0)
            && cx.turn.time.wall.since(handle_key.visible_at()) < LATE_TIMER_MILLIS
            && self.may_have_timed_checkpoints(cx.turn)
            && cx.catalogue.groups.get(&handle_key.queue.topic_group.group).is_some()
            && !self.timer_records.is_finished(handle_key, offset);
        if may_be_in_timer {
            self.timer_records.mark_finished(handle_key, offset);
            self.journal.ended(
                handle_key.clone(),
                offset,
                AckOptions { needs_timer_ack: true, counts_in_metrics: false },
            );
        }
        may_be_in_timer
    }

    /// Whether a checkpoint may be in a timer, or on its way from there into the table.
    fn may_have_timed_checkpoints(&self, turn: &Turn) -> bool {
        let has_had_timers = turn.view.queue_range(topic_name::WHEEL_TIMER, QueueId(0)).max.0 > 0;
        let wheel_metrics = turn
            .view
            .timer_metrics()
            .filter(|wheel| wheel.sampled_at.wall >= self.started_at && wheel.enqueue_lag == 0);
        let may_wait = wheel_metrics.is_none_or(|wheel| {
            wheel.for_topics(std::iter::once(self.revive_log.topic())).any(|(_, timers)| timers.waiting > 0)
        });
        has_had_timers && (may_wait || self.revive_log.is_behind())
    }
}

/// The timer for a twin or an ack of this checkpoint. `None` if timers are switched off or do not reach that far.
///
/// `timerCongestNumEachSlot` does not apply: a twin whose ack was refused would bring its message back.
pub(super) fn to_timer_message(turn: &Turn, key: &CheckpointKey, mut record: NewMessage) -> Option<NewMessage> {
    let (options, now) = (&turn.config.timers, turn.time.wall);
    if !options.enabled || key.remaining_millis(now) > options.delay_max_millis {
        return None;
    }
    let time = timer::Properties::parse(&record.properties).delivery_time(now)?;
    schedule_as_timer(turn, &mut record, time);
    Some(record)
}
