//! Sessions: the Proxy's state for each active gRPC client.
//!
//! ```text
//! client <-- outbox <-- relay <-- transaction check-backs, admin queries <-- links <-- brokers
//!
//! links        one connection to each of the client's brokers, for heartbeats and long polls
//! relay        converts a broker's requests to commands for the client
//! outbox       queues those commands for the client's telemetry stream
//! leases       the unacknowledged messages that a push consumer holds
//! maintenance  renews leases, repeats heartbeats and ends sessions
//! liveness     checks whether a consumer that has stopped calling this Proxy is calling another one
//! ```
//!
//! Invariants:
//! - A session belongs to one user. If two users have the same client id, they get separate sessions, and brokers see
//!   different ids.
//! - No call fails because its client has no session yet: a call that needs a session creates it.
//! - A session that ends releases its leased messages and closes its links.
//! - A consumer keeps its leases as long as it is in contact with any Proxy, but a lease is renewed for at most
//!   `renew_max` in total.

mod leases;
mod links;
mod liveness;
mod maintenance;
mod outbox;
mod relay;

use std::borrow::Cow;
use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use hashbrown::HashMap;
use parking_lot::Mutex;

use super::Error;
use super::access::Requester;
use super::budget::MemoryAccount;
use super::receipts::Delivery;
use outbox::TelemetryOutbox;

pub(super) use links::ClientProfile;
pub(super) use maintenance::{drop_finished_leases, end_session, renew_before_shutdown, run_maintenance};

/// All sessions, by user and client id.
pub(super) struct Sessions {
    table: Mutex<HashMap<Arc<str>, Arc<Session>>>,
    /// The maximum number of sessions.
    limit: usize,
    /// Hashes a user's secret for the session key, so that the key does not contain the secret itself.
    secret_hasher: RandomState,
}

/// The state of one client, shared by all of its connections.
pub(super) struct Session {
    /// The session's key in `Sessions::table`.
    key: Arc<str>,
    /// The client id that brokers see.
    broker_client_id: Arc<str>,
    /// The access control identity of the user whose call created the session.
    user: Requester,
    remote: SocketAddr,
    /// The client's programming language, as a remoting language code.
    language: u8,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// When the client last called this Proxy. All times in this struct are readings of the monotonic clock.
    last_contact: Duration,
    /// The number of open telemetry streams and long polls.
    open_streams: usize,
    /// When the session was last seen with an open stream.
    last_stream_seen: Duration,
    /// Whether the client must be unregistered from its brokers when its last open stream ends. Set when a telemetry
    /// stream ends or a long poll is aborted.
    unregisters_when_idle: bool,
    /// Whether the Proxy has unregistered the client from its brokers, because the client's streams ended or it
    /// stopped calling. The client's next call clears the flag.
    is_unregistered: bool,
    /// The liveness check that runs while the client makes no calls to this Proxy but still holds messages.
    liveness_check: Option<liveness::LivenessCheck>,
    has_ended: bool,
    telemetry_outboxes: Vec<Weak<TelemetryOutbox>>,
    /// The brokers' requests that were relayed to the client and await its response.
    pending_requests: Vec<relay::PendingRequest>,
    /// The client's consumer group and topics. The topics are sorted by name.
    profile: ClientProfile,
    /// The total length of the filter expressions in `profile`.
    filter_bytes: usize,
    broker_links: Vec<links::ActiveLink>,
    /// When the client's next heartbeat to its brokers is due.
    next_heartbeat: Duration,
    is_sending_heartbeat: bool,
    /// Whether any broker has accepted a heartbeat for the client.
    has_reached_broker: bool,
    leases: leases::Leases,
    /// The earliest time at which `drop_finished_leases` may check the leases again.
    next_lease_check: Duration,
    /// A counter with which the client's polls rotate over the brokers.
    round_robin: usize,
}

/// Counts a stream as open until the guard is dropped. An open stream shows that the client is still present.
pub(super) struct StreamGuard<'s>(&'s Session);

impl Sessions {
    pub(super) fn new(limit: usize) -> Sessions {
        Sessions { table: Mutex::default(), limit, secret_hasher: RandomState::new() }
    }

    /// Returns the session of a calling client, creating it if necessary, and records the contact.
    pub(super) fn get_or_create(
        &self,
        id: &str,
        requester: &Requester,
        remote: SocketAddr,
        language: u8,
        now: Duration,
    ) -> Result<Arc<Session>, Error> {
        let key = self.key(id, requester);
        let mut table = self.table.lock();
        if let Some(session) = table.get(&*key) {
            session.state.lock().on_contact(now);
            return Ok(Arc::clone(session));
        }
        if table.len() >= self.limit {
            return Err(Error::ConfiguredLimitReached("limits.sessions"));
        }
        let state = Mutex::new(State { last_contact: now, ..State::default() });
        let key: Arc<str> = key.into();
        // A Java broker keys subscriptions to lite topics by client id alone, so different users must not share an id.
        let broker_client_id = qualified_client_id(requester.user().map(|(user, _)| user), id);
        let session = Arc::new(Session {
            key,
            broker_client_id,
            user: requester.with_required_rights([]),
            remote,
            language,
            state,
        });
        table.insert(Arc::clone(&session.key), Arc::clone(&session));
        Ok(session)
    }

    pub(super) fn find(&self, id: &str, requester: &Requester) -> Option<Arc<Session>> {
        self.table.lock().get(&*self.key(id, requester)).cloned()
    }

    /// Returns the key of a session: the client id, the user name and a hash of the secret, separated by line breaks.
    /// The secret is included because the same name may belong to different users on different brokers. The client id
    /// comes from a gRPC header, which cannot contain a line break, so a client cannot choose an id that equals the key
    /// of another user's session.
    fn key<'i>(&self, id: &'i str, requester: &Requester) -> Cow<'i, str> {
        match requester.user() {
            Some((user, secret)) => format!("{id}\n{user}\n{:x}", self.secret_hasher.hash_one(secret.expose())).into(),
            None => id.into(),
        }
    }

    pub(super) fn all(&self) -> Vec<Arc<Session>> {
        self.table.lock().values().cloned().collect()
    }
}

/// Returns the client id that brokers see: `user/id`, or `id` for an anonymous client. Slashes in `id` are
/// percent-encoded, so that no part of it can pass for a user name.
fn qualified_client_id(user: Option<&str>, id: &str) -> Arc<str> {
    let id = id.replace('%', "%25").replace('/', "%2F");
    match user {
        Some(user) => format!("{user}/{id}").into(),
        None => id.into(),
    }
}

impl Session {
    pub(super) fn broker_client_id(&self) -> &str {
        &self.broker_client_id
    }

    pub(super) fn has_ended(&self) -> bool {
        self.state.lock().has_ended
    }

    /// Increments the session's round-robin counter and returns it.
    pub(super) fn next_round_robin(&self) -> usize {
        let mut state = self.state.lock();
        state.round_robin = state.round_robin.wrapping_add(1);
        state.round_robin
    }

    pub(super) fn open_stream(&self) -> StreamGuard<'_> {
        self.state.lock().open_streams += 1;
        StreamGuard(self)
    }

    /// Creates the outbox of a new telemetry stream. Commands for the client go to this outbox from now on. `account`
    /// tracks the memory use of the stream's connection.
    pub(super) fn open_outbox(&self, account: &Arc<MemoryAccount>) -> Arc<TelemetryOutbox> {
        let (outbox, mut state) = (Arc::new(TelemetryOutbox::new(account)), self.state.lock());
        state.telemetry_outboxes.retain(|outbox| outbox.strong_count() > 0);
        if !state.has_ended {
            state.telemetry_outboxes.push(Arc::downgrade(&outbox));
        }
        outbox
    }

    pub(super) fn has_telemetry_stream(&self) -> bool {
        self.state.lock().outbox().is_some()
    }

    /// Starts a lease, which tracks a delivered message until the client reports its outcome. `delivered_via` is the
    /// peer address of the connection that carries the message. Returns `false` if the session has ended.
    pub(super) fn add_lease(&self, delivery: &Delivery<'_>, delivered_via: SocketAddr, now: Duration) -> bool {
        let mut state = self.state.lock();
        state.leases.add(delivery, delivered_via, now);
        !state.has_ended
    }

    /// Handles a broken connection from `peer` by flagging the leases whose messages may not have reached the client.
    /// `last_call` is the start of that connection's last call. The Proxy calls this when a telemetry stream is
    /// aborted, because behind a load balancer the abort is how it learns that the client's connection to the balancer
    /// broke.
    pub(super) fn on_connection_lost(&self, peer: SocketAddr, last_call: Duration, now: Duration) {
        self.state.lock().leases.on_connection_lost(peer, last_call, now);
    }

    pub(super) fn remove_lease(&self, delivery: &Delivery<'_>) {
        self.state.lock().leases.remove(delivery);
    }

    pub(super) fn lease_count(&self) -> usize {
        self.state.lock().leases.len()
    }
}

impl State {
    fn on_contact(&mut self, now: Duration) {
        (self.last_contact, self.is_unregistered, self.liveness_check) = (now, false, None);
    }

    /// Retires the links, which makes the brokers drop the client's registration through this Proxy.
    fn unregister(&mut self) {
        self.broker_links.clear();
        (self.is_unregistered, self.next_heartbeat) = (true, Duration::ZERO);
    }

    /// Returns the outbox of the newest telemetry stream that is still open.
    fn outbox(&self) -> Option<Arc<TelemetryOutbox>> {
        self.telemetry_outboxes.iter().rev().find_map(Weak::upgrade)
    }
}

impl StreamGuard<'_> {
    /// Ends this stream, and retires the session's links as soon as it has no other open stream, so that brokers hold
    /// no polls for a departed client.
    pub(super) fn close_and_unregister_when_idle(self) {
        self.0.state.lock().unregisters_when_idle = true;
    }
}

impl Drop for StreamGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.open_streams -= 1;
        if state.open_streams == 0 && std::mem::take(&mut state.unregisters_when_idle) {
            state.unregister();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn different_clients_have_different_ids_on_brokers() {
        for (user, id, expected) in [
            (None, "host@1", "host@1"),
            (Some("a"), "b", "a/b"),
            (None, "a/b", "a%2Fb"),
            (None, "a%2Fb", "a%252Fb"),
            (Some("a"), "b/c", "a/b%2Fc"),
            (Some("a/b"), "c", "a/b/c"),
        ] {
            assert_eq!(&*qualified_client_id(user, id), expected);
        }
    }
}
