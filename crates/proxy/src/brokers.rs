//! Connection pools for requests to brokers, and a record of the brokers that failed recently.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hashbrown::HashMap;
use mqcontainer_env::Clock;
use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::command::{Command, ExtFields};
use mqcontainer_protocol::json;
use mqcontainer_remoting::{Client, Connection, Service};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;

use super::Error;
use super::access::{Access, Requester};
use super::api::Code;
use super::failures::{Failure, Health, RecentFailures};
use super::own_credentials::OwnCredentialRefusals;
use super::routes::{Master, Routes};

/// How long the Proxy waits for a response from a broker or NameServer.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// The response timeout for a request that can fall back to another server. The Proxy's clients give up after three
/// seconds by default, so this leaves time for a second attempt.
pub(super) const SHORT_TIMEOUT: Duration = Duration::from_secs(2);

/// When `Brokers::permits` has this many broker names, the entries of brokers without a call in progress are discarded.
const BROKER_NAMES_MAX: usize = 4_096;

/// The maximum number of connections to one broker for each `CallKind`. Another connection is opened only when the
/// earlier ones are full, because calls on the same connection can share socket writes.
const POOL_SIZE: usize = 16;

/// The maximum number of concurrent calls on one pooled connection.
const CALLS_PER_CONNECTION: usize = 512;

/// A request takes `1 + body length / BODY_BYTES_PER_PERMIT` of a connection's `CALLS_PER_CONNECTION` permits. Large
/// messages thus spread over the pool instead of overflowing the first connection's queue.
const BODY_BYTES_PER_PERMIT: usize = 64 * 1024;

const CREDENTIALS_REMEDY: &str = "give the Proxy the keys of a super user or ACL 1.0 administrator of this broker, in \
                                  innerClientAuthenticationCredentials or [security]; the Proxy uses them only with \
                                  authenticationEnabled, enableACL or enableAclRpcHookForClusterMode";

/// Selects the connection pool. Sends use separate connections so that they do not delay other requests.
#[derive(Clone, Copy)]
enum CallKind {
    Send,
    Other,
}

type CallResult = Result<Command, Error>;

/// One value for each pooled connection, indexed by `CallKind` and then by position in the pool.
type Pools<T> = [[T; POOL_SIZE]; 2];

fn new_pools<T>(make: &dyn Fn() -> T) -> Pools<T> {
    std::array::from_fn(|_| std::array::from_fn(|_| make()))
}

/// The connections to brokers.
pub(super) struct Brokers {
    clients: Pools<Client>,
    /// Permits for concurrent calls, one semaphore per pooled connection. Each broker name has its own, so that a hung
    /// broker cannot use up those of the others. The keys also serve as the record of contacted brokers.
    permits: Mutex<HashMap<Arc<str>, Arc<Pools<Semaphore>>>>,
    /// The remoting client that opens links: broker connections that are each dedicated to one client of the Proxy.
    link_client: Client,
    failures: Mutex<RecentFailures>,
    pub(super) refusals: OwnCredentialRefusals,
    routes: Arc<Routes>,
    access: Arc<Access>,
    clock: Arc<dyn Clock>,
}

impl Brokers {
    pub(super) fn new(
        new_client: &dyn Fn() -> Client,
        routes: &Arc<Routes>,
        access: &Arc<Access>,
        clock: &Arc<dyn Clock>,
    ) -> Brokers {
        let (routes, clock) = (Arc::clone(routes), Arc::clone(clock));
        Brokers {
            clients: new_pools(new_client),
            permits: Mutex::default(),
            link_client: new_client(),
            failures: Mutex::default(),
            refusals: OwnCredentialRefusals::new(CREDENTIALS_REMEDY, &clock),
            routes,
            access: Arc::clone(access),
            clock,
        }
    }

    /// Sends a request that stores a message, using the pool for sends.
    pub(super) fn send(
        &self,
        requester: &Requester,
        master: &Master,
        command: Command,
        timeout: Duration,
    ) -> impl Future<Output = CallResult> {
        self.call(CallKind::Send, requester, master, command, timeout)
    }

    /// Sends a request that is neither a message send nor a long poll.
    pub(super) fn request(
        &self,
        requester: &Requester,
        master: &Master,
        command: Command,
    ) -> impl Future<Output = CallResult> {
        self.request_with_timeout(requester, master, command, RESPONSE_TIMEOUT)
    }

    pub(super) fn request_with_timeout(
        &self,
        requester: &Requester,
        master: &Master,
        command: Command,
        timeout: Duration,
    ) -> impl Future<Output = CallResult> {
        self.call(CallKind::Other, requester, master, command, timeout)
    }

    /// Opens a connection to `master` that is dedicated to the client at `client_address`. It also creates the broker's
    /// entry in `permits`, so that `was_contacted` reports the broker.
    pub(super) async fn open_link(
        &self,
        master: &Master,
        client_address: SocketAddr,
        service: Arc<dyn Service>,
    ) -> Result<Connection, Error> {
        self.permits_for(master);
        self.record_outcome(
            master,
            self.link_client.connect_for(&master.address, client_address, &service).await.map_err(Error::from),
        )
    }

    /// Closes the pooled connections to a silent broker. Their calls then fail at once, and TCP's backoff cannot delay
    /// later calls after the broker has returned.
    pub(super) fn disconnect(&self, address: &str) {
        self.clients.iter().flatten().for_each(|client| client.forget(address, "the broker does not respond"));
    }

    pub(super) fn health(&self, master: &Master) -> Health {
        if self.routes.is_silent(master) || self.routes.is_slow(master) {
            return Health::Unresponsive;
        }
        self.failures.lock().health(&master.address, || self.clock.monotonic())
    }

    /// Returns whether the Proxy has called a broker with this name. Once `BROKER_NAMES_MAX` names are recorded, the
    /// brokers without a call in progress are forgotten.
    pub(super) fn was_contacted(&self, name: &str) -> bool {
        self.permits.lock().contains_key(name)
    }

    /// Returns the semaphores of `master`'s pooled connections, creating them on first use.
    fn permits_for(&self, master: &Master) -> Arc<Pools<Semaphore>> {
        let mut permits = self.permits.lock();
        if permits.len() >= BROKER_NAMES_MAX {
            permits.retain(|_, pools| Arc::strong_count(pools) > 1);
        }
        let new_permits = || Arc::new(new_pools(&|| Semaphore::new(CALLS_PER_CONNECTION)));
        Arc::clone(permits.entry(Arc::clone(&master.name)).or_insert_with(new_permits))
    }

    /// Authorizes and signs `command`, and sends it on the first pooled connection that has enough free permits. A
    /// response with a code other than SUCCESS is returned as an error.
    async fn call(
        &self,
        kind: CallKind,
        requester: &Requester,
        master: &Master,
        mut command: Command,
        timeout: Duration,
    ) -> CallResult {
        self.routes.ensure_responsive(master)?;
        let charges = self.access.authorize_and_sign(requester, master, &mut command).await?;
        let permits = self.permits_for(master);
        let permit_count = u32::try_from(1 + command.body.len() / BODY_BYTES_PER_PERMIT).unwrap_or(u32::MAX);
        let mut connections = self.clients[kind as usize].iter().zip(&permits[kind as usize]);
        let Some((client, _permit)) = connections.find_map(|(client, permits)| {
            Some((client, permits.try_acquire_many(permit_count.min(CALLS_PER_CONNECTION as u32)).ok()?))
        }) else {
            let reason = format!(
                "flow limit; too many calls are waiting for broker {}, the limit is {} calls or {} MiB",
                master.name,
                POOL_SIZE * CALLS_PER_CONNECTION,
                (POOL_SIZE * CALLS_PER_CONNECTION * BODY_BYTES_PER_PERMIT) >> 20
            );
            return Err(Error::Refused(Code::TooManyRequests, reason));
        };
        let mut result = client.call(&master.address, command, timeout).await;
        if let Ok(response) = &mut result {
            self.access.audit_if_refused(requester, response);
            charges.charge(response);
        }
        let outcome = result.map_err(Error::from).and_then(|response| self.accept(master, response));
        match kind {
            CallKind::Send => outcome.inspect_err(|error| self.record_failure(master, Failure::of_send(error))),
            CallKind::Other => self.record_outcome(master, outcome),
        }
    }

    /// Returns the response to a request that the Proxy has built itself, or an error unless its code is SUCCESS.
    pub(super) fn accept(&self, master: &Master, response: Command) -> CallResult {
        ensure_success(self.refusals.attribute(&master.address, response))
    }

    /// Returns `outcome` unchanged. If it is a connection failure, a timeout, or a response code that may mean that the
    /// broker is no longer the master, marks the broker as failed and makes routes refresh sooner.
    pub(super) fn record_outcome<T>(&self, master: &Master, outcome: Result<T, Error>) -> Result<T, Error> {
        outcome.inspect_err(|error| self.record_failure(master, Failure::of_request(error)))
    }

    fn record_failure(&self, master: &Master, failure: Option<Failure>) {
        if let Some(failure) = failure {
            self.failures.lock().record(&master.address, failure, self.clock.monotonic());
            self.routes.shorten_cache_max_age();
        }
    }
}

/// Builds a request with the header fields that `header` writes.
pub(super) fn command(code: i32, header: impl FnOnce(&mut ExtFields)) -> Command {
    let mut command = Command { code, ext: ExtFields::with_capacity(16, 512), ..Command::default() };
    header(&mut command.ext);
    command
}

/// Builds a request or response with a JSON body and no header fields.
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
