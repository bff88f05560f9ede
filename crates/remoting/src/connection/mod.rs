//! The shared state of a connection: its handle, its outbox of commands to write, and the calls that await a response.
//! A call is a request to the peer; `calls.rs` has the code that sends them.
//!
//! Each connection has one task that reads and writes its socket. The task is "parked" while it has nothing to do, and
//! "draining" while it finishes its responses before a shutdown. A push is a one-way request to the peer. A local
//! connection is an in-process connection, without a socket. A budget is a process-wide memory limit.
//!
//! A response that carries messages is "throttled": the store read that produces it begins only when the peer has read
//! enough of the earlier responses (`ReadThrottle`).

mod calls;
mod cluster_id;
mod exemptions;
mod forwarding;
mod local_client;
mod read_permit;
mod standing;

use std::collections::VecDeque;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::task::Waker;

use hashbrown::HashMap;
use mqcontainer_auth::trust::Standing;
use mqcontainer_env::canonical_address;
use mqcontainer_env::mailbox::oneshot;
use mqcontainer_protocol::command::Command;
use parking_lot::{Mutex, MutexGuard};

use super::activity::Activity;
use super::backpressure::{ReadLimits, ReadPermission, ReadThrottle};
use super::budget::PortBudget;
use super::inbound::InboundBudgets;
use super::outbound::BufferedSocket;
use super::outgoing::Outgoing;
use super::request::ResponseBatch;
use super::transport::Transport;
use super::{CallError, CloseReason, Counters};

pub use calls::PushFilter;
use cluster_id::IdExchange;
pub(super) use cluster_id::Screening;
use exemptions::Exemptions;
use forwarding::Caller;
pub use read_permit::{OutboundCharge, ReadPermit};

/// Maximum number of additional outbox slots to preallocate for responses.
const PREALLOCATED_SLOTS_MAX: usize = 63;

/// Identity of a connection, unique while the process lives; it is not reused after the connection has closed.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Ord, PartialOrd, Debug)]
pub struct ConnectionId(pub u64);

/// A handle to one connection. Cloning is cheap; a handle does not keep the socket open.
#[derive(Clone)]
pub struct Connection {
    shared: Arc<Shared>,
}

struct Shared {
    id: ConnectionId,
    peer: SocketAddr,
    /// The client's address from a PROXY protocol header, set before the first request.
    proxy_source: OnceLock<SocketAddr>,
    /// The client whose requests the peer relays. Boxed, because few connections have one.
    relayed_client: OnceLock<Box<SocketAddr>>,
    /// The client in a PROXY protocol header that was not accepted, set before the first request.
    claimed_client: OnceLock<IpAddr>,
    standing: Standing,
    local: SocketAddr,
    /// Whether the peer's requests carry a RocketMQ version before 4.9.4, which does not know the language code `RUST`.
    /// Requests to such a peer name `JAVA` instead.
    peer_lacks_rust_language_code: AtomicBool,
    push_filter: OnceLock<Arc<dyn PushFilter>>,
    /// At the server's end of a local connection, the client's end.
    local_client: OnceLock<Weak<Shared>>,
    transport: Arc<Transport>,
    counters: Arc<Counters>,
    /// The number of requests passed to the service that have no response yet.
    inflight: AtomicU32,
    activity: Activity,
    exemptions: Exemptions,
    outbox: Mutex<Outbox>,
}

#[derive(Default)]
struct Outbox {
    commands: VecDeque<Outgoing>,
    /// Bytes of `commands`, plus those of commands that the task has taken but not yet written.
    bytes: usize,
    /// An estimate, never too low, of how many of the queued bytes bypassed [`ReadThrottle`]. A slow peer is
    /// disconnected when this exceeds the `outbox_bytes` limit. Throttled responses do not count: they cannot pile up,
    /// because their store reads wait for the peer.
    unthrottled_bytes: usize,
    /// The reason why the connection is closing. It is set at most once, and makes the task end.
    closing: Option<CloseReason>,
    /// No more requests are read; the task ends when all responses are written.
    draining: bool,
    /// The task has ended, and no more commands can be queued.
    closed: bool,
    parked: Option<ParkedTask>,
    /// The socket, stored here while the task is parked. Boxed, because local connections have none.
    socket: Option<Box<BufferedSocket>>,
    throttle: ReadThrottle,
    /// The calls that await a response, by opaque (request id).
    calls: HashMap<i32, Caller>,
    next_opaque: i32,
    id_exchange: IdExchange,
}

/// A parked connection task, and the events besides socket readiness that wake it.
struct ParkedTask {
    waker: Waker,
    /// Wake when there are new commands to write.
    wake_on_commands: bool,
    /// Wake when there is capacity for more requests or, while draining, when the last request ends.
    wake_on_capacity: bool,
}

/// The party that writes a response to the socket.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Writer {
    /// The connection's task, which is woken.
    ConnectionTask,
    /// The caller that produced the response, which writes it shortly afterwards on its own thread.
    Responder,
}

/// The work that the connection's task takes from the outbox.
pub(super) struct OutboxWork {
    pub(super) commands: VecDeque<Outgoing>,
    pub(super) queued_bytes: usize,
    pub(super) closing: Option<CloseReason>,
    pub(super) draining: bool,
    /// Whether the connection is draining and has no requests in flight and nothing to write.
    pub(super) drained: bool,
    /// The waiters whose store reads may now begin. The task notifies them after unlocking the outbox.
    pub(super) granted_store_reads: Vec<oneshot::Sender<()>>,
}

/// The state and wakeup conditions with which the task parks.
#[derive(Clone, Copy)]
pub(super) struct ParkRequest {
    pub(super) wake_on_commands: bool,
    pub(super) wake_on_capacity: bool,
    /// The value of `Outbox::draining` that the task last saw. The task does not park if the flag has changed since.
    pub(super) draining: bool,
    /// Bytes written since the task last took work from the outbox.
    pub(super) written: usize,
}

impl Connection {
    pub(super) fn new(
        peer: SocketAddr,
        local: SocketAddr,
        transport: &Arc<Transport>,
        counters: &Arc<Counters>,
    ) -> Connection {
        Connection {
            shared: Arc::new(Shared {
                id: transport.next_connection_id(),
                peer,
                proxy_source: OnceLock::new(),
                relayed_client: OnceLock::new(),
                claimed_client: OnceLock::new(),
                standing: Standing::default(),
                local,
                peer_lacks_rust_language_code: AtomicBool::new(false),
                push_filter: OnceLock::new(),
                local_client: OnceLock::new(),
                transport: Arc::clone(transport),
                counters: Arc::clone(counters),
                inflight: AtomicU32::new(0),
                activity: Activity::default(),
                exemptions: Exemptions::default(),
                outbox: Mutex::default(),
            }),
        }
    }

    /// Returns the connection's id.
    #[must_use]
    pub fn id(&self) -> ConnectionId {
        self.shared.id
    }

    /// Returns the peer's address, or that of the client which a PROXY protocol header or a relaying replica has named.
    #[must_use]
    pub fn remote(&self) -> SocketAddr {
        let Shared { relayed_client, proxy_source, peer, .. } = &*self.shared;
        *relayed_client.get().map(Box::as_ref).or(proxy_source.get()).unwrap_or(peer)
    }

    /// Makes `client` the remote address. The caller must have authenticated the peer. Returns `false` if the
    /// connection already has a relayed client.
    pub fn set_relayed_client(&self, client: SocketAddr) -> bool {
        let is_first = self.shared.relayed_client.set(Box::new(canonical_address(client))).is_ok();
        if is_first {
            self.shared.standing.reset();
        }
        is_first
    }

    /// The local address of the socket.
    #[must_use]
    pub fn local(&self) -> SocketAddr {
        self.shared.local
    }

    /// Returns whether the connection has ended or is closing. It may end right after this method returns `false`.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        let outbox = self.shared.outbox.lock();
        outbox.closed || outbox.closing.is_some()
    }

    /// Returns the number of the peer's requests that have no response yet.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.shared.inflight.load(Ordering::SeqCst) as usize
    }

    /// Returns the current limit on the total size of one lane's requests. A lane is a class of a broker's requests
    /// that share an admission limit. See [`Transport::set_lane_count`].
    #[must_use]
    pub fn lane_byte_limit(&self) -> usize {
        self.shared.transport.lane_byte_limit(0)
    }

    /// Like `lane_byte_limit`, but memory that is reserved for large requests counts as used.
    pub fn unreserved_lane_byte_limit(&self) -> usize {
        let transport = &self.shared.transport;
        transport.lane_byte_limit(transport.reserved_request_bytes.load(Ordering::SeqCst))
    }

    /// Closes the connection; responses that are not written yet are lost.
    pub fn close(&self, reason: &'static str) {
        tracing::info!(remote = %self.remote(), local = %self.local(), reason, "connection closed by its owner");
        // `Asked` means that this process, not the peer, requested the close.
        self.close_with_reason(CloseReason::Asked);
    }

    fn enqueue(&self, outbox: &mut Outbox, command: Outgoing, is_throttled: bool) {
        let bytes = command.charged_bytes();
        outbox.bytes += bytes;
        outbox.unthrottled_bytes += if is_throttled { 0 } else { bytes };
        self.outbound_budget().acquire(bytes);
        if outbox.commands.capacity() == 0 {
            // The responses of a batch arrive together, so preallocate to avoid repeated reallocation.
            outbox.commands.reserve(1 + self.in_flight().min(PREALLOCATED_SLOTS_MAX));
        }
        outbox.commands.push_back(command);
    }
}

/// Methods that are called by the connection's task, by the periodic check for timeouts and by `ReplySlot`.
impl Connection {
    pub(super) fn activity(&self) -> &Activity {
        &self.shared.activity
    }

    pub(super) fn counters(&self) -> &Arc<Counters> {
        &self.shared.counters
    }

    pub(super) fn transport(&self) -> &Arc<Transport> {
        &self.shared.transport
    }

    /// Returns the budgets for this connection's partially received frames.
    pub(super) fn inbound_budgets(&self) -> InboundBudgets<'_> {
        let Shared { transport, counters, .. } = &*self.shared;
        InboundBudgets {
            big_frames: PortBudget {
                budget: &transport.partial_frame_budget,
                port_used: &counters.partial_frame_bytes,
            },
            small_buffers: &transport.small_buffer_budget,
        }
    }

    /// Sets the source address from a PROXY header; later calls are ignored.
    pub(super) fn set_proxy_source(&self, source: SocketAddr) {
        let _ = self.shared.proxy_source.set(canonical_address(source));
    }

    pub(super) fn has_requests_in_flight(&self) -> bool {
        self.in_flight() > 0
    }

    /// Returns whether another request may be read. Requests that may be held as long polls do not count against the
    /// limit on requests in flight.
    pub(super) fn has_request_capacity(&self) -> bool {
        let limit = self.shared.transport.limits().inflight_per_connection as usize;
        self.in_flight() < limit + self.long_polls_in_flight()
    }

    /// Counts a request as in flight, and charges its size, `bytes`, to the request budget.
    pub(super) fn begin_request(&self, bytes: usize) {
        self.shared.inflight.fetch_add(1, Ordering::SeqCst);
        self.shared.transport.request_budget.acquire(bytes);
    }

    /// Ends a request and queues its response (`None` for oneway). Both happen under one lock, so a draining task
    /// always sees either the request in flight or its response. `bytes` is the size of the request, and `is_throttled`
    /// says whether the request began a throttled store read, which ends here too.
    pub(super) fn end_request(&self, bytes: usize, response: Option<Outgoing>, is_throttled: bool, writer: Writer) {
        self.shared.transport.request_budget.release(bytes);
        let mut outbox = self.shared.outbox.lock();
        let in_flight_before = self.shared.inflight.fetch_sub(1, Ordering::SeqCst);
        assert!(in_flight_before > 0, "a request ended that had not begun");
        if is_throttled {
            outbox.throttle.end(response.as_ref().map(Outgoing::charged_bytes), self.outbound_budget());
        }
        match response {
            Some(response) if !outbox.closed => {
                if !is_throttled && self.is_slow_peer(&outbox) {
                    outbox.closing.get_or_insert(CloseReason::SlowPeer);
                }
                self.enqueue(&mut outbox, response.replace_with_error_if_too_long(), is_throttled);
                if writer == Writer::ConnectionTask {
                    wake_to_write(outbox);
                }
            }
            _ => {
                let waker = outbox.take_waker_if(|parked| parked.wake_on_capacity);
                drop(outbox);
                wake(waker);
            }
        }
    }

    /// Writes the queued commands on the caller's thread if the connection's task is parked and idle. Otherwise, and
    /// for anything that the socket does not accept now, wakes the task. The outbox stays locked during the write, so
    /// use this only for a few responses at a time.
    pub(super) fn write_inline(&self) {
        if let Some(client) = self.local_client() {
            return self.respond_directly(&client);
        }
        let mut outbox = self.shared.outbox.lock();
        let Outbox { commands, parked, socket, closing, throttle, .. } = &mut *outbox;
        let is_idle = parked.as_ref().is_some_and(|parked| parked.wake_on_commands && !parked.wake_on_capacity);
        if let Some(socket) = socket
            && is_idle
            && closing.is_none()
            && !throttle.has_waiters()
            && let Some(written) = socket.write_now(std::mem::take(commands), self)
        {
            self.release_written(&mut outbox, written);
            return;
        }
        wake_to_write(outbox);
    }

    /// Wakes the connection's task to write the queued commands.
    pub(super) fn wake_writer(&self) {
        wake_to_write(self.shared.outbox.lock());
    }

    /// Returns whether the connection must be closed because the peer does not read its responses. A push can be
    /// rejected when the outbox is full, but a response must be queued, so only closing the connection bounds its
    /// memory.
    fn is_slow_peer(&self, outbox: &Outbox) -> bool {
        let transport = &self.shared.transport;
        let limits = transport.limits();
        let is_stalled = self.shared.activity.is_stalled.load(Ordering::Relaxed);
        outbox.unthrottled_bytes > limits.outbox_bytes
            || (is_stalled && outbox.bytes > limits.outbox_pause_bytes && transport.outbound_budget.is_exhausted())
    }

    /// Begins a store read for the peer if the throttle allows it without waiting. Returns whether it did.
    pub(super) fn try_begin_store_read(&self) -> bool {
        let mut outbox = self.shared.outbox.lock();
        let (queued, limits) = (outbox.bytes, self.read_limits());
        !outbox.closed && outbox.throttle.try_begin(queued, limits)
    }

    /// Waits until the throttle allows another store read for the peer. Returns `false` if the peer has disconnected.
    pub(super) async fn begin_store_read(&self) -> bool {
        let grant = {
            let mut outbox = self.shared.outbox.lock();
            if outbox.closed {
                return false;
            }
            let (queued, limits) = (outbox.bytes, self.read_limits());
            let Some(grant) = outbox.throttle.begin(queued, limits) else { return true };
            // Wake the connection's task, which grants waiting reads.
            let waker = outbox.take_waker_if(|_| true);
            drop(outbox);
            wake(waker);
            grant
        };
        grant.await.is_ok()
    }

    fn outbound_budget(&self) -> PortBudget<'_> {
        PortBudget { budget: &self.shared.transport.outbound_budget, port_used: &self.shared.counters.outbound_bytes }
    }

    fn read_limits(&self) -> ReadLimits<'_> {
        let transport = &self.shared.transport;
        ReadLimits { per_peer_bytes: transport.limits().outbox_pause_bytes, shared: self.outbound_budget() }
    }

    /// Passes a response to its waiting call. Returns `false` if the call has already ended.
    pub(super) fn complete_call(&self, response: Command, forwarded: &mut ResponseBatch) -> bool {
        self.shared.activity.silent_sweeps.store(0, Ordering::Relaxed);
        let waiting = self.shared.outbox.lock().calls.remove(&response.opaque);
        waiting.is_some_and(|caller| caller.complete(Ok(response), forwarded))
    }

    /// Tells the connection's task to close the connection. If it is already closing, the first reason is kept.
    pub(super) fn close_with_reason(&self, reason: CloseReason) {
        let mut outbox = self.shared.outbox.lock();
        outbox.closing.get_or_insert(reason);
        let waker = outbox.take_waker_if(|_| true);
        drop(outbox);
        wake(waker);
    }

    /// Stops reading requests, and closes the connection once its responses are written.
    pub fn drain(&self) {
        let mut outbox = self.shared.outbox.lock();
        outbox.draining = true;
        let waker = outbox.take_waker_if(|_| true);
        drop(outbox);
        wake(waker);
    }

    /// Called by the task on each iteration. Releases the `written` bytes from the outbound budget, takes the socket
    /// back if `park` left it in the outbox, and takes the queued commands if all earlier ones have been written.
    pub(super) fn take_work(&self, written: usize, socket: &mut Option<Box<BufferedSocket>>) -> OutboxWork {
        let mut outbox = self.shared.outbox.lock();
        self.release_written(&mut outbox, written);
        outbox.parked = None;
        *socket = outbox.socket.take().or(socket.take());
        let take_commands = socket.as_ref().is_some_and(|socket| socket.outbound.is_empty());
        self.collect_work(&mut outbox, take_commands)
    }

    fn collect_work(&self, outbox: &mut Outbox, take_commands: bool) -> OutboxWork {
        let queued = outbox.bytes;
        OutboxWork {
            granted_store_reads: outbox.throttle.grant_waiting(queued, self.read_limits()),
            commands: if take_commands { std::mem::take(&mut outbox.commands) } else { VecDeque::new() },
            queued_bytes: outbox.bytes,
            closing: outbox.closing,
            draining: outbox.draining,
            drained: self.is_drained(outbox),
        }
    }

    /// Parks the task and stores the socket in the outbox. Returns `false` without parking if a wakeup condition
    /// already holds.
    pub(super) fn park(&self, waker: &Waker, park: ParkRequest, socket: &mut Option<Box<BufferedSocket>>) -> bool {
        let mut outbox = self.shared.outbox.lock();
        self.release_written(&mut outbox, park.written);
        let has_work = outbox.closing.is_some()
            || outbox.draining != park.draining
            || (park.wake_on_commands && !outbox.commands.is_empty())
            || (park.wake_on_capacity && !park.draining && self.has_request_capacity())
            || self.is_drained(&outbox)
            || self.can_grant_read(&outbox, waker);
        if has_work {
            return false;
        }
        outbox.socket = socket.take();
        outbox.parked = Some(ParkedTask {
            waker: waker.clone(),
            wake_on_commands: park.wake_on_commands,
            wake_on_capacity: park.wake_on_capacity || park.draining,
        });
        true
    }

    /// Returns whether a waiting store read may begin. If too little of the shared budget is free, registers `waker`
    /// for when bytes are released.
    fn can_grant_read(&self, outbox: &Outbox, waker: &Waker) -> bool {
        let permission = || outbox.throttle.permission(outbox.bytes, self.read_limits());
        outbox.throttle.has_waiters()
            && match permission() {
                ReadPermission::Granted => true,
                ReadPermission::WaitForPeer => false,
                ReadPermission::WaitForOthers => {
                    self.shared.transport.outbound_budget.register_waiter(self.id(), waker);
                    // Bytes may have been released just before the waker was registered.
                    permission() == ReadPermission::Granted
                }
            }
    }

    /// Combines `take_work` and `park` for a local connection. The waker is registered before the work is collected, so
    /// no wakeup is missed.
    pub(super) fn poll_local(&self, delivered_bytes: usize, take_commands: bool, waker: &Waker) -> OutboxWork {
        let mut outbox = self.shared.outbox.lock();
        self.release_written(&mut outbox, delivered_bytes);
        outbox.parked = Some(ParkedTask { waker: waker.clone(), wake_on_commands: true, wake_on_capacity: true });
        if outbox.throttle.has_waiters() {
            self.shared.transport.outbound_budget.register_waiter(self.id(), waker);
        }
        self.collect_work(&mut outbox, take_commands)
    }

    fn is_drained(&self, outbox: &Outbox) -> bool {
        outbox.draining && self.in_flight() == 0 && outbox.bytes == 0
    }

    fn release_written(&self, outbox: &mut Outbox, written: usize) {
        if written > 0 {
            outbox.bytes -= written;
            outbox.unthrottled_bytes = outbox.unthrottled_bytes.min(outbox.bytes);
            self.outbound_budget().release(written);
        }
    }

    /// Marks the connection as closed after its task has ended, and fails all waiting calls and reads. Returns the
    /// first recorded close reason.
    pub(super) fn finish(&self, reason: CloseReason) -> CloseReason {
        let (reason, calls, commands, bytes, socket) = {
            let mut outbox = self.shared.outbox.lock();
            outbox.closed = true;
            outbox.parked = None;
            outbox.throttle.close();
            let reason = *outbox.closing.get_or_insert(reason);
            let calls = std::mem::take(&mut outbox.calls);
            let commands = std::mem::take(&mut outbox.commands);
            (reason, calls, commands, std::mem::take(&mut outbox.bytes), outbox.socket.take())
        };
        self.outbound_budget().release(bytes);
        drop((commands, socket));
        let mut forwarded = ResponseBatch::default();
        for caller in calls.into_values() {
            // The caller may have just stopped waiting.
            caller.complete(Err(CallError::Closed(reason)), &mut forwarded);
        }
        reason
    }
}

impl Outbox {
    /// Returns the opaque (request id) for the next outgoing request. A response needs no new one, because it echoes
    /// that of the peer's request. The counter wraps around like Java's `AtomicInteger`.
    fn next_opaque(&mut self) -> i32 {
        self.next_opaque = self.next_opaque.wrapping_add(1);
        self.next_opaque
    }

    /// Takes the waker of the parked task if `should_wake` returns true or the connection is closing. The caller must
    /// wake the task after unlocking the outbox.
    fn take_waker_if(&mut self, should_wake: impl FnOnce(&ParkedTask) -> bool) -> Option<Waker> {
        if self.parked.as_ref().is_some_and(should_wake) || (self.closing.is_some() && self.parked.is_some()) {
            self.parked.take().map(|parked| parked.waker)
        } else {
            None
        }
    }
}

/// Wakes the task after unlocking the outbox, because the task needs the lock immediately.
fn wake_to_write(mut outbox: MutexGuard<'_, Outbox>) {
    let waker = outbox.take_waker_if(|parked| parked.wake_on_commands);
    drop(outbox);
    wake(waker);
}

fn wake(waker: Option<Waker>) {
    if let Some(waker) = waker {
        waker.wake();
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Connection({}, {} -> {})", self.id().0, self.remote(), self.local())
    }
}
