//! Offset queries that wait until a broker in DLedger or Controller mode knows how much of the log its group has
//! committed. Until then, the max offsets of its queues may be too low.

use std::collections::VecDeque;

use crate::broker::engine::context::Turn;
use crate::broker::engine::request::{Client, RequestId};
use crate::broker::error::Error;
use crate::protocol::command::Command;
use crate::protocol::ids::Moment;

/// How long a query waits before it is rejected and the client retries. This is less than the clients' 3 s request
/// timeout.
const WAIT_MILLIS: i64 = 2_000;

/// The most queries that may wait.
const WAITING_MAX: usize = 10_000;

/// The waiting queries, oldest first.
#[derive(Debug, Default)]
pub struct DeferredQueries(VecDeque<DeferredQuery>);

#[derive(Debug)]
pub(super) struct DeferredQuery {
    pub(super) request_id: RequestId,
    pub(super) client: Client,
    pub(super) command: Command,
    received_at: Moment,
}

/// Queues a query for later, or fails if too many are waiting.
pub(crate) fn defer_query(
    deferred_queries: &mut DeferredQueries,
    turn: &Turn,
    request_id: RequestId,
    client: &Client,
    command: &mut Command,
) -> Result<(), Error> {
    if deferred_queries.0.len() >= WAITING_MAX {
        return Err(commit_unknown_error());
    }
    let (client, command) = (client.clone(), std::mem::take(command));
    deferred_queries.0.push_back(DeferredQuery { request_id, client, command, received_at: turn.time.steady });
    Ok(())
}

pub(super) fn commit_unknown_error() -> Error {
    let reason = "this broker does not know yet what its group has committed, try again";
    Error::Busy { reason: reason.to_owned() }
}

impl DeferredQueries {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns when the oldest query times out.
    pub(super) fn next_deadline(&self) -> Option<Moment> {
        self.0.front().map(|oldest| oldest.received_at.plus(WAIT_MILLIS))
    }

    /// Removes all queries, oldest first.
    pub(super) fn take_all(&mut self) -> VecDeque<DeferredQuery> {
        std::mem::take(&mut self.0)
    }

    /// Removes the oldest query if it has timed out.
    pub(super) fn pop_expired(&mut self, now: Moment) -> Option<DeferredQuery> {
        self.0.pop_front_if(|query| now.since(query.received_at) >= WAIT_MILLIS)
    }
}
