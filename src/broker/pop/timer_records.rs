//! Checkpoints and acks that go through timers: those of a Java broker that had the store, and the twins that this
//! broker writes for Java when an invisible time is long.
//!
//! An ack is due after its checkpoint, but the wheel lets later timers overtake a burst. So an ack that finds no
//! checkpoint is kept until every earlier timer has been read.

use std::collections::BTreeMap;

use super::revive_log_reader::QUEUES_MAX;
use super::revive_log_writer::Ending;
use super::service::Tenure;
use super::{Context, Progress};
use crate::broker::engine::context::Turn;
use crate::broker::engine::internal_messages::wait_until;
use crate::broker::pop::inflight::{Checkpoint, GroupQueue, RevivePlace, Stamp};
use crate::protocol::ids::{Millis, QueueId, QueueOffset};
use crate::protocol::{timer, topic_name};
use crate::store::NewMessage;

/// Acks that wait for their checkpoints. The message of a further one may come again.
const EARLY_ACKS_MAX: usize = 262_144;

/// Messages for which the end of a checkpoint from an earlier tenure is remembered.
const SETTLED_MAX: usize = 100_000;

/// For so long after its invisible time a checkpoint of Java's may still be on its way.
const LATE_TIMER_MILLIS: i64 = 60_000;

/// How a record of the revive topic came out of a timer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fired {
    pub place: RevivePlace,
    pub stored: Millis,
    /// Java gives its records a `UNIQ_KEY`.
    pub is_of_java: bool,
}

#[derive(Debug, Default)]
pub(super) struct Timed {
    /// By queue, pop time and offset.
    early_acks: BTreeMap<(GroupQueue, Millis, QueueOffset), Fired>,
    /// An ack was dropped at the limit since `early_acks` was last empty.
    has_overflowed: bool,
    /// For each message, the pop time of the latest checkpoint from before this tenure that has ended during it.
    settled: BTreeMap<(GroupQueue, QueueOffset), Millis>,
}

impl Timed {
    pub fn has_early_acks(&self) -> bool {
        !self.early_acks.is_empty()
    }

    /// Remembers that a checkpoint from before this tenure has ended for a message, so that neither its handle nor its
    /// twin puts the message in flight again.
    pub fn settle(&mut self, stamp: &Stamp, offset: QueueOffset) {
        if self.settled.len() < SETTLED_MAX {
            let latest = self.settled.entry((stamp.queue.clone(), offset)).or_insert(stamp.pop_time);
            *latest = stamp.pop_time.max(*latest);
        }
    }

    fn is_settled(&self, stamp: &Stamp, offset: QueueOffset) -> bool {
        self.settled.get(&(stamp.queue.clone(), offset)).is_some_and(|latest| stamp.pop_time <= *latest)
    }

    /// Lowers the places from which a restart reads the revive topic, so that it finds the early acks again.
    pub fn hold_back(&self, floors: &mut [RevivePlace]) {
        for Fired { place, .. } in self.early_acks.values() {
            if let Some(floor) = floors.iter_mut().find(|floor| floor.0 == place.0) {
                *floor = (*floor).min(*place);
            }
        }
    }
}

impl Tenure {
    /// Keeps an ack from a timer whose checkpoint is not known.
    pub fn keep_early_ack(&mut self, key: (GroupQueue, Millis, QueueOffset), fired: Fired, turn: &Turn) {
        if self.timed.early_acks.len() < EARLY_ACKS_MAX {
            self.timed.early_acks.entry(key).or_insert(fired);
        } else if !std::mem::replace(&mut self.timed.has_overflowed, true) {
            tracing::warn!(broker = %turn.identity, limit = EARLY_ACKS_MAX,
                "timers are far behind and too many acks wait for them; acknowledged messages may be delivered again");
        }
    }

    /// Removes the messages that are known to be finished from a checkpoint that came out of a timer.
    pub fn drop_finished(&mut self, checkpoint: &mut Checkpoint, fired: Fired) {
        let stamp = &checkpoint.stamp;
        // The table has every lease that this tenure has made, so its own twins add nothing.
        let is_own_twin = !fired.is_of_java && self.writes && self.is_loaded && stamp.pop_time > self.began;
        checkpoint.leases.retain(|lease| {
            let is_acked = self.timed.early_acks.contains_key(&(stamp.queue.clone(), stamp.pop_time, lease.offset));
            if is_acked {
                // A restart may begin to read between the early ack and this checkpoint, so the ack is written again.
                self.journal.ended(stamp.clone(), lease.offset, Ending::default());
            }
            !is_acked && !is_own_twin && !self.timed.is_settled(stamp, lease.offset)
        });
    }

    /// Forgets the early acks before which no timer is left.
    pub fn forget_early_acks(&mut self, progress: Progress) {
        let Some(oldest) = self.timed.early_acks.values().map(|fired| fired.stored).min() else { return };
        if self.knows_acks(oldest, progress) {
            let known = self.revival.acks_known;
            self.timed.early_acks.retain(|_, fired| fired.stored > known);
            self.timed.has_overflowed &= self.timed.has_early_acks();
        }
    }

    /// The checkpoint of a handle that a Java broker gave out is in a timer until it is due, and its ack follows it
    /// there. Returns whether this may be such a handle, of a message that is not known to be finished.
    pub fn end_in_timer(&mut self, named: &Stamp, offset: QueueOffset, cx: &Context<'_>) -> bool {
        let may_be = named.pop_time < self.began
            && (0..QUEUES_MAX).contains(&named.revive_queue.0)
            && cx.turn.time.wall.since(named.visible_at()) < LATE_TIMER_MILLIS
            && self.may_have_timed_checkpoints(cx.turn)
            && cx.catalogue.groups.get(&named.queue.pair.group).is_some()
            && !self.timed.is_settled(named, offset);
        if may_be {
            self.timed.settle(named, offset);
            self.journal.ended(named.clone(), offset, Ending { is_timed: true, is_counted: false });
        }
        may_be
    }

    /// Whether a checkpoint may be in a timer, or on its way from there into the table.
    fn may_have_timed_checkpoints(&self, turn: &Turn) -> bool {
        let has_had_timers = turn.view.queue_range(topic_name::WHEEL_TIMER, QueueId(0)).max.0 > 0;
        let figures = turn.view.timers().filter(|wheel| wheel.taken.wall >= self.began && wheel.enqueue_lag == 0);
        let may_wait = figures.is_none_or(|wheel| {
            wheel.of_topics(std::iter::once(self.log.topic())).any(|(_, timers)| timers.waiting > 0)
        });
        has_had_timers && (may_wait || self.log.is_behind())
    }
}

/// The timer for a twin or an ack of this checkpoint. `None` if timers are switched off or do not reach that far.
///
/// `timerCongestNumEachSlot` does not apply: a twin whose ack was refused would bring its message back.
pub(super) fn as_timer(turn: &Turn, stamp: &Stamp, mut record: NewMessage) -> Option<NewMessage> {
    let (options, now) = (&turn.config.timers, turn.time.wall);
    if !options.enabled || stamp.left(now) > options.delay_max_millis {
        return None;
    }
    let time = timer::Properties::of(&record.properties).time(now)?;
    wait_until(turn, &mut record, time);
    Some(record)
}
