//! How a message becomes a timer (Java: `HookUtils.transformTimerMessage`).

use crate::broker::engine::context::Turn;
use crate::broker::engine::internal_messages::schedule_as_timer;
use crate::broker::error::Error;
use crate::protocol::ids::Millis;
use crate::protocol::{timer, topic_name};
use crate::store::NewMessage;

/// Moves a message that names a time of delivery to the timer topic, and returns its slot. One that names none, whose time has passed, or that
/// has waited for it already (it is sent again by a consumer) stays as it is.
///
/// # Errors
/// Timers are switched off, the time is no number or too far away, or its slot is congested.
pub fn transform_timer_message(turn: &Turn, message: &mut NewMessage) -> Result<Option<Millis>, Error> {
    let (options, now) = (&turn.config.timers, turn.time.wall);
    let timer_properties = timer::Properties::parse(&message.properties);
    // A delay level goes before a time, as in Java.
    let is_already_scheduled = matches!(&*message.topic, topic_name::WHEEL_TIMER | topic_name::SCHEDULE);
    if !timer_properties.has_delivery_time() || timer_properties.slot.is_some() || is_already_scheduled {
        return Ok(None);
    }
    if !options.enabled {
        return Err(Error::TimerDisabled);
    }
    let illegal = |reason: &str| Error::MessageIllegal { reason: format!("timer message illegal, {reason}") };
    let time = timer_properties
        .delivery_time(now)
        .ok_or_else(|| illegal("its delay or time of delivery is no whole number"))?;
    if time <= now {
        return if timer_properties.recalls.is_some() {
            Err(illegal("what it is to delete is due already"))
        } else {
            Ok(None)
        };
    }
    if time.since(now) > options.delay_max_millis {
        let (delay, max) = (time.since(now), options.delay_max_millis);
        return Err(illegal(&format!("its delay of {delay}ms is above the max delay {max}ms (timerMaxDelaySec)")));
    }
    let slot = timer::slot_of(time, options.precision_millis);
    if timer_properties.recalls.is_none()
        && turn.view.timer_metrics().is_some_and(|wheel| wheel.congested.binary_search(&slot).is_ok())
    {
        return Err(Error::TimerCongested { max: options.slot_max });
    }
    Ok(Some(schedule_as_timer(turn, message, time)))
}
