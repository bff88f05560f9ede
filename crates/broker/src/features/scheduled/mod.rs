//! Messages that are delivered later: by delay level (`delay/`) or at a given time (`timer/`).
//!
//! `ScheduledMessages` holds the state of both features. It does not depend on the rest of the broker's state, such
//! as its clients, topic table, consumer offsets, role or pending responses.

pub mod delay;
pub(crate) mod timer;

use std::sync::Arc;

use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::topic_name;
use mqcontainer_store::timers::ExternalProgress;

use delay::levels::Delays;
use timer::dequeue_state::TimerDelivery;

/// A broker's delivery state for delayed messages and timer messages.
#[derive(Debug)]
pub(crate) struct ScheduledMessages {
    /// The delivery progress of each delay level.
    pub(crate) delays: Delays,
    /// The name of the schedule topic, `SCHEDULE_TOPIC_XXXX`, in which delayed messages wait.
    pub(crate) topic: Arc<str>,
    /// The system group that the stats show as the consumer of the schedule topic.
    pub(crate) group: Arc<str>,
    /// The timer messages that are being delivered. Those that are not due yet are in the store's timer wheel.
    pub(crate) timers: TimerDelivery,
}

impl ScheduledMessages {
    /// Creates the delivery state with the given delay levels and no timer delivery in progress.
    #[must_use]
    pub(crate) fn new(delays: Delays) -> ScheduledMessages {
        ScheduledMessages {
            delays,
            timers: TimerDelivery::default(),
            topic: topic_name::SCHEDULE.into(),
            group: topic_name::SCHEDULE_GROUP.into(),
        }
    }

    /// Returns whether no delivery is in progress, so that the recorded progress covers everything that was delivered.
    #[must_use]
    pub(crate) fn is_idle(&self) -> bool {
        self.delays.is_idle() && self.timers.is_all_progress_saved()
    }
}

/// Handles another member's response to GET_TIMER_CHECK_POINT (60).
pub(crate) fn on_checkpoint_response(schedule: &mut ScheduledMessages, response: &Command) {
    if response.code == response::SUCCESS
        && let Some(progress) = ExternalProgress::decode(&response.body.to_bytes())
    {
        schedule.timers.queue_external_progress(progress);
    }
}
