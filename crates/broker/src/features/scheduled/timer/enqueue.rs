//! Conversion of a sent message into a timer (Java: `HookUtils.transformTimerMessage`).

use mqcontainer_protocol::ids::Millis;
use mqcontainer_protocol::{timer, topic_name};
use mqcontainer_store::NewMessage;

use crate::basics::context::BrokerContext;
use crate::basics::error::Error;
use crate::basics::internal_messages::schedule_as_timer;

/// Moves a message with a delivery time to the timer topic and returns its timer wheel slot, identified by the slot's
/// start time. Returns `None` and leaves the message unchanged if it has no delivery time or that time has passed. The
/// same applies to a message with a delay level, and to one that has already waited as a timer and that a consumer is
/// resending.
///
/// A congested slot, one that exceeds its limit of timers, takes no more messages. A recall, which is a message
/// that cancels another timer, is converted like any timer message. However, a recall is accepted even in a congested
/// slot, and is rejected if its time has passed.
///
/// # Errors
/// Fails if timers are disabled, the time is not a number or is too far ahead, or the slot is congested.
pub(crate) fn transform_timer_message(
    context: &BrokerContext,
    message: &mut NewMessage,
) -> Result<Option<Millis>, Error> {
    let (options, now) = (&context.config.timers, context.time.wall);
    let timer_properties = timer::Properties::parse(&message.properties);
    // A message with a delay level has already been moved to the schedule topic. It stays there because, as in Java, a
    // delay level takes precedence over a delivery time.
    let is_already_scheduled = matches!(&*message.topic, topic_name::WHEEL_TIMER | topic_name::SCHEDULE);
    let has_waited_as_timer = timer_properties.slot.is_some();
    if !timer_properties.has_delivery_time() || has_waited_as_timer || is_already_scheduled {
        return Ok(None);
    }
    if !options.enabled {
        return Err(Error::TimerDisabled);
    }
    let illegal = |reason: &str| Error::MessageIllegal { reason: format!("timer message illegal, {reason}") };
    let time =
        timer_properties.delivery_time(now).ok_or_else(|| illegal("its delay or delivery time is not an integer"))?;
    let is_recall = timer_properties.recalls.is_some();
    if time <= now {
        return if is_recall { Err(illegal("the message to delete is already due")) } else { Ok(None) };
    }
    if time.since(now) > options.delay_max_millis {
        let (delay, max) = (time.since(now), options.delay_max_millis);
        return Err(illegal(&format!("its delay of {delay}ms is above the max delay {max}ms (timerMaxDelaySec)")));
    }
    let slot = timer::slot_of(time, options.precision_millis);
    if !is_recall
        && context.view.timer_metrics().is_some_and(|wheel| wheel.congested_slots.binary_search(&slot).is_ok())
    {
        let timers_per_slot_max = options.slot_max;
        return Err(Error::TimerCongested { max: timers_per_slot_max });
    }
    Ok(Some(schedule_as_timer(context, message, time)))
}
