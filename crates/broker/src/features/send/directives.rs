//! Validation of the values in a send that change the delivery of its message. Single messages, batches and replies all
//! pass through it.

use mqcontainer_protocol::headers::send::SendRequest;
use mqcontainer_protocol::properties::{self, Directives, key, value};
use mqcontainer_protocol::{sys_flag, topic_name};

use crate::basics::context::BrokerContext;
use crate::basics::error::Error;

/// Returns the directives of a message that a client has sent with `header`.
///
/// A message that a broker has stored before may have any value that was accepted then. If its retry or its forwarding
/// were refused, its consumer could never get past it. Only what the sender chooses anew is checked in such a message:
/// the delay.
///
/// # Errors
/// A value is malformed or out of range.
pub(crate) fn checked_directives<'p>(
    context: &BrokerContext,
    header: &SendRequest<'_>,
    client_properties: &'p str,
) -> Result<Directives<'p>, Error> {
    let illegal = |reason| Error::MessageIllegal { reason };
    let directives = Directives::parse(client_properties);
    let is_retry = topic_name::is_retry(header.topic);
    let is_new = !is_retry && !directives.has_broker_properties;
    // A retry waits only for its delay level.
    let is_delay = |name| name == key::DELAY_TIME_LEVEL || !is_retry && key::TIMERS.contains(&name);
    let pairs = properties::iter_to_check(client_properties);
    for (name, text) in pairs.filter(|(name, text)| is_new || is_delay(*name) && !text.is_empty()) {
        value::check(name, text).map_err(|error| illegal(error.to_string()))?;
    }
    if is_new {
        check_header(header, &directives)?;
        if directives.ordered && properties::get(client_properties, key::PRIORITY).is_some() {
            let reason = "an ordered message cannot have a priority, because each chooses its queue; remove the message \
                          group or the priority";
            return Err(illegal(reason.to_owned()));
        }
    }
    // Clients raise the level of a retry with each attempt, and rely on the broker to stop at the last one.
    let (level, level_count) = (directives.delay_level, context.config.delay_levels.0.len());
    if !is_retry && usize::try_from(level).is_ok_and(|level| level > level_count) {
        return Err(illegal(format!(
            "the property DELAY is {level}, but this broker has {level_count} delay levels (messageDelayLevel); for a \
             delay in seconds, set TIMER_DELAY_SEC instead"
        )));
    }
    Ok(directives)
}

/// Checks the header fields that describe a new message.
pub(crate) fn check_header(header: &SendRequest<'_>, directives: &Directives<'_>) -> Result<(), Error> {
    let is_withheld = matches!(
        sys_flag::transaction(header.sys_flag),
        sys_flag::TRANSACTION_PREPARED | sys_flag::TRANSACTION_ROLLBACK
    );
    let reason = match header.reconsume_times {
        Some(times @ ..0) => format!("reconsumeTimes is {times}, expected 0 or more"),
        _ if is_withheld && !directives.prepares_transaction => format!(
            "sysFlag {} marks it as uncommitted, but only the property TRAN_MSG=true begins a transaction",
            header.sys_flag
        ),
        _ => return Ok(()),
    };
    Err(Error::MessageIllegal { reason })
}

#[cfg(test)]
mod tests {
    use mqcontainer_protocol::codes::response;

    use crate::testing::messages::broker_with_topic;

    #[test]
    fn an_empty_delay_is_refused() {
        let mut broker = broker_with_topic("");
        let mut send_empty = |name: &str| broker.produce("t", 0, "body", &format!("{name}\u{1}\u{2}")).code;
        for name in ["DELAY", "TIMER_DELAY_SEC", "TIMER_DELAY_MS", "TIMER_DELIVER_MS"] {
            assert_eq!(send_empty(name), response::MESSAGE_ILLEGAL, "{name}");
        }
        assert_eq!(send_empty("colour"), response::SUCCESS);
    }
}
