//! Connections within the process: two ends and one task that carries commands between them.
//!
//! ```text
//!   caller's outbox ──> port's service, as requests
//!   caller's calls and service <── port's outbox: answers, pushes
//! ```
//!
//! Both ends are ordinary [`Connection`]s. So the limits, budgets, sweeps and ends of sockets hold here too; only bytes are missing.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use super::counters::add;
use super::driver::{deliver, finish_connection};
use super::listener::Port;
use super::open_set::{OpenSet, OpenSetGuard};
use super::outgoing::Outgoing;
use super::request::Service;
use super::{CloseReason, Connection};
use crate::env::{Permit, TaskKind};

/// Commands that one end takes before the other one has its turn, as with sockets.
const TRANSFER_BATCH_MAX: usize = 64;

/// Turns before other tasks have theirs.
const ROUNDS_MAX: usize = 16;

/// One end of a local connection. However its task ends, dropping it tells everybody who waits.
pub(super) struct Endpoint {
    connection: Connection,
    service: Arc<dyn Service>,
    /// Taken out of its outbox; the other end had no room for them yet.
    pending: VecDeque<Outgoing>,
    /// Weight of what the other end has taken since the last look.
    delivered_bytes: usize,
    /// It takes nothing more.
    draining: bool,
    /// Its service has a request in its hands, so a panic is its own.
    is_serving: bool,
    _registration: OpenSetGuard,
}

/// The task of a local connection.
struct LocalConnection {
    caller: Endpoint,
    port: Endpoint,
    _permit: Permit,
}

/// Connects `caller` to a port; returns its end.
pub(super) fn connect(caller: Endpoint, port: &Port, permit: Permit) -> Connection {
    let connection = caller.connection.clone();
    let server_side = Connection::new(connection.local(), connection.remote(), &port.transport, &port.counters);
    let link = LocalConnection { caller, port: Endpoint::new(server_side, &port.service, &port.open), _permit: permit };
    // The port waits for it when it closes, and whoever answers there pays for its time.
    drop(port.tasks.spawn(TaskKind::Connection, &port.owner, link.run()));
    connection
}

impl LocalConnection {
    async fn run(mut self) {
        std::future::poll_fn(|context| self.poll(context)).await;
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let LocalConnection { caller, port, .. } = self;
        for _ in 0..ROUNDS_MAX {
            if !(caller.poll_outbox(context) && port.poll_outbox(context)) {
                return Poll::Ready(());
            }
            let (to_port, to_caller) = (port.receive_from(caller, context), caller.receive_from(port, context));
            if !to_port && !to_caller {
                return Poll::Pending;
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

impl Endpoint {
    pub(super) fn new(connection: Connection, service: &Arc<dyn Service>, set: &Arc<OpenSet>) -> Endpoint {
        let counters = connection.counters();
        add(&counters.accepted, 1);
        add(&counters.active, 1);
        Endpoint {
            _registration: OpenSetGuard::new(set, &connection),
            service: Arc::clone(service),
            connection,
            pending: VecDeque::new(),
            delivered_bytes: 0,
            draining: false,
            is_serving: false,
        }
    }

    /// Looks into its outbox; `false` when this end has closed.
    fn poll_outbox(&mut self, context: &Context<'_>) -> bool {
        let delivered_bytes = std::mem::take(&mut self.delivered_bytes);
        let work = self.connection.poll_local(delivered_bytes, self.pending.is_empty(), context.waker());
        for grant in work.granted_reads {
            // Its task ends with the process only.
            let _gone = grant.send(());
        }
        if work.drained {
            self.connection.close_with_reason(CloseReason::Stopped);
        }
        if self.pending.is_empty() {
            // Also when there are none: a connection that waits holds no buffer.
            self.pending = work.commands;
        } else {
            self.pending.extend(work.commands);
        }
        self.draining = work.draining;
        work.closing.is_none() && !work.drained
    }

    /// Takes what the other end has said while there is room for it; whether that was anything.
    fn receive_from(&mut self, other: &mut Endpoint, context: &Context<'_>) -> bool {
        let mut count = 0;
        while count < TRANSFER_BATCH_MAX
            && !other.pending.is_empty()
            && self.has_capacity(context)
            && let Some(command) = other.pending.pop_front()
        {
            let bytes = command.weight();
            other.delivered_bytes += bytes;
            count += 1;
            self.is_serving = true;
            deliver(&self.connection, &*self.service, command.build(), bytes);
            self.is_serving = false;
        }
        if count > 0 {
            for connection in [&self.connection, &other.connection] {
                connection.activity().progress.fetch_add(1, Ordering::Relaxed);
            }
        }
        count > 0
    }

    /// Whether it takes another command now; if not, the task is woken when it does.
    fn has_capacity(&self, context: &Context<'_>) -> bool {
        if self.draining || !self.connection.has_request_capacity() {
            return false;
        }
        let requests = &self.connection.transport().requests;
        if requests.is_exhausted() {
            requests.register_waiter(self.connection.id(), context.waker());
        }
        // Bytes may have come back just before the waker was left.
        !requests.is_exhausted()
    }
}

impl Drop for Endpoint {
    fn drop(&mut self) {
        // What its own end says goes before this.
        let reason = if self.is_serving { CloseReason::Panicked } else { CloseReason::Peer };
        finish_connection(&self.connection, &*self.service, reason);
    }
}
