//! The broker's control of the timer wheel (`timers/scheduler.rs`).

use super::{Event, Store};
use crate::timers::{DeliveryMode, ExternalProgress, TimerStepResult};

impl Store {
    /// Sets how the broker can deliver timers now; `None` pauses delivery. Batches of due timers arrive as
    /// [`Event::TimersDue`]. The broker passes `None` while it delivers a batch. It passes `Some` again to request the
    /// next batch, but only after the previous batch's progress record has become readable or after calling
    /// `add_external_timer_progress`. Only then does the store know that the previous batch was delivered.
    pub fn set_timer_delivery(&mut self, delivery: Option<DeliveryMode>) {
        self.timers.set_delivery(delivery.filter(|_| !self.stopping));
    }

    /// Records timers that were delivered without a progress record in this log.
    pub fn add_external_timer_progress(&mut self, external_progress: &ExternalProgress) {
        self.timers.add_external_progress(external_progress);
    }

    /// Returns whether some external progress is not yet in the wheel's checkpoint.
    #[must_use]
    pub fn has_unsaved_timer_progress(&self) -> bool {
        self.timers.has_unsaved_progress()
    }

    pub(super) fn on_wheel_step_done(&mut self, result: TimerStepResult, events: &mut Vec<Event>) {
        match self.timers.on_step_done(self.shared.log_reader(), result) {
            Ok(due_batch) => events.extend(due_batch.map(Event::TimersDue)),
            Err(error) => self.fail(error, events),
        }
    }
}
