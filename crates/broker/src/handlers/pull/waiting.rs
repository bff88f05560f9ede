//! Pulls that have found nothing: they are held until a message arrives (long polling), read again, or answered.

use bytes::Bytes;
use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::headers::pull::PullRequest;
use mqcontainer_protocol::ids::Moment;
use mqcontainer_protocol::sys_flag;
use mqcontainer_store::{GetStatus, ReadResult};

use super::credit::start_read;
use super::responses::{PullOutcome, not_found_response, pull_response};
use crate::basics::context::BrokerContext;
use crate::basics::error::Error;
use crate::features::ha::HaState;
use crate::features::pull::consumer_state::ConsumerState;
use crate::features::pull::long_poll::Pull;
use crate::messages::action::Action;
use crate::tables::filter::sql::SqlSearch;
use crate::tables::metrics::stats::Stats;

/// Maximum long-poll duration, regardless of the requested timeout.
const HOLD_MILLIS_MAX: i64 = 120_000;

/// Returns the long-poll deadline of a pull, or `None` if the client did not ask the broker to hold it.
pub(super) fn hold_until(context: &BrokerContext, header: &PullRequest<'_>) -> Option<Moment> {
    if header.sys_flag & sys_flag::pull::SUSPEND == 0 {
        return None;
    }
    let short_poll_millis = i64::try_from(context.config.requests.short_polling.as_millis()).unwrap_or(HOLD_MILLIS_MAX);
    let requested_millis =
        if context.config.requests.long_polling { header.suspend_timeout_millis } else { short_poll_millis };
    Some(context.time.steady.plus(requested_millis.clamp(0, HOLD_MILLIS_MAX)))
}

/// Handles a read that found no messages for the pull: reads again, holds the pull, or responds.
pub(crate) fn on_empty_pull(
    consumer_state: &mut ConsumerState,
    ha: &HaState,
    stats: &mut Stats,
    context: &BrokerContext,
    mut pull: Box<Pull>,
    read: &ReadResult,
    actions: &mut Vec<Action>,
) {
    consumer_state.refund_credit(&mut pull);
    // This broker may have lost leadership since the pull arrived, so its queues may now end before the consumer's
    // offset.
    pull.response_policy.may_have_incomplete_queues |= ha.may_have_incomplete_queues(context);
    // A read that has found messages stays at its start only if the first of them is withheld.
    if !pull.scope.is_unrestricted() && read.status == GetStatus::NoMatchedMessage && read.next == pull.from {
        let reason = format!(
            "the retry at offset {} of {} needs Sub on its original topic; grant that right, or reset the offset of \
             group {} past the retry",
            pull.from, pull.topic, pull.group
        );
        return actions
            .push(Action::Reply { to: pull.request_id, response: Error::MessageForbidden { reason }.to_response() });
    }
    // If an SQL92 filter rejected all messages read, continue after them, unless `record_skipped` reports that the
    // search has reached its limits.
    if let Some(search) = &mut pull.sql_search
        && read.status == GetStatus::NoMatchedMessage
        && search.record_skipped(context.time.steady, read.next - pull.from)
    {
        pull.from = read.next;
        return start_read(consumer_state, context, pull, actions);
    }
    stats.pulls_missed.add(context.time.steady, 1);
    hold_or_respond(consumer_state, context, pull, read, actions);
}

/// Holds a pull that has found nothing until a message arrives, or responds if it may not be held.
pub(super) fn hold_or_respond(
    consumer_state: &mut ConsumerState,
    context: &BrokerContext,
    mut pull: Box<Pull>,
    read: &ReadResult,
    actions: &mut Vec<Action>,
) {
    // `OffsetOverflowOne` is Java's status for a pull from exactly the end of the queue.
    let is_at_end = read.status == GetStatus::OffsetOverflowOne;
    let may_hold = pull.hold_until.is_some() && PullOutcome::from_read(&pull, read).code == response::PULL_NOT_FOUND;
    if !may_hold {
        // If an SQL92 search skipped messages before it reached the end of the queue, report that none matched.
        let has_skipped = is_at_end && pull.sql_search.as_ref().is_some_and(SqlSearch::has_skipped);
        let status = if has_skipped { GetStatus::NoMatchedMessage } else { read.status };
        let read = ReadResult { status, ..read.clone() };
        actions.push(Action::Reply { to: pull.request_id, response: pull_response(&pull, &read, Bytes::new()) });
        return;
    }
    // A message may have arrived since the read. The pull was not held yet and missed that wakeup, so read again
    // instead of holding.
    let range = context.view.queue_range(&pull.topic, pull.queue);
    if (range.min.0..range.max.0).contains(&pull.from.0) {
        // Clear the deadline, so that the pull is not held after this read. An SQL92 pull at the end of the queue keeps
        // its deadline, because the new message may not match.
        pull.hold_until.take_if(|_| pull.sql_search.is_none() || !is_at_end);
        return start_read(consumer_state, context, pull, actions);
    }
    // Holding fails at the limit of held pulls.
    if let Err(pull) = consumer_state.pending_pulls.hold(pull) {
        actions.push(Action::Reply { to: pull.request_id, response: pull_response(&pull, read, Bytes::new()) });
    }
}

/// Schedules another read for pulls that were released from long polling.
pub(crate) fn read_again(
    consumer_state: &mut ConsumerState,
    context: &BrokerContext,
    pulls: Vec<Pull>,
    actions: &mut Vec<Action>,
) {
    for pull in pulls {
        start_read(consumer_state, context, Box::new(pull), actions);
    }
}

/// Releases all held pulls when this slave's master is back online, so that their consumers are redirected to it (Java:
/// `notifyMasterOnline`).
pub(crate) fn on_master_online(consumer_state: &mut ConsumerState, context: &BrokerContext, actions: &mut Vec<Action>) {
    let mut pulls = consumer_state.pending_pulls.release_all(None);
    for pull in &mut pulls {
        pull.hold_until = None;
        if let Some(slave) = &mut pull.response_policy.slave {
            slave.master_online = true;
        }
    }
    read_again(consumer_state, context, pulls, actions);
}

/// Responds to all suspended pulls.
pub(crate) fn release_pulls(consumer_state: &mut ConsumerState, context: &BrokerContext, actions: &mut Vec<Action>) {
    for pull in consumer_state.pending_pulls.release_all(None) {
        actions.push(Action::Reply { to: pull.request_id, response: not_found_response(context, &pull) });
    }
}
