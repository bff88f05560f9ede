//! The time after a restart in which the NameServer awaits the brokers that it had (`table/saved.rs`).
//!
//! Queries are held rather than refused. The wait is usually shorter than a client's timeout, so even a client without
//! a route sees no error. One whose query does time out keeps its routes.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use mqcontainer_env::Clock;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_remoting::Client;

use super::{NameServerTask, QueuedRequest, error_response};
use crate::Error;
use crate::table::{Origin, Table};

/// Maximum number of held requests; further ones get SYSTEM_BUSY. They count against the port's admission limit, which
/// must leave room for registrations.
const HELD_REQUESTS_MAX: usize = 1024;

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
    held: Vec<QueuedRequest>,
    /// A client of its own, because a duplicate-master check would take its connection backoff for a dead master.
    client: Client,
    /// The results of `contact`. `None` until `CONTACT_DELAY` has passed.
    contacts: Option<BoxStream<'static, Option<String>>>,
}

impl WarmUp {
    /// Returns `None` if no broker is awaited.
    pub(super) fn begin(table: &Table, now: Duration, new_client: impl FnOnce() -> Client) -> Option<WarmUp> {
        let is_needed = table.awaited(now).next().is_some();
        is_needed.then(|| WarmUp {
            started_at: now,
            due_at: now,
            held: Vec::new(),
            client: new_client(),
            contacts: None,
        })
    }

    pub(super) fn hold(&mut self, queued: QueuedRequest) {
        if self.held.len() < HELD_REQUESTS_MAX {
            self.held.push(queued);
        } else {
            queued.reply.respond(error_response(&Error::Busy { limit: HELD_REQUESTS_MAX }));
        }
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
            tracing::info!(address, "holding route queries until this running broker has registered again");
            self.core.table_mut().await_periodic_registration(&address, warm_up.started_at);
        }
    }

    /// Contacts the awaited brokers when that is due, and answers the held requests once none is awaited.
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
            warm_up.due_at = if warm_up.contacts.is_none() { contact_at } else { next_expiry };
            self.warm_up = Some(warm_up);
            return self;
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
        for queued in warm_up.held {
            let topic_count = self.core.topics_visited_by(&queued.request);
            self = self.run_step(topic_count, |task| task.process(queued)).await;
        }
        self
    }
}
