//! LOCK_BATCH_MQ (41) and UNLOCK_BATCH_MQ (42): queues of ordered consumers, on this broker alone or, with `lockInStrictMode`, on
//! more than half of its group.

use std::collections::BTreeSet;

use crate::broker::clients::Clients;
use crate::broker::clients::lock_quorum::Outcome;
use crate::broker::clients::locks::LockedQueue;
use crate::broker::engine::action::{Action, AfterCall};
use crate::broker::engine::context::Turn;
use crate::broker::error::Error;
use crate::broker::ha::Leadership;
use crate::protocol::body::lock::{LockRequest, LockResponse};
use crate::protocol::codes::{request, response};
use crate::protocol::command::Command;
use crate::protocol::json;

use crate::broker::engine::request::{RequestId, ok, ok_json};
use crate::broker::requests::body::body;

/// Another member has this long for its vote, as in Java.
const VOTE_MILLIS: u64 = 1_000;

/// Grants what is free; the answer lists the queues the client holds now.
pub(crate) fn lock_queues(
    clients: &mut Clients,
    leadership: &Leadership,
    turn: &Turn,
    to: RequestId,
    command: &Command,
    actions: &mut Vec<Action>,
) -> Result<(), Error> {
    let asked: LockRequest = body(command)?;
    let granted = clients.locks.lock(turn.time.steady, &asked.consumer_group, &asked.client_id, &asked.mq_set);
    let quorum = turn.config.replication.total as usize / 2 + 1;
    if !turn.config.group.strict_lock || asked.only_this_broker || quorum == 1 {
        actions.push(Action::Reply { to, response: ok_json(&LockResponse { locked: granted }) });
        return Ok(());
    }
    let others = leadership.other_members(turn);
    let vote = question(request::LOCK_BATCH_MQ, &asked);
    match clients.votes.begin(to, asked, granted, others.len(), quorum) {
        Some(outcome) => vote_ended(clients, leadership, turn, to, outcome, actions),
        None => ask(others, &vote, &AfterCall::Lock { to }, actions),
    }
    Ok(())
}

/// A member has voted, or has not.
pub(in crate::broker) fn voted(
    clients: &mut Clients,
    leadership: &Leadership,
    turn: &Turn,
    to: RequestId,
    answer: Result<Command, String>,
    actions: &mut Vec<Action>,
) {
    let answer = answer.ok().filter(|answer| answer.code == response::SUCCESS);
    let granted = answer.and_then(|answer| json::from_java::<LockResponse>(&answer.body.to_bytes()).ok());
    let granted: BTreeSet<LockedQueue> = granted.unwrap_or_default().locked;
    if let Some(outcome) = clients.votes.answered(to, granted) {
        vote_ended(clients, leadership, turn, to, outcome, actions);
    }
}

fn vote_ended(
    clients: &mut Clients,
    leadership: &Leadership,
    turn: &Turn,
    to: RequestId,
    outcome: Outcome,
    actions: &mut Vec<Action>,
) {
    let Outcome { asked, locked, refused } = outcome;
    actions.push(Action::Reply { to, response: ok_json(&LockResponse { locked }) });
    if !refused.is_empty() {
        unlock_everywhere(clients, leadership, turn, &LockRequest { mq_set: refused, ..asked }, actions);
    }
}

/// Gives the client's own locks back.
pub(crate) fn unlock_queues(
    clients: &mut Clients,
    leadership: &Leadership,
    turn: &Turn,
    command: &Command,
    actions: &mut Vec<Action>,
) -> Result<Command, Error> {
    let asked: LockRequest = body(command)?;
    if turn.config.group.strict_lock && !asked.only_this_broker {
        unlock_everywhere(clients, leadership, turn, &asked, actions);
    } else {
        clients.locks.unlock(&asked.consumer_group, &asked.client_id, &asked.mq_set);
    }
    Ok(ok())
}

fn unlock_everywhere(
    clients: &mut Clients,
    leadership: &Leadership,
    turn: &Turn,
    asked: &LockRequest,
    actions: &mut Vec<Action>,
) {
    clients.locks.unlock(&asked.consumer_group, &asked.client_id, &asked.mq_set);
    ask(leadership.other_members(turn), &question(request::UNLOCK_BATCH_MQ, asked), &AfterCall::Nothing, actions);
}

/// The client's request as one broker of the group passes it on to another.
fn question(code: i32, asked: &LockRequest) -> Command {
    let asked = LockRequest { only_this_broker: true, ..asked.clone() };
    Command { code, body: json::to_java(&asked).into(), ..Command::default() }
}

fn ask(members: Vec<String>, command: &Command, then: &AfterCall, actions: &mut Vec<Action>) {
    actions.extend(members.into_iter().map(|address| Action::CallMember {
        address,
        command: command.clone(),
        timeout_millis: VOTE_MILLIS,
        then: then.clone(),
    }));
}
