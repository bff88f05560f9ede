//! What the wheel shows of itself.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use super::slots::Slots;
use super::unit::TimerUnit;
use crate::protocol::ids::{Millis, Now};
use crate::protocol::java_hash;
use crate::store::read::view::View;

/// Timers are counted by how soon they are due: between one of these and the one before it (Java: `TimerMetrics.timerDist`).
pub const DUE_BOUNDS_SECONDS: [i64; 8] = [5, 60, 300, 900, 3_600, 14_400, 28_800, 86_400];
/// Upper bounds by which the delays of timers are counted.
pub const DELAY_BOUNDS_SECONDS: [u64; 6] = [60, 600, 3_600, 43_200, 86_400, 259_200];
/// Of more topics, those in which nothing waits are forgotten.
const TOPICS_MAX: usize = 4_096;

/// The timers of a topic, or of all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TopicTimers {
    /// Those that wait, less the recalls that do.
    pub waiting: i64,
    /// Records that have entered the wheel since the start.
    pub enqueued: u64,
    /// Those that have left it.
    pub dequeued: u64,
    /// For how long those that entered were to wait, by [`DELAY_BOUNDS_SECONDS`].
    pub delays: [u64; DELAY_BOUNDS_SECONDS.len() + 1],
    /// The sum of that, in seconds.
    pub delays_sum: u64,
}

/// The wheel when it was last saved, or looked at.
#[derive(Clone, Debug, Default)]
pub struct WheelMetrics {
    /// When that was.
    pub sampled_at: Now,
    /// Of all topics.
    pub all: TopicTimers,
    /// By the hash of the topic, which is all that a unit says of it.
    topics: BTreeMap<i32, TopicTimers>,
    /// By [`DUE_BOUNDS_SECONDS`].
    pub due_within: [i64; DUE_BOUNDS_SECONDS.len()],
    /// Records a second that have entered the wheel since the look before.
    pub enqueue_rate: u64,
    /// Those that have left it.
    pub dequeue_rate: u64,
    /// Records that are not indexed.
    pub enqueue_lag: i64,
    /// For how long the oldest of them has been stored, at most.
    pub enqueue_lag_millis: i64,
    /// For how long the oldest timer has been due.
    pub dequeue_lag_millis: i64,
    /// Slots above `timerCongestNumEachSlot`, in order.
    pub congested: Vec<Millis>,
    /// The answer to code 60.
    pub checkpoint: Vec<u8>,
}

impl WheelMetrics {
    /// Those of these topics that have had timers.
    pub fn for_topics<'t>(
        &self,
        topics: impl Iterator<Item = &'t Arc<str>>,
    ) -> impl Iterator<Item = (Arc<str>, TopicTimers)> {
        topics.filter_map(|topic| {
            let timers = self.topics.get(&java_hash::string_hash(topic))?;
            Some((Arc::clone(topic), TopicTimers { waiting: timers.waiting.max(0), ..*timers }))
        })
    }

    /// Timers that wait, by the hash of their topic.
    pub(super) fn waiting(&self) -> Vec<(i32, i64)> {
        self.topics.iter().map(|(topic, timers)| (*topic, timers.waiting)).filter(|(_, count)| *count != 0).collect()
    }

    /// Those waited before the start.
    pub(super) fn restore(&mut self, waiting: &[(i32, i64)]) {
        for (topic, count) in waiting {
            self.all.waiting += count;
            self.topics.entry(*topic).or_default().waiting = *count;
        }
    }

    /// A unit is in the wheel; `is_new` when it was not before the start.
    pub(super) fn on_enqueued(&mut self, unit: &TimerUnit, is_new: bool) {
        for timers in [&mut self.all, self.topics.entry(unit.topic_hash).or_default()] {
            timers.waiting += weight(unit);
            if is_new {
                let seconds = unit.tick.slot().since(unit.store_time).max(0).unsigned_abs() / 1_000;
                timers.enqueued += 1;
                timers.delays[DELAY_BOUNDS_SECONDS.partition_point(|bound| *bound < seconds)] += 1;
                timers.delays_sum += seconds;
            }
        }
    }

    pub(super) fn on_dequeued(&mut self, unit: &TimerUnit) {
        for timers in [&mut self.all, self.topics.entry(unit.topic_hash).or_default()] {
            timers.waiting -= weight(unit);
            timers.dequeued += 1;
        }
    }

    /// Adds what follows from the slots, and shows all of it to readers.
    pub(super) fn publish(&mut self, view: &View, now: Now, slots: &Slots, slot_max: i32) {
        if let Some(before) = view.timer_metrics() {
            let millis = now.steady.since(before.sampled_at.steady).unsigned_abs().max(1);
            self.enqueue_rate = self.all.enqueued.saturating_sub(before.all.enqueued) * 1_000 / millis;
            self.dequeue_rate = self.all.dequeued.saturating_sub(before.all.dequeued) * 1_000 / millis;
        }
        if self.topics.len() > TOPICS_MAX {
            self.topics.retain(|_, timers| timers.waiting != 0);
        }
        (self.sampled_at, self.due_within, self.congested) = (now, Default::default(), Vec::new());
        for (time, slot) in slots.iter() {
            let bound = DUE_BOUNDS_SECONDS.partition_point(|seconds| now.wall.plus(seconds * 1_000) <= *time);
            if let Some(count) = self.due_within.get_mut(bound) {
                *count += i64::from(slot.units);
            }
            if slot.units > slot_max {
                self.congested.push(*time);
            }
        }
        *view.shared.timers.metrics.lock().unwrap_or_else(PoisonError::into_inner) = Some(Arc::new(self.clone()));
    }
}

fn weight(unit: &TimerUnit) -> i64 {
    if unit.is_recall { -1 } else { 1 }
}

/// What readers see of the wheel.
#[derive(Default)]
pub(in crate::store) struct PublishedTimerState {
    metrics: Mutex<Option<Arc<WheelMetrics>>>,
    delivered_until: AtomicI64,
}

impl PublishedTimerState {
    pub(super) fn set_delivered_until(&self, time: Millis) {
        self.delivered_until.store(time.0, Ordering::Release);
    }
}

impl View {
    /// The timers up to this time can be read in their topics, but for those of the last moments that the wheel has not seen yet.
    #[must_use]
    pub fn timers_delivered_until(&self) -> Millis {
        Millis(self.shared.timers.delivered_until.load(Ordering::Acquire))
    }

    /// Whether timers wait, or the wheel has not looked yet.
    #[must_use]
    pub fn has_timers(&self) -> bool {
        self.timers_delivered_until() < Millis(i64::MAX)
    }

    /// The figures of the timer wheel; none while there is no wheel.
    #[must_use]
    pub fn timer_metrics(&self) -> Option<Arc<WheelMetrics>> {
        self.shared.timers.metrics.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
