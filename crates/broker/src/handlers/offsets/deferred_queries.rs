//! Defers offset queries and offset resets while this broker's consume queues lag behind the acknowledged messages.
//!
//! Right after startup, a DLedger member has not dispatched everything that its group has committed. Its max offsets
//! are too low, and a new consumer group would start from them and receive old messages. Clients can reach the member
//! in this state, because the NameServers may still list it as the leader from before the restart. Such queries
//! therefore wait until the member has dispatched everything committed before the current term.
//!
//! In DLedger and Controller mode, a master may also acknowledge a send before the message is dispatched. An offset
//! reset waits for that dispatch. Otherwise, a reset to the end of the queue would set the offset before the message,
//! and the consumer group would still receive the message.

use std::collections::VecDeque;
use std::sync::Arc;

use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::offset::QueryConsumerOffsetRequest;
use mqcontainer_protocol::ids::{Moment, PhysicalOffset};
use mqcontainer_protocol::requests::Requirement;

use crate::basics::context::BrokerContext;
use crate::basics::error::Error;
use crate::features::ha::HaState;
use crate::features::ha::dledger::deferred_queries::{DeferredQueries, DeferredQuery, unknown_commit_offset_error};
use crate::features::pull::consumer_state::ConsumerState;
use crate::handlers::lite::admin::{consumes_lite_topics, offset_reset_action};
use crate::messages::action::Action;
use crate::tables::metadata::Metadata;
use crate::tables::offsets::reset_lookup::ResetLookup;

fn reject_reset(lookup: &ResetLookup) -> Action {
    let reason = "this broker's queues are behind its log, or it no longer leads; try again".to_owned();
    Action::Reply { to: lookup.request_id, response: Error::Busy { reason }.to_response() }
}

/// Looks up the target offsets of a reset, as soon as all messages acknowledged so far are in their queues.
pub(crate) fn look_up_reset_offsets(
    deferred_queries: &mut DeferredQueries,
    metadata: &Metadata,
    ha: &HaState,
    context: &BrokerContext,
    lookup: ResetLookup,
    actions: &mut Vec<Action>,
) {
    match ha.acknowledged_end(context).filter(|end| context.view.dispatched() < *end) {
        Some(_) if deferred_queries.is_reset_queue_full() => actions.push(reject_reset(&lookup)),
        Some(end) => deferred_queries.defer_reset(lookup, end, context.time.steady),
        None => actions.push(reset_lookup_action(metadata, lookup)),
    }
}

fn reset_lookup_action(metadata: &Metadata, lookup: ResetLookup) -> Action {
    if consumes_lite_topics(metadata, &lookup.group, &lookup.topic) {
        offset_reset_action(lookup)
    } else {
        Action::Scan(Arc::new(lookup))
    }
}

/// Continues or rejects the waiting offset resets that are due.
pub(crate) fn process_deferred_resets(
    deferred_queries: &mut DeferredQueries,
    metadata: &Metadata,
    context: &BrokerContext,
    actions: &mut Vec<Action>,
) {
    while let Some((lookup, is_dispatched)) = deferred_queries.pop_due_reset(context) {
        actions.push(if is_dispatched && !context.is_slave() {
            reset_lookup_action(metadata, lookup)
        } else {
            reject_reset(&lookup)
        });
    }
}

/// Removes and returns all waiting queries if the max offsets are now known. The caller must handle them.
pub(crate) fn take_answerable_queries(
    deferred_queries: &mut DeferredQueries,
    ha: &HaState,
    context: &BrokerContext,
) -> VecDeque<DeferredQuery> {
    if deferred_queries.has_queries() && ha.knows_max_offsets(context) {
        deferred_queries.take_queries()
    } else {
        VecDeque::new()
    }
}

/// Rejects the waiting queries that have timed out.
pub(crate) fn reject_expired_queries(
    deferred_queries: &mut DeferredQueries,
    context: &BrokerContext,
    actions: &mut Vec<Action>,
) {
    while let Some(query) = deferred_queries.pop_expired_query(context.time.steady) {
        actions.push(Action::Reply { to: query.request_id, response: unknown_commit_offset_error().to_response() });
    }
}

impl HaState {
    /// Returns the offset up to which an elected master may have acknowledged sends. In DLedger mode, that is the
    /// committed offset. In Controller mode, it is the end of the log, because a send need not wait for the whole
    /// SyncStateSet. Returns `None` in the other modes.
    fn acknowledged_end(&self, context: &BrokerContext) -> Option<PhysicalOffset> {
        match self.controller_replica() {
            Some(_) => Some(context.view.log_range().1),
            None => self.log.raft_member.as_ref().map(|member| member.raft().committed()),
        }
    }

    /// Returns whether queries for max offsets may be answered. A DLedger member needs a current leader and must have
    /// dispatched the first record of the current term, and with it everything committed earlier. A master in
    /// Controller mode must have dispatched all earlier epochs. Any other broker may always answer.
    fn knows_max_offsets(&self, context: &BrokerContext) -> bool {
        if let Some(replica) = self.controller_replica() {
            return !replica.is_leading() || replica.has_dispatched_earlier_epochs(context.view.dispatched());
        }
        let Some(member) = &self.log.raft_member else { return true };
        let (term, leader) = (member.raft_status().term, member.raft_status().leader);
        let has_current_leader = if leader == Some(member.me()) { member.has_leader_lease() } else { leader.is_some() };
        let epoch = self.log.epoch_log.epochs().newest().filter(|epoch| epoch.number == term.0);
        has_current_leader && epoch.is_some_and(|epoch| context.view.dispatched() > epoch.start)
    }
}

/// Returns whether the request must wait, because it depends on a queue's max offset and this broker's max offsets may
/// still be too low. That can happen only in DLedger or Controller mode.
pub(crate) fn must_defer_query(
    consumer_state: &ConsumerState,
    ha: &HaState,
    context: &BrokerContext,
    requirement: Requirement,
    command: &Command,
) -> bool {
    if !context.config.uses_elections() {
        return false;
    }
    let needs_max_offset = match requirement {
        // A query for the min or max offsets of queues.
        Requirement::Ends => true,
        // A consumer offset request. It needs the max offset only if the consumer group has no offset for the queue.
        Requirement::Position => QueryConsumerOffsetRequest::decode(&command.ext).is_ok_and(|header| {
            consumer_state.offsets.get(header.topic, header.consumer_group, header.queue_id).is_none()
        }),
        _ => false,
    };
    needs_max_offset && !ha.knows_max_offsets(context)
}

/// Returns when a waiting query or reset must next be looked at. `Moment(0)` means immediately.
pub(crate) fn deferred_queries_deadline(
    ha: &HaState,
    deferred_queries: &DeferredQueries,
    context: &BrokerContext,
) -> Option<Moment> {
    let query_deadline = deferred_queries
        .next_query_deadline()
        .map(|deadline| if ha.knows_max_offsets(context) { Moment(0) } else { deadline });
    query_deadline.into_iter().chain(deferred_queries.next_reset_deadline(context)).min()
}
