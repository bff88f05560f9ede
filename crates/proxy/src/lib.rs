//! The Proxy. It serves RocketMQ 5 gRPC clients, and reaches the brokers of a whole cluster over the remoting protocol.
//!
//! ```text
//! socket --> grpc --> service --+--> brokers (pooled connections) ------+--> any master
//!                               +--> session (per-client connections) --+    (without a socket if in this process)
//!                               +--> routes, metadata (cached lookups)
//! ```
//!
//! `grpc` handles HTTP/2, calls and their memory accounting, and `service` implements each method. Remoting clients are
//! served by `remoting` on a separate port. Both ports accept TLS and plaintext (see `certificate`). `access`
//! authenticates and authorizes the clients of both ports, and signs the requests that go to brokers.
//!
//! The invisible time of a push consumer's messages is renewed by `session/maintenance.rs`, on the schedule in
//! `session/leases.rs`. `receipts` has the broker requests that ack a message or change its invisible time.
//!
//! Invariants:
//! - A restart loses nothing that a client needs. A consumer's settings come from its group's configuration. Receipt
//!   handles and transaction ids carry everything needed to ack the message or end the transaction. Any Proxy can
//!   therefore serve any call.
//! - Sends, long polls and all other requests reach a broker over separate connections, so an ack never waits behind a
//!   send or a poll.
//! - A message group or lite topic keeps its queue while its broker is temporarily without a writable master (see
//!   `placement`).
//! - A popped message that cannot be delivered to its consumer is made visible again.
//!
//! This crate must not depend on broker internals. Within the Proxy, only `access` knows whether a broker runs in this
//! process. For all other code, `mqcontainer_remoting` hides whether a connection has a socket.

#![cfg(target_os = "linux")]
#![warn(clippy::too_many_lines)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]

mod access;
pub mod api;
mod brokers;
mod budget;
mod cache;
mod certificate;
mod error;
mod failures;
mod first_use;
pub mod grpc;
mod message;
mod metadata;
mod metrics;
mod own_credentials;
mod placement;
mod reachability;
mod receipts;
mod remoting;
mod routes;
mod service;
mod session;
mod traces;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use mqcontainer_env::{ComputeQueue, Env, HandshakeLimiter, TaskKind, Tasks};
use mqcontainer_observe::recorder::ProcessMetrics;
use mqcontainer_ports::{OpenPort, PortTable};
use mqcontainer_protocol::ids::Millis;
use mqcontainer_remoting::{BACKLOG, Client, Transport, bind};
use tokio::sync::Semaphore;

pub use certificate::load as load_certificate;
pub use error::Error;
pub use metrics::ProxyMetrics;
pub use reachability::ProxyReachability;
pub use receipts::{Receipt, TransactionId};

/// Returns the addresses of the container's NameServers, which the Proxy uses if it has none configured. The Proxy
/// calls this function for each NameServer query, because the list can change at run time.
pub type NameServerAddresses = Box<dyn Fn() -> Vec<String> + Send + Sync>;

/// How long a shutdown waits for each of two steps: the last renewal of invisible times, and the calls in progress.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

/// A running Proxy.
pub struct Proxy {
    shared: Arc<Shared>,
    /// The tasks of the connections to brokers and NameServers. They are stopped after the client connections.
    outgoing_tasks: Tasks,
    /// The port for remoting clients, unless it is disabled.
    remoting: Option<OpenPort>,
}

/// The state shared by all calls.
struct Shared {
    options: mqcontainer_config::Proxy,
    proxy_name: Arc<str>,
    env: Env,
    transport: Arc<Transport>,
    tls: certificate::ProxyTls,
    grpc_address: SocketAddr,
    client_gate: reachability::ClientGate,
    routes: Arc<routes::Routes>,
    access: Arc<access::Access>,
    brokers: brokers::Brokers,
    metadata: metadata::MetadataCache,
    /// The queue list of each topic. A message group or lite topic is hashed to one queue of that list.
    queue_layouts: placement::QueueLayouts,
    sessions: session::Sessions,
    /// Limits the number of concurrent long polls across all clients.
    long_poll_permits: Semaphore,
    request_budget: Arc<budget::Budget>,
    response_budget: Arc<budget::Budget>,
    /// Limits the memory for the stored heartbeats of remoting clients. A heartbeat is kept until its client
    /// disconnects, so counting it against `request_budget` could block large gRPC calls indefinitely.
    heartbeat_budget: Arc<budget::Budget>,
    /// Decodes the large heartbeats of remoting clients.
    compute_queue: ComputeQueue,
    metrics: metrics::CallMetrics,
    /// `None` unless `trace.enabled` is set.
    traces: Option<traces::TraceQueue>,
}

impl Proxy {
    /// Opens the ports and starts serving. NameServers and brokers do not have to be running yet.
    ///
    /// # Errors
    /// Fails if a port is in use or the certificate or the ACL 1.0 files cannot be loaded.
    pub async fn start(
        options: &mqcontainer_config::Proxy,
        container_name_servers: NameServerAddresses,
        env: &Env,
        port_table: &PortTable,
        container_access: &mqcontainer_ports::access::Access,
        recorder: &ProcessMetrics,
    ) -> Result<Proxy, Error> {
        let proxy_name: Arc<str> = "proxy".into();
        let process_tls = port_table.transport().security.server.as_ref();
        let handshakes = process_tls.map_or_else(HandshakeLimiter::for_tls, |(_, tls)| Arc::clone(tls.handshakes()));
        let tls = certificate::load(options, &*env.disk, &handshakes)?;
        let address = SocketAddr::new(options.bind, options.grpc_port);
        let listener = bind(address, BACKLOG).map_err(|source| mqcontainer_ports::Error::Bind {
            owner: Arc::clone(&proxy_name),
            address,
            source,
        })?;
        let outgoing_tasks = env.tasks.child();
        let new_client = || {
            Client::new(&proxy_name, port_table.transport(), Arc::clone(&env.clock), &outgoing_tasks, None).for_proxy()
        };
        let namesrv_client = new_client()
            .with_credentials(container_access.security().credentials_for_namesrv_and_controller(&options.access));
        let routes =
            Arc::new(routes::Routes::new(&options.namesrv_addrs, container_name_servers, &namesrv_client, &env.clock));
        let env = Env { tasks: env.tasks.child(), ..env.clone() };
        let access = Arc::new(access::Access::start(options, container_access, &routes, &new_client(), &env).await?);
        let (traces, trace_writer) = options.writes_traces.then(|| traces::channel(recorder)).unzip();
        let shared = Arc::new(Shared {
            options: options.clone(),
            env: env.clone(),
            transport: Arc::clone(port_table.transport()),
            tls,
            grpc_address: listener.local_addr(),
            client_gate: reachability::ClientGate::new(&env.tasks),
            brokers: brokers::Brokers::new(&new_client, &routes, &access, &env.clock),
            access,
            routes,
            metadata: metadata::MetadataCache::default(),
            queue_layouts: placement::QueueLayouts::default(),
            sessions: session::Sessions::new(options.sessions_max),
            long_poll_permits: Semaphore::new(options.long_polls),
            request_budget: budget::Budget::new("limits.request_bytes", options.request_bytes),
            response_budget: budget::Budget::new("limits.response_bytes", options.response_bytes),
            heartbeat_budget: budget::Budget::new(
                "its limit for stored heartbeats (half of limits.request_bytes)",
                options.request_bytes / 2,
            ),
            compute_queue: ComputeQueue::new(env.tasks.compute_pool()),
            metrics: metrics::CallMetrics::new(recorder.clone()),
            traces,
            proxy_name: Arc::clone(&proxy_name),
        });
        let remoting =
            (options.remoting_port != 0).then(|| remoting::open(&shared, new_client(), port_table)).transpose()?;
        // Reload the certificate and key files periodically.
        shared.tls.files().iter().for_each(|files| files.watch(options.certificate_interval, &shared.env));
        shared.spawn(TaskKind::Access, follow_access_changes(Arc::clone(&shared)));
        shared.spawn(TaskKind::Listener, grpc::accept(Arc::clone(&shared), listener.into_socket()));
        shared.spawn(TaskKind::Proxy, session::run_maintenance(Arc::clone(&shared)));
        shared.spawn(TaskKind::Proxy, placement::watch_absent_brokers(Arc::clone(&shared)));
        if let Some(writer) = trace_writer {
            shared.spawn(TaskKind::Proxy, writer.run(Arc::clone(&shared)));
        }
        Ok(Proxy { shared, outgoing_tasks, remoting })
    }

    /// Returns the address of the gRPC listener.
    #[must_use]
    pub fn grpc_address(&self) -> SocketAddr {
        self.shared.grpc_address
    }

    /// Returns the source of the Proxy's gauges for `/metrics`.
    #[must_use]
    pub fn metrics(&self) -> ProxyMetrics {
        ProxyMetrics(Arc::clone(&self.shared))
    }

    /// Returns the handle through which the Proxy learns what its host reaches.
    #[must_use]
    pub fn reachability(&self) -> ProxyReachability {
        ProxyReachability(Arc::clone(&self.shared))
    }

    /// Returns the Proxy's own quotas.
    pub fn quotas(&self) -> Arc<mqcontainer_ports::access::Quotas> {
        Arc::clone(self.shared.access.quotas())
    }

    /// Stops accepting calls, ends long polls and streams, and completes the remaining calls. Unacknowledged messages
    /// stay invisible, so that their consumers can still acknowledge them.
    pub async fn stop(self) {
        let serving_tasks = &self.shared.env.tasks;
        let _renew_result = tokio::time::timeout(SHUTDOWN_TIMEOUT, session::renew_before_shutdown(&self.shared)).await;
        if let Some(listener) = self.remoting {
            listener.close().await;
        }
        serving_tasks.cancel();
        if tokio::time::timeout(SHUTDOWN_TIMEOUT, serving_tasks.ended()).await.is_err() {
            tracing::warn!(
                "the Proxy is stopping while calls are still waiting for broker responses; those calls will fail"
            );
        }
        self.outgoing_tasks.cancel();
    }
}

impl Shared {
    fn spawn(&self, kind: TaskKind, task: impl Future<Output = ()> + Send + 'static) {
        drop(self.env.tasks.spawn(kind, &self.proxy_name, task));
    }

    fn monotonic_now(&self) -> Duration {
        self.env.clock.monotonic()
    }

    fn wall_now(&self) -> Millis {
        Millis(self.env.clock.now_millis())
    }
}

async fn follow_access_changes(shared: Arc<Shared>) {
    tokio::select! {
        () = shared.env.tasks.cancelled() => {}
        () = shared.access.watch_user_changes() => {}
    }
}
