//! LOCK_BATCH_MQ (41) and UNLOCK_BATCH_MQ (42), with which ordered consumers lock queues.
//!
//! A lock is granted by this broker alone or, with `lockInStrictMode`, by a majority of its broker group: each broker
//! votes by granting or refusing the lock.

use std::collections::BTreeSet;

use mqcontainer_protocol::body::MessageQueue;
use mqcontainer_protocol::body::lock::{LockRequest, LockResponse};
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::json;

use crate::basics::context::BrokerContext;
use crate::basics::error::Error;
use crate::basics::request::{RequestId, decode_body, ok, ok_json};
use crate::features::ha::HaState;
use crate::messages::action::{Action, AfterCall};
use crate::tables::clients::Clients;
use crate::tables::clients::lock_quorum::VoteOutcome;

/// How long to wait for another broker's vote. Java uses the same timeout. It also applies to forwarded unlocks.
const VOTE_TIMEOUT_MILLIS: u64 = 1_000;

/// Returns whether the other brokers of the group vote on locks. In an elected group, only the master grants any: a
/// slave would refuse the vote, or relay it back.
fn locks_on_replicas(context: &BrokerContext) -> bool {
    context.config.group.strict_lock && !context.config.uses_elections()
}

/// Handles LOCK_BATCH_MQ: locks the available queues and responds with the requested queues that the client now holds.
pub(crate) fn lock_queues(
    clients: &mut Clients,
    ha: &HaState,
    context: &BrokerContext,
    request_id: RequestId,
    command: &Command,
    actions: &mut Vec<Action>,
) -> Result<(), Error> {
    let lock_request: LockRequest = decode_body(command)?;
    let granted = clients.locks.lock(
        context.time.steady,
        &lock_request.consumer_group,
        &lock_request.client_id,
        &lock_request.mq_set,
    );
    let total_replicas = context.config.replication.total as usize;
    let quorum = total_replicas / 2 + 1;
    if !locks_on_replicas(context) || lock_request.only_this_broker || quorum == 1 {
        actions.push(Action::Reply { to: request_id, response: ok_json(&LockResponse { locked: granted }) });
        return Ok(());
    }
    let other_brokers = ha.other_member_addresses(context);
    let vote_request = peer_request(request::LOCK_BATCH_MQ, &lock_request);
    match clients.lock_votes.begin(request_id, lock_request, granted, other_brokers.len(), quorum) {
        Some(outcome) => finish_vote(clients, ha, context, request_id, outcome, actions),
        None => call_members(other_brokers, &vote_request, &AfterCall::LockVote { respond_to: request_id }, actions),
    }
    Ok(())
}

/// Records another broker's vote on a lock request. A failed call counts as granting no queues.
pub(crate) fn on_vote_response(
    clients: &mut Clients,
    ha: &HaState,
    context: &BrokerContext,
    request_id: RequestId,
    response: Result<Command, String>,
    actions: &mut Vec<Action>,
) {
    let response = response.ok().filter(|response| response.code == response::SUCCESS);
    let granted = response.and_then(|response| json::from_java::<LockResponse>(&response.body.to_bytes()).ok());
    let granted: BTreeSet<MessageQueue> = granted.unwrap_or_default().locked;
    if let Some(outcome) = clients.lock_votes.record_response(request_id, granted) {
        finish_vote(clients, ha, context, request_id, outcome, actions);
    }
}

/// Responds with the queues that a majority granted. The other queues are unlocked on all brokers, because a minority
/// may have locked them.
fn finish_vote(
    clients: &mut Clients,
    ha: &HaState,
    context: &BrokerContext,
    request_id: RequestId,
    outcome: VoteOutcome,
    actions: &mut Vec<Action>,
) {
    let VoteOutcome { request: lock_request, locked, refused } = outcome;
    actions.push(Action::Reply { to: request_id, response: ok_json(&LockResponse { locked }) });
    if !refused.is_empty() {
        unlock_everywhere(clients, ha, context, &LockRequest { mq_set: refused, ..lock_request }, actions);
    }
}

/// Handles UNLOCK_BATCH_MQ: releases the requested locks that the client holds.
pub(crate) fn unlock_queues(
    clients: &mut Clients,
    ha: &HaState,
    context: &BrokerContext,
    command: &Command,
    actions: &mut Vec<Action>,
) -> Result<Command, Error> {
    let lock_request: LockRequest = decode_body(command)?;
    if locks_on_replicas(context) && !lock_request.only_this_broker {
        unlock_everywhere(clients, ha, context, &lock_request, actions);
    } else {
        clients.locks.unlock(&lock_request.consumer_group, &lock_request.client_id, &lock_request.mq_set);
    }
    Ok(ok())
}

fn unlock_everywhere(
    clients: &mut Clients,
    ha: &HaState,
    context: &BrokerContext,
    lock_request: &LockRequest,
    actions: &mut Vec<Action>,
) {
    clients.locks.unlock(&lock_request.consumer_group, &lock_request.client_id, &lock_request.mq_set);
    call_members(
        ha.other_member_addresses(context),
        &peer_request(request::UNLOCK_BATCH_MQ, lock_request),
        &AfterCall::Ignore,
        actions,
    );
}

/// Builds the copy of a client's lock or unlock request that is forwarded to the other brokers of the group.
fn peer_request(code: i32, lock_request: &LockRequest) -> Command {
    let lock_request = LockRequest { only_this_broker: true, ..lock_request.clone() };
    Command { code, body: json::to_java(&lock_request).into(), ..Command::default() }
}

/// Sends `command` to each address in `members`. `then` says how the responses are handled.
fn call_members(members: Vec<String>, command: &Command, then: &AfterCall, actions: &mut Vec<Action>) {
    actions.extend(members.into_iter().map(|address| Action::CallPeer {
        address,
        command: command.clone(),
        timeout_millis: VOTE_TIMEOUT_MILLIS,
        then: then.clone(),
    }));
}
