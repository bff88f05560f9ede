//! Calls to brokers, and which of them have failed lately.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hashbrown::HashMap;
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;

use super::api::Code;
use super::routes::{Master, Routes};
use super::{Error, locked};
use crate::env::Clock;
use crate::protocol::codes::response;
use crate::protocol::command::{Command, ExtFields};
use crate::protocol::json;
use crate::remoting::{CallError, Client, Connection, Service};

/// How long a server may take for an answer.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// The same while there is another one to turn to; clients give up after three seconds by default.
pub(super) const SHORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Broker names that are remembered.
const BROKER_NAMES_MAX: usize = 4_096;

/// Connections of one kind to a broker. The next is opened when those before it are full, as calls that share one share its writes.
const POOL_SIZE: usize = 16;

/// Calls on one of them.
const CALLS_PER_CONNECTION: usize = 512;

/// How long sends avoid a broker that has failed.
const FAILURE_BACKOFF: Duration = Duration::from_secs(10);

/// Sends have connections of their own.
#[derive(Clone, Copy)]
enum CallKind {
    Send,
    Other,
}

type CallResult = Result<Command, Error>;

/// By kind and lane.
type Pools<T> = [[T; POOL_SIZE]; 2];

fn new_pools<T>(make: &dyn Fn() -> T) -> Pools<T> {
    std::array::from_fn(|_| std::array::from_fn(|_| make()))
}

/// The connections to brokers.
pub(super) struct Brokers {
    clients: Pools<Client>,
    /// By broker name, so that one that hangs takes nothing from the others.
    permits: Mutex<HashMap<Arc<str>, Arc<Pools<Semaphore>>>>,
    /// Opens the links of single clients.
    link_client: Client,
    /// Addresses, each with the time until which it is avoided.
    failed_until: Mutex<Vec<(Arc<str>, Duration)>>,
    routes: Arc<Routes>,
    clock: Arc<dyn Clock>,
}

impl Brokers {
    pub(super) fn new(client: &dyn Fn() -> Client, routes: &Arc<Routes>, clock: &Arc<dyn Clock>) -> Brokers {
        let (routes, clock) = (Arc::clone(routes), Arc::clone(clock));
        Brokers {
            clients: new_pools(client),
            permits: Mutex::default(),
            link_client: client(),
            failed_until: Mutex::default(),
            routes,
            clock,
        }
    }

    /// Has a message stored.
    pub(super) fn send(
        &self,
        master: &Master,
        command: Command,
        timeout: Duration,
    ) -> impl Future<Output = CallResult> {
        self.call(CallKind::Send, master, command, timeout)
    }

    /// Any other request that is answered at once.
    pub(super) fn request(&self, master: &Master, command: Command) -> impl Future<Output = CallResult> {
        self.request_with_timeout(master, command, RESPONSE_TIMEOUT)
    }

    pub(super) fn request_with_timeout(
        &self,
        master: &Master,
        command: Command,
        timeout: Duration,
    ) -> impl Future<Output = CallResult> {
        self.call(CallKind::Other, master, command, timeout)
    }

    /// A connection for the client at `from` alone.
    pub(super) async fn link(
        &self,
        master: &Master,
        from: SocketAddr,
        service: Arc<dyn Service>,
    ) -> Result<Connection, Error> {
        self.permits_for(master);
        self.record_outcome(
            master,
            self.link_client.connect_for(&master.address, from, &service).await.map_err(Error::from),
        )
    }

    pub(super) fn is_healthy(&self, master: &Master) -> bool {
        !locked(&self.failed_until)
            .iter()
            .any(|(address, until)| *address == master.address && self.clock.monotonic() < *until)
    }

    /// Whether a broker of this name was ever called.
    pub(super) fn was_contacted(&self, name: &str) -> bool {
        locked(&self.permits).contains_key(name)
    }

    fn permits_for(&self, master: &Master) -> Arc<Pools<Semaphore>> {
        let mut permits = locked(&self.permits);
        if permits.len() >= BROKER_NAMES_MAX {
            permits.retain(|_, pools| Arc::strong_count(pools) > 1);
        }
        let empty = || Arc::new(new_pools(&|| Semaphore::new(CALLS_PER_CONNECTION)));
        Arc::clone(permits.entry(Arc::clone(&master.name)).or_insert_with(empty))
    }

    async fn call(&self, kind: CallKind, master: &Master, command: Command, timeout: Duration) -> CallResult {
        let permits = self.permits_for(master);
        let mut connections = self.clients[kind as usize].iter().zip(&permits[kind as usize]);
        let Some((client, _permit)) =
            connections.find_map(|(client, permits)| Some((client, permits.try_acquire().ok()?)))
        else {
            let reason = format!("flow limit; too many calls wait for {}", master.name);
            return Err(Error::Refused(Code::TooManyRequests, reason));
        };
        let result = client.call(&master.address, command, timeout).await;
        self.record_outcome(master, result.map_err(Error::from).and_then(ensure_success))
    }

    /// Passes an outcome on, and remembers if it says that the broker is gone or leads no longer.
    fn record_outcome<T>(&self, master: &Master, outcome: Result<T, Error>) -> Result<T, Error> {
        use response::{NO_PERMISSION, SERVICE_NOT_AVAILABLE, SLAVE_NOT_AVAILABLE};
        let has_failed = matches!(
            outcome,
            Err(Error::Call(CallError::Connect { .. } | CallError::Closed(_) | CallError::Timeout { .. })
                | Error::Broker { code: SERVICE_NOT_AVAILABLE | SLAVE_NOT_AVAILABLE | NO_PERMISSION, .. })
        );
        if has_failed {
            let (now, mut failed_until) = (self.clock.monotonic(), locked(&self.failed_until));
            failed_until.retain(|(address, until)| *address != master.address && now < *until);
            failed_until.push((Arc::clone(&master.address), now + FAILURE_BACKOFF));
            self.routes.refresh_sooner();
        }
        outcome
    }
}

/// A request with the fields that `header` writes.
pub(super) fn command(code: i32, header: impl FnOnce(&mut ExtFields)) -> Command {
    let mut command = Command { code, ext: ExtFields::with_capacity(16, 512), ..Command::default() };
    header(&mut command.ext);
    command
}

/// A request or response that is all body.
pub(super) fn command_with_body(code: i32, body: &impl serde::Serialize) -> Command {
    Command { code, body: json::to_java(body).into(), ..Command::default() }
}

pub(super) fn ensure_success(response: Command) -> Result<Command, Error> {
    match response.code {
        response::SUCCESS => Ok(response),
        code => Err(Error::Broker { code, remark: response.remark.unwrap_or_default() }),
    }
}

pub(super) fn decode_body<T: DeserializeOwned>(response: Command) -> Result<T, Error> {
    json::from_java(&ensure_success(response)?.body.to_bytes()).map_err(Error::malformed_response)
}
