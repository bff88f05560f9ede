//! The single task of a connection, which reads frames, dispatches requests and writes responses.
//!
//! ```text
//!   take work ─> write ─> dispatch / read ─> progress? ── yes ─> take work
//!                                               └ no ─> park until the socket or the outbox is ready
//! ```
//!
//! The outbox is the connection's shared queue of commands to write. While the task is parked (waiting with nothing to
//! do), its socket is stored in the outbox, so that the code which produces a response can write it directly. A
//! draining connection reads no more requests and finishes its responses before a shutdown. A budget is a process-wide
//! memory limit; partially received frames, requests in flight and unwritten output each have their own budget.
//!
//! One poll function is used instead of separate reader and writer tasks. A connection then costs one task, and one
//! wakeup per batch. It is also easy to stop reading requests while the peer does not read its responses.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use mqcontainer_env::{Permit, Stream};
use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::command::{Command, FLAG_RESPONSE};
use mqcontainer_protocol::frame::{FrameError, UnreadableFrame};

use super::connection::{OutboxWork, ParkRequest, Screening};
use super::counters::add;
use super::greeting::log_failed_handshake;
use super::inbound::{DecodeError, Decoded, Inbound, ReadOutcome, Stage};
use super::open_set::{OpenConnectionGuard, OpenConnections};
use super::outbound::{BufferedSocket, Outbound};
use super::request::{ReplySlot, Request, ResponseBatch, Service};
use super::reservation::ReservationState;
use super::transport::Transport;
use super::{CloseReason, Connection, Counters};

/// Maximum number of frames dispatched before ready responses are written. If a peer sends many requests but never
/// reads, the task thus notices the full socket before many responses pile up.
const DISPATCH_BATCH_MAX: u32 = 64;

/// Number of frames after which the task lets other tasks run, because the runtime does not preempt it. Dispatching
/// that many send requests takes about half a millisecond.
const TIME_SLICE_FRAMES: u32 = 128;

/// A connection's task. Dropping it, for any reason, notifies everything that waits on the connection.
pub(super) struct Driver {
    /// `None` while the task is parked and the socket is in the outbox, and during the TLS handshake.
    socket: Option<Box<BufferedSocket>>,
    /// The TLS handshake in progress, which owns the socket.
    handshake: Option<BoxFuture<'static, io::Result<Stream>>>,
    connection: Connection,
    service: Arc<dyn Service>,
    inbound: Inbound,
    /// The memory that the service must reserve before the rest of a large frame is read from the socket.
    reservation: ReservationState,
    /// The size of the commands that have been written to the socket but still count against the budget for unwritten
    /// output. The task releases these bytes when it next takes work from the outbox or parks.
    written_bytes: usize,
    close_reason: CloseReason,
    _open_guard: OpenConnectionGuard,
    /// Counts this connection against the connection limit until the task ends.
    _permit: Permit,
}

/// The result of an attempt to read and dispatch.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadState {
    /// Bytes were read or frames were dispatched, so the task continues without parking.
    Progress,
    /// No data is available; the socket wakes the task when there is.
    Empty,
    /// The connection has too many requests in flight; the outbox wakes the task when there is capacity again.
    InflightLimit,
    /// Reading is paused until the socket becomes writable or a budget has capacity, or because the connection is
    /// draining.
    Paused,
}

impl Driver {
    pub(super) fn new(
        (stream, stage): (Stream, Stage),
        service: Arc<dyn Service>,
        open_connections: &Arc<OpenConnections>,
        counters: &Arc<Counters>,
        (transport, permit): (&Arc<Transport>, Permit),
    ) -> io::Result<Driver> {
        let connection = Connection::new(stream.remote(), stream.local()?, transport, counters);
        if let Some(client) = stream.claimed_client() {
            connection.set_claimed_client(client);
        }
        add(&counters.accepted, 1);
        add(&counters.active, 1);
        Ok(Driver {
            _open_guard: OpenConnectionGuard::new(open_connections, &connection),
            _permit: permit,
            socket: Some(Box::new(BufferedSocket { stream, outbound: Outbound::default() })),
            connection,
            service,
            handshake: None,
            inbound: Inbound::new(stage),
            reservation: ReservationState::default(),
            written_bytes: 0,
            // This stays the reason if the task is dropped or panics before `run` completes.
            close_reason: CloseReason::Panicked,
        })
    }

    pub(super) fn connection(&self) -> &Connection {
        &self.connection
    }

    /// Runs until the connection ends.
    pub(super) async fn run(mut self) {
        self.close_reason = std::future::poll_fn(|context| self.poll(context)).await;
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<CloseReason> {
        let frames_before = self.frames_received();
        loop {
            let mut work = self.connection.take_work(std::mem::take(&mut self.written_bytes), &mut self.socket);
            for grant in work.granted_store_reads.drain(..) {
                // Backpressure delays store reads for this connection until the peer has received earlier responses.
                // Each grant lets one such read begin. The send fails only if the waiting task has ended because the
                // process is stopping.
                let _send_result = grant.send(());
            }
            if let Some(reason) = work.closing.or(work.drained.then_some(CloseReason::Stopped)) {
                return Poll::Ready(reason);
            }
            match self.step(context, work) {
                Ok(true) if self.frames_received().wrapping_sub(frames_before) >= TIME_SLICE_FRAMES => {
                    context.waker().wake_by_ref();
                    return Poll::Pending;
                }
                Ok(true) => {}
                Ok(false) => return Poll::Pending,
                Err(reason) => return Poll::Ready(reason),
            }
        }
    }

    fn frames_received(&self) -> u32 {
        self.connection.activity().frames_received.load(Ordering::Relaxed)
    }

    /// Runs one iteration of writing and reading. Returns `false` if the task has parked.
    fn step(&mut self, context: &mut Context<'_>, work: OutboxWork) -> Result<bool, CloseReason> {
        let OutboxWork { commands, queued_bytes, draining, .. } = work;
        if let Some(handshake) = &mut self.handshake {
            let Poll::Ready(result) = handshake.as_mut().poll(context) else {
                let park = ParkRequest { wake_on_commands: false, wake_on_capacity: false, draining, written: 0 };
                return Ok(!self.connection.park(context.waker(), park, &mut self.socket));
            };
            self.handshake = None;
            let stream = result.map_err(|error| self.on_handshake_error(&error))?;
            self.socket = Some(Box::new(BufferedSocket { stream, outbound: Outbound::default() }));
            return Ok(true);
        }
        self.reservation.poll(context);
        owned_socket(&mut self.socket)?.outbound.append(commands, self.connection.counters());
        let is_socket_full = self.write(context)?;
        let pause_bytes = self.connection.transport().limits().outbox_pause_bytes;
        // A connection that forwards requests keeps reading. Its server pauses too while responses wait, so neither
        // side would ever resume.
        let is_backlogged = is_socket_full && queued_bytes > pause_bytes && !self.connection.has_unlimited_calls();
        let read_state = if draining || is_backlogged { ReadState::Paused } else { self.read(context)? };
        if read_state == ReadState::Progress {
            return Ok(true);
        }
        let park = ParkRequest {
            wake_on_commands: !is_socket_full,
            wake_on_capacity: read_state == ReadState::InflightLimit,
            draining,
            written: std::mem::take(&mut self.written_bytes),
        };
        Ok(!self.connection.park(context.waker(), park, &mut self.socket))
    }

    /// Flushes pending output. Returns whether the socket is full.
    fn write(&mut self, context: &mut Context<'_>) -> Result<bool, CloseReason> {
        let BufferedSocket { stream, outbound } = owned_socket(&mut self.socket)?;
        if outbound.is_empty() {
            return Ok(false);
        }
        let flushed = outbound.poll_flush(context, stream, &self.connection);
        self.connection.activity().is_write_blocked.store(flushed.is_pending(), Ordering::Relaxed);
        match flushed {
            Poll::Ready(Ok(written)) => {
                self.written_bytes += written;
                Ok(false)
            }
            Poll::Ready(Err(error)) => Err(self.on_io_error("write", &error)),
            Poll::Pending => Ok(true),
        }
    }

    /// Dispatches buffered frames, and reads from the socket when no complete frame is left.
    fn read(&mut self, context: &mut Context<'_>) -> Result<ReadState, CloseReason> {
        if !self.inbound.is_empty() {
            let read_state = self.dispatch_frames(context)?;
            if read_state != ReadState::Empty {
                return Ok(read_state);
            }
            if let Some(frame_bytes) = self.inbound.next_frame_bytes()
                && !self.reservation.may_receive(context, &*self.service, &self.connection, frame_bytes)
            {
                return Ok(self.pause_for_memory());
            }
        }
        let transport = Arc::clone(self.connection.transport());
        let stream = &mut owned_socket(&mut self.socket)?.stream;
        let mut read = self.inbound.poll_read(context, stream, self.connection.inbound_budgets());
        if let Poll::Ready(Ok(ReadOutcome::NoMemory)) = read {
            transport.partial_frame_budget.register_waiter(self.connection.id(), context.waker());
            // Try again, because budget may have been released just before the waker was registered.
            read = self.inbound.poll_read(context, stream, self.connection.inbound_budgets());
        }
        match read {
            Poll::Pending => Ok(ReadState::Empty),
            Poll::Ready(Err(error)) => Err(self.on_io_error("read", &error)),
            Poll::Ready(Ok(ReadOutcome::Eof)) => Err(CloseReason::Peer),
            Poll::Ready(Ok(ReadOutcome::NoMemory)) => Ok(self.pause_for_memory()),
            Poll::Ready(Ok(ReadOutcome::Bytes(bytes))) => {
                let counters = self.connection.counters();
                add(&counters.reads, 1);
                add(&counters.bytes_in, bytes);
                self.connection.activity().io_count.fetch_add(1, Ordering::Relaxed);
                self.dispatch_frames(context)?;
                Ok(ReadState::Progress)
            }
        }
    }

    /// Passes complete frames to the service while there is capacity. Returns `Empty` when no complete frame is left.
    fn dispatch_frames(&mut self, context: &mut Context<'_>) -> Result<ReadState, CloseReason> {
        let mut dispatched_count = 0;
        let mut forwarded = ResponseBatch::default();
        let read_state = loop {
            if dispatched_count == DISPATCH_BATCH_MAX {
                break ReadState::Progress;
            }
            if !self.connection.has_request_capacity() {
                break ReadState::InflightLimit;
            }
            let request_budget = &self.connection.transport().request_budget;
            if request_budget.is_exhausted() {
                request_budget.register_waiter(self.connection.id(), context.waker());
                // Try again, because budget may have been released just before the waker was registered.
                if request_budget.is_exhausted() {
                    break ReadState::Paused;
                }
            }
            match self.inbound.next() {
                Ok(Decoded::Frame { mut command, length }) => {
                    dispatched_count += 1;
                    self.count_frame();
                    let screening = self.connection.screen(&mut command);
                    if screening == Screening::Deliver {
                        deliver(&self.connection, &*self.service, command, length, &mut forwarded);
                    }
                    self.reservation.release();
                    if screening == Screening::Refuse {
                        // The next step finds the connection draining or closing, and reads no more.
                        break ReadState::Progress;
                    }
                }
                Ok(Decoded::Unreadable(frame)) => {
                    dispatched_count += 1;
                    self.count_frame();
                    self.reject_unreadable(*frame);
                    self.reservation.release();
                }
                Ok(Decoded::ProxySource(source)) => {
                    if self.connection.transport().accepts_proxy_header(self.connection.remote()) {
                        self.connection.set_proxy_source(source);
                    } else {
                        self.connection.set_claimed_client(source.ip());
                    }
                }
                // The peer's first byte has arrived, and shows whether it starts a TLS handshake.
                Ok(Decoded::FirstByte { uses_tls }) => {
                    self.on_first_byte(uses_tls)?;
                    if self.handshake.is_some() {
                        break ReadState::Progress;
                    }
                }
                Ok(Decoded::Incomplete) => break ReadState::Empty,
                Err(error) => return Err(self.on_decode_error(&error)),
            }
        };
        self.inbound.compact_and_update_budgets(dispatched_count > 0, self.connection.inbound_budgets());
        self.connection
            .activity()
            .has_partial_frame
            .store(read_state == ReadState::Empty && !self.inbound.is_empty(), Ordering::Relaxed);
        Ok(if dispatched_count > 0 && read_state != ReadState::Empty { ReadState::Progress } else { read_state })
    }

    /// Pauses reading until memory is available. Clears `has_partial_frame`, so that the wait is not blamed on the peer
    /// and the connection is not closed for sending a frame too slowly.
    fn pause_for_memory(&self) -> ReadState {
        self.connection.activity().has_partial_frame.store(false, Ordering::Relaxed);
        ReadState::Paused
    }

    fn count_frame(&self) {
        add(&self.connection.counters().frames_in, 1);
        self.connection.activity().frames_received.fetch_add(1, Ordering::Relaxed);
    }

    /// Handles a frame whose header cannot be decoded: a request gets an error response, and a response fails the call
    /// that waits for it. `envelope` has the frame's request id and flags, if those were readable.
    #[cold]
    fn reject_unreadable(&self, UnreadableFrame { envelope, reason }: UnreadableFrame) {
        let connection = &self.connection;
        if connection.transport().log_limiter.allow() {
            tracing::warn!(
                remote = %connection.remote(),
                local = %connection.local(),
                error = ?reason,
                "skipped a frame whose header cannot be read; its request fails, and the connection stays open"
            );
        }
        let Some(envelope) = envelope else { return };
        let error_response = |what| Command {
            code: response::SYSTEM_ERROR,
            opaque: envelope.opaque,
            flag: FLAG_RESPONSE,
            remark: Some(format!("the header of the {what} cannot be read: {reason}")),
            ..Command::default()
        };
        if envelope.is_response() {
            deliver(connection, &*self.service, error_response("response"), 0, &mut ResponseBatch::default());
        } else {
            ReplySlot::new(connection.clone(), &envelope, 0).respond(error_response("request"));
        }
    }

    /// Applies the port's TLS mode to a new connection, and starts the handshake if the peer uses TLS.
    fn on_first_byte(&mut self, uses_tls: bool) -> Result<(), CloseReason> {
        let Some((mode, server)) = &self.connection.transport().security.server else { return Ok(()) };
        mode.admit(uses_tls).map_err(|error| self.on_handshake_error(&error))?;
        if uses_tls {
            let (server, mut stream) = (server.clone(), self.socket.take().ok_or(CloseReason::Panicked)?.stream);
            self.inbound.return_buffered_bytes(&mut stream);
            stream.set_remote(self.connection.remote());
            self.handshake = Some(Box::pin(async move { server.accept(stream).await }));
        }
        Ok(())
    }

    fn on_handshake_error(&self, error: &io::Error) -> CloseReason {
        log_failed_handshake(self.connection.transport(), self.connection.remote(), error);
        match error.kind() {
            io::ErrorKind::InvalidData => CloseReason::BadFrame,
            io::ErrorKind::TimedOut => CloseReason::SlowFrame,
            io::ErrorKind::UnexpectedEof => CloseReason::Peer,
            _ => CloseReason::Io,
        }
    }

    /// Logs a socket error and returns the close reason for it.
    fn on_io_error(&self, operation: &'static str, error: &io::Error) -> CloseReason {
        tracing::debug!(remote = %self.connection.remote(), local = %self.connection.local(), operation, %error, "connection broke");
        CloseReason::Io
    }

    /// Logs a decode error, rate limited, with its probable cause and remedy.
    fn on_decode_error(&self, error: &DecodeError) -> CloseReason {
        if self.connection.transport().log_limiter.allow() {
            tracing::warn!(
                remote = %self.connection.remote(),
                local = %self.connection.local(),
                %error,
                hint = decode_error_hint(error),
                "closing connection, the bytes are not RocketMQ remoting"
            );
        }
        CloseReason::BadFrame
    }
}

/// Returns the socket, which the task owns except while it is parked or a TLS handshake is in progress.
fn owned_socket(socket: &mut Option<Box<BufferedSocket>>) -> Result<&mut BufferedSocket, CloseReason> {
    socket.as_deref_mut().ok_or(CloseReason::Panicked)
}

fn decode_error_hint(error: &DecodeError) -> &'static str {
    match error {
        DecodeError::Frame(FrameError::Tls) => "the client uses TLS, which this port does not offer",
        DecodeError::Frame(FrameError::OtherProtocol { .. }) => {
            "a gRPC client, which needs the port of [proxy]; or a browser, probe or scraper; the HTTP endpoint is \
             [http] listen in container.toml"
        }
        DecodeError::Frame(FrameError::Length { .. }) => {
            "a frame is at most 16 MiB; a bigger message must be split or compressed by its producer"
        }
        DecodeError::Frame(_) => "the peer is not a RocketMQ client, or its frame was corrupted in transit",
        DecodeError::ProxyHeader(_) => "check the PROXY protocol settings of the load balancer",
    }
}

/// Passes a response to its waiting call, or a request of `length` bytes to the service. `forwarded` collects the
/// responses that calls pass on to another connection.
pub(super) fn deliver(
    connection: &Connection,
    service: &dyn Service,
    command: Command,
    length: usize,
    forwarded: &mut ResponseBatch,
) {
    if command.is_response() {
        let (opaque, code) = (command.opaque, command.code);
        if !connection.complete_call(command, forwarded) {
            tracing::debug!(remote = %connection.remote(), opaque, code, "received a response that no call is waiting for");
        }
        return;
    }
    connection.observe_peer_version(command.version);
    let connection = connection.clone();
    let reply = ReplySlot::new(connection.clone(), &command, length);
    if connection.refuses_requests() {
        connection.on_request_refused();
        let remark = Some("this server is stopping; try another one".to_owned());
        return reply.respond(Command { code: response::SERVICE_NOT_AVAILABLE, remark, ..Command::default() });
    }
    service.request(Request { command, reply, connection });
}

/// Cleans up a closed connection: notifies its waiters, updates the counters and finally notifies the service.
pub(super) fn finish_connection(connection: &Connection, service: &dyn Service, reason: CloseReason) {
    let transport = connection.transport();
    transport.request_budget.remove_waiter(connection.id());
    transport.outbound_budget.remove_waiter(connection.id());
    let reason = connection.finish(reason);
    let counters = connection.counters();
    counters.active.fetch_sub(1, Ordering::Relaxed);
    counters.count_closed(reason);
    service.closed(connection);
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.inbound.clear(self.connection.inbound_budgets());
        self.connection.transport().partial_frame_budget.remove_waiter(self.connection.id());
        finish_connection(&self.connection, &*self.service, self.close_reason);
    }
}
