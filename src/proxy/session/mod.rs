//! What the Proxy knows of a client while it is there.
//!
//! ```text
//! client <-- outlet <-- relay <--checks, questions of tools-- links: one connection to each of its brokers, for heartbeats and long polls
//!                       leases: what a push consumer holds       upkeep: renews leases, repeats heartbeats, ends sessions
//!                       absence: whether a consumer that is silent here calls another Proxy
//! ```
//!
//! Invariants: no call needs a session that was there before it; a session that ends gives back its leases and
//! closes its links; a consumer keeps its leases while any Proxy hears from it.

mod leases;
mod links;
mod liveness;
mod maintenance;
mod outbox;
mod relay;

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use hashbrown::HashMap;

use super::budget::Account;
use super::receipts::Delivery;
use super::{Error, locked};
use outbox::TelemetryOutbox;

pub(super) use links::ClientProfile;
pub(super) use maintenance::{drop_finished_leases, end_session, renew_before_shutdown, run_maintenance};

/// The clients by their ids.
pub(super) struct Sessions {
    table: Mutex<HashMap<Arc<str>, Arc<Session>>>,
    limit: usize,
}

/// One client, over however many connections it calls.
pub(super) struct Session {
    id: Arc<str>,
    remote: SocketAddr,
    language: u8,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    last_contact: Duration,
    /// Telemetry streams and long polls that are open.
    open_streams: usize,
    /// When one was last seen open.
    last_stream_seen: Duration,
    /// One of them was broken off.
    has_aborted_stream: bool,
    /// Its last stream was broken off, and it has not called since.
    has_left: bool,
    /// While it is silent here and still holds messages.
    liveness: Option<liveness::LivenessCheck>,
    has_ended: bool,
    outboxes: Vec<Weak<TelemetryOutbox>>,
    pending_requests: Vec<relay::PendingRequest>,
    profile: ClientProfile,
    links: Vec<links::Link>,
    /// When the brokers are told of the client next.
    next_heartbeat: Duration,
    is_sending_heartbeat: bool,
    leases: leases::Leases,
    /// Not before this time are the leases checked ahead of their renewal.
    next_lease_check: Duration,
    round_robin: usize,
}

/// An open stream, which shows that its client is there.
pub(super) struct StreamGuard<'s>(&'s Session);

impl Sessions {
    pub(super) fn new(limit: usize) -> Sessions {
        Sessions { table: Mutex::default(), limit }
    }

    /// The session of a client that calls, a new one if it has none.
    pub(super) fn get_or_create(
        &self,
        id: &str,
        remote: SocketAddr,
        language: u8,
        now: Duration,
    ) -> Result<Arc<Session>, Error> {
        let mut table = locked(&self.table);
        if let Some(session) = table.get(id) {
            session.state().on_contact(now);
            return Ok(Arc::clone(session));
        }
        if table.len() >= self.limit {
            return Err(Error::Busy("limits.sessions"));
        }
        let state = Mutex::new(State { last_contact: now, ..State::default() });
        let session = Arc::new(Session { id: id.into(), remote, language, state });
        table.insert(Arc::clone(&session.id), Arc::clone(&session));
        Ok(session)
    }

    pub(super) fn find(&self, id: &str) -> Option<Arc<Session>> {
        locked(&self.table).get(id).cloned()
    }

    pub(super) fn all(&self) -> Vec<Arc<Session>> {
        locked(&self.table).values().cloned().collect()
    }
}

impl Session {
    fn state(&self) -> MutexGuard<'_, State> {
        locked(&self.state)
    }

    pub(super) fn has_ended(&self) -> bool {
        self.state().has_ended
    }

    /// One more than the last time.
    pub(super) fn next_round_robin(&self) -> usize {
        let mut state = self.state();
        state.round_robin = state.round_robin.wrapping_add(1);
        state.round_robin
    }

    pub(super) fn open_stream(&self) -> StreamGuard<'_> {
        self.state().open_streams += 1;
        StreamGuard(self)
    }

    /// From now on the client is told things there.
    pub(super) fn open_outbox(&self, account: &Arc<Account>) -> Arc<TelemetryOutbox> {
        let (outbox, mut state) = (Arc::new(TelemetryOutbox::new(account)), self.state());
        state.outboxes.retain(|outbox| outbox.strong_count() > 0);
        if !state.has_ended {
            state.outboxes.push(Arc::downgrade(&outbox));
        }
        outbox
    }

    pub(super) fn has_telemetry(&self) -> bool {
        self.state().outbox().is_some()
    }

    /// Keeps a message for the client until it says what became of it; `false` if the client is gone.
    pub(super) fn lease(&self, delivery: &Delivery<'_>, delivered_via: SocketAddr, now: Duration) -> bool {
        let mut state = self.state();
        state.leases.add(delivery, delivered_via, now);
        !state.has_ended
    }

    /// The client's telemetry was cut off, which shows that its own connection broke, also behind a load balancer.
    pub(super) fn on_connection_lost(&self, peer: SocketAddr, last_call: Duration, now: Duration) {
        self.state().leases.on_connection_lost(peer, last_call, now);
    }

    pub(super) fn release(&self, delivery: &Delivery<'_>) {
        self.state().leases.remove(delivery);
    }

    pub(super) fn lease_count(&self) -> usize {
        self.state().leases.len()
    }
}

impl State {
    fn on_contact(&mut self, now: Duration) {
        (self.last_contact, self.has_left, self.liveness) = (now, false, None);
    }

    /// Closes the links, by which the brokers forget that the client uses this Proxy.
    fn unregister(&mut self) {
        self.links.clear();
        (self.has_left, self.next_heartbeat) = (true, Duration::ZERO);
    }

    fn outbox(&self) -> Option<Arc<TelemetryOutbox>> {
        self.outboxes.iter().rev().find_map(Weak::upgrade)
    }
}

impl StreamGuard<'_> {
    /// The stream ends before its time. With the last one the links close, so that brokers keep no poll for nobody.
    pub(super) fn abort(self) {
        self.0.state().has_aborted_stream = true;
    }
}

impl Drop for StreamGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state();
        state.open_streams -= 1;
        if state.open_streams == 0 && std::mem::take(&mut state.has_aborted_stream) {
            state.unregister();
        }
    }
}
