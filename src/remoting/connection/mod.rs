//! The part of a connection that everybody may hold: its handle, what waits to be written, who waits for an answer.
//! The requests that this end makes are in `asking`.

mod asking;
mod backpressure;

use std::collections::VecDeque;
use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::Waker;

use hashbrown::HashMap;

use super::budget::Portion;
use super::outbound::Wire;
use super::outgoing::Outgoing;
use super::pace::{May, Pace, Room};
use super::signs::Signs;
use super::transport::Transport;
use super::{CallError, CloseReason, Counters};
use crate::env::mailbox::oneshot;
use crate::protocol::command::Command;

pub(crate) use backpressure::{Charge, ReadPermit};

/// Answers for which there is room at once.
const ANSWERS_TOGETHER: usize = 63;

/// Identity of a connection, unique while the process lives; never used again after the connection closed.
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
    /// The address of a PROXY header, set before the first request.
    proxied: OnceLock<SocketAddr>,
    local: SocketAddr,
    transport: Arc<Transport>,
    counters: Arc<Counters>,
    /// Requests handed to the service and not answered yet.
    inflight: AtomicU32,
    signs: Signs,
    outbox: Mutex<Outbox>,
}

#[derive(Default)]
struct Outbox {
    commands: VecDeque<Outgoing>,
    /// Bytes of `commands` and of what the task has taken and not written yet.
    bytes: usize,
    /// At most so many of them came without being asked whether there is room: reads for the peer wait for it ([`Pace`]), and what they bring
    /// is no sign of one that is slow.
    unpaced: usize,
    /// Set once; the task ends with this reason.
    closing: Option<CloseReason>,
    /// No more requests are read; the task ends when all answers are written.
    draining: bool,
    /// The task has ended; nothing is accepted any more.
    closed: bool,
    asleep: Option<Asleep>,
    /// The task leaves it here while it sleeps. Boxed, as local connections have none.
    wire: Option<Box<Wire>>,
    pace: Pace,
    calls: HashMap<i32, oneshot::Sender<Result<Command, CallError>>>,
    next_opaque: i32,
}

/// A connection's task that waits, and for what besides its socket.
struct Asleep {
    waker: Waker,
    /// New commands to write.
    for_commands: bool,
    /// Room for requests (or, draining, the last answer).
    for_room: bool,
}

/// Who writes an answer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Writer {
    /// The connection's task, which is woken.
    Task,
    /// Whoever answers, a little later.
    Answerer,
}

/// What the task finds when it looks into the outbox.
pub(super) struct Turn {
    pub(super) commands: VecDeque<Outgoing>,
    pub(super) queued_bytes: usize,
    pub(super) closing: Option<CloseReason>,
    pub(super) draining: bool,
    /// Draining, and nothing is left to answer or to write.
    pub(super) drained: bool,
    /// Reads for the peer whose turn it is; they are told when the outbox is free.
    pub(super) reads: Vec<oneshot::Sender<()>>,
}

/// Why the task goes to sleep.
#[derive(Clone, Copy)]
pub(super) struct Park {
    pub(super) for_commands: bool,
    pub(super) for_room: bool,
    /// The draining flag the task has acted on.
    pub(super) draining: bool,
    /// Bytes written since the last turn.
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
                proxied: OnceLock::new(),
                local,
                transport: Arc::clone(transport),
                counters: Arc::clone(counters),
                inflight: AtomicU32::new(0),
                signs: Signs::default(),
                outbox: Mutex::default(),
            }),
        }
    }

    /// Its identity.
    #[must_use]
    pub fn id(&self) -> ConnectionId {
        self.shared.id
    }

    /// The peer's address: the one of the PROXY header if there was one.
    #[must_use]
    pub fn remote(&self) -> SocketAddr {
        self.shared.proxied.get().copied().unwrap_or(self.shared.peer)
    }

    /// The local address of the socket.
    #[must_use]
    pub fn local(&self) -> SocketAddr {
        self.shared.local
    }

    /// Whether the connection has ended; it may end right after a `false`.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        let outbox = self.outbox();
        outbox.closed || outbox.closing.is_some()
    }

    /// Requests of the peer that are not answered yet.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.shared.inflight.load(Ordering::SeqCst) as usize
    }

    /// Bytes of requests that one lane of a broker may hold now, see [`Transport::share_out`].
    #[must_use]
    pub fn request_share(&self) -> usize {
        self.shared.transport.request_share()
    }

    /// Closes the connection; answers that are not written yet are lost.
    pub fn close(&self, reason: &'static str) {
        tracing::info!(remote = %self.remote(), local = %self.local(), reason, "connection closed by its owner");
        self.close_for(CloseReason::Asked);
    }

    fn outbox(&self) -> MutexGuard<'_, Outbox> {
        self.shared.outbox.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn enqueue(&self, outbox: &mut Outbox, command: Outgoing, is_paced: bool) {
        let bytes = command.weight();
        outbox.bytes += bytes;
        outbox.unpaced += if is_paced { 0 } else { bytes };
        self.shared.transport.outbound.take(bytes);
        if outbox.commands.capacity() == 0 {
            // The answers of one batch come together; a list that grows with each would be moved several times.
            outbox.commands.reserve(1 + self.in_flight().min(ANSWERS_TOGETHER));
        }
        outbox.commands.push_back(command);
    }
}

/// For the connection's task, the sweep and reply slots.
impl Connection {
    pub(super) fn signs(&self) -> &Signs {
        &self.shared.signs
    }

    pub(super) fn counters(&self) -> &Arc<Counters> {
        &self.shared.counters
    }

    pub(super) fn transport(&self) -> &Arc<Transport> {
        &self.shared.transport
    }

    /// Its port's part of the bytes of partial frames.
    pub(super) fn partial(&self) -> Portion<'_> {
        Portion { budget: &self.shared.transport.partial, port: &self.shared.counters.partial }
    }

    /// Takes the address of a PROXY header; only the first one counts.
    pub(super) fn set_proxied(&self, source: SocketAddr) {
        let _ = self.shared.proxied.set(source);
    }

    /// Whether requests of the peer are not answered yet.
    pub(super) fn is_owed(&self) -> bool {
        self.in_flight() > 0
    }

    pub(super) fn has_room(&self) -> bool {
        self.in_flight() < self.shared.transport.limits().inflight_per_connection as usize
    }

    pub(super) fn request_begins(&self, bytes: usize) {
        self.shared.inflight.fetch_add(1, Ordering::SeqCst);
        self.shared.transport.requests.take(bytes);
    }

    /// Ends a request with its answer (`None`: oneway). The request stops being in flight under the lock that enqueues its
    /// answer, so a draining task never sees neither of them.
    pub(super) fn request_ends(&self, bytes: usize, answer: Option<Outgoing>, is_paced: bool, writer: Writer) {
        self.shared.transport.requests.give_back(bytes);
        let mut outbox = self.outbox();
        let before = self.shared.inflight.fetch_sub(1, Ordering::SeqCst);
        assert!(before > 0, "a request ended that had not begun");
        if is_paced {
            outbox.pace.end(answer.as_ref().map(Outgoing::weight), &self.shared.transport.outbound);
        }
        match answer {
            Some(answer) if !outbox.closed => {
                if !is_paced && self.is_slow_peer(&outbox) {
                    outbox.closing.get_or_insert(CloseReason::SlowPeer);
                }
                self.enqueue(&mut outbox, answer.fitting(), is_paced);
                if writer == Writer::Task {
                    wake_to_write(outbox);
                }
            }
            _ => {
                let waker = outbox.wake_if(|asleep| asleep.for_room);
                drop(outbox);
                wake(waker);
            }
        }
    }

    /// Writes from here what waits for the peer, while the connection's task sleeps and would do nothing else; leaves it to the task otherwise, and
    /// also what the socket does not take now. Others wait for the outbox meanwhile, so this is for few answers at a time.
    pub(super) fn write_from_here(&self) {
        let mut outbox = self.outbox();
        let Outbox { commands, asleep, wire, closing, pace, .. } = &mut *outbox;
        let sleeps = asleep.as_ref().is_some_and(|asleep| asleep.for_commands && !asleep.for_room);
        if let Some(wire) = wire
            && sleeps
            && closing.is_none()
            && !pace.somebody_waits()
            && let Some(written) = wire.write_now(std::mem::take(commands), self)
        {
            self.give_back_written(&mut outbox, written);
            return;
        }
        wake_to_write(outbox);
    }

    /// The connection's task is to write what waits for the peer.
    pub(super) fn write_soon(&self) {
        wake_to_write(self.outbox());
    }

    /// An answer cannot be refused as a push is, so a peer that does not take its answers is closed.
    fn is_slow_peer(&self, outbox: &Outbox) -> bool {
        let transport = &self.shared.transport;
        let limits = transport.limits();
        let stands_still = self.shared.signs.stands_still.load(Ordering::Relaxed);
        outbox.unpaced > limits.outbox_bytes
            || (stands_still && outbox.bytes > limits.outbox_pause_bytes && transport.outbound.is_spent())
    }

    /// Whether another answer may be read for the peer without waiting; it counts among the reads for it then.
    pub(super) fn may_read_now(&self) -> bool {
        let mut outbox = self.outbox();
        let (queued, room) = (outbox.bytes, self.room_for_answers());
        !outbox.closed && outbox.pace.begin_now(queued, room)
    }

    /// Waits until the peer has taken so much of its answers that another one may be read for it; `false` when it has gone.
    pub(super) async fn may_read(&self) -> bool {
        let turn = {
            let mut outbox = self.outbox();
            if outbox.closed {
                return false;
            }
            let (queued, room) = (outbox.bytes, self.room_for_answers());
            let Some(turn) = outbox.pace.begin(queued, room) else { return true };
            // Its task looks after those who wait.
            let waker = outbox.wake_if(|_| true);
            drop(outbox);
            wake(waker);
            turn
        };
        turn.await.is_ok()
    }

    fn room_for_answers(&self) -> Room<'_> {
        let transport = &self.shared.transport;
        Room { own: transport.limits().outbox_pause_bytes, shared: &transport.outbound }
    }

    /// Hands an answer to the call that waits for it; `false` when none does (it came too late).
    pub(super) fn answer_call(&self, answer: Command) -> bool {
        let waiting = self.outbox().calls.remove(&answer.opaque);
        waiting.is_some_and(|sender| sender.send(Ok(answer)).is_ok())
    }

    pub(super) fn close_for(&self, reason: CloseReason) {
        let mut outbox = self.outbox();
        outbox.closing.get_or_insert(reason);
        let waker = outbox.wake_if(|_| true);
        drop(outbox);
        wake(waker);
    }

    pub(super) fn drain(&self) {
        let mut outbox = self.outbox();
        outbox.draining = true;
        let waker = outbox.wake_if(|_| true);
        drop(outbox);
        wake(waker);
    }

    /// The task takes the socket if it had left it here, and, when it has written all it had, what there is to write; and it gives back the bytes it has
    /// written since the last turn.
    pub(super) fn turn(&self, written: usize, wire: &mut Option<Box<Wire>>) -> Turn {
        let mut outbox = self.outbox();
        self.give_back_written(&mut outbox, written);
        outbox.asleep = None;
        *wire = outbox.wire.take().or(wire.take());
        let take = wire.as_ref().is_some_and(|wire| wire.outbound.is_empty());
        self.found(&mut outbox, take)
    }

    fn found(&self, outbox: &mut Outbox, take: bool) -> Turn {
        let queued = outbox.bytes;
        Turn {
            reads: outbox.pace.next(queued, self.room_for_answers()),
            commands: if take { std::mem::take(&mut outbox.commands) } else { VecDeque::new() },
            queued_bytes: outbox.bytes,
            closing: outbox.closing,
            draining: outbox.draining,
            drained: self.is_drained(outbox),
        }
    }

    /// The task goes to sleep and leaves the socket here, unless something it would be woken for has happened since its turn.
    pub(super) fn park(&self, waker: &Waker, park: Park, wire: &mut Option<Box<Wire>>) -> bool {
        let mut outbox = self.outbox();
        self.give_back_written(&mut outbox, park.written);
        let ready = outbox.closing.is_some()
            || outbox.draining != park.draining
            || (park.for_commands && !outbox.commands.is_empty())
            || (park.for_room && !park.draining && self.has_room())
            || self.is_drained(&outbox)
            || self.reads_may_begin(&outbox, waker);
        if ready {
            return false;
        }
        outbox.wire = wire.take();
        outbox.asleep = Some(Asleep {
            waker: waker.clone(),
            for_commands: park.for_commands,
            for_room: park.for_room || park.draining,
        });
        true
    }

    /// Whether it is the turn of a read that waits. If others hold what it needs, the task is woken when they give it back.
    fn reads_may_begin(&self, outbox: &Outbox, waker: &Waker) -> bool {
        let may_read = || outbox.pace.may_read(outbox.bytes, self.room_for_answers());
        outbox.pace.somebody_waits()
            && match may_read() {
                May::Begin => true,
                May::WaitForPeer => false,
                May::WaitForOthers => {
                    self.shared.transport.outbound.wait(self.id(), waker);
                    // Bytes may have come back just before the waker was left.
                    may_read() == May::Begin
                }
            }
    }

    /// What the task of a local connection does in place of a turn and of going to sleep: it leaves its waker before it looks, so it misses nothing.
    pub(super) fn look(&self, taken: usize, take: bool, waker: &Waker) -> Turn {
        let mut outbox = self.outbox();
        self.give_back_written(&mut outbox, taken);
        outbox.asleep = Some(Asleep { waker: waker.clone(), for_commands: true, for_room: true });
        if outbox.pace.somebody_waits() {
            self.shared.transport.outbound.wait(self.id(), waker);
        }
        self.found(&mut outbox, take)
    }

    fn is_drained(&self, outbox: &Outbox) -> bool {
        outbox.draining && self.in_flight() == 0 && outbox.bytes == 0
    }

    fn give_back_written(&self, outbox: &mut Outbox, written: usize) {
        if written > 0 {
            outbox.bytes -= written;
            outbox.unpaced = outbox.unpaced.min(outbox.bytes);
            self.shared.transport.outbound.give_back(written);
        }
    }

    /// The task has ended: everything that waits is told so. Returns the reason that counts.
    pub(super) fn finish(&self, reason: CloseReason) -> CloseReason {
        let (reason, calls, commands, bytes, wire) = {
            let mut outbox = self.outbox();
            outbox.closed = true;
            outbox.asleep = None;
            outbox.pace.close();
            let reason = *outbox.closing.get_or_insert(reason);
            let calls = std::mem::take(&mut outbox.calls);
            let commands = std::mem::take(&mut outbox.commands);
            (reason, calls, commands, std::mem::take(&mut outbox.bytes), outbox.wire.take())
        };
        self.shared.transport.outbound.give_back(bytes);
        drop((commands, wire));
        for sender in calls.into_values() {
            // A caller that has gone away in this moment needs no answer.
            let _ = sender.send(Err(CallError::Closed(reason)));
        }
        reason
    }
}

impl Outbox {
    /// Own requests only; responses carry the peer's number. Wraps as Java's `AtomicInteger`.
    fn next_opaque(&mut self) -> i32 {
        self.next_opaque = self.next_opaque.wrapping_add(1);
        self.next_opaque
    }

    fn wake_if(&mut self, wanted: impl FnOnce(&Asleep) -> bool) -> Option<Waker> {
        if self.asleep.as_ref().is_some_and(wanted) || (self.closing.is_some() && self.asleep.is_some()) {
            self.asleep.take().map(|asleep| asleep.waker)
        } else {
            None
        }
    }
}

/// Wakes after unlocking: the woken task needs the lock at once.
fn wake_to_write(mut outbox: MutexGuard<'_, Outbox>) {
    let waker = outbox.wake_if(|asleep| asleep.for_commands);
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
