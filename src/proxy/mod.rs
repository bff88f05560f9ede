//! The Proxy: RocketMQ 5's gRPC clients on one side, remoting to the brokers of a whole cluster on the other.
//!
//! ```text
//! socket -> grpc (HTTP/2, calls and their byte accounts) -> service (what each call means) -> brokers --> any master,
//!                                                             |    |                                      in this process
//!                      routes, catalogue (cached answers) <---'    '--> session (a link for each client) -> without a socket
//! ```
//!
//! Older clients come through `remoting`, on a port of their own. Both ports take TLS and plaintext (`certificate`).
//!
//! Invariants:
//! - A restart loses nothing that a client needs. Settings come from the group, and receipts and transaction ids carry all that it takes to
//!   end them, so any Proxy serves any call.
//! - Sends, long polls and everything else reach a broker over different connections: an ack waits behind neither.
//! - A message group or a lite topic keeps its queue while its broker is away (`placement`).
//! - A message that was popped and cannot be handed to its consumer is given back.
//!
//! Must not know: whether a broker is in this process, or what is inside of one.

pub mod api;
mod brokers;
mod budget;
mod cache;
mod certificate;
mod error;
pub mod grpc;
mod message;
mod metadata;
mod metrics;
mod placement;
mod receipts;
mod remoting;
mod routes;
mod service;
mod session;

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Semaphore;

use crate::config;
use crate::dispatch::{self, Dispatch, OpenPort};
use crate::env::{Env, TaskKind, Tasks, Tls};
use crate::observe::recorder::ProcessMetrics;
use crate::protocol::ids::Millis;
use crate::remoting::{BACKLOG, Client, Transport, bind};

pub(crate) use certificate::load as load_certificate;
pub use error::Error;
pub use metrics::ProxyMetrics;
pub use receipts::{Receipt, TransactionId};

/// Returns the addresses of the container's NameServers, which the Proxy uses if it has none configured. It is called for
/// each query, because the list can change at run time.
pub type NameServerAddresses = Box<dyn Fn() -> Vec<String> + Send + Sync>;

/// How long a Proxy that stops waits for the calls that it has.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

/// A running Proxy.
pub struct Proxy {
    shared: Arc<Shared>,
    /// Connections to brokers, which outlast those of clients.
    outgoing_tasks: Tasks,
    remoting: Option<OpenPort>,
}

/// What all calls use.
struct Shared {
    options: config::Proxy,
    owner: Arc<str>,
    env: Env,
    transport: Arc<Transport>,
    tls: Tls,
    grpc_address: SocketAddr,
    routes: Arc<routes::Routes>,
    brokers: brokers::Brokers,
    metadata: metadata::MetadataCache,
    placements: placement::Placements,
    sessions: session::Sessions,
    long_polls: Semaphore,
    request_bytes: Arc<budget::Budget>,
    response_bytes: Arc<budget::Budget>,
    metrics: metrics::CallMetrics,
}

impl Proxy {
    /// Opens the ports and serves; no NameServer and no broker has to be there yet.
    ///
    /// # Errors
    /// When a port is taken, or the certificate cannot be read.
    pub fn start(
        options: &config::Proxy,
        container_servers: NameServerAddresses,
        env: &Env,
        dispatch: &Dispatch,
        recorder: &ProcessMetrics,
    ) -> Result<Proxy, Error> {
        let owner: Arc<str> = "proxy".into();
        let tls = Tls::new(options.tls_mode, certificate::load(options, &*env.disk)?);
        let address = SocketAddr::new(options.bind, options.grpc_port);
        let listener = bind(address, BACKLOG).map_err(|source| dispatch::Error::Bind {
            owner: Arc::clone(&owner),
            address,
            source,
        })?;
        let outgoing_tasks = env.tasks.child();
        let client = || Client::new(&owner, dispatch.transport(), Arc::clone(&env.clock), &outgoing_tasks, None);
        let routes = Arc::new(routes::Routes::new(&options.namesrv_addrs, container_servers, &client(), &env.clock));
        let shared = Arc::new(Shared {
            options: options.clone(),
            env: Env { tasks: env.tasks.child(), ..env.clone() },
            transport: Arc::clone(dispatch.transport()),
            tls,
            grpc_address: listener.local_addr(),
            brokers: brokers::Brokers::new(&client, &routes, &env.clock),
            routes,
            metadata: metadata::MetadataCache::default(),
            placements: placement::Placements::default(),
            sessions: session::Sessions::new(options.sessions_max),
            long_polls: Semaphore::new(options.long_polls),
            request_bytes: budget::Budget::new("limits.request_bytes", options.request_bytes),
            response_bytes: budget::Budget::new("limits.response_bytes", options.response_bytes),
            metrics: metrics::CallMetrics::new(recorder.clone()),
            owner: Arc::clone(&owner),
        });
        let remoting = (options.remoting_port != 0).then(|| remoting::open(&shared, client(), dispatch)).transpose()?;
        if !options.is_self_signed {
            shared.spawn(TaskKind::Proxy, certificate::watch(Arc::clone(&shared)));
        }
        shared.spawn(TaskKind::Listener, grpc::accept(Arc::clone(&shared), listener.into_socket()));
        shared.spawn(TaskKind::Proxy, session::run_maintenance(Arc::clone(&shared)));
        shared.spawn(TaskKind::Proxy, placement::watch(Arc::clone(&shared)));
        Ok(Proxy { shared, outgoing_tasks, remoting })
    }

    /// Where gRPC is served.
    #[must_use]
    pub fn grpc_address(&self) -> SocketAddr {
        self.shared.grpc_address
    }

    /// Its part of `/metrics`.
    #[must_use]
    pub fn metrics(&self) -> ProxyMetrics {
        ProxyMetrics(Arc::clone(&self.shared))
    }

    /// Takes no more calls, ends long polls and streams, and answers the rest. Consumers keep the messages that they have.
    pub async fn stop(self) {
        let serving = &self.shared.env.tasks;
        let _timed_out = tokio::time::timeout(SHUTDOWN_TIMEOUT, session::renew_before_shutdown(&self.shared)).await;
        serving.cancel();
        if let Some(listener) = self.remoting {
            listener.close().await;
        }
        if tokio::time::timeout(SHUTDOWN_TIMEOUT, serving.ended()).await.is_err() {
            tracing::warn!("the Proxy stops with calls that no broker has answered");
        }
        self.outgoing_tasks.cancel();
    }
}

impl Shared {
    fn spawn(&self, kind: TaskKind, task: impl Future<Output = ()> + Send + 'static) {
        drop(self.env.tasks.spawn(kind, &self.owner, task));
    }

    fn monotonic_now(&self) -> Duration {
        self.env.clock.monotonic()
    }

    fn wall_now(&self) -> Millis {
        Millis(self.env.clock.now_millis())
    }
}

/// A panic ends one call; the tables stay usable for the others.
fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
