//! A connection to a broker that carries many requests at once and belongs to a single task.
//!
//! `remoting::Client` lets any task make a call, and pays for that with a channel, a timer and several wakeups per
//! request. The load generator must cost less than the server that it measures, so its tasks own their sockets: they
//! queue requests into one buffer, write it at once, and decode all responses from one socket read together.
//!
//! Every queued request that is not one-way has exactly one outcome: its response, a timeout or the loss of the
//! connection. A request's *opaque* is its ID, which the response repeats.

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use hashbrown::HashMap;
use mqcontainer_auth::Credentials;
use mqcontainer_env::{Clock, Stream, Tasks, TlsClient};
use mqcontainer_protocol::codes::{language, response, version};
use mqcontainer_protocol::command::{Command, FLAG_ONEWAY, FLAG_RESPONSE};
use mqcontainer_protocol::frame;
use mqcontainer_protocol::host_port::HostPort;
use mqcontainer_remoting::{CallError, CloseReason};
use tokio::io::AsyncWrite;
use tokio::sync::watch;
use tokio::time::Sleep;
use tokio_util::io::poll_read_buf;

/// The timeout of a connection attempt (Java: `connectTimeoutMillis`).
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// After a failed connection attempt, requests fail without a new attempt for this long.
const RECONNECT_DELAY: Duration = Duration::from_millis(100);
/// The interval between heartbeats (Java: `heartbeatBrokerInterval`).
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(30);
/// Time limit for unregistering. A broker that misses the request detects by itself that the client is gone.
const UNREGISTER_TIMEOUT: Duration = Duration::from_secs(2);
/// With this many unwritten bytes, the caller must wait before it queues more requests.
const OUTPUT_BYTES_MAX: usize = 128 * 1024;
/// The buffer space to reserve for the first socket read. The space doubles whenever a read fills it.
const READ_CAPACITY_INITIAL: usize = 4 * 1024;
const READ_CAPACITY_MAX: usize = 512 * 1024;

/// A broker, and how one client connects and identifies itself to it.
pub(super) struct Endpoint {
    /// The address of a Proxy, or that of the broker's master, which changes in a failover.
    pub(super) address: watch::Receiver<Arc<str>>,
    pub(super) credentials: Option<Credentials>,
    pub(super) tls: Option<TlsClient>,
    /// The request that registers the client, repeated at [`HEARTBEAT_INTERVAL`].
    pub(super) heartbeat: Command,
    /// The request that unregisters the client.
    pub(super) unregister: Command,
}

/// One client's connection to one broker. It reconnects when needed. `T` is the caller's data about a request, which
/// the caller gets back with the outcome. All times are monotonic.
pub(super) struct Pipeline<T> {
    endpoint: Endpoint,
    clock: Arc<dyn Clock>,
    request_timeout: Duration,
    stream: Option<Stream>,
    /// The time and error of the last failed connection attempt.
    connect_failure: Option<(Duration, CallError)>,
    output: BytesMut,
    input: BytesMut,
    read_capacity: usize,
    last_opaque: i32,
    /// The requests that wait for a response, by opaque.
    pending: HashMap<i32, Pending<T>>,
    /// Failed requests that the caller has not taken yet, each with its `Pending::data` and its error.
    failed: Vec<(Option<T>, CallError)>,
    /// Fires no later than the first deadline in `pending` and the next heartbeat, so no request needs its own timer.
    timer: Pin<Box<Sleep>>,
    next_heartbeat_at: Duration,
}

struct Pending<T> {
    /// `None` for the pipeline's own request in [`Pipeline::call`].
    data: Option<T>,
    deadline: Duration,
}

impl<T> Pipeline<T> {
    /// Creates the pipeline without connecting it.
    pub(super) fn new(endpoint: Endpoint, request_timeout: Duration, clock: &Arc<dyn Clock>) -> Pipeline<T> {
        Pipeline {
            endpoint,
            clock: Arc::clone(clock),
            request_timeout,
            stream: None,
            connect_failure: None,
            output: BytesMut::new(),
            input: BytesMut::new(),
            read_capacity: READ_CAPACITY_INITIAL,
            last_opaque: 0,
            pending: HashMap::new(),
            failed: Vec::new(),
            timer: Box::pin(tokio::time::sleep(request_timeout.min(HEARTBEAT_INTERVAL))),
            next_heartbeat_at: clock.monotonic() + HEARTBEAT_INTERVAL,
        }
    }

    /// Sends the first heartbeat and returns the broker's response.
    pub(super) async fn register(&mut self, timeout: Duration) -> Result<Command, CallError> {
        self.call(self.endpoint.heartbeat.clone(), timeout).await
    }

    /// Writes the remaining requests and keeps the connection open until `tasks` is cancelled. Then it unregisters the
    /// client. Unregistering has a timeout, so that a dead or stalled broker does not hold up the results.
    pub(super) async fn close_when_cancelled(mut self, tasks: Tasks) {
        self.pending.clear();
        let keep_open = async {
            loop {
                self.flush_and_wait(None).await;
                while self.next_outcome().is_some() {}
            }
        };
        tokio::select! {
            () = tasks.cancelled() => {}
            () = keep_open => {}
        }
        let unregister = self.call(self.endpoint.unregister.clone(), UNREGISTER_TIMEOUT);
        if !matches!(tokio::time::timeout(UNREGISTER_TIMEOUT, unregister).await, Ok(Ok(_))) {
            tracing::debug!(address = %*self.endpoint.address.borrow(), "cannot unregister the client");
        }
    }

    /// Sends a request while no other is pending, and waits for its outcome.
    async fn call(&mut self, mut command: Command, timeout: Duration) -> Result<Command, CallError> {
        let opaque = self.encode_request(&mut command, 0);
        self.pending.insert(opaque, Pending { data: None, deadline: self.clock.monotonic() + timeout });
        loop {
            self.flush_and_wait(None).await;
            if let Some((_, outcome)) = self.next_outcome_including_own() {
                return outcome;
            }
        }
    }

    /// Returns whether another request may be queued.
    pub(super) fn has_capacity(&self) -> bool {
        self.output.len() < OUTPUT_BYTES_MAX
    }

    /// Signs a request and queues it for the next [`Pipeline::flush_and_wait`]. Its timeout starts at `now`.
    pub(super) fn enqueue(&mut self, command: &mut Command, data: T, now: Duration) {
        let opaque = self.encode_request(command, 0);
        self.pending.insert(opaque, Pending { data: Some(data), deadline: now + self.request_timeout });
    }

    /// Like [`Pipeline::enqueue`] for a one-way request, which has no outcome.
    pub(super) fn enqueue_oneway(&mut self, command: &mut Command) {
        self.encode_request(command, FLAG_ONEWAY);
    }

    /// Appends a request to the output and returns its opaque.
    fn encode_request(&mut self, command: &mut Command, flag: i32) -> i32 {
        self.last_opaque = self.last_opaque.wrapping_add(1);
        (command.opaque, command.flag) = (self.last_opaque, flag);
        (command.version, command.language) = (version::CURRENT, language::RUST);
        if let Some(credentials) = &self.endpoint.credentials {
            credentials.sign(command);
        }
        frame::encode(command, &mut self.output);
        self.last_opaque
    }

    /// Returns the data of the requests that wait for a response.
    pub(super) fn pending(&self) -> impl Iterator<Item = &T> {
        self.pending.values().filter_map(|pending| pending.data.as_ref())
    }

    /// Returns the next request that has ended, with its response or error. The caller must take all outcomes after
    /// each [`Pipeline::flush_and_wait`].
    pub(super) fn next_outcome(&mut self) -> Option<(T, Result<Command, CallError>)> {
        std::iter::from_fn(|| self.next_outcome_including_own()).find_map(|(data, outcome)| Some((data?, outcome)))
    }

    /// Like `next_outcome`, but also returns the outcome of the pipeline's own request, which has no data.
    fn next_outcome_including_own(&mut self) -> Option<(Option<T>, Result<Command, CallError>)> {
        loop {
            match frame::decode(&mut self.input) {
                Ok(Some(command)) if command.is_response() => {
                    // A response has no pending request if it is late or belongs to a periodic heartbeat.
                    if let Some(pending) = self.pending.remove(&command.opaque) {
                        return Some((pending.data, Ok(command)));
                    }
                }
                Ok(Some(request)) => self.reject(&request),
                Ok(None) => return self.failed.pop().map(|(data, error)| (data, Err(error))),
                Err(error) => {
                    tracing::warn!(address = %*self.endpoint.address.borrow(), %error, "reconnecting after an invalid frame");
                    self.disconnect(&CallError::Closed(CloseReason::BadFrame));
                }
            }
        }
    }

    /// Responds to a broker's request, such as GET_CONSUMER_RUNNING_INFO, so that the broker does not wait for it.
    fn reject(&mut self, request: &Command) {
        if !request.is_oneway() && self.has_capacity() {
            let rejection = Command {
                code: response::SYSTEM_ERROR,
                opaque: request.opaque,
                flag: FLAG_RESPONSE,
                remark: Some("mqcontainer bench serves no requests".into()),
                ..Command::default()
            };
            frame::encode(&rejection, &mut self.output);
        }
    }

    /// Connects unless the pipeline is connected.
    pub(super) async fn connect(&mut self) -> Result<(), CallError> {
        if self.stream.is_some() {
            return Ok(());
        }
        if let Some((failed_at, error)) = &self.connect_failure
            && self.clock.monotonic() < *failed_at + RECONNECT_DELAY
        {
            return Err(error.clone());
        }
        let address = &Arc::clone(&self.endpoint.address.borrow_and_update());
        let tls = &self.endpoint.tls;
        let open = async {
            let stream = Stream::connect(&**address).await?;
            match tls {
                Some(tls) => tls.connect(HostPort::split(address).host(), stream).await,
                None => Ok(stream),
            }
        };
        match tokio::time::timeout(CONNECT_TIMEOUT, open).await.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(stream) => {
                self.stream = Some(stream);
                Ok(())
            }
            Err(error) => {
                let error = CallError::Connect { address: address.to_string(), reason: error.to_string() };
                self.connect_failure = Some((self.clock.monotonic(), error.clone()));
                Err(error)
            }
        }
    }

    /// Writes the queued requests and waits until there may be outcomes, a full pipeline has capacity again, or
    /// `wait_max` has passed. This method is cancellation safe.
    pub(super) async fn flush_and_wait(&mut self, wait_max: Option<Duration>) {
        if self.stream.is_some() && self.endpoint.address.has_changed().unwrap_or(false) {
            // A former master keeps its connections as a slave, and would reject every send.
            return self.disconnect(&CallError::Closed(CloseReason::Peer));
        }
        if self.stream.is_none()
            && !self.output.is_empty()
            && let Err(error) = Box::pin(self.connect()).await
        {
            return self.disconnect(&error);
        }
        let mut wait_timer = pin!(wait_max.map(tokio::time::sleep));
        std::future::poll_fn(|context| {
            if self.timer.as_mut().poll(context).is_ready() {
                self.on_timer();
                return Poll::Ready(());
            }
            match self.poll_socket(context) {
                Poll::Ready(Ok(())) => Poll::Ready(()),
                Poll::Ready(Err(error)) => {
                    let is_eof = error.kind() == io::ErrorKind::UnexpectedEof;
                    self.disconnect(&CallError::Closed(if is_eof { CloseReason::Peer } else { CloseReason::Io }));
                    Poll::Ready(())
                }
                Poll::Pending => wait_timer.as_mut().as_pin_mut().map_or(Poll::Pending, |sleep| sleep.poll(context)),
            }
        })
        .await;
    }

    /// Writes what the socket accepts, and reads once. Returns `Ready` if bytes were read, or if the output buffer was
    /// full and has capacity again.
    fn poll_socket(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let was_full = !self.has_capacity();
        let Some(stream) = &mut self.stream else { return Poll::Pending };
        // A blocked write must not stop the read, because a broker may wait for its responses to be read.
        let _write_poll = poll_write_all(stream, &mut self.output, context)?;
        self.input.reserve(self.read_capacity);
        match poll_read_buf(Pin::new(stream), context, &mut self.input)? {
            Poll::Ready(0) => Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into())),
            Poll::Ready(bytes) => {
                if bytes >= self.read_capacity {
                    self.read_capacity = (2 * self.read_capacity).min(READ_CAPACITY_MAX);
                }
                Poll::Ready(Ok(()))
            }
            Poll::Pending if was_full && self.has_capacity() => Poll::Ready(Ok(())),
            Poll::Pending => Poll::Pending,
        }
    }

    /// Fails the requests whose deadline has passed, queues a heartbeat if one is due, and restarts the timer.
    fn on_timer(&mut self) {
        let now = self.clock.monotonic();
        if let Some(remote) = self.stream.as_ref().map(Stream::remote) {
            let expired = self.pending.extract_if(|_, pending| pending.deadline <= now);
            let timeout = self.request_timeout;
            self.failed.extend(expired.map(|(_, pending)| (pending.data, CallError::Timeout { remote, timeout })));
        }
        if !self.failed.is_empty() && self.pending.is_empty() && !self.has_capacity() {
            // The broker has stopped reading, and the output buffer is full of requests that have timed out. Disconnect
            // to empty it. Otherwise no new request could be queued and time out, and the benchmark results would hide
            // the stall.
            self.disconnect(&CallError::Closed(CloseReason::SlowPeer));
        }
        if now >= self.next_heartbeat_at {
            self.next_heartbeat_at = now + HEARTBEAT_INTERVAL;
            if self.has_capacity() {
                self.encode_request(&mut self.endpoint.heartbeat.clone(), 0);
            }
        }
        // A request that is queued from now on has its deadline no earlier than `now + request_timeout`.
        let latest = self.next_heartbeat_at.min(now + self.request_timeout);
        let fires_at = self.pending.values().map(|pending| pending.deadline).fold(latest, Duration::min);
        self.timer.set(tokio::time::sleep(fires_at.saturating_sub(now)));
    }

    /// Closes the socket, discards the buffered bytes and fails all pending requests with `error`.
    fn disconnect(&mut self, error: &CallError) {
        self.stream = None;
        self.output.clear();
        self.input.clear();
        self.failed.extend(self.pending.drain().map(|(_, pending)| (pending.data, error.clone())));
    }
}

/// Writes and flushes `output`, removing the bytes that were written.
fn poll_write_all(stream: &mut Stream, output: &mut BytesMut, context: &mut Context<'_>) -> Poll<io::Result<()>> {
    while !output.is_empty() {
        match ready!(Pin::new(&mut *stream).poll_write(context, output))? {
            0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
            written => output.advance(written),
        }
    }
    Pin::new(stream).poll_flush(context)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use mqcontainer_env::SystemClock;

    const NEVER: Duration = Duration::from_secs(3_600);

    /// Returns a connected pipeline, the broker's end of its connection, and the broker's listener. The data of each
    /// request is a name.
    async fn connected_pipeline(request_timeout: Duration) -> (Pipeline<&'static str>, TcpStream, TcpListener) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (_, address) = watch::channel(listener.local_addr().unwrap().to_string().into());
        let (heartbeat, unregister) = Default::default();
        let endpoint = Endpoint { address, credentials: None, tls: None, heartbeat, unregister };
        let mut pipeline = Pipeline::new(endpoint, request_timeout, &(Arc::new(SystemClock::new()) as Arc<dyn Clock>));
        pipeline.connect().await.unwrap();
        (pipeline, listener.accept().await.unwrap().0, listener)
    }

    fn enqueue_named(pipeline: &mut Pipeline<&'static str>, name: &'static str, body_bytes: usize) {
        let mut command = Command { body: vec![0; body_bytes].into(), ..Command::default() };
        pipeline.enqueue(&mut command, name, pipeline.clock.monotonic());
    }

    /// Waits for the next outcome, and returns the request's name with the response code or the error.
    async fn await_outcome(pipeline: &mut Pipeline<&'static str>) -> (&'static str, Result<i32, CallError>) {
        loop {
            if let Some((name, outcome)) = pipeline.next_outcome() {
                return (name, outcome.map(|response| response.code));
            }
            pipeline.flush_and_wait(None).await;
        }
    }

    async fn write_frame(broker: &mut TcpStream, opaque: i32, flag: i32, code: i32) {
        let command = Command { code, opaque, flag, ..Command::default() };
        broker.write_all(&frame::encode_to_bytes(&command)).await.unwrap();
    }

    #[tokio::test]
    async fn responses_are_matched_by_opaque_and_unknown_ones_are_ignored() {
        let (mut pipeline, mut broker, _listener) = connected_pipeline(NEVER).await;
        enqueue_named(&mut pipeline, "first", 0);
        enqueue_named(&mut pipeline, "second", 0);
        for (opaque, code) in [(2, 20), (2, 21), (99, 0), (1, 10)] {
            write_frame(&mut broker, opaque, FLAG_RESPONSE, code).await;
        }
        assert_eq!(await_outcome(&mut pipeline).await, ("second", Ok(20)));
        assert_eq!(await_outcome(&mut pipeline).await, ("first", Ok(10)));
        assert_eq!(pipeline.pending().count(), 0);
    }

    #[tokio::test]
    async fn a_request_from_the_broker_is_rejected() {
        let (mut pipeline, mut broker, _listener) = connected_pipeline(NEVER).await;
        // Code 40 is NOTIFY_CONSUMER_IDS_CHANGED and 307 is GET_CONSUMER_RUNNING_INFO. Only the second request expects
        // a response.
        write_frame(&mut broker, 6, FLAG_ONEWAY, 40).await;
        write_frame(&mut broker, 7, 0, 307).await;
        let read_frame = async {
            let mut input = BytesMut::new();
            loop {
                assert_ne!(broker.read_buf(&mut input).await.unwrap(), 0);
                if let Some(command) = frame::decode(&mut input).unwrap() {
                    return command;
                }
            }
        };
        tokio::select! {
            rejection = read_frame => assert_eq!((rejection.opaque, rejection.code), (7, response::SYSTEM_ERROR)),
            unexpected = await_outcome(&mut pipeline) => panic!("{unexpected:?}"),
        }
    }

    #[tokio::test]
    async fn an_invalid_frame_fails_the_pending_requests_and_the_next_request_reconnects() {
        let (mut pipeline, mut broker, listener) = connected_pipeline(NEVER).await;
        enqueue_named(&mut pipeline, "lost", 0);
        broker.write_all(b"HTTP/1.1 400").await.unwrap();
        assert_eq!(await_outcome(&mut pipeline).await, ("lost", Err(CallError::Closed(CloseReason::BadFrame))));
        enqueue_named(&mut pipeline, "next", 0);
        let respond = async {
            let mut broker = listener.accept().await.unwrap().0;
            write_frame(&mut broker, 2, FLAG_RESPONSE, 0).await;
            broker
        };
        assert_eq!(tokio::join!(await_outcome(&mut pipeline), respond).0, ("next", Ok(0)));
    }

    #[tokio::test]
    async fn requests_keep_timing_out_at_a_broker_that_does_not_read() {
        let (mut pipeline, _broker, _listener) = connected_pipeline(Duration::from_millis(20)).await;
        // Together, the requests exceed the socket buffers.
        for _ in 0..8 {
            assert!(pipeline.has_capacity());
            enqueue_named(&mut pipeline, "large", 4 << 20);
            let (_, result) = await_outcome(&mut pipeline).await;
            assert!(matches!(result, Err(CallError::Timeout { .. })), "{result:?}");
        }
    }
}
