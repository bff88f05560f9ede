//! The due times of delayed messages, and what the timer wheel has published.

use std::sync::Arc;

use mqcontainer_protocol::filter::is_extension_address;
use mqcontainer_protocol::ids::{Millis, QueueId};

use super::View;
use crate::timers::WheelMetrics;

impl View {
    /// Returns when a message in the queue of a delay level is due. That is the `tags_code` of its entry, unless Java has
    /// put the time into an extension file.
    pub fn due_time(&self, tags_code: i64, queue: QueueId, stored_at: impl FnOnce() -> Millis) -> Millis {
        if !is_extension_address(tags_code) {
            return Millis(tags_code);
        }
        let delay = self.shared.options.delay_levels.delay(queue.0.saturating_add(1)).unwrap_or_default();
        stored_at().plus(i64::try_from(delay.as_millis()).unwrap_or(i64::MAX))
    }

    /// Returns a time such that all timers due before it have been delivered and are readable in their target topics.
    /// Timers that were just sent and are not in the wheel yet are not considered. Returns `i64::MAX` if no timer is
    /// waiting.
    #[must_use]
    pub fn timers_delivered_until(&self) -> Millis {
        self.shared.timers.delivered_until()
    }

    /// Returns whether timers are waiting. Also returns `true` until the wheel has read the timer topic and published
    /// its progress for the first time.
    #[must_use]
    pub fn has_timers(&self) -> bool {
        self.timers_delivered_until() < Millis(i64::MAX)
    }

    /// Returns the metrics that the timer wheel last published, or `None` if it has published none yet.
    #[must_use]
    pub fn timer_metrics(&self) -> Option<Arc<WheelMetrics>> {
        self.shared.timers.metrics()
    }
}
