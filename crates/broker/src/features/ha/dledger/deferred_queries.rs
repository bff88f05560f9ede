//! Offset queries that wait until a broker in DLedger or Controller mode knows how much of the log its group has
//! committed. Until then, the max offsets of its queues may be too low. Offset resets wait here too, until the
//! master has dispatched the messages that it has acknowledged.
//!
//! A message is dispatched once it has been added to its consume queue.

use std::collections::VecDeque;

use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::{Moment, PhysicalOffset};

use crate::basics::context::BrokerContext;
use crate::basics::error::Error;
use crate::basics::request::{Client, RequestId};
use crate::tables::offsets::reset_lookup::ResetLookup;

/// How long a query or reset waits before it is rejected and the client retries. This is less than the clients' 3 s
/// request timeout.
const WAIT_MILLIS: i64 = 2_000;

/// The maximum number of waiting queries. The same limit applies separately to offset resets.
const WAITING_MAX: usize = 10_000;

/// The waiting queries and offset resets, oldest first.
#[derive(Debug, Default)]
pub(crate) struct DeferredQueries {
    queries: VecDeque<DeferredQuery>,
    resets: VecDeque<DeferredReset>,
}

#[derive(Debug)]
struct DeferredReset {
    /// The lookup that converts the reset's timestamp into queue offsets.
    lookup: ResetLookup,
    /// The commit log offset up to which sends had been acknowledged when the reset arrived. The lookup starts once the
    /// log is dispatched up to this offset.
    acknowledged_end: PhysicalOffset,
    deadline: Moment,
}

#[derive(Debug)]
pub(crate) struct DeferredQuery {
    pub request_id: RequestId,
    pub client: Client,
    pub command: Command,
    received_at: Moment,
}

/// Queues a query for later, or fails if too many are waiting.
pub(crate) fn defer_query(
    deferred_queries: &mut DeferredQueries,
    context: &BrokerContext,
    request_id: RequestId,
    client: &Client,
    command: &mut Command,
) -> Result<(), Error> {
    if deferred_queries.queries.len() >= WAITING_MAX {
        return Err(unknown_commit_offset_error());
    }
    let (client, command) = (client.clone(), std::mem::take(command));
    deferred_queries.queries.push_back(DeferredQuery { request_id, client, command, received_at: context.time.steady });
    Ok(())
}

/// Returns the error for a query that cannot be served because the broker does not know yet how much of the log is
/// committed.
pub(crate) fn unknown_commit_offset_error() -> Error {
    let reason = "this broker does not know yet what its group has committed, try again";
    Error::Busy { reason: reason.to_owned() }
}

impl DeferredQueries {
    pub(crate) fn is_reset_queue_full(&self) -> bool {
        self.resets.len() >= WAITING_MAX
    }

    /// Holds the lookup of an offset reset until the log is dispatched up to `acknowledged_end`.
    pub(crate) fn defer_reset(&mut self, lookup: ResetLookup, acknowledged_end: PhysicalOffset, now: Moment) {
        self.resets.push_back(DeferredReset { lookup, acknowledged_end, deadline: now.plus(WAIT_MILLIS) });
    }

    /// Removes the oldest reset if it is due. Returns its lookup with `true` if the lookup can start, or with `false`
    /// if the reset has timed out.
    pub(crate) fn pop_due_reset(&mut self, context: &BrokerContext) -> Option<(ResetLookup, bool)> {
        self.next_reset_deadline(context).filter(|deadline| *deadline <= context.time.steady)?;
        self.resets.pop_front().map(|reset| (reset.lookup, context.view.dispatched() >= reset.acknowledged_end))
    }

    /// Returns when the oldest reset is due: now if its lookup can start, and otherwise when it times out.
    pub(crate) fn next_reset_deadline(&self, context: &BrokerContext) -> Option<Moment> {
        let oldest = self.resets.front()?;
        Some(if context.view.dispatched() >= oldest.acknowledged_end { context.time.steady } else { oldest.deadline })
    }

    pub(crate) fn has_queries(&self) -> bool {
        !self.queries.is_empty()
    }

    /// Returns when the oldest query times out.
    pub(crate) fn next_query_deadline(&self) -> Option<Moment> {
        self.queries.front().map(|oldest| oldest.received_at.plus(WAIT_MILLIS))
    }

    /// Removes all queries, oldest first.
    pub(crate) fn take_queries(&mut self) -> VecDeque<DeferredQuery> {
        std::mem::take(&mut self.queries)
    }

    /// Removes the oldest query if it has timed out.
    pub(crate) fn pop_expired_query(&mut self, now: Moment) -> Option<DeferredQuery> {
        self.queries.pop_front_if(|query| now.since(query.received_at) >= WAIT_MILLIS)
    }
}
