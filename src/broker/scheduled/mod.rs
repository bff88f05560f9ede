//! Messages that are delivered later: by delay level (`delay/`) or at a given time (`timer/`).
//!
//! [`Schedule`] holds the state of both features. That state knows nothing about clients, topics, offsets, the broker's
//! role or waiting responses.

pub mod delay;
pub mod timer;

use std::sync::Arc;

use crate::protocol::topic_name;

use delay::levels::Delays;
use timer::dequeue_state::TimerDelivery;

/// The delay levels with their topic, and timers.
#[derive(Debug)]
pub struct Schedule {
    /// How far each level is.
    pub delays: Delays,
    /// `SCHEDULE_TOPIC_XXXX`.
    pub topic: Arc<str>,
    /// The group that statistics say takes messages out of it.
    pub group: Arc<str>,
    /// The timers that are being delivered; those that wait are in the store.
    pub timers: TimerDelivery,
}

impl Schedule {
    /// With these levels.
    #[must_use]
    pub fn new(delays: Delays) -> Schedule {
        Schedule {
            delays,
            timers: TimerDelivery::default(),
            topic: topic_name::SCHEDULE.into(),
            group: topic_name::SCHEDULE_GROUP.into(),
        }
    }

    /// Whether nothing is under way, so that its positions say all that was delivered.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.delays.is_idle() && self.timers.is_settled()
    }
}
