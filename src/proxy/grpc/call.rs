//! One call: who makes it, its requests, its responses and its end.

use std::fmt::Write;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use h2::server::SendResponse;
use h2::{RecvStream, SendStream};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use prost::Message;
use tokio::time::timeout;

use super::frames::{FrameError, Frames, framed};
use super::head::Head;
use super::port::Peer;
use crate::protocol::codes::language;
use crate::proxy::api::Code;
use crate::proxy::budget::Charge;
use crate::proxy::error::require;
use crate::proxy::session::Session;
use crate::proxy::{Error, Shared};

/// Bytes of a request without the bodies of messages.
pub(super) const REQUEST_MAX: usize = 1 << 20;

/// Requests and responses of this size are on no account: the number of calls bounds them, and an ack is never refused for lack of room.
pub(super) const SMALL: usize = 2 * 1024;

/// How long a request may take to arrive, and a client to take the next bytes of a response.
const STALL_PATIENCE: Duration = Duration::from_secs(30);

/// Bytes of a client's id.
const CLIENT_ID_MAX: usize = 512;

/// One call.
pub(in crate::proxy) struct Call {
    pub caller: Caller,
    pub requests: Requests,
    pub responses: Responses,
}

/// What the head of a call says.
pub(in crate::proxy) struct Caller {
    pub peer: Arc<Peer>,
    pub(super) began: Duration,
    timeout: Option<Duration>,
    id: Box<str>,
    pub language: u8,
}

/// The messages from the client.
pub(in crate::proxy) struct Requests {
    stream: RecvStream,
    frames: Frames,
    /// Bytes that have come since the last message.
    received: usize,
    charge: Charge,
}

/// The messages to the client.
pub(in crate::proxy) struct Responses {
    respond: SendResponse<Bytes>,
    /// Once the head is sent.
    stream: Option<SendStream<Bytes>>,
    peer: Arc<Peer>,
    has_ended: bool,
}

/// An end of a call with a status of gRPC other than OK. What RocketMQ has a code for travels in a response instead.
#[derive(Debug)]
pub(in crate::proxy) enum Failure {
    Cancelled,
    InvalidArgument(String),
    NotFound(String),
    ResourceExhausted(String),
    Unimplemented(String),
    Unavailable(String),
}

impl Call {
    pub(super) fn new(
        peer: &Arc<Peer>,
        mut head: Head,
        request: Request<RecvStream>,
        respond: SendResponse<Bytes>,
    ) -> Box<Call> {
        for (name, value) in request.headers() {
            head.see(name.as_ref(), value.as_bytes());
        }
        let stream = request.into_body();
        Box::new(Call {
            caller: Caller {
                peer: Arc::clone(peer),
                began: peer.begin_call(),
                timeout: head.timeout,
                id: head.id.unwrap_or_default(),
                language: head.language.unwrap_or(language::OTHER),
            },
            requests: Requests { stream, frames: Frames::default(), received: 0, charge: peer.requests.charge() },
            responses: Responses { respond, stream: None, peer: Arc::clone(peer), has_ended: false },
        })
    }
}

impl Caller {
    pub fn shared(&self) -> &Arc<Shared> {
        &self.peer.shared
    }

    pub fn id(&self) -> Result<&str, Error> {
        let id = &*self.id;
        require!(!id.is_empty(), ClientIdRequired, "client id cannot be empty; set the header x-mq-client-id");
        require!(id.len() <= CLIENT_ID_MAX, ClientIdRequired, "x-mq-client-id has more than {CLIENT_ID_MAX} bytes");
        Ok(id)
    }

    pub fn session(&self) -> Result<Arc<Session>, Error> {
        self.shared().sessions.enter(self.id()?, self.peer.remote, self.language, self.shared().steady())
    }

    /// The time until the client gives up, if it has said so.
    pub fn time_left(&self) -> Option<Duration> {
        self.timeout.map(|timeout| (self.began + timeout).saturating_sub(self.shared().steady()))
    }
}

impl Requests {
    /// The next request of a stream, none at its end. Nothing is lost when the future is dropped.
    pub async fn next<M: Message + Default>(&mut self) -> Result<Option<M>, Failure> {
        // The last one is dealt with.
        if self.received == 0 {
            self.charge.clear();
        }
        self.frame(REQUEST_MAX).await?.map(decode).transpose()
    }

    /// The only request of a call.
    pub async fn one<M: Message + Default>(&mut self) -> Result<M, Failure> {
        decode(self.only_frame(REQUEST_MAX).await?)
    }

    /// The same, not decoded. It stays on the account until the call ends.
    pub(super) async fn only_frame(&mut self, limit: usize) -> Result<Bytes, Failure> {
        let mut read = pin!(async {
            match (self.frame(limit).await?, self.frame(limit).await?) {
                (Some(message), None) => Ok(message),
                _ => Err(Failure::InvalidArgument("this method takes exactly one request".to_owned())),
            }
        });
        // Most have come with their heads, and need no timer.
        match read.as_mut().now_or_never() {
            Some(outcome) => outcome,
            None => Box::pin(timeout(STALL_PATIENCE, read)).await.unwrap_or(Err(Failure::Cancelled)),
        }
    }

    async fn frame(&mut self, limit: usize) -> Result<Option<Bytes>, Failure> {
        loop {
            if let Some(message) = self.frames.pop(limit)? {
                self.received = 0;
                return Ok(Some(message));
            }
            let Some(piece) = self.stream.data().await.transpose()? else {
                return match self.frames.is_empty() {
                    true => Ok(None),
                    false => Err(Failure::InvalidArgument("the stream ends within a request".to_owned())),
                };
            };
            self.stream.flow_control().release_capacity(piece.len())?;
            self.received += piece.len();
            if self.received > SMALL {
                self.charge.grow(piece.len())?;
            }
            self.frames.push(piece);
        }
    }
}

fn decode<M: Message + Default>(message: Bytes) -> Result<M, Failure> {
    M::decode(message).map_err(|error| Failure::InvalidArgument(error.to_string()))
}

impl Responses {
    /// Sends the head, unless that is done.
    pub fn open(&mut self) -> Result<&mut SendStream<Bytes>, Failure> {
        match &mut self.stream {
            Some(stream) => Ok(stream),
            none => Ok(none.insert(self.respond.send_response(head(HeaderMap::with_capacity(1)), false)?)),
        }
    }

    /// Sends a response when the client has room for it.
    pub fn send<M: Message>(&mut self, message: &M) -> impl Future<Output = Result<(), Failure>> + use<'_, M> {
        self.hold_and_write(framed(message))
    }

    pub(super) async fn hold_and_write(&mut self, frame: Vec<u8>) -> Result<(), Failure> {
        let frame = match (frame.len() <= SMALL, &self.stream) {
            (true, None) => frame.into(),
            // The number of calls does not bound what waits in streams.
            (true, Some(_)) => self.peer.responses.hold_small(frame)?,
            (false, _) => self.peer.responses.hold(frame)?,
        };
        self.write(frame).await
    }

    /// The same for responses that are framed and on the account.
    pub async fn write(&mut self, mut frames: Bytes) -> Result<(), Failure> {
        let stream = self.open()?;
        while !frames.is_empty() {
            stream.reserve_capacity(frames.len());
            while stream.capacity() == 0 {
                let room = Box::pin(timeout(STALL_PATIENCE, poll_fn(|context| stream.poll_capacity(context)))).await;
                room.ok().flatten().ok_or(Failure::Cancelled)??;
            }
            stream.send_data(frames.split_to(stream.capacity().min(frames.len())), false)?;
        }
        Ok(())
    }

    /// Ends when the client has cancelled the call, or its connection is lost.
    pub async fn cancelled(&mut self) {
        if let Ok(stream) = self.open() {
            drop(poll_fn(|context| stream.poll_reset(context)).await);
        }
    }

    /// Sends the status, unless that is done.
    pub fn end(&mut self, failure: Option<&Failure>) {
        if std::mem::replace(&mut self.has_ended, true) {
            return;
        }
        let (number, _, reason) = failure.map_or(("0", "", ""), Failure::status);
        let mut trailers = HeaderMap::with_capacity(1);
        trailers.insert(const { HeaderName::from_static("grpc-status") }, HeaderValue::from_static(number));
        if !reason.is_empty()
            && let Ok(reason) = HeaderValue::try_from(percent_encoded(reason))
        {
            trailers.insert("grpc-message", reason);
        }
        // Either fails only when there is nobody to tell.
        match (&mut self.stream, failure) {
            (_, Some(Failure::Cancelled)) => self.respond.send_reset(h2::Reason::CANCEL),
            (Some(stream), _) => drop(stream.send_trailers(trailers)),
            (None, _) => drop(self.respond.send_response(head(trailers), true)),
        }
    }
}

fn head(mut headers: HeaderMap) -> Response<()> {
    headers.insert(CONTENT_TYPE, const { HeaderValue::from_static("application/grpc") });
    let mut head = Response::new(());
    *head.headers_mut() = headers;
    head
}

fn percent_encoded(text: &str) -> String {
    text.bytes().take(SMALL / 3).fold(String::new(), |mut out, byte| {
        match byte {
            b' '..=b'~' if byte != b'%' => out.push(byte.into()),
            _ => _ = write!(out, "%{byte:02X}"),
        }
        out
    })
}

impl Failure {
    pub fn stopping() -> Failure {
        Failure::Unavailable("the Proxy stops".to_owned())
    }

    /// Number, name and reason.
    pub(super) fn status(&self) -> (&'static str, &'static str, &str) {
        match self {
            Failure::Cancelled => ("1", "CANCELLED", ""),
            Failure::InvalidArgument(reason) => ("3", "INVALID_ARGUMENT", reason),
            Failure::NotFound(reason) => ("5", "NOT_FOUND", reason),
            Failure::ResourceExhausted(reason) => ("8", "RESOURCE_EXHAUSTED", reason),
            Failure::Unimplemented(reason) => ("12", "UNIMPLEMENTED", reason),
            Failure::Unavailable(reason) => ("14", "UNAVAILABLE", reason),
        }
    }
}

impl From<h2::Error> for Failure {
    fn from(_: h2::Error) -> Failure {
        Failure::Cancelled
    }
}

impl From<FrameError> for Failure {
    fn from(error: FrameError) -> Failure {
        match error {
            FrameError::Compressed => Failure::Unimplemented(error.to_string()),
            FrameError::TooLong(..) => Failure::ResourceExhausted(error.to_string()),
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        let reason = format!("{} ({})", error.message(), error.code().as_str_name());
        match error.code() {
            Code::TooManyRequests => Failure::ResourceExhausted(reason),
            code if code < Code::InternalError => Failure::InvalidArgument(reason),
            _ => Failure::Unavailable(reason),
        }
    }
}
