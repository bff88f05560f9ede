//! The gRPC listener, and the task that serves each connection.

use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::task::{Context, Waker};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use mqcontainer_auth::trust::{Origin, Standing};
use mqcontainer_env::{AcceptedConnection, Acceptor, ListeningSocket, TaskKind, Tasks};
use mqcontainer_protocol::ids::millis;
use tokio::sync::Semaphore;
use tokio::task::coop::unconstrained;
use tokio::time::{sleep, timeout};

use super::buffered_socket::BufferedSocket;
use super::methods;
use super::wake_coalescing::coalesce_wakes;
use crate::api::Code;
use crate::budget::MemoryAccount;
use crate::{Error, Shared};

/// How long a connection may take to complete the HTTP/2 handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a connection may take to finish its calls after the Proxy has sent GOAWAY.
const GOAWAY_GRACE_PERIOD: Duration = Duration::from_secs(2);

/// The HTTP/2 flow-control window in bytes, for each stream and for the whole connection.
const WINDOW_BYTES: u32 = 1 << 20;

/// The maximum size of a call's headers in bytes.
const HEADER_BYTES_MAX: u32 = 16 * 1024;

/// One client connection: the state that all of its calls share. The two accounts track the connection's part of the
/// Proxy's memory budgets for requests and responses (`budget.rs`).
pub(crate) struct Peer {
    pub shared: Arc<Shared>,
    pub remote: SocketAddr,
    pub local: SocketAddr,
    origin: Origin,
    standing: Standing,
    pub request_account: Arc<MemoryAccount>,
    pub response_account: Arc<MemoryAccount>,
    /// Permits for long polls. There are half as many permits as allowed streams, so a stream is always free for an
    /// ack.
    pub long_poll_permits: Semaphore,
    /// The start of the latest call, in milliseconds of the monotonic clock.
    last_call_started_at: AtomicI64,
}

impl Peer {
    /// Returns the monotonic time at which the connection's latest call started.
    pub fn last_call_started_at(&self) -> Duration {
        Duration::from_millis(self.last_call_started_at.load(Relaxed).unsigned_abs())
    }

    /// Refuses a stranger's call to an open Proxy. `forwarded` is the client that the call's headers name.
    pub(super) fn refuse_if_stranger(&self, forwarded: Option<IpAddr>) -> Result<(), Error> {
        let access = &self.shared.access;
        let Some(trust) = access.trust() else { return Ok(()) };
        let stranger = match forwarded {
            Some(client) if !trust.admits(client) => client.into(),
            Some(_) if access.security().trusted_proxies.contains(self.remote.ip()) => return Ok(()),
            _ if trust.admits_connection(&self.standing, || self.origin) => return Ok(()),
            _ => self.origin,
        };
        Err(Error::Refused(Code::Forbidden, trust.refuse(stranger)))
    }

    /// Cancels the connection's `scope` if its client loses its standing, which ends its long polls and streams. The
    /// connection's own task does not watch for that, because it would take a lock whenever it wakes.
    fn cancel_when_revoked(&self, scope: &Tasks) {
        let origin = self.origin;
        let can_be_revoked = !origin.address.is_loopback() || origin.claimed_client.is_some();
        let Some(trust) = self.shared.access.trust().filter(|_| can_be_revoked).cloned() else { return };
        let scope = scope.clone();
        self.shared.spawn(TaskKind::Access, async move {
            tokio::select! {
                () = scope.cancelled() => {}
                () = trust.revoked(origin) => scope.cancel(),
            }
        });
    }

    /// Records the start of a call and returns the current monotonic time.
    pub(super) fn begin_call(&self) -> Duration {
        let now = self.shared.monotonic_now();
        self.last_call_started_at.store(millis(now), Relaxed);
        now
    }
}

/// Accepts connections until the Proxy stops.
pub(crate) async fn accept(shared: Arc<Shared>, listener: ListeningSocket) {
    let mut acceptor = Acceptor::new(listener, &shared.proxy_name, shared.transport.connection_limit());
    loop {
        let accepted = tokio::select! {
            () = shared.env.tasks.cancelled() => return,
            accepted = acceptor.next() => accepted,
        };
        if let Ok(AcceptedConnection { stream, permit }) = accepted {
            let task_shared = Arc::clone(&shared);
            shared.spawn(TaskKind::Connection, async move {
                let tls = (task_shared.options.tls_mode, &task_shared.tls.grpc);
                let negotiated = tokio::select! {
                    () = task_shared.env.tasks.cancelled() => None,
                    negotiated = mqcontainer_remoting::handshake(stream, tls, &task_shared.transport) => negotiated,
                };
                if let Some(stream) = negotiated {
                    spawn_connection(&task_shared, AcceptedConnection { stream, permit });
                }
            });
        }
    }
}

/// Spawns a task to serve a connection whose next bytes are the HTTP/2 preface.
pub(crate) fn spawn_connection(shared: &Arc<Shared>, accepted: AcceptedConnection) {
    shared.spawn(TaskKind::Connection, serve(Arc::clone(shared), accepted));
}

/// Serves one connection until it and its calls have ended.
async fn serve(shared: Arc<Shared>, AcceptedConnection { stream, permit }: AcceptedConnection) {
    // A client tries its next address if the connection ends before the server's HTTP/2 settings have arrived.
    if shared.client_gate.is_closed() {
        return;
    }
    let calls_max = shared.options.calls_per_connection;
    let peer = Arc::new(Peer {
        remote: stream.remote(),
        local: stream.local().unwrap_or(shared.grpc_address),
        origin: Origin { address: stream.remote().ip(), claimed_client: stream.claimed_client() },
        standing: Standing::default(),
        request_account: shared.request_budget.new_account(),
        response_account: shared.response_budget.new_account(),
        long_poll_permits: Semaphore::new(calls_max as usize / 2),
        last_call_started_at: AtomicI64::new(0),
        shared: Arc::clone(&shared),
    });
    let socket = BufferedSocket::new(stream);
    let Some(mut connection) = Box::pin(handshake(&shared, socket.clone())).await else { return };
    shared.metrics.open_connections.fetch_add(1, Relaxed);
    let mut calls = Calls::new();
    // Polling `cancelled()` takes the task group's lock. Each connection therefore uses its own child group, so that
    // connections do not contend for one lock whenever they wake.
    let scope = shared.client_gate.connection_scope();
    peer.cancel_when_revoked(&scope);
    // `corked` combines the output of each `Future::poll` into one write. The connection and its calls share this task
    // and often wake each other. `coalesce_wakes` handles those wake-ups within the task, because the runtime would
    // otherwise wake a second thread for them.
    match socket.corked(coalesce_wakes(pin!(accept_calls(&peer, &scope, &socket, &mut connection, &mut calls)))).await {
        Ok(Ok(())) => {}
        failure => tracing::debug!(remote = %peer.remote, ?failure, "gRPC connection failed"),
    }
    shared.metrics.open_connections.fetch_sub(1, Relaxed);
    scope.cancel();
    drop((connection, socket, permit, scope));
    // Let the remaining calls finish, because they may have to make popped but undelivered messages visible again.
    while calls.next().await.is_some() {}
}

type Calls = FuturesUnordered<BoxFuture<'static, ()>>;
type Connection = h2::server::Connection<BufferedSocket, Bytes>;

async fn handshake(shared: &Shared, socket: BufferedSocket) -> Option<Box<Connection>> {
    let handshake = h2::server::Builder::new()
        .max_concurrent_streams(shared.options.calls_per_connection)
        // If the Proxy stalls, the client may cancel (reset) all of its calls before the Proxy has accepted any. Allow
        // that: by default, `h2` closes the connection after 20 such resets.
        .max_pending_accept_reset_streams(shared.options.calls_per_connection as usize)
        .initial_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .max_header_list_size(HEADER_BYTES_MAX)
        // Disable the HPACK dynamic table. Each call carries a new request id and date, which would fill the table and
        // cost 10 KiB even on an idle connection.
        .header_table_size(0)
        .handshake(socket);
    tokio::select! {
        () = shared.env.tasks.cancelled() => None,
        done = timeout(HANDSHAKE_TIMEOUT, handshake) => done.ok()?.ok().map(Box::new),
    }
}

/// Accepts and runs calls until the connection closes. Closes it gracefully when it is idle or `scope` is cancelled.
async fn accept_calls(
    peer: &Arc<Peer>,
    scope: &Tasks,
    socket: &BufferedSocket,
    connection: &mut Connection,
    calls: &mut Calls,
) -> Result<(), h2::Error> {
    let options = &peer.shared.options;
    // `timer` fires for each idle check or, once `is_closing` is set, at the end of the grace period.
    let (mut shutdown, mut timer) = (pin!(scope.cancelled()), pin!(sleep(options.connection_idle)));
    let mut pings = connection.ping_pong();
    let (mut had_new_call, mut is_closing) = (false, false);
    loop {
        tokio::select! {
            // Poll the calls first, so that all their responses go out in one write.
            biased;
            Some(()) = calls.next() => continue,
            accepted = connection.accept() => {
                let Some((request, mut respond)) = accepted.transpose()? else { return Ok(()) };
                let metadata = socket.take_metadata(respond.stream_id());
                had_new_call = true;
                // A call keeps running after its client cancels it, but no longer counts against the HTTP/2 stream
                // limit. To leave room for such calls and still bound them, allow twice the stream limit in total.
                match calls.len() / 2 < options.calls_per_connection as usize {
                    // `unconstrained` exempts the call from Tokio's cooperative budget. Only the current thread can
                    // wake a future that has exhausted that budget, so the call would stall if this thread then blocked
                    // on a disk (see `env/tasks/fair_task.rs`). The task still yields, because the socket reads that
                    // start new calls do count against the budget.
                    true => calls.push(Box::pin(unconstrained(methods::serve(peer, metadata, request, respond)))),
                    false => respond.send_reset(h2::Reason::REFUSED_STREAM),
                }
                continue;
            }
            () = &mut shutdown, if !is_closing => {}
            () = &mut timer => {
                if is_closing {
                    return Ok(());
                }
                // The connection is not idle if a call has started since the last check, or if calls are still open and
                // the client responds to pings.
                if std::mem::take(&mut had_new_call) || !calls.is_empty() && pings.as_mut().is_some_and(try_ping) {
                    timer.set(sleep(options.connection_idle));
                    continue;
                }
            }
        }
        // Send GOAWAY, and give the open calls time to finish.
        is_closing = true;
        connection.graceful_shutdown();
        timer.set(sleep(GOAWAY_GRACE_PERIOD));
    }
}

/// Tries to send a ping, and returns whether it could. `h2` allows only one outstanding ping, so this fails if the
/// client has not acknowledged the previous one.
fn try_ping(pings: &mut h2::PingPong) -> bool {
    drop(pings.poll_pong(&mut Context::from_waker(Waker::noop())));
    pings.send_ping(h2::Ping::opaque()).is_ok()
}
