//! In-process connections: two endpoints and one task that moves commands between them. Each endpoint has an outbox,
//! its queue of commands to send.
//!
//! ```text
//!   client's outbox ── requests ──────────> server's service
//!   server's outbox ── responses ─────────> client's waiting calls
//!   server's outbox ── requests ──────────> client's service
//!   client's outbox ── responses ─────────> server's waiting calls
//! ```
//!
//! Both endpoints are ordinary [`Connection`]s, so the same limits, budgets, timeouts and close handling apply as for
//! sockets. Commands are just never encoded. At low load, responses skip the task (`connection/local_client.rs`).

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use mqcontainer_env::{Permit, TaskKind};

use super::counters::add;
use super::driver::{deliver, finish_connection};
use super::listener::Port;
use super::open_set::{OpenConnectionGuard, OpenConnections};
use super::outgoing::Outgoing;
use super::request::{ResponseBatch, Service};
use super::reservation::ReservationState;
use super::{CloseReason, Connection};

/// Maximum number of commands moved in one direction before switching to the other, as with sockets.
const TRANSFER_BATCH_MAX: usize = 64;

/// Maximum number of rounds (one batch in each direction) before the task yields to other tasks.
const ROUNDS_MAX: usize = 16;

/// One end of a local connection. Dropping the endpoint, for any reason, closes its connection and notifies all
/// waiters.
pub(super) struct Endpoint {
    connection: Connection,
    service: Arc<dyn Service>,
    /// Commands taken from this end's outbox for which the other end has no capacity yet.
    pending: VecDeque<Outgoing>,
    /// The bytes of the commands delivered to the other end since the last `poll_outbox`. The next `poll_outbox`
    /// releases these bytes from the memory budget.
    delivered_bytes: usize,
    /// Whether this end has stopped accepting commands, because it is shutting down.
    draining: bool,
    /// Whether this end's service is handling a request, in which case a panic is attributed to this end.
    is_serving: bool,
    /// The memory that this end must reserve before it receives a large command from the other end.
    reservation: ReservationState,
    _open_guard: OpenConnectionGuard,
}

/// The task of a local connection.
struct LocalConnection {
    client: Endpoint,
    server: Endpoint,
    _permit: Permit,
}

/// Connects `client` to a port and returns the client's connection.
pub(super) fn connect(client: Endpoint, port: &Port, permit: Permit) -> Connection {
    let connection = client.connection.clone();
    let server_side = Connection::new(connection.local(), connection.remote(), &port.transport, &port.counters);
    server_side.set_local_client(&connection);
    let link = LocalConnection {
        client,
        server: Endpoint::new(server_side, &port.service, &port.open_connections),
        _permit: permit,
    };
    // Spawn in the port's task group, so that the port waits for the task when it closes, and the task's CPU time
    // counts towards the broker that owns the port.
    drop(port.tasks.spawn(TaskKind::Connection, &port.owner, link.run()));
    connection
}

impl LocalConnection {
    async fn run(mut self) {
        std::future::poll_fn(|context| self.poll(context)).await;
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let LocalConnection { client, server, .. } = self;
        for _ in 0..ROUNDS_MAX {
            if !(client.poll_outbox(context) && server.poll_outbox(context)) {
                return Poll::Ready(());
            }
            let (has_delivered_to_server, has_delivered_to_client) =
                (server.receive_from(client, context), client.receive_from(server, context));
            if !has_delivered_to_server && !has_delivered_to_client {
                return Poll::Pending;
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

impl Endpoint {
    pub(super) fn new(
        connection: Connection,
        service: &Arc<dyn Service>,
        open_connections: &Arc<OpenConnections>,
    ) -> Endpoint {
        let counters = connection.counters();
        add(&counters.accepted, 1);
        add(&counters.active, 1);
        Endpoint {
            _open_guard: OpenConnectionGuard::new(open_connections, &connection),
            service: Arc::clone(service),
            connection,
            pending: VecDeque::new(),
            delivered_bytes: 0,
            draining: false,
            is_serving: false,
            reservation: ReservationState::default(),
        }
    }

    /// Moves the commands in this end's outbox to `pending`, resumes store reads that backpressure had delayed, and
    /// handles shutdown. Returns `false` if this end has closed.
    fn poll_outbox(&mut self, context: &Context<'_>) -> bool {
        let delivered_bytes = std::mem::take(&mut self.delivered_bytes);
        let work = self.connection.poll_local(delivered_bytes, self.pending.is_empty(), context.waker());
        for grant in work.granted_store_reads {
            // Backpressure delays message reads for this connection until the peer has received earlier responses. Each
            // grant lets one such read begin. The send fails only if the process is stopping.
            let _send_result = grant.send(());
        }
        // This end is shutting down and has nothing left in flight.
        if work.drained {
            self.connection.close_with_reason(CloseReason::Stopped);
        }
        if self.pending.is_empty() {
            // Replace the queue even if there are no commands, so that an idle connection holds no buffer.
            self.pending = work.commands;
        } else {
            self.pending.extend(work.commands);
        }
        self.draining = work.draining;
        work.closing.is_none() && !work.drained
    }

    /// Delivers the other end's pending commands while there is capacity. Returns whether any were delivered.
    fn receive_from(&mut self, other: &mut Endpoint, context: &mut Context<'_>) -> bool {
        self.reservation.poll(context);
        let mut count = 0;
        let mut forwarded = ResponseBatch::default();
        while count < TRANSFER_BATCH_MAX
            && let Some(bytes) = other.pending.front().map(Outgoing::charged_bytes)
            && self.has_capacity(context)
            && self.reservation.may_receive(context, &*self.service, &self.connection, bytes)
            && let Some(command) = other.pending.pop_front()
        {
            other.delivered_bytes += bytes;
            count += 1;
            self.is_serving = true;
            deliver(&self.connection, &*self.service, command.build(), bytes, &mut forwarded);
            self.reservation.release();
            self.is_serving = false;
        }
        if count > 0 {
            for connection in [&self.connection, &other.connection] {
                connection.activity().io_count.fetch_add(1, Ordering::Relaxed);
            }
        }
        count > 0
    }

    /// Whether this end can accept another command now; if not, the task is woken when it can.
    fn has_capacity(&self, context: &Context<'_>) -> bool {
        if self.draining || !self.connection.has_request_capacity() {
            return false;
        }
        let request_budget = &self.connection.transport().request_budget;
        if request_budget.is_exhausted() {
            request_budget.register_waiter(self.connection.id(), context.waker());
        }
        // Check again: bytes that were released just before the waker was registered cause no wakeup.
        !request_budget.is_exhausted()
    }
}

impl Drop for Endpoint {
    fn drop(&mut self) {
        // If the connection has already recorded a close reason, that takes precedence over `reason`.
        let reason = if self.is_serving { CloseReason::Panicked } else { CloseReason::Peer };
        finish_connection(&self.connection, &*self.service, reason);
    }
}
