//! Accepting connections, for every port of the process.
//!
//! ```text
//!  kernel's queue --accept--> connection --> a place (places.rs) --> Arrival: its task holds the place until it ends
//!                     |                          '--> none is free: closed at once, or not accepted before one is
//!                     '-----> error ------> trouble.rs (pure): at once again, or after a pause; a line for the first of equal ones
//! ```
//!
//! What man 2 accept says of errors: those of the network on the connection that is accepted are errors of `accept`, and the connection is off the queue.
//! With no file descriptor left it stays there, and the next call fails at once too. Tokio's `accept` waits while nobody has come and hands on every
//! other error, also that of a socket that finds no place in epoll, which it has closed.

mod backoff;
mod limit;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::TcpListener;

pub use limit::{ConnectionLimit, Permit, WhenFull};

use super::mailbox::Receiver;
use super::{Clock, Stream, SystemClock};
use backoff::AcceptBackoff;

/// Binds a port; `0` takes a free one. The kernel keeps up to `backlog` connections until they are accepted. Must be called inside the runtime.
///
/// # Errors
/// What the operating system says: the port is in use, the address is not of this machine, no permission.
pub fn listen(address: SocketAddr, backlog: i32) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    // As Java: a port can be bound again while connections of its last owner are in TIME_WAIT.
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(backlog)?;
    TcpListener::from_std(socket.into())
}

/// A connection that has its place.
#[derive(Debug)]
pub struct AcceptedConnection {
    /// Nothing was read of it.
    pub stream: Stream,
    /// Taken until it is dropped.
    pub permit: Permit,
}

/// Why there is no connection. All that is to be done about it was done; who counts may count it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcceptError {
    /// `accept` failed.
    Failed,
    /// No place was free, so the connection was closed.
    Refused,
}

/// Accepts on one port.
#[derive(Debug)]
pub struct Acceptor {
    source: Source,
    owner: Arc<str>,
    limit: Arc<ConnectionLimit>,
    clock: SystemClock,
    backoff: AcceptBackoff,
    /// Monotonic time before which it does not accept.
    not_before: Duration,
}

#[derive(Debug)]
enum Source {
    Listener(TcpListener),
    Handoff(Receiver<Stream>),
}

impl Acceptor {
    /// Accepts on a port of `owner`, who is named in logs.
    #[must_use]
    pub fn new(port: TcpListener, owner: &Arc<str>, limit: &Arc<ConnectionLimit>) -> Acceptor {
        Acceptor::with_source(Source::Listener(port), owner, limit)
    }

    /// Takes connections that somebody else has accepted, looked at, and left to this one.
    #[must_use]
    pub fn from_handoff(connections: Receiver<Stream>, owner: &Arc<str>, limit: &Arc<ConnectionLimit>) -> Acceptor {
        Acceptor::with_source(Source::Handoff(connections), owner, limit)
    }

    fn with_source(source: Source, owner: &Arc<str>, limit: &Arc<ConnectionLimit>) -> Acceptor {
        let (owner, limit) = (Arc::clone(owner), Arc::clone(limit));
        Acceptor {
            source,
            owner,
            limit,
            clock: SystemClock::new(),
            backoff: AcceptBackoff::default(),
            not_before: Duration::ZERO,
        }
    }

    /// The next connection. To cancel it, drop it: no connection is lost by that, and a pause that it was in goes on with the next call.
    ///
    /// # Errors
    /// When one was missed; the next call waits as long as it should.
    pub async fn next(&mut self) -> Result<AcceptedConnection, AcceptError> {
        let remaining = self.not_before.saturating_sub(self.clock.monotonic());
        if !remaining.is_zero() {
            tokio::time::sleep(remaining).await;
        }
        let permit = self.limit.acquire_before_accept().await;
        let stream = self.source.accept().await.map_err(|error| self.on_accept_error(&error))?;
        if let Some(failed) = self.backoff.on_accept(self.clock.monotonic()) {
            tracing::info!(owner = %self.owner, port = self.source.port(), failed, "connections are accepted again");
        }
        let permit = match permit {
            Some(permit) => permit,
            None => self.limit.admit(&self.owner, Some(stream.remote()))?,
        };
        Ok(AcceptedConnection { stream, permit })
    }

    fn on_accept_error(&mut self, error: &io::Error) -> AcceptError {
        let now = self.clock.monotonic();
        let decision = self.backoff.on_error(now, error);
        self.not_before = now + decision.delay;
        let (port, open) = (self.source.port(), self.limit.in_use());
        match decision.should_log {
            true => tracing::error!(
                owner = %self.owner, port, %error, open,
                "cannot accept connections; if file descriptors ran out, raise ulimit -n"
            ),
            false => tracing::debug!(owner = %self.owner, port, %error, "connection not accepted"),
        }
        AcceptError::Failed
    }
}

impl Source {
    async fn accept(&mut self) -> io::Result<Stream> {
        match self {
            Source::Listener(socket) => socket.accept().await.map(|(socket, remote)| Stream::new(socket, remote)),
            Source::Handoff(connections) => match connections.recv().await {
                Some(stream) => Ok(stream),
                None => std::future::pending().await,
            },
        }
    }

    fn port(&self) -> Option<u16> {
        match self {
            Source::Listener(socket) => socket.local_addr().ok().map(|address| address.port()),
            Source::Handoff(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;
    use tokio::net::TcpStream;

    use super::*;

    fn acceptor(max: u64, when_full: WhenFull) -> (Acceptor, SocketAddr) {
        let port = listen(([127, 0, 0, 1], 0).into(), 16).unwrap();
        let address = port.local_addr().unwrap();
        (Acceptor::new(port, &"test".into(), &ConnectionLimit::new(max, when_full)), address)
    }

    #[tokio::test]
    async fn connection_over_the_limit_is_closed() {
        let (mut acceptor, address) = acceptor(1, WhenFull::Close("one is enough"));
        let mut clients = [TcpStream::connect(address).await.unwrap(), TcpStream::connect(address).await.unwrap()];
        let first = acceptor.next().await.unwrap();
        assert_eq!(acceptor.next().await.err(), Some(AcceptError::Refused));
        assert_eq!(clients[1].read(&mut [0]).await.unwrap(), 0, "closed");
        drop(first);
        let _third = TcpStream::connect(address).await.unwrap();
        assert!(acceptor.next().await.is_ok());
    }

    #[tokio::test]
    async fn waiting_connection_is_accepted_when_a_permit_is_released() {
        let (mut acceptor, address) = acceptor(1, WhenFull::Wait);
        let clients = [TcpStream::connect(address).await.unwrap(), TcpStream::connect(address).await.unwrap()];
        let first = acceptor.next().await.unwrap();
        assert_eq!(first.stream.remote(), clients[0].local_addr().unwrap());
        let waits = tokio::select! {
            biased;
            _ = acceptor.next() => false,
            () = tokio::task::yield_now() => true,
        };
        assert!(waits, "the second has no place yet");
        let (second, ()) = tokio::join!(acceptor.next(), async { drop(first) });
        assert_eq!(second.unwrap().stream.remote(), clients[1].local_addr().unwrap());
    }

    /// A socket that does not listen fails whenever it is asked.
    #[tokio::test]
    async fn accept_backoff_survives_cancellation() {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket.set_nonblocking(true).unwrap();
        let port = TcpListener::from_std(socket.into()).unwrap();
        let mut acceptor = Acceptor::new(port, &"test".into(), &ConnectionLimit::new(1, WhenFull::Wait));
        assert_eq!(acceptor.next().await.err(), Some(AcceptError::Failed));
        let until = acceptor.not_before;
        assert!(until > Duration::ZERO);
        let is_waiting = tokio::select! {
            biased;
            _ = acceptor.next() => false,
            () = tokio::task::yield_now() => true,
        };
        assert!(is_waiting || acceptor.clock.monotonic() >= until, "it asks again too early");
        assert_eq!(acceptor.next().await.err(), Some(AcceptError::Failed));
        assert!(acceptor.clock.monotonic() >= until, "the pause was cut short");
    }
}
