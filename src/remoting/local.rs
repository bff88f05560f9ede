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
use super::driver::{deliver, end};
use super::listener::Port;
use super::open_set::{Member, OpenSet};
use super::outgoing::Outgoing;
use super::request::Service;
use super::{CloseReason, Connection};
use crate::env::{Place, TaskKind};

/// Commands that one end takes before the other one has its turn, as with sockets.
const HAND_OVER_MAX: usize = 64;

/// Turns before other tasks have theirs.
const TURNS_MAX: usize = 16;

/// One end of a local connection. However its task ends, dropping it tells everybody who waits.
pub(super) struct Side {
    connection: Connection,
    service: Arc<dyn Service>,
    /// Taken out of its outbox; the other end had no room for them yet.
    said: VecDeque<Outgoing>,
    /// Weight of what the other end has taken since the last look.
    taken: usize,
    /// It takes nothing more.
    draining: bool,
    /// Its service has a request in its hands, so a panic is its own.
    is_serving: bool,
    _member: Member,
}

/// The task of a local connection.
struct Link {
    caller: Side,
    port: Side,
    _place: Place,
}

/// Connects `caller` to a port; returns its end.
pub(super) fn connect(caller: Side, port: &Port, place: Place) -> Connection {
    let connection = caller.connection.clone();
    let answering = Connection::new(connection.local(), connection.remote(), &port.transport, &port.counters);
    let link = Link { caller, port: Side::new(answering, &port.service, &port.open), _place: place };
    // The port waits for it when it closes, and whoever answers there pays for its time.
    drop(port.tasks.spawn(TaskKind::Connection, &port.owner, link.run()));
    connection
}

impl Link {
    async fn run(mut self) {
        std::future::poll_fn(|context| self.poll(context)).await;
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let Link { caller, port, .. } = self;
        for _ in 0..TURNS_MAX {
            if !(caller.goes_on(context) && port.goes_on(context)) {
                return Poll::Ready(());
            }
            let (asked, answered) = (port.take_from(caller, context), caller.take_from(port, context));
            if !asked && !answered {
                return Poll::Pending;
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

impl Side {
    pub(super) fn new(connection: Connection, service: &Arc<dyn Service>, set: &Arc<OpenSet>) -> Side {
        let counters = connection.counters();
        add(&counters.accepted, 1);
        add(&counters.active, 1);
        Side {
            _member: Member::new(set, &connection),
            service: Arc::clone(service),
            connection,
            said: VecDeque::new(),
            taken: 0,
            draining: false,
            is_serving: false,
        }
    }

    /// Looks into its outbox; `false` when this end has closed.
    fn goes_on(&mut self, context: &Context<'_>) -> bool {
        let taken = std::mem::take(&mut self.taken);
        let turn = self.connection.look(taken, self.said.is_empty(), context.waker());
        for read in turn.reads {
            // Its task ends with the process only.
            let _gone = read.send(());
        }
        if turn.drained {
            self.connection.close_for(CloseReason::Stopped);
        }
        if self.said.is_empty() {
            // Also when there are none: a connection that waits holds no buffer.
            self.said = turn.commands;
        } else {
            self.said.extend(turn.commands);
        }
        self.draining = turn.draining;
        turn.closing.is_none() && !turn.drained
    }

    /// Takes what the other end has said while there is room for it; whether that was anything.
    fn take_from(&mut self, other: &mut Side, context: &Context<'_>) -> bool {
        let mut count = 0;
        while count < HAND_OVER_MAX
            && !other.said.is_empty()
            && self.has_room(context)
            && let Some(command) = other.said.pop_front()
        {
            let bytes = command.weight();
            other.taken += bytes;
            count += 1;
            self.is_serving = true;
            deliver(&self.connection, &*self.service, command.build(), bytes);
            self.is_serving = false;
        }
        if count > 0 {
            for connection in [&self.connection, &other.connection] {
                connection.signs().progress.fetch_add(1, Ordering::Relaxed);
            }
        }
        count > 0
    }

    /// Whether it takes another command now; if not, the task is woken when it does.
    fn has_room(&self, context: &Context<'_>) -> bool {
        if self.draining || !self.connection.has_room() {
            return false;
        }
        let requests = &self.connection.transport().requests;
        if requests.is_spent() {
            requests.wait(self.connection.id(), context.waker());
        }
        // Bytes may have come back just before the waker was left.
        !requests.is_spent()
    }
}

impl Drop for Side {
    fn drop(&mut self) {
        // What its own end says goes before this.
        let reason = if self.is_serving { CloseReason::Panicked } else { CloseReason::Peer };
        end(&self.connection, &*self.service, reason);
    }
}
