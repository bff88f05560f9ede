//! Handling of queries for the max offsets of queues that arrive before a DLedger member knows those offsets.
//!
//! Right after startup, a member has not dispatched everything that its group has committed. Its max offsets are too
//! low, and a new consumer group would start there. The NameServers may still list it as the leader from before the
//! restart. Such queries therefore wait until the member has dispatched everything committed before the current term.

use crate::broker::engine::action::Action;
use crate::broker::engine::consumption::Consumption;
use crate::broker::engine::context::Turn;
use crate::broker::engine::core::Core;
use crate::broker::ha::Leadership;
use crate::broker::ha::dledger::deferred_queries::{DeferredQueries, DeferredQuery, commit_unknown_error};
use crate::protocol::command::Command;
use crate::protocol::headers::offset::QueryConsumerOffsetRequest;
use crate::protocol::ids::{Millis, Moment};
use crate::protocol::requests::Requirement;

impl Core {
    /// Handles all waiting queries once the max offsets are known. Until then, rejects those that have timed out.
    pub(in crate::broker) fn process_deferred_queries(&mut self, now: Millis, actions: &mut Vec<Action>) {
        if self.deferred_queries.is_empty() {
            return;
        }
        if self.ha.knows_max_offsets(&self.turn) {
            for DeferredQuery { request_id: to, client, command, .. } in self.deferred_queries.take_all() {
                self.handle_request(now, to, &client, command, actions);
            }
        }
        while let Some(DeferredQuery { request_id: to, .. }) = self.deferred_queries.pop_expired(self.turn.time.steady)
        {
            actions.push(Action::Reply { to, response: commit_unknown_error().to_response() });
        }
    }
}

impl Leadership {
    /// Returns whether the first record of the current term has been dispatched, and with it everything committed
    /// earlier.
    fn knows_max_offsets(&self, turn: &Turn) -> bool {
        if let Some(replica) = self.replica() {
            return !replica.is_leading() || replica.has_dispatched_earlier_epochs(turn.view.dispatched());
        }
        let Some(member) = &self.log.member else { return true };
        let (term, leader) = (member.raft_status().term, member.raft_status().leader);
        let has_current_leader = if leader == Some(member.me()) { member.has_leader_lease() } else { leader.is_some() };
        let epoch = self.log.epoch_log.epochs().newest().filter(|epoch| epoch.number == term.0);
        has_current_leader && epoch.is_some_and(|epoch| turn.view.dispatched() > epoch.start)
    }
}

/// Returns whether the request depends on a queue's max offset, which this broker may not know correctly yet.
pub(crate) fn must_defer_query(
    consumption: &Consumption,
    leadership: &Leadership,
    turn: &Turn,
    needs: Requirement,
    command: &Command,
) -> bool {
    if !turn.config.is_elected() {
        return false;
    }
    let needs_max_offset = match needs {
        Requirement::Ends => true,
        Requirement::Position => QueryConsumerOffsetRequest::decode(&command.ext).is_ok_and(|header| {
            consumption.offsets.get(header.topic, header.consumer_group, header.queue_id).is_none()
        }),
        _ => false,
    };
    needs_max_offset && !leadership.knows_max_offsets(turn)
}

/// Returns when [`Core::process_deferred_queries`] must next run.
pub(in crate::broker) fn deferred_queries_deadline(
    leadership: &Leadership,
    deferred_queries: &DeferredQueries,
    turn: &Turn,
) -> Option<Moment> {
    let deadline = deferred_queries.next_deadline()?;
    Some(if leadership.knows_max_offsets(turn) { Moment(0) } else { deadline })
}
