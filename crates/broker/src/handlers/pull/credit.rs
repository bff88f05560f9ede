//! Applies a group's rate limit or pause (`broker/tables/rate/`) to its pulls. The limit is part of the read that the
//! core requests, so it holds whether a reader task or the actor performs that read.

use std::sync::Arc;

use mqcontainer_store::{GetStatus, ReadResult};

use super::diversion::read_action;
use super::responses::not_found_response;
use super::waiting::hold_or_respond;
use crate::basics::context::BrokerContext;
use crate::features::pull::consumer_state::ConsumerState;
use crate::features::pull::long_poll::{Pull, PullCredit};
use crate::messages::action::Action;
use crate::tables::rate::{Claimant, HOLD_MILLIS_MIN};

/// Schedules the read of a pull. If its group is limited, the read is cut to the credit, or the pull is held.
pub(crate) fn start_read(
    consumer_state: &mut ConsumerState,
    context: &BrokerContext,
    mut pull: Box<Pull>,
    actions: &mut Vec<Action>,
) {
    let was_waiting = pull.credit == PullCredit::Awaited;
    if was_waiting {
        pull.credit = PullCredit::None;
    }
    if pull.credit == PullCredit::Exempt || !consumer_state.throttles.is_limited(&pull.group) {
        return actions.push(read_action(consumer_state, context, pull));
    }
    let range = context.view.queue_range(&pull.topic, pull.queue);
    if pull.from == range.max {
        // A real read would need credit, because it might find a message that arrives in the meantime.
        let read = ReadResult {
            status: GetStatus::OffsetOverflowOne,
            next: pull.from,
            min: range.min,
            max: range.max,
            messages: Vec::new(),
            bytes: 0,
            is_cold: false,
        };
        actions.push(Action::MarkSuspended { to: pull.request_id });
        return hold_or_respond(consumer_state, context, pull, &read, actions);
    }
    let now = context.time.steady;
    let hold_until = if was_waiting { pull.hold_until } else { pull.hold_until.max(Some(now.plus(HOLD_MILLIS_MIN))) };
    // A pull beyond the end of the queue is read too, so that its offset is corrected.
    let backlog = usize::try_from(range.max.0.saturating_sub(pull.from.0)).unwrap_or(1);
    let wanted = pull.messages_max.min(backlog);
    if let Some(messages) = consumer_state.throttles.take(now, &pull.group, pull.claimant(), wanted) {
        pull.credit = PullCredit::Taken(messages);
        return actions.push(read_action(consumer_state, context, pull));
    }
    pull.credit = PullCredit::Awaited;
    pull.hold_until = hold_until;
    actions.push(Action::MarkSuspended { to: pull.request_id });
    // Holding fails once the pull has timed out, and at the limit of held pulls.
    if let Err(pull) = consumer_state.pending_pulls.hold(pull) {
        actions.push(Action::Reply { to: pull.request_id, response: not_found_response(context, &pull) });
    }
}

/// Starts the reads of a claimant's held pulls, until one of them has to wait for the next turn.
pub(crate) fn serve_granted_pulls(
    consumer_state: &mut ConsumerState,
    context: &BrokerContext,
    group: &Arc<str>,
    claimant: &Claimant,
    actions: &mut Vec<Action>,
) {
    while !consumer_state.throttles.has_claim(group, claimant)
        && let Some(pull) = consumer_state.pending_pulls.release_awaiting_credit(group, claimant)
    {
        start_read(consumer_state, context, Box::new(pull), actions);
    }
}
