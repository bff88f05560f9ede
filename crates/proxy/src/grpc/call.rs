//! A single gRPC call: its caller, request stream, response stream and final status.
//!
//! A `Charge` counts buffered bytes against the connection's account, which is its part of the Proxy's memory budget.

use std::future::poll_fn;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use h2::server::SendResponse;
use h2::{RecvStream, SendStream};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use mqcontainer_auth::Signature;
use mqcontainer_env::let_others_run;
use mqcontainer_protocol::codes::language;
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};
use prost::Message;
use tokio::time::timeout;

use super::frames::{FrameDecoder, FrameError, encode_frame};
use super::gzip::Inflater;
use super::listener::Peer;
use super::metadata::{AccessHeaders, CallMetadata};
use crate::access::{RequestName, Requester};
use crate::api::Code;
use crate::budget::Charge;
use crate::error::require;
use crate::service::rights::RequiredRights;
use crate::session::Session;
use crate::{Error, Shared};

/// The maximum size of a request in bytes, not counting message bodies.
pub(super) const REQUEST_BYTES_MAX: usize = 1 << 20;

/// Requests and responses up to this size are not charged to the memory budget, so an ack is never rejected for lack of
/// memory. The limit on concurrent calls already bounds their total size. That limit does not bound the responses of a
/// streaming call, so those may still be charged (see `Responses::charge_and_write`).
pub(super) const SMALL_MESSAGE_BYTES: usize = 2 * 1024;

/// How long a request may take to arrive, and how long a client may take to accept the next bytes of a response.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The maximum length of a client id in bytes.
const CLIENT_ID_BYTES_MAX: usize = 512;

pub(crate) struct Call {
    pub caller: Caller,
    pub requests: Requests,
    pub responses: Responses,
}

/// The calling client's connection (`peer`), and the information in the call's headers: its timeout, the client id and
/// the client's language.
pub(crate) struct Caller {
    pub peer: Arc<Peer>,
    /// The monotonic time at which the call began.
    pub(super) started_at: Duration,
    timeout: Option<Duration>,
    client_id: Box<str>,
    pub language: u8,
    /// The caller's user and the rights that the call needs, once `authenticate_and_authorize` has checked them.
    pub requester: Requester,
    /// The authentication headers, until `authenticate` takes them. Always `None` if no credentials are required.
    access_headers: Option<Box<AccessHeaders>>,
    /// The client that a gateway has named.
    forwarded_address: Option<IpAddr>,
}

/// The stream of request messages from the client.
pub(crate) struct Requests {
    stream: RecvStream,
    frames: FrameDecoder,
    /// The request that is being decompressed. It is kept here so that reading is cancel safe.
    inflater: Option<Box<Inflater>>,
    /// The number of bytes received since the last complete message.
    received_bytes: usize,
    charge: Charge,
}

/// The stream of response messages to the client.
pub(crate) struct Responses {
    responder: SendResponse<Bytes>,
    /// The response body. It is `None` until the response headers have been sent.
    stream: Option<SendStream<Bytes>>,
    peer: Arc<Peer>,
    has_ended: bool,
}

/// A gRPC status other than OK that ends a call. Errors that have a RocketMQ code are normally sent in a response
/// message instead.
#[derive(Debug)]
pub(crate) enum GrpcFailure {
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
        mut metadata: CallMetadata,
        request: Request<RecvStream>,
        responder: SendResponse<Bytes>,
    ) -> Box<Call> {
        for (name, value) in request.headers() {
            metadata.add_header(name.as_ref(), value.as_bytes());
        }
        let stream = request.into_body();
        Box::new(Call {
            caller: Caller {
                peer: Arc::clone(peer),
                started_at: peer.begin_call(),
                timeout: metadata.timeout,
                client_id: metadata.client_id.unwrap_or_default(),
                language: metadata.language.unwrap_or(language::OTHER),
                requester: Requester::Unchecked,
                forwarded_address: metadata.access.forwarded_address,
                access_headers: peer.shared.access.any_requires_credentials().then(|| Box::new(metadata.access)),
            },
            requests: Requests {
                stream,
                frames: FrameDecoder::default(),
                inflater: None,
                received_bytes: 0,
                charge: peer.request_account.new_charge(),
            },
            responses: Responses { responder, stream: None, peer: Arc::clone(peer), has_ended: false },
        })
    }
}

impl Caller {
    pub fn shared(&self) -> &Arc<Shared> {
        &self.peer.shared
    }

    /// Returns the client id, or an error if it is missing or too long.
    pub fn id(&self) -> Result<&str, Error> {
        let id = &*self.client_id;
        require!(!id.is_empty(), ClientIdRequired, "client id cannot be empty; set the header x-mq-client-id");
        require!(
            id.len() <= CLIENT_ID_BYTES_MAX,
            ClientIdRequired,
            "x-mq-client-id has more than {CLIENT_ID_BYTES_MAX} bytes"
        );
        Ok(id)
    }

    /// Returns the session (the Proxy's state for this client), creating it if necessary, and records that the client
    /// was active just now.
    pub fn session(&self) -> Result<Arc<Session>, Error> {
        let now = self.shared().monotonic_now();
        self.shared().sessions.get_or_create(self.id()?, &self.requester, self.peer.remote, self.language, now)
    }

    pub fn existing_session(&self) -> Result<Option<Arc<Session>>, Error> {
        Ok(self.shared().sessions.find(self.id()?, &self.requester))
    }

    /// Refuses a stranger. Verifies the call's signature, unless it is verified already or nothing requires credentials.
    pub async fn authenticate<R: RequiredRights>(&mut self) -> Result<(), Error> {
        self.peer.refuse_if_stranger(self.forwarded_address)?;
        let Some(headers) = self.access_headers.take() else { return Ok(()) };
        let (access, peer) = (&self.peer.shared.access, self.peer.remote.ip());
        let forwarded = headers.forwarded_address.filter(|_| access.security().trusted_proxies.contains(peer));
        let signature = Signature::from_grpc(headers.authorization.as_deref(), headers.date_time.as_deref());
        let source = forwarded.unwrap_or(peer).to_canonical();
        self.requester = Box::pin(access.authenticate(signature, source, RequestName::Grpc(R::NAME))).await?;
        Ok(())
    }

    /// Authenticates the call and authorizes its request.
    pub async fn authenticate_and_authorize<R: RequiredRights>(&mut self, request: &R) -> Result<(), Error> {
        self.authenticate::<R>().await?;
        if matches!(self.requester, Requester::Client(_)) {
            self.requester = Box::pin(self.peer.shared.access.authorize(&self.requester, request.rights())).await?;
        }
        Ok(())
    }

    /// Returns the time left until the client's deadline, if the client has set one.
    pub fn time_left(&self) -> Option<Duration> {
        self.timeout.map(|timeout| (self.started_at + timeout).saturating_sub(self.shared().monotonic_now()))
    }
}

impl Requests {
    /// Returns the next request of a streaming call, or `None` at the end of the stream. This method is cancel safe.
    pub async fn next<M: Message + Default>(&mut self) -> Result<Option<M>, GrpcFailure> {
        // The previous request has been handled, so release its charge. Keep the charge if a cancelled call of this
        // method has already begun to read the next request.
        if self.received_bytes == 0 && self.inflater.is_none() {
            self.charge.clear();
        }
        self.next_frame(REQUEST_BYTES_MAX).await?.map(decode).transpose()
    }

    /// Reads and decodes the request of a call that takes exactly one.
    pub async fn single<M: Message + Default>(&mut self) -> Result<M, GrpcFailure> {
        decode(self.single_frame(REQUEST_BYTES_MAX).await?)
    }

    /// Reads the call's only request without decoding it. Its bytes stay charged to the connection until the call ends.
    pub(super) async fn single_frame(&mut self, limit: usize) -> Result<Bytes, GrpcFailure> {
        let mut read = pin!(async {
            match (self.next_frame(limit).await?, self.next_frame(limit).await?) {
                (Some(message), None) => Ok(message),
                _ => Err(GrpcFailure::InvalidArgument("this method takes exactly one request".to_owned())),
            }
        });
        // Most requests arrive together with their headers and need no timer.
        match read.as_mut().now_or_never() {
            Some(outcome) => outcome,
            None => Box::pin(timeout(STALL_TIMEOUT, read)).await.unwrap_or(Err(GrpcFailure::Cancelled)),
        }
    }

    /// Reads the rest of the request without keeping it, so that the client can finish its write and sees the response.
    pub async fn discard(&mut self) -> Result<(), GrpcFailure> {
        let read = async {
            while let Some(chunk) = self.stream.data().await.transpose()? {
                self.stream.flow_control().release_capacity(chunk.len())?;
            }
            Ok(())
        };
        timeout(STALL_TIMEOUT, read).await.unwrap_or(Err(GrpcFailure::Cancelled))
    }

    /// Returns the next encoded request, decompressed if necessary, or `None` at the end of the stream. `limit` is the
    /// maximum size of the request in bytes.
    async fn next_frame(&mut self, limit: usize) -> Result<Option<Bytes>, GrpcFailure> {
        loop {
            while let Some(inflater) = &mut self.inflater {
                if let Some(message) = inflater.step(&mut self.charge)? {
                    self.inflater = None;
                    return Ok(Some(message));
                }
                let_others_run().await;
            }
            let is_compressed = self.frames.is_next_compressed();
            if let Some(message) = self.frames.pop(limit)? {
                self.received_bytes = 0;
                if !is_compressed {
                    return Ok(Some(message));
                }
                self.inflater = Some(Inflater::new(message, limit)?);
                continue;
            }
            let Some(chunk) = self.stream.data().await.transpose()? else {
                return match self.frames.is_empty() {
                    true => Ok(None),
                    false => Err(GrpcFailure::InvalidArgument("the stream ends within a request".to_owned())),
                };
            };
            self.stream.flow_control().release_capacity(chunk.len())?;
            self.received_bytes += chunk.len();
            if self.received_bytes > SMALL_MESSAGE_BYTES {
                self.charge.grow(chunk.len())?;
            }
            self.frames.push(chunk);
        }
    }
}

fn decode<M: Message + Default>(message: Bytes) -> Result<M, GrpcFailure> {
    M::decode(message).map_err(|error| GrpcFailure::InvalidArgument(error.to_string()))
}

impl Responses {
    /// Sends the response headers unless they were already sent, and returns the response stream.
    pub fn open(&mut self) -> Result<&mut SendStream<Bytes>, GrpcFailure> {
        match &mut self.stream {
            Some(stream) => Ok(stream),
            unopened_stream => Ok(unopened_stream
                .insert(self.responder.send_response(response_headers(HeaderMap::with_capacity(1)), false)?)),
        }
    }

    /// Sends a response, waiting until the client's flow-control window allows it.
    pub fn send<M: Message>(&mut self, message: &M) -> impl Future<Output = Result<(), GrpcFailure>> + use<'_, M> {
        self.charge_and_write(encode_frame(message))
    }

    /// Charges an encoded response to the memory budget, unless it is exempt, and writes it.
    pub(super) async fn charge_and_write(&mut self, frame: Vec<u8>) -> Result<(), GrpcFailure> {
        let frame = match (frame.len() <= SMALL_MESSAGE_BYTES, &self.stream) {
            (true, None) => frame.into(),
            // An open stream can queue many small responses, which the limit on concurrent calls does not bound.
            // Therefore only a fixed number of queued small responses are exempt from the memory budget.
            (true, Some(_)) => self.peer.response_account.admit_small_buffer(frame)?,
            (false, _) => self.peer.response_account.charge_buffer(frame)?,
        };
        self.write(frame).await
    }

    /// Writes responses that are already framed and charged, waiting for the client's flow-control window as needed.
    pub async fn write(&mut self, mut frames: Bytes) -> Result<(), GrpcFailure> {
        let stream = self.open()?;
        while !frames.is_empty() {
            stream.reserve_capacity(frames.len());
            while stream.capacity() == 0 {
                let capacity = Box::pin(timeout(STALL_TIMEOUT, poll_fn(|context| stream.poll_capacity(context)))).await;
                capacity.ok().flatten().ok_or(GrpcFailure::Cancelled)??;
            }
            stream.send_data(frames.split_to(stream.capacity().min(frames.len())), false)?;
        }
        Ok(())
    }

    /// Waits until the client cancels the call or its connection is lost.
    pub async fn cancelled(&mut self) {
        let reset = poll_fn(|context| match &mut self.stream {
            Some(stream) => stream.poll_reset(context),
            None => self.responder.poll_reset(context),
        });
        drop(reset.await);
    }

    /// Ends the call by sending its final status or, for `GrpcFailure::Cancelled`, by resetting the stream. Does
    /// nothing if the call has already ended.
    pub fn end(&mut self, failure: Option<&GrpcFailure>) {
        if std::mem::replace(&mut self.has_ended, true) {
            return;
        }
        // The status code 0 means OK.
        let (status_code, _, reason) = failure.map_or(("0", "", ""), GrpcFailure::status);
        let mut trailers = HeaderMap::with_capacity(1);
        trailers.insert(const { HeaderName::from_static("grpc-status") }, HeaderValue::from_static(status_code));
        if !reason.is_empty()
            && let Ok(reason) = HeaderValue::try_from(percent_encoded(reason))
        {
            trailers.insert("grpc-message", reason);
        }
        if matches!(failure, Some(GrpcFailure::Unimplemented(_))) {
            // The protocol requires this header when a call is rejected because it uses an unsupported compression.
            trailers.insert("grpc-accept-encoding", HeaderValue::from_static("gzip"));
        }
        // Errors are ignored: these sends fail only when the client is gone.
        match (&mut self.stream, failure) {
            (_, Some(GrpcFailure::Cancelled)) => self.responder.send_reset(h2::Reason::CANCEL),
            (Some(stream), _) => drop(stream.send_trailers(trailers)),
            // No response was sent, so the status goes into the headers, which end the stream (gRPC: Trailers-Only).
            (None, _) => drop(self.responder.send_response(response_headers(trailers), true)),
        }
    }
}

fn response_headers(mut headers: HeaderMap) -> Response<()> {
    headers.insert(CONTENT_TYPE, const { HeaderValue::from_static("application/grpc") });
    let mut response = Response::new(());
    *response.headers_mut() = headers;
    response
}

/// Encodes text for the `grpc-message` trailer. It is truncated so that it stays small even if every byte is escaped.
fn percent_encoded(text: &str) -> String {
    const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');
    let length = text.len().min(SMALL_MESSAGE_BYTES / 3);
    percent_encode(&text.as_bytes()[..length], ESCAPED).to_string()
}

impl GrpcFailure {
    pub fn shutting_down() -> GrpcFailure {
        GrpcFailure::Unavailable("the Proxy is shutting down".to_owned())
    }

    /// Returns the gRPC status code as decimal text, the code's name and the status message.
    pub(super) fn status(&self) -> (&'static str, &'static str, &str) {
        match self {
            GrpcFailure::Cancelled => ("1", "CANCELLED", ""),
            GrpcFailure::InvalidArgument(reason) => ("3", "INVALID_ARGUMENT", reason),
            GrpcFailure::NotFound(reason) => ("5", "NOT_FOUND", reason),
            GrpcFailure::ResourceExhausted(reason) => ("8", "RESOURCE_EXHAUSTED", reason),
            GrpcFailure::Unimplemented(reason) => ("12", "UNIMPLEMENTED", reason),
            GrpcFailure::Unavailable(reason) => ("14", "UNAVAILABLE", reason),
        }
    }
}

impl From<h2::Error> for GrpcFailure {
    fn from(_: h2::Error) -> GrpcFailure {
        GrpcFailure::Cancelled
    }
}

impl From<FrameError> for GrpcFailure {
    fn from(error: FrameError) -> GrpcFailure {
        match error {
            FrameError::UnsupportedCompression => GrpcFailure::Unimplemented(error.to_string()),
            FrameError::TooLong(..) => GrpcFailure::ResourceExhausted(error.to_string()),
        }
    }
}

impl From<Error> for GrpcFailure {
    fn from(error: Error) -> GrpcFailure {
        let reason = format!("{} ({})", error.message(), error.code().as_str_name());
        match error.code() {
            Code::TooManyRequests => GrpcFailure::ResourceExhausted(reason),
            // As with HTTP statuses, the codes of client errors are lower than those of server errors.
            code if code < Code::InternalError => GrpcFailure::InvalidArgument(reason),
            _ => GrpcFailure::Unavailable(reason),
        }
    }
}
