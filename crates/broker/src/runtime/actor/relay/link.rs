//! A link: the requests of one client connection on their way to the master.
//!
//! A link keeps them in order. It turns to another broker only after every request that it has sent, other than a
//! poll or a query, has been answered or returned.

use std::collections::BTreeMap;
use std::sync::Arc;

use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::Moment;
use mqcontainer_remoting::{Connection, ConnectionId};

use super::calls::{Calls, MasterConnection, OpenError};
use super::period::{Scope, Target};
use super::{HeldRequest, LinkId};
use crate::basics::error::Error;
use crate::basics::request::RequestId;

/// The pause after a failed attempt to reach the same master, while requests are held and afterwards.
const RETRY_WHILE_HOLDING_MILLIS: i64 = 100;
const RETRY_MILLIS: i64 = 1_000;

/// How long requests are held after a refusal. It may be permanent, and clients need time to try another broker.
const HOLD_AFTER_REFUSAL_MILLIS: i64 = 500;

/// Further requests stay held while a link has this many bytes at the master. Admission control lets a client have more
/// in flight than fits in a connection's outbox.
const IN_FLIGHT_BYTES_MAX: usize = 16 << 20;

/// The number and size of the requests for whose responses a link waits.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Load {
    pub(super) requests: usize,
    pub(super) bytes: usize,
}

pub(super) struct Link {
    id: LinkId,
    client: Connection,
    /// The requests to send, in order of arrival. Admission control limits their number and size.
    held: BTreeMap<RequestId, HeldRequest>,
    /// When the current wait for a master ends. From then on, nothing is held until a master is reached.
    hold_until: Option<Moment>,
    /// The broker to which `state` refers.
    target: Target,
    state: State,
}

enum State {
    Closed,
    Opening,
    Open(OpenState),
    Failed { cause: String, retry_at: Moment },
}

struct OpenState {
    connection: Arc<MasterConnection>,
    in_flight: Load,
    /// Whether the master has returned a request. It then returns all later ones on this connection.
    has_returned: bool,
}

impl Link {
    pub(super) fn new(id: LinkId, client: Connection) -> Link {
        Link { id, client, held: BTreeMap::new(), hold_until: None, target: Target::Unknown, state: State::Closed }
    }

    pub(super) fn hold(&mut self, request: HeldRequest) {
        self.held.insert(request.id, request);
    }

    /// Passes on a heartbeat or an unregistration if the link is open. This broker has responded to it.
    pub(super) fn register(&self, command: &Command) {
        if let State::Open(open) = &self.state {
            // The next connection or heartbeat makes up for a failure.
            let _push_result = open.connection.0.push(command.clone());
        }
    }

    pub(super) fn is_opening(&self, master: Arc<str>) -> bool {
        matches!(self.state, State::Opening) && self.target == Target::Master(master)
    }

    pub(super) fn on_opened(&mut self, now: Moment, result: Result<MasterConnection, OpenError>) {
        self.state = match result {
            Ok(connection) => State::Open(OpenState {
                connection: Arc::new(connection),
                in_flight: Load::default(),
                has_returned: false,
            }),
            Err(error) => {
                let hold_until = hold_end_after(&error, self.id.scope, now, self.hold_until.unwrap_or(now));
                self.hold_until = Some(hold_until);
                let pause = if now < hold_until { RETRY_WHILE_HOLDING_MILLIS } else { RETRY_MILLIS };
                let (OpenError::Unsupported(cause) | OpenError::Refused(cause) | OpenError::Failed(cause)) = error;
                State::Failed { cause, retry_at: now.plus(pause) }
            }
        };
    }

    pub(super) fn on_ended(&mut self, connection: ConnectionId, load: Load, is_returned: bool) {
        if let State::Open(open) = &mut self.state
            && open.connection.0.id() == connection
        {
            open.in_flight.requests -= load.requests;
            open.in_flight.bytes -= load.bytes;
            open.has_returned |= is_returned;
        }
    }

    /// Moves the held requests toward `target`, and returns those that this broker must handle itself. A wait
    /// for a master that begins now lasts until `hold_end`.
    pub(super) fn advance(
        &mut self,
        now: Moment,
        target: Target,
        hold_end: Moment,
        calls: &Arc<Calls>,
    ) -> Vec<HeldRequest> {
        if self.client.is_closed() {
            // A poll would take messages that nobody receives.
            self.held.retain(|_, request| !request.is_poll());
        }
        if let State::Open(open) = &mut self.state
            && self.target == target
            && !open.has_returned
            && !open.connection.0.is_closed()
        {
            self.hold_until = None;
            while open.in_flight.bytes < IN_FLIGHT_BYTES_MAX
                && let Some((_, request)) = self.held.pop_first()
            {
                let load = request.load();
                open.in_flight.requests += load.requests;
                open.in_flight.bytes += load.bytes;
                calls.send(self.id, &open.connection, request);
            }
            return Vec::new();
        }
        let is_overdue = now >= *self.hold_until.get_or_insert(hold_end);
        if let State::Open(open) = &self.state {
            match open.in_flight.requests {
                0 => calls.retire(Arc::clone(&open.connection)),
                _ if is_overdue => open.connection.0.close("a former master does not respond to relayed requests"),
                _ => return Vec::new(),
            }
            self.state = State::Closed;
        }
        self.connect_if_due(now, target, calls);
        if self.target == Target::Here || is_overdue { self.release() } else { Vec::new() }
    }

    /// Gives up the requests whose clients are about to time out. An open link keeps them, because they must not
    /// overtake those in flight.
    pub(super) fn release_expired(&mut self, now: Moment) -> Vec<HeldRequest> {
        if matches!(self.state, State::Open(_)) {
            return Vec::new();
        }
        let expired = self.held.extract_if(.., |_, request| request.expires_at.is_some_and(|end| end <= now));
        expired.map(|(_, request)| request).collect()
    }

    fn connect_if_due(&mut self, now: Moment, target: Target, calls: &Arc<Calls>) {
        if self.target != target || matches!(self.state, State::Failed { retry_at, .. } if now >= retry_at) {
            self.target = target;
            self.state = State::Closed;
        }
        if let (State::Closed, Target::Master(master)) = (&self.state, &self.target) {
            calls.open(self.id, self.client.clone(), Arc::clone(master));
            self.state = State::Opening;
        }
    }

    /// Gives up the held requests. A creation is refused here, so that the operator learns the cause.
    fn release(&mut self) -> Vec<HeldRequest> {
        let held = std::mem::take(&mut self.held).into_values();
        if self.id.scope == Scope::Messaging || self.target == Target::Here {
            return held.collect();
        }
        let cause = match &self.state {
            State::Failed { cause, .. } => cause.as_str(),
            State::Opening | State::Open(_) => "its master did not respond",
            State::Closed => "it has no master",
        };
        let reason = format!(
            "Can't modify topic or subscription group from slave broker: {cause}. Send the request to the master."
        );
        let refusal = Error::Failed { reason }.to_response();
        held.for_each(|request| request.slot.respond(refusal.clone()));
        Vec::new()
    }

    /// Returns whether the link has no requests left and does not have to keep its client registered.
    pub(super) fn is_finished(&self) -> bool {
        let is_idle = self.held.is_empty() && !matches!(&self.state, State::Open(open) if open.in_flight.requests > 0);
        is_idle && (self.id.scope == Scope::Creation || self.target == Target::Here || self.client.is_closed())
    }
}

/// Returns when a wait for a master, which was to last until `end`, ends after a failed attempt.
fn hold_end_after(error: &OpenError, scope: Scope, now: Moment, end: Moment) -> Moment {
    match (scope, error) {
        (Scope::Creation, _) | (_, OpenError::Unsupported(_)) => now,
        (Scope::Messaging, OpenError::Refused(_)) => end.min(now.plus(HOLD_AFTER_REFUSAL_MILLIS)),
        (Scope::Messaging, OpenError::Failed(_)) => end,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_stay_held_while_another_attempt_may_succeed() {
        let end = |error: OpenError, now| hold_end_after(&error, Scope::Messaging, Moment(now), Moment(5_000)).0;
        assert_eq!(end(OpenError::Failed(String::new()), 10), 5_000);
        assert_eq!(end(OpenError::Refused(String::new()), 10), 10 + HOLD_AFTER_REFUSAL_MILLIS);
        assert_eq!(end(OpenError::Refused(String::new()), 4_999), 5_000);
        assert_eq!(end(OpenError::Unsupported(String::new()), 10), 10);
    }
}
