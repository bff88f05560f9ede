//! The one task of a connection: reads, hands requests out, writes answers.
//!
//! ```text
//!   turn ─> write ─> hand out / read ─> progress? ── yes ─> turn
//!                                          └ no ─> park until the socket or the outbox has something
//! ```
//!
//! While the task sleeps, its socket is in the outbox, where whoever has an answer may write it.
//!
//! One poll function instead of two tasks: a connection costs one task and one wake-up per batch, and "do not read while
//! the peer does not read" is an `if`.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use super::connection::{OutboxWork, ParkRequest};
use super::counters::add;
use super::inbound::{DecodeError, Decoded, Inbound, ReadOutcome};
use super::open_set::{OpenSet, OpenSetGuard};
use super::outbound::{BufferedSocket, Outbound};
use super::request::{ReplySlot, Request, Service};
use super::transport::Transport;
use super::{CloseReason, Connection, Counters};
use crate::env::{Permit, Stream};
use crate::protocol::command::Command;
use crate::protocol::frame::FrameError;

/// Frames handed out before answers that are ready are written: a peer that asks for much and reads nothing is noticed
/// after this many answers, not after all it asked for.
const DISPATCH_BATCH_MAX: u32 = 64;

/// A connection's task. However it ends, dropping it tells everybody who waits.
pub(super) struct Driver {
    /// It is in the outbox while this task sleeps.
    socket: Option<Box<BufferedSocket>>,
    connection: Connection,
    service: Arc<dyn Service>,
    inbound: Inbound,
    /// Weight written since the last turn.
    written: usize,
    reason: CloseReason,
    _registration: OpenSetGuard,
    _permit: Permit,
}

/// Where reading stands.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadState {
    Progress,
    /// The socket has nothing; it wakes the task.
    Empty,
    /// Too many requests in flight; the outbox wakes the task.
    InflightLimit,
    /// Somebody else wakes the task: the socket when it takes bytes again, or the budget.
    Paused,
}

impl Driver {
    pub(super) fn new(
        stream: Stream,
        service: Arc<dyn Service>,
        set: &Arc<OpenSet>,
        counters: &Arc<Counters>,
        (transport, permit): (&Arc<Transport>, Permit),
    ) -> io::Result<Driver> {
        let connection = Connection::new(stream.remote(), stream.local()?, transport, counters);
        add(&counters.accepted, 1);
        add(&counters.active, 1);
        Ok(Driver {
            _registration: OpenSetGuard::new(set, &connection),
            _permit: permit,
            socket: Some(Box::new(BufferedSocket { stream, outbound: Outbound::default() })),
            connection,
            service,
            inbound: Inbound::default(),
            written: 0,
            // What it is if nothing else is said: the task was dropped or it panicked.
            reason: CloseReason::Panicked,
        })
    }

    pub(super) fn connection(&self) -> &Connection {
        &self.connection
    }

    /// Runs until the connection ends.
    pub(super) async fn run(mut self) {
        self.reason = std::future::poll_fn(|context| self.poll(context)).await;
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<CloseReason> {
        loop {
            let mut work = self.connection.take_work(std::mem::take(&mut self.written), &mut self.socket);
            for grant in work.granted_reads.drain(..) {
                // Its task ends with the process only.
                let _gone = grant.send(());
            }
            if let Some(reason) = work.closing.or(work.drained.then_some(CloseReason::Stopped)) {
                return Poll::Ready(reason);
            }
            match self.step(context, work) {
                Ok(true) => {}
                Ok(false) => return Poll::Pending,
                Err(reason) => return Poll::Ready(reason),
            }
        }
    }

    /// One turn; `false` when there is nothing to do but wait.
    fn step(&mut self, context: &mut Context<'_>, work: OutboxWork) -> Result<bool, CloseReason> {
        let OutboxWork { commands, queued_bytes, draining, .. } = work;
        owned_socket(&mut self.socket)?.outbound.append(commands, self.connection.counters());
        let blocked = self.write(context)?;
        let pause_bytes = self.connection.transport().limits().outbox_pause_bytes;
        let read_state =
            if draining || (blocked && queued_bytes > pause_bytes) { ReadState::Paused } else { self.read(context)? };
        if read_state == ReadState::Progress {
            return Ok(true);
        }
        let park = ParkRequest {
            wake_on_commands: !blocked,
            wake_on_capacity: read_state == ReadState::InflightLimit,
            draining,
            written: std::mem::take(&mut self.written),
        };
        Ok(!self.connection.park(context.waker(), park, &mut self.socket))
    }

    /// Returns whether the socket is full.
    fn write(&mut self, context: &mut Context<'_>) -> Result<bool, CloseReason> {
        let BufferedSocket { stream, outbound } = owned_socket(&mut self.socket)?;
        if outbound.is_empty() {
            return Ok(false);
        }
        let flushed = outbound.poll_flush(context, stream, &self.connection);
        self.connection.activity().blocked.store(flushed.is_pending(), Ordering::Relaxed);
        match flushed {
            Poll::Ready(Ok(written)) => {
                self.written += written;
                Ok(false)
            }
            Poll::Ready(Err(error)) => Err(self.io_error("write", &error)),
            Poll::Pending => Ok(true),
        }
    }

    /// Hands out what is there; reads when that is less than a frame.
    fn read(&mut self, context: &mut Context<'_>) -> Result<ReadState, CloseReason> {
        if !self.inbound.is_empty() {
            let read_state = self.dispatch_frames(context)?;
            if read_state != ReadState::Empty {
                return Ok(read_state);
            }
        }
        let transport = Arc::clone(self.connection.transport());
        let stream = &mut owned_socket(&mut self.socket)?.stream;
        let mut read = self.inbound.poll_read(context, stream, self.connection.partial_budget());
        if let Poll::Ready(Ok(ReadOutcome::NoMemory)) = read {
            transport.partial.register_waiter(self.connection.id(), context.waker());
            // Bytes may have come back just before the waker was left.
            read = self.inbound.poll_read(context, stream, self.connection.partial_budget());
        }
        match read {
            Poll::Pending => Ok(ReadState::Empty),
            Poll::Ready(Err(error)) => Err(self.io_error("read", &error)),
            Poll::Ready(Ok(ReadOutcome::Eof)) => Err(CloseReason::Peer),
            Poll::Ready(Ok(ReadOutcome::NoMemory)) => {
                // While it waits for memory the peer is not the slow one.
                self.connection.activity().in_frame.store(false, Ordering::Relaxed);
                Ok(ReadState::Paused)
            }
            Poll::Ready(Ok(ReadOutcome::Bytes(bytes))) => {
                let counters = self.connection.counters();
                add(&counters.reads, 1);
                add(&counters.bytes_in, bytes);
                self.connection.activity().progress.fetch_add(1, Ordering::Relaxed);
                self.dispatch_frames(context)?;
                Ok(ReadState::Progress)
            }
        }
    }

    /// Gives complete frames to the service while there is room. `Empty`: less than a frame is left.
    fn dispatch_frames(&mut self, context: &mut Context<'_>) -> Result<ReadState, CloseReason> {
        let mut dispatched = 0;
        let read_state = loop {
            if dispatched == DISPATCH_BATCH_MAX {
                break ReadState::Progress;
            }
            if !self.connection.has_request_capacity() {
                break ReadState::InflightLimit;
            }
            let requests = &self.connection.transport().requests;
            if requests.is_exhausted() {
                requests.register_waiter(self.connection.id(), context.waker());
                // Bytes may have come back just before the waker was left.
                if requests.is_exhausted() {
                    break ReadState::Paused;
                }
            }
            match self.inbound.next(self.connection.transport().limits().proxy_protocol) {
                Ok(Decoded::Frame { command, length }) => {
                    dispatched += 1;
                    add(&self.connection.counters().frames_in, 1);
                    self.connection.activity().frames.fetch_add(1, Ordering::Relaxed);
                    deliver(&self.connection, &*self.service, command, length);
                }
                Ok(Decoded::ProxySource(source)) => self.connection.set_proxied(source),
                Ok(Decoded::Incomplete) => break ReadState::Empty,
                Err(error) => return Err(self.on_decode_error(&error)),
            }
        };
        self.inbound.compact_and_account(dispatched > 0, self.connection.partial_budget());
        self.connection
            .activity()
            .in_frame
            .store(read_state == ReadState::Empty && !self.inbound.is_empty(), Ordering::Relaxed);
        Ok(if dispatched > 0 && read_state != ReadState::Empty { ReadState::Progress } else { read_state })
    }

    fn io_error(&self, operation: &'static str, error: &io::Error) -> CloseReason {
        tracing::debug!(remote = %self.connection.remote(), local = %self.connection.local(), operation, %error, "connection broke");
        CloseReason::Io
    }

    /// One line that says what it probably was and what to do.
    fn on_decode_error(&self, error: &DecodeError) -> CloseReason {
        if self.connection.transport().log_limiter.allow() {
            tracing::warn!(
                remote = %self.connection.remote(),
                local = %self.connection.local(),
                what = %error,
                hint = hint(error),
                "closing connection, the bytes are not RocketMQ remoting"
            );
        }
        CloseReason::BadFrame
    }
}

/// The socket of a task that is awake.
fn owned_socket(socket: &mut Option<Box<BufferedSocket>>) -> Result<&mut BufferedSocket, CloseReason> {
    socket.as_deref_mut().ok_or(CloseReason::Panicked)
}

fn hint(error: &DecodeError) -> &'static str {
    match error {
        DecodeError::Frame(FrameError::Tls) => {
            "a client with TLS switched on (tls.enable=true); switch it off, this port is plaintext. A gRPC client needs the port of [proxy]"
        }
        DecodeError::Frame(FrameError::OtherProtocol { .. }) => {
            "a gRPC client, which needs the port of [proxy]; or a browser, probe or scraper; the HTTP endpoint is [http] listen in container.toml"
        }
        DecodeError::Frame(FrameError::Length { .. }) => {
            "a frame is at most 16 MiB; a bigger message must be split or compressed by its producer"
        }
        DecodeError::Frame(_) => "the peer is no RocketMQ client, or its frame was damaged on the way",
        DecodeError::ProxyHeader(_) => "check the PROXY protocol settings of the load balancer",
    }
}

/// Gives an answer to the call that waits for it, and a request of so many bytes to the service.
pub(super) fn deliver(connection: &Connection, service: &dyn Service, command: Command, length: usize) {
    if command.is_response() {
        let (opaque, code) = (command.opaque, command.code);
        if !connection.complete_call(command) {
            tracing::debug!(remote = %connection.remote(), opaque, code, "answer without a call");
        }
        return;
    }
    let connection = connection.clone();
    let reply = ReplySlot::new(connection.clone(), &command, length);
    service.request(Request { command, reply, connection });
}

/// A connection has ended: whoever waits for it is told, its service last.
pub(super) fn finish_connection(connection: &Connection, service: &dyn Service, reason: CloseReason) {
    let transport = connection.transport();
    transport.requests.remove_waiter(connection.id());
    transport.outbound.remove_waiter(connection.id());
    let reason = connection.finish(reason);
    let counters = connection.counters();
    counters.active.fetch_sub(1, Ordering::Relaxed);
    counters.count_closed(reason);
    service.closed(connection);
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.inbound.clear(self.connection.partial_budget());
        self.connection.transport().partial.remove_waiter(self.connection.id());
        finish_connection(&self.connection, &*self.service, self.reason);
    }
}
