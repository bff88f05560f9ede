//! The time after a restart in which the NameServer awaits the brokers that it had (`table/saved.rs`).
//!
//! Queries are held, because brokers usually return at once, but never until their sender times out: a timeout or a
//! closed connection makes the start of a Java consumer fail. They are then refused (`refusals.rs`).
//!
//! A NameServer without saved brokers does not wait, because it cannot tell a lost disk from a cluster's first start.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use mqcontainer_env::Clock;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_remoting::Client;

use super::{NameServerTask, QueuedRequest, error_response};
use crate::request::Request;
use crate::table::{Origin, Table};
use crate::{Error, Refusals};

/// Maximum number of held requests; further ones get SYSTEM_BUSY. They count against the port's admission limit, which
/// must leave room for registrations.
const HELD_REQUESTS_MAX: usize = 1024;

/// How long a client's route query is held. Java's client waits 3 s, and Go's 6 s.
const CLIENT_HOLD_MAX: Duration = Duration::from_secs(2);

/// How long any other request is held. Admin tools wait 5 s. It outlasts the wait for a broker that has died.
const TOOL_HOLD_MAX: Duration = Duration::from_millis(4_500);

/// The remark of the response to a request that cannot be held any longer.
const REFUSAL: &str = "the NameServer has restarted and still awaits brokers; try again, or ask another NameServer";

/// How long after its start the NameServer contacts the brokers that have not registered by themselves.
const CONTACT_DELAY: Duration = Duration::from_secs(1);

/// How long a contacted broker has to respond.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum number of brokers that are contacted at once.
const CONCURRENT_CONTACTS_MAX: usize = 256;

pub(super) struct WarmUp {
    started_at: Duration,
    /// When `advance_warm_up` has work to do, unless a broker registers earlier.
    due_at: Duration,
    held: Vec<HeldRequest>,
    refused: Refusals,
    /// A client of its own, because a duplicate-master check would take its connection backoff for a dead master.
    client: Client,
    /// The results of `contact`. `None` until `CONTACT_DELAY` has passed.
    contacts: Option<BoxStream<'static, Option<String>>>,
}

struct HeldRequest {
    queued: QueuedRequest,
    expires_at: Duration,
}

/// Only the route queries of clients, not those of mqcontainer itself, keep former masters.
fn is_from_client(request: &Request) -> bool {
    matches!(request, Request::Route { keeps_former_masters: true, .. })
}

impl WarmUp {
    /// Returns `None` if no broker is awaited.
    pub(super) fn begin(table: &Table, now: Duration, new_client: impl FnOnce() -> Client) -> Option<WarmUp> {
        let is_needed = table.awaited(now).next().is_some();
        is_needed.then(|| WarmUp {
            started_at: now,
            due_at: now,
            held: Vec::new(),
            refused: Refusals::default(),
            client: new_client(),
            contacts: None,
        })
    }

    pub(super) fn hold(&mut self, queued: QueuedRequest, now: Duration) {
        if self.held.len() >= HELD_REQUESTS_MAX {
            return queued.reply.respond(error_response(&Error::Busy { limit: HELD_REQUESTS_MAX }));
        }
        let hold = match is_from_client(&queued.request) {
            true if self.refused.contains(&queued.connection) => Duration::ZERO,
            true => CLIENT_HOLD_MAX,
            false => TOOL_HOLD_MAX,
        };
        self.held.push(HeldRequest { queued, expires_at: now + hold });
    }

    /// Removes and returns the route queries that need not wait any longer, because their answers lack only slaves.
    fn release_routes(&mut self, table: &Table, now: Duration) -> Vec<HeldRequest> {
        if now < self.started_at + CLIENT_HOLD_MAX || table.awaits_a_master(now) {
            return Vec::new();
        }
        self.held.extract_if(.., |held| matches!(held.queued.request, Request::Route { .. })).collect()
    }

    /// Refuses the requests that have been held for too long, and closes the connections of refused clients.
    fn refuse_expired(&mut self, table: &Table, now: Duration) {
        for HeldRequest { queued, .. } in self.held.extract_if(.., |held| held.expires_at <= now) {
            if is_from_client(&queued.request) {
                self.refused.add(queued.connection, now);
            }
            queued.reply.respond(Refusals::response(REFUSAL));
        }
        for connection in self.refused.take_due(now) {
            // A Java broker asks for routes on the connection of its registration, which would end with it.
            if !table.has_broker_on(&[connection.id()]) {
                connection.close("this NameServer still awaits brokers, so the client should ask another one");
            }
        }
    }

    /// Iterates over the times at which `refuse_expired` has work to do.
    fn deadlines(&self) -> impl Iterator<Item = Duration> {
        self.held.iter().map(|held| held.expires_at).chain(self.refused.deadlines())
    }
}

/// Waits until the warm-up is due or a broker has been contacted, and returns the result of `contact` in the latter
/// case. Never completes without a warm-up.
pub(super) async fn next_event(warm_up: &mut Option<WarmUp>, clock: &dyn Clock) -> Option<String> {
    let Some(WarmUp { due_at, contacts, .. }) = warm_up else { return std::future::pending().await };
    tokio::select! {
        biased;
        Some(running) = async { contacts.as_mut()?.next().await } => running,
        () = tokio::time::sleep(due_at.saturating_sub(clock.monotonic())) => None,
    }
}

/// Makes a broker register: if the NameServer's host lost power, the broker has not noticed that its connection is gone.
/// Returns the address of a broker that runs but cannot be made to.
async fn contact(client: Client, address: String, origin: Origin) -> Option<String> {
    match origin {
        Origin::Embedded => None,
        Origin::Container => {
            // An mqcontainer broker ignores the content of this notification, and registers again.
            let notification = Command { code: request::NOTIFY_MIN_BROKER_ID_CHANGE, ..Command::default() };
            if let Err(error) = client.oneway(&address, notification).await {
                tracing::debug!(address, %error, "cannot ask the broker to register");
            }
            None
        }
        Origin::Other => {
            // A frozen process still accepts connections, so only a response counts.
            let query = Command { code: request::GET_BROKER_RUNTIME_INFO, ..Command::default() };
            let is_running = client.call(&address, query, CONTACT_TIMEOUT).await.is_ok();
            is_running.then_some(address)
        }
    }
}

impl NameServerTask {
    pub(super) fn await_running_broker(&mut self, address: Option<String>) {
        if let (Some(address), Some(warm_up)) = (address, &self.warm_up) {
            tracing::info!(address, "waiting for this running broker to register again");
            self.core.table_mut().await_periodic_registration(&address, warm_up.started_at);
        }
    }

    /// Contacts the awaited brokers when that is due, and answers or refuses the held requests.
    pub(super) async fn advance_warm_up(mut self) -> NameServerTask {
        let Some(mut warm_up) = self.warm_up.take() else { return self };
        let (table, now) = (self.core.table(), self.env.clock.monotonic());
        if let Some(next_expiry) = table.awaited(now).map(|replica| replica.until).min() {
            let contact_at = warm_up.started_at + CONTACT_DELAY;
            if warm_up.contacts.is_none() && contact_at <= now {
                let contacts =
                    table.awaited(now).map(|it| contact(warm_up.client.clone(), it.address.to_owned(), it.origin));
                let contacts = stream::iter(Vec::from_iter(contacts)).buffer_unordered(CONCURRENT_CONTACTS_MAX);
                warm_up.contacts = Some(contacts.boxed());
            }
            let released = warm_up.release_routes(table, now);
            warm_up.refuse_expired(table, now);
            let next_step_at = if warm_up.contacts.is_none() { contact_at } else { next_expiry };
            warm_up.due_at = warm_up.deadlines().fold(next_step_at, Duration::min);
            self.warm_up = Some(warm_up);
            return self.answer_held(released).await;
        }
        for replica in table.awaited(warm_up.started_at) {
            let (name, address) = (replica.name, replica.address);
            tracing::info!(
                name,
                address,
                "this broker has not registered since the restart; serving routes without it"
            );
        }
        self.core.table_mut().end_waits();
        self.answer_held(warm_up.held).await
    }

    async fn answer_held(mut self, held: Vec<HeldRequest>) -> NameServerTask {
        for HeldRequest { queued, .. } in held {
            let topic_count = self.core.topics_visited_by(&queued.request);
            self = self.run_step(topic_count, |task| task.process(queued)).await;
        }
        self
    }
}
