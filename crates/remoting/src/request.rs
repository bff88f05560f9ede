//! Incoming requests, and the reply slots that guarantee a response to each.
//!
//! - A *reply slot* is the handle through which a request's response is sent.
//! - A *gate* is an admission controller that counts the requests in flight.
//! - A *read permit* allows a handler to read messages from the store for a response. It is granted only once the peer
//!   has received most of its earlier responses.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use mqcontainer_auth::Credentials;
use mqcontainer_env::mailbox::oneshot;
use mqcontainer_protocol::codes::{language, response};
use mqcontainer_protocol::command::{Command, ExtFields};

use super::Connection;
use super::connection::Writer;
use super::outgoing::{EchoedFields, LazyResponse, Outgoing};
use super::reservation::PendingReservation;

/// The memory that a server needs to hold a long poll, in addition to the request's frame.
pub const POLL_OVERHEAD_BYTES: usize = 1024;

/// The handler of a port's requests.
pub trait Service: Send + Sync + 'static {
    /// Handles one request. It is called on the connection's task in order of arrival and must not block. It may
    /// respond immediately or later from any task. A panic closes only this connection.
    fn request(&self, request: Request);

    /// Handles the end of a connection. It is called once, after the connection's last request.
    fn closed(&self, connection: &Connection);

    /// Called before a frame of 64 KiB or more is received. If it returns a future, the connection reads nothing until
    /// that future has completed. By default, frames do not wait.
    fn reserve(&self, _connection: &Connection, _frame_bytes: usize) -> Option<PendingReservation> {
        None
    }
}

/// A request as it came from a peer.
#[derive(Debug)]
pub struct Request {
    /// The frame.
    pub command: Command,
    /// The slot for its response.
    pub reply: ReplySlot,
    /// The connection on which it arrived.
    pub connection: Connection,
}

/// Admission control: counts each request from its admission until it gets a response. `ports::Admission` implements
/// it.
pub trait Gate: Send + Sync {
    /// Called when an admitted request gets its response, so that the gate stops counting it.
    fn leave(&self, ticket: &Ticket, outcome: RequestOutcome);
}

/// A gate's record of an admitted request. The reply slot stores it and returns it to the gate with the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket {
    /// The index of the lane, which is a class of requests that share an admission limit.
    pub lane: usize,
    /// The length of the request's frame in bytes.
    pub bytes: usize,
    /// The request's code.
    pub code: i32,
    /// Monotonic time of admission.
    pub entered: Duration,
}

/// The way in which an admitted request ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestOutcome {
    /// The response code.
    pub response: i32,
    /// Whether the request was oneway.
    pub oneway: bool,
    /// Whether the slot was dropped without a response.
    pub given_up: bool,
    /// Whether the request was held, as a long poll is; see [`ReplySlot::suspend`].
    pub suspended: bool,
}

/// The handle for responding to one request. It responds exactly once: through `respond`, or with SYSTEM_ERROR if it is
/// dropped first, so that no client waits in vain.
#[must_use = "dropping the slot responds with an error"]
pub struct ReplySlot {
    /// The header fields that the response derives from the request, such as `opaque`.
    echo: EchoedFields,
    oneway: bool,
    suspended: bool,
    /// See [`ReplySlot::count_as_poll`].
    is_poll: bool,
    /// Whether the slot holds a read permit; see `acquire_read_permit`.
    holds_read_permit: bool,
    /// The length of the request's frame.
    bytes: usize,
    /// `None` once the response has been delivered.
    target: Option<Target>,
    gate: Option<(Arc<dyn Gate>, Ticket)>,
    filter: Option<ResponseFilter>,
    /// The request's header as it arrived, if access control has changed it.
    original_header: Option<Box<ExtFields>>,
    is_from_local_proxy: bool,
    proxy_remote_credentials: Option<Arc<Credentials>>,
    users_generation: Option<u64>,
}

/// How the request that a service has received relates to the one that its client has signed.
pub enum Provenance<'a> {
    /// Access control has left the header unchanged.
    AsReceived,
    /// Access control has changed the header.
    Edited {
        /// The header fields as the client sent them.
        original: &'a ExtFields,
    },
    /// The Proxy of this process has checked the client, and has signed with a key that no other broker knows.
    LocalProxy {
        /// The credentials with which it signs for brokers in other processes.
        remote_credentials: Option<&'a Credentials>,
    },
}

/// A callback that receives a response before it is queued, and returns the response to send.
type ResponseFilter = Box<dyn FnOnce(Command) -> Command + Send + Sync>;

enum Target {
    Connection(Connection),
    /// A caller in this process.
    Local(oneshot::Sender<Command>),
}

impl ReplySlot {
    /// Creates a slot and charges `bytes`, the length of the request's frame, to the process-wide memory budget for
    /// requests until the response is sent.
    pub(super) fn new(connection: Connection, request: &Command, bytes: usize) -> ReplySlot {
        connection.begin_request(bytes);
        ReplySlot::with_target(Target::Connection(connection), request, bytes)
    }

    /// Creates a slot for an in-process request; the response arrives at the returned receiver.
    pub fn local(request: &Command) -> (ReplySlot, oneshot::Receiver<Command>) {
        let (sender, receiver) = oneshot::channel();
        (ReplySlot::with_target(Target::Local(sender), request, 0), receiver)
    }

    fn with_target(target: Target, request: &Command, bytes: usize) -> ReplySlot {
        ReplySlot {
            echo: EchoedFields {
                opaque: request.opaque,
                serialization: request.serialization,
                language: language::reported_to(request.version),
            },
            oneway: request.is_oneway(),
            suspended: false,
            is_poll: false,
            holds_read_permit: false,
            bytes,
            target: Some(target),
            gate: None,
            filter: None,
            original_header: None,
            is_from_local_proxy: false,
            proxy_remote_credentials: None,
            users_generation: None,
        }
    }

    /// Sends the response, after setting its `opaque`, response flag, header serialization, version and language. The
    /// response to a oneway request is dropped.
    pub fn respond(mut self, response: Command) {
        let was_dropped = false;
        self.finish(response, was_dropped, Writer::ConnectionTask);
    }

    /// Like `respond`, but the connection's task builds the response.
    pub fn respond_lazily(mut self, response: Box<dyn LazyResponse>) {
        let was_dropped = false;
        self.deliver(Outgoing::Lazy(self.echo, response), was_dropped, Writer::ConnectionTask);
    }

    /// Like `respond`, but wakes no task: the response stays queued until the caller calls `send` on the returned value
    /// or drops it. Returns `None` if there is nothing to write, because the request is oneway or has no connection.
    pub fn respond_deferred(mut self, response: Command) -> Option<UnsentResponse> {
        let expects_response = !self.oneway;
        let connection = match &self.target {
            Some(Target::Connection(connection)) if expects_response => Some(connection.clone()),
            _ => None,
        };
        let was_dropped = false;
        self.finish(response, was_dropped, Writer::Responder);
        connection.map(|connection| UnsentResponse(Some(connection)))
    }

    /// Marks the request as held (a long poll), so that its latency is recorded separately (Java:
    /// `RemotingCommand.setSuspended`). Also releases the read permit, if the slot holds it.
    pub fn suspend(&mut self) {
        self.suspended = true;
        self.release_read_permit();
    }

    /// Declares that the request may be held as a long poll. It then does not count against its connection's limit of
    /// requests in flight, so that held polls cannot stop the connection from reading later requests. The caller must
    /// bound the number of such polls.
    pub fn count_as_poll(&mut self) {
        if let Some(Target::Connection(connection)) = &self.target
            && !std::mem::replace(&mut self.is_poll, true)
        {
            connection.begin_long_poll(POLL_OVERHEAD_BYTES);
        }
    }

    /// Releases the read permit, if the slot holds it.
    pub fn release_read_permit(&mut self) {
        if std::mem::take(&mut self.holds_read_permit)
            && let Some(Target::Connection(connection)) = &self.target
        {
            connection.end_store_read(None);
        }
    }

    /// Acquires a read permit, which allows the caller to read a large response from the store. Waits until the peer
    /// has received most of its earlier responses. The slot keeps the permit until it responds, is suspended or
    /// releases the permit. Waiters proceed in order of arrival. Returns `false` if the peer has disconnected.
    pub async fn acquire_read_permit(&mut self) -> bool {
        if self.holds_read_permit {
            return true;
        }
        if let Some(Target::Connection(connection)) = &self.target {
            self.holds_read_permit = connection.begin_store_read().await;
            return self.holds_read_permit;
        }
        true
    }

    /// Like [`Self::acquire_read_permit`], but returns `false` instead of waiting.
    pub fn try_acquire_read_permit(&mut self) -> bool {
        if let Some(Target::Connection(connection)) = &self.target {
            self.holds_read_permit = self.holds_read_permit || connection.try_begin_store_read();
            return self.holds_read_permit;
        }
        true
    }

    /// Returns whether there is memory for a response of `bytes` that was read with the slot's read permit. If not, the
    /// permit is released, and the caller must discard the response and acquire another permit.
    pub fn admit_response(&mut self, bytes: usize) -> bool {
        let is_admitted = self.connection().is_none_or(|connection| connection.admit_response(bytes));
        if !is_admitted {
            self.release_read_permit();
        }
        is_admitted
    }

    /// Returns the connection that receives the response, if there is one.
    pub fn connection(&self) -> Option<&Connection> {
        if let Some(Target::Connection(connection)) = &self.target { Some(connection) } else { None }
    }

    /// Whether the request is oneway, so that no response needs to be built.
    #[must_use]
    pub fn is_oneway(&self) -> bool {
        self.oneway
    }

    /// Length of the request's frame in bytes.
    #[must_use]
    pub fn request_bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the time at which a gate admitted the request, or `None` if it passed no gate.
    #[must_use]
    pub fn admitted_at(&self) -> Option<Duration> {
        self.gate.as_ref().map(|(_, ticket)| ticket.entered)
    }

    /// Records that `gate` admitted the request, so that the gate is notified of the response. At most one gate may
    /// admit a request.
    pub fn attach_ticket(&mut self, gate: Arc<dyn Gate>, ticket: Ticket) {
        assert!(self.gate.is_none(), "a request passes one gate");
        self.gate = Some((gate, ticket));
    }

    /// Sets a callback that may replace the response before it is sent. The callback runs on the task that responds,
    /// even if the request is oneway. A later filter runs before an earlier one, so access control sees the result.
    pub fn filter_response(&mut self, filter: impl FnOnce(Command) -> Command + Send + Sync + 'static) {
        let combined: ResponseFilter = match self.filter.take() {
            Some(earlier) => Box::new(move |response: Command| earlier(filter(response))),
            None => Box::new(filter),
        };
        self.filter = Some(combined);
    }

    /// Keeps the request's header before it is changed. Only the first call has an effect.
    pub fn keep_original_header(&mut self, request: &Command) {
        self.original_header.get_or_insert_with(|| Box::new(request.ext.clone()));
    }

    /// Records that access control uses the broker's users of this generation, or newer ones.
    pub fn set_users_generation(&mut self, generation: u64) {
        self.users_generation = Some(generation);
    }

    /// Returns `None` if the request was not checked against a broker's users.
    #[must_use]
    pub fn users_generation(&self) -> Option<u64> {
        self.users_generation
    }

    /// Records that the request has the verified signature of this process's Proxy.
    pub fn attribute_to_local_proxy(&mut self, remote_credentials: Option<Arc<Credentials>>) {
        self.proxy_remote_credentials = remote_credentials;
        self.is_from_local_proxy = true;
    }

    /// Returns how the request relates to the one that its client signed. The local Proxy takes precedence over edits.
    pub fn provenance(&self) -> Provenance<'_> {
        match &self.original_header {
            _ if self.is_from_local_proxy => {
                Provenance::LocalProxy { remote_credentials: self.proxy_remote_credentials.as_deref() }
            }
            Some(original) => Provenance::Edited { original },
            None => Provenance::AsReceived,
        }
    }

    fn finish(&mut self, response: Command, was_dropped: bool, writer: Writer) {
        self.deliver(Outgoing::Built(self.echo.apply_to(response)), was_dropped, writer);
    }

    /// Sends the response unless one was already sent. `was_dropped` is true if the slot was dropped without a
    /// response, and `writer` says whether the connection's task or the responder writes it to the socket.
    fn deliver(&mut self, mut response: Outgoing, was_dropped: bool, writer: Writer) {
        let Some(target) = self.target.take() else {
            return;
        };
        if let Some(filter) = self.filter.take() {
            response = Outgoing::Built(self.echo.apply_to(filter(response.build())));
        }
        if let Some((gate, ticket)) = self.gate.take() {
            let (oneway, suspended) = (self.oneway, self.suspended);
            gate.leave(&ticket, RequestOutcome { response: response.code(), oneway, given_up: was_dropped, suspended });
        }
        match target {
            Target::Connection(connection) => {
                connection.end_request(self.bytes, (!self.oneway).then_some(response), self.holds_read_permit, writer);
                if self.is_poll {
                    connection.end_long_poll(POLL_OVERHEAD_BYTES);
                }
            }
            Target::Local(sender) => {
                // The caller may have stopped waiting.
                let _ = sender.send(response.build());
            }
        }
    }
}

impl Drop for ReplySlot {
    fn drop(&mut self) {
        if self.target.is_some() {
            let remark = "the request was given up before a response was sent, because its handler is stopping or has \
                 failed; try again";
            let code = response::SYSTEM_ERROR;
            let was_dropped = true;
            self.finish(
                Command { code, remark: Some(remark.to_owned()), ..Command::default() },
                was_dropped,
                Writer::ConnectionTask,
            );
        }
    }
}

/// A queued response that has not been written yet. Dropping it wakes the connection's task to write it.
///
/// Waking a task may wake a second thread, which costs more than writing one or two responses. A responder with few
/// responses therefore writes them itself.
#[must_use = "dropping it wakes the connection's task to write the response"]
#[derive(Debug)]
pub struct UnsentResponse(Option<Connection>);

impl UnsentResponse {
    /// Writes the response on this thread if the socket accepts it immediately.
    pub fn send(mut self) {
        if let Some(connection) = self.0.take() {
            connection.write_inline();
        }
    }
}

impl Drop for UnsentResponse {
    fn drop(&mut self) {
        if let Some(connection) = self.0.take() {
            connection.wake_writer();
        }
    }
}

/// Consecutive responses to one connection. Its task is woken only when the batch is dropped, so that they share a write.
#[derive(Default)]
pub(super) struct ResponseBatch(Option<UnsentResponse>);

impl ResponseBatch {
    /// Adds a response. One for another connection ends the batch and begins the next.
    pub(super) fn add(&mut self, mut response: UnsentResponse) {
        let connection_id = |response: &UnsentResponse| response.0.as_ref().map(Connection::id);
        if self.0.as_ref().and_then(connection_id) == connection_id(&response) {
            // The wake-up for the first response covers this one.
            response.0 = None;
        } else {
            self.0 = Some(response);
        }
    }

    /// Writes the responses on this thread if the socket accepts them immediately.
    pub(super) fn send(self) {
        if let Some(first) = self.0 {
            first.send();
        }
    }
}

impl fmt::Debug for ReplySlot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReplySlot")
            .field("opaque", &self.echo.opaque)
            .field("oneway", &self.oneway)
            .finish_non_exhaustive()
    }
}
