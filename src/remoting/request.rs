//! One request and the duty to answer it.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::Connection;
use super::connection::Writer;
use super::outgoing::{EchoedFields, LazyResponse, Outgoing};
use crate::env::mailbox::oneshot;
use crate::protocol::codes::response;
use crate::protocol::command::Command;

/// Who answers the requests of a port.
pub trait Service: Send + Sync + 'static {
    /// Takes one request. Called on the connection's task, in the order of arrival: it must not block, and it may answer at
    /// once or later from anywhere. A panic closes this connection only.
    fn request(&self, request: Request);

    /// The connection has ended; called once, after its last request.
    fn closed(&self, connection: &Connection);
}

/// A request as it came from a peer.
#[derive(Debug)]
pub struct Request {
    /// The frame.
    pub command: Command,
    /// Where its answer goes.
    pub reply: ReplySlot,
    /// Where it came from.
    pub connection: Connection,
}

/// Something that counts requests until they are answered (`dispatch::Admission`).
pub trait Gate: Send + Sync {
    /// A request that was let in has been answered.
    fn leave(&self, ticket: &Ticket, outcome: RequestOutcome);
}

/// What a gate remembers of a request it let in; the slot carries it and looks at none of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket {
    /// The gate's own number of what the request competes with.
    pub lane: usize,
    /// The length of the request's frame in bytes.
    pub bytes: usize,
    /// The request's code.
    pub code: i32,
    /// Monotonic time when it was let in.
    pub entered: Duration,
}

/// How a request left its gate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestOutcome {
    /// The answer's code.
    pub response: i32,
    /// Nobody wanted the answer.
    pub oneway: bool,
    /// The slot was dropped, nobody answered.
    pub given_up: bool,
    /// The answer waited for something to happen, see [`ReplySlot::suspend`].
    pub suspended: bool,
}

/// Answers its request exactly once: by [`respond`](ReplySlot::answer), or, if it is dropped before, with code 1, so that
/// no client waits for nothing.
#[must_use = "dropping the slot answers with an error"]
pub struct ReplySlot {
    echo: EchoedFields,
    oneway: bool,
    suspended: bool,
    /// It counts among the reads for its peer.
    holds_read_permit: bool,
    bytes: usize,
    /// Taken when answered.
    target: Option<Target>,
    gate: Option<(Arc<dyn Gate>, Ticket)>,
}

enum Target {
    Connection(Connection),
    /// A caller in this process.
    Local(oneshot::Sender<Command>),
}

impl ReplySlot {
    /// `bytes` is the length of the request's frame; it is given back when the slot is answered.
    pub(super) fn new(connection: Connection, request: &Command, bytes: usize) -> ReplySlot {
        connection.begin_request(bytes);
        ReplySlot::with_target(Target::Connection(connection), request, bytes)
    }

    /// A slot for a request made inside this process: the answer arrives at the receiver.
    pub fn local(request: &Command) -> (ReplySlot, oneshot::Receiver<Command>) {
        let (sender, receiver) = oneshot::channel();
        (ReplySlot::with_target(Target::Local(sender), request, 0), receiver)
    }

    fn with_target(target: Target, request: &Command, bytes: usize) -> ReplySlot {
        ReplySlot {
            echo: EchoedFields { opaque: request.opaque, serialization: request.serialization },
            oneway: request.is_oneway(),
            suspended: false,
            holds_read_permit: false,
            bytes,
            target: Some(target),
            gate: None,
        }
    }

    /// Answers. Opaque, response flag, header codec, version and language are set here; a oneway request's answer is dropped.
    pub fn respond(mut self, response: Command) {
        self.finish(response, false, Writer::Task);
    }

    /// Answers like [`respond`](ReplySlot::answer), with what the connection's task is to build.
    pub fn respond_lazily(mut self, response: Box<dyn LazyResponse>) {
        self.deliver(Outgoing::Lazy(self.echo, response), false, Writer::Task);
    }

    /// Answers like [`respond`](ReplySlot::answer), but wakes no task for it: the answer goes out with what is returned. None when that is done, as there
    /// is no connection or nobody wants an answer.
    pub fn respond_deferred(mut self, response: Command) -> Option<UnsentResponse> {
        let is_wanted = !self.oneway;
        let connection = match &self.target {
            Some(Target::Connection(connection)) if is_wanted => Some(connection.clone()),
            _ => None,
        };
        self.finish(response, false, Writer::Responder);
        connection.map(|connection| UnsentResponse(Some(connection)))
    }

    /// The answer waits for something to happen (a held long poll), so that its latency is told apart from others
    /// (Java: `RemotingCommand.setSuspended`).
    pub fn suspend(&mut self) {
        self.suspended = true;
        if std::mem::take(&mut self.holds_read_permit)
            && let Some(Target::Connection(connection)) = &self.target
        {
            connection.end_read(None);
        }
    }

    /// To be awaited before a long answer is read from somewhere: returns when the peer has taken most of what it got before, in the order of the
    /// calls. `false` when it has gone and nobody wants the answer.
    pub async fn may_read(&mut self) -> bool {
        if self.holds_read_permit {
            return true;
        }
        if let Some(Target::Connection(connection)) = &self.target {
            self.holds_read_permit = connection.begin_read().await;
            return self.holds_read_permit;
        }
        true
    }

    /// Whether [`may_read`](ReplySlot::may_read) would return at once; then it need not be awaited.
    pub fn may_read_now(&mut self) -> bool {
        if let Some(Target::Connection(connection)) = &self.target {
            self.holds_read_permit = self.holds_read_permit || connection.try_begin_read();
            return self.holds_read_permit;
        }
        true
    }

    /// Where the answer goes.
    pub(crate) fn connection(&self) -> Option<&Connection> {
        if let Some(Target::Connection(connection)) = &self.target { Some(connection) } else { None }
    }

    /// Whether the client wants no answer, so that none needs to be built.
    #[must_use]
    pub fn is_oneway(&self) -> bool {
        self.oneway
    }

    /// Length of the request's frame in bytes.
    #[must_use]
    pub fn request_bytes(&self) -> usize {
        self.bytes
    }

    /// When the request passed its gate; none when it passed none.
    #[must_use]
    pub fn entered(&self) -> Option<Duration> {
        self.gate.as_ref().map(|(_, ticket)| ticket.entered)
    }

    /// Lets `gate` know when the request is answered. A slot passes one gate.
    pub fn pass(&mut self, gate: Arc<dyn Gate>, ticket: Ticket) {
        assert!(self.gate.is_none(), "a request passes one gate");
        self.gate = Some((gate, ticket));
    }

    fn finish(&mut self, response: Command, given_up: bool, writer: Writer) {
        self.deliver(Outgoing::Built(self.echo.apply_to(response)), given_up, writer);
    }

    fn deliver(&mut self, response: Outgoing, given_up: bool, writer: Writer) {
        let Some(target) = self.target.take() else {
            return;
        };
        if let Some((gate, ticket)) = self.gate.take() {
            let (oneway, suspended) = (self.oneway, self.suspended);
            gate.leave(&ticket, RequestOutcome { response: response.code(), oneway, given_up, suspended });
        }
        match target {
            Target::Connection(connection) => {
                connection.end_request(self.bytes, (!self.oneway).then_some(response), self.holds_read_permit, writer);
            }
            Target::Local(sender) => {
                // A caller that went away needs no answer.
                let _ = sender.send(response.build());
            }
        }
    }
}

impl Drop for ReplySlot {
    fn drop(&mut self) {
        if self.target.is_some() {
            let remark = "the request was given up before it was answered, whoever worked on it is stopping or has failed; try again";
            let code = response::SYSTEM_ERROR;
            self.finish(Command { code, remark: Some(remark.to_owned()), ..Command::default() }, true, Writer::Task);
        }
    }
}

/// An answer that has not gone out yet. Dropping it leaves it to the connection's task.
///
/// To wake a task for each of two answers costs a second thread's wake-up, which is more than writing them. So who gives few answers at a time
/// writes them himself.
#[must_use = "who drops it wakes a task"]
#[derive(Debug)]
pub struct UnsentResponse(Option<Connection>);

impl UnsentResponse {
    /// Writes it on this thread if the peer takes it at once.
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

impl fmt::Debug for ReplySlot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReplySlot")
            .field("opaque", &self.echo.opaque)
            .field("oneway", &self.oneway)
            .finish_non_exhaustive()
    }
}
