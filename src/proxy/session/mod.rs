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

mod absence;
mod leases;
mod links;
mod outlet;
mod relay;
mod upkeep;

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use hashbrown::HashMap;

use super::budget::Account;
use super::receipts::Delivery;
use super::{Error, locked};
use outlet::Outlet;

pub(super) use links::Interest;
pub(super) use upkeep::{end, forget_finished, look_after, renew_last};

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
    heard: Duration,
    /// Telemetry streams and long polls that are open.
    streams: usize,
    /// When one was last seen open.
    seen: Duration,
    /// One of them was broken off.
    is_leaving: bool,
    /// Its last stream was broken off, and it has not called since.
    has_left: bool,
    /// While it is silent here and still holds messages.
    absence: Option<absence::Absence>,
    has_ended: bool,
    outlets: Vec<Weak<Outlet>>,
    questions: Vec<relay::Question>,
    interest: Interest,
    links: Vec<links::Link>,
    /// When the brokers are told of the client next.
    announce_at: Duration,
    is_announcing: bool,
    leases: leases::Leases,
    /// Not before this time are the leases checked ahead of their renewal.
    next_lease_check: Duration,
    turns: usize,
}

/// An open stream, which shows that its client is there.
pub(super) struct Presence<'s>(&'s Session);

impl Sessions {
    pub(super) fn new(limit: usize) -> Sessions {
        Sessions { table: Mutex::default(), limit }
    }

    /// The session of a client that calls, a new one if it has none.
    pub(super) fn enter(
        &self,
        id: &str,
        remote: SocketAddr,
        language: u8,
        now: Duration,
    ) -> Result<Arc<Session>, Error> {
        let mut table = locked(&self.table);
        if let Some(session) = table.get(id) {
            session.state().hear(now);
            return Ok(Arc::clone(session));
        }
        if table.len() >= self.limit {
            return Err(Error::Busy("limits.sessions"));
        }
        let state = Mutex::new(State { heard: now, ..State::default() });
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
    pub(super) fn next_turn(&self) -> usize {
        let mut state = self.state();
        state.turns = state.turns.wrapping_add(1);
        state.turns
    }

    pub(super) fn open_stream(&self) -> Presence<'_> {
        self.state().streams += 1;
        Presence(self)
    }

    /// From now on the client is told things there.
    pub(super) fn listen(&self, account: &Arc<Account>) -> Arc<Outlet> {
        let (outlet, mut state) = (Arc::new(Outlet::new(account)), self.state());
        state.outlets.retain(|outlet| outlet.strong_count() > 0);
        if !state.has_ended {
            state.outlets.push(Arc::downgrade(&outlet));
        }
        outlet
    }

    pub(super) fn is_listening(&self) -> bool {
        self.state().outlet().is_some()
    }

    /// Keeps a message for the client until it says what became of it; `false` if the client is gone.
    pub(super) fn lease(&self, delivery: &Delivery<'_>, carrier: SocketAddr, now: Duration) -> bool {
        let mut state = self.state();
        state.leases.add(delivery, carrier, now);
        !state.has_ended
    }

    /// The client's telemetry was cut off, which shows that its own connection broke, also behind a load balancer.
    pub(super) fn connection_broke(&self, peer: SocketAddr, last_call: Duration, now: Duration) {
        self.state().leases.connection_broke(peer, last_call, now);
    }

    pub(super) fn release(&self, delivery: &Delivery<'_>) {
        self.state().leases.remove(delivery);
    }

    pub(super) fn leased(&self) -> usize {
        self.state().leases.len()
    }
}

impl State {
    fn hear(&mut self, now: Duration) {
        (self.heard, self.has_left, self.absence) = (now, false, None);
    }

    /// Closes the links, by which the brokers forget that the client uses this Proxy.
    fn withdraw(&mut self) {
        self.links.clear();
        (self.has_left, self.announce_at) = (true, Duration::ZERO);
    }

    fn outlet(&self) -> Option<Arc<Outlet>> {
        self.outlets.iter().rev().find_map(Weak::upgrade)
    }
}

impl Presence<'_> {
    /// The stream ends before its time. With the last one the links close, so that brokers keep no poll for nobody.
    pub(super) fn break_off(self) {
        self.0.state().is_leaving = true;
    }
}

impl Drop for Presence<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state();
        state.streams -= 1;
        if state.streams == 0 && std::mem::take(&mut state.is_leaving) {
            state.withdraw();
        }
    }
}
