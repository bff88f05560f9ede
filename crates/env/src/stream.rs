//! The TCP or TLS stream used by all servers and clients.

use std::io::{self, IoSlice};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::TlsStream;
use tokio_util::either::Either;

use crate::Resolver;
use crate::acceptor::connect_to_local_only;

/// How long `connect_from` waits for a connection from the preferred source address.
const PREFERRED_SOURCE_TIMEOUT: Duration = Duration::from_secs(1);

/// Buffer space reserved for one lookahead read.
const LOOKAHEAD_BYTES: usize = 256;

/// With `enable_keepalive`, the time after which a peer whose kernel acknowledges nothing is considered unreachable and
/// the stream fails.
const VANISHED_PEER_TIMEOUT: Duration = Duration::from_secs(15);
/// Idle time before the first TCP keepalive probe, and the interval between probes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// A bidirectional stream. Even small writes are sent immediately. With TLS, a write can also succeed while the socket
/// is full: the bytes are then buffered until the next write or flush.
#[derive(Debug)]
pub struct Stream {
    inner: Inner,
    remote: SocketAddr,
    claimed_client: Option<IpAddr>,
    /// Bytes that `look_ahead` has buffered and that have not been read yet.
    lookahead: Vec<u8>,
}

#[derive(Debug)]
enum Inner {
    Tcp(TcpStream),
    Tls(Box<TlsStream<Stream>>),
}

/// The read half of a `Stream`.
pub type ReadHalf = Either<OwnedReadHalf, tokio::io::ReadHalf<Stream>>;

/// The write half of a `Stream`. For a plain TCP stream that was split with no buffered lookahead, dropping it sends
/// EOF to the peer while the read half stays usable.
pub type WriteHalf = Either<OwnedWriteHalf, tokio::io::WriteHalf<Stream>>;

/// Converts an IPv4-mapped address, which is how an IPv6 socket reports an IPv4 peer, to IPv4. Otherwise messages would
/// be stored with an IPv6 born host, which Java clients before 4.6 cannot decode.
#[must_use]
pub fn canonical_address(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}

impl Stream {
    pub(super) fn new(socket: TcpStream, remote: SocketAddr) -> Stream {
        // Without TCP_NODELAY, small frames wait for the previous frame's ACK. If setting it fails, the socket is about
        // to fail anyway.
        let _set_result = socket.set_nodelay(true);
        Stream {
            inner: Inner::Tcp(socket),
            remote: canonical_address(remote),
            claimed_client: None,
            lookahead: Vec::new(),
        }
    }

    pub(super) fn encrypted(session: TlsStream<Stream>) -> Stream {
        let &Stream { remote, claimed_client, .. } = session.get_ref().0;
        Stream { remote, claimed_client, inner: Inner::Tls(Box::new(session)), lookahead: Vec::new() }
    }

    fn socket(&self) -> &TcpStream {
        match &self.inner {
            Inner::Tcp(socket) => socket,
            Inner::Tls(session) => session.get_ref().0.socket(),
        }
    }

    /// Connects to `address` (`host:port`).
    ///
    /// # Errors
    /// See [`Resolver::connect`].
    pub async fn connect(address: impl ToString) -> io::Result<Stream> {
        let address = address.to_string();
        Resolver::system().connect(&address, Stream::connect_resolved).await
    }

    /// Like [`Stream::connect`], but from the local address `source` if the peer can be reached from there.
    ///
    /// # Errors
    /// See [`Resolver::connect`].
    pub async fn connect_from(source: IpAddr, address: &str) -> io::Result<Stream> {
        let attempt = |remote| async move {
            let connecting = async {
                let socket = if source.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
                socket.bind(SocketAddr::new(source, 0))?;
                socket.connect(remote).await
            };
            match tokio::time::timeout(PREFERRED_SOURCE_TIMEOUT, connecting).await {
                Ok(Ok(socket)) => Ok(Stream::new(socket, remote)),
                _ => Stream::connect_resolved(remote).await,
            }
        };
        Resolver::system().connect(address, attempt).await
    }

    /// Connects to one IP address.
    ///
    /// # Errors
    /// The operating system's error.
    #[expect(clippy::disallowed_methods, reason = "env wraps the operating system")]
    pub async fn connect_resolved(address: SocketAddr) -> io::Result<Stream> {
        let socket = match TcpStream::connect(address).await {
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                connect_to_local_only(address).await.ok_or(error)?
            }
            result => result?,
        };
        let remote = socket.peer_addr()?;
        Ok(Stream::new(socket, remote))
    }

    /// Makes the stream fail soon after its peer's host has vanished, as a pod does when its node fails. The kernel
    /// would otherwise retransmit for about 15 minutes, and only then would the caller reconnect and resolve the peer's
    /// new address.
    ///
    /// # Errors
    /// The operating system rejects a socket option.
    pub fn enable_keepalive(&self) -> io::Result<()> {
        let socket = SockRef::from(self.socket());
        socket
            .set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE_INTERVAL).with_interval(KEEPALIVE_INTERVAL))?;
        socket.set_tcp_user_timeout(Some(VANISHED_PEER_TIMEOUT))
    }

    /// Returns whether the stream uses TLS.
    pub fn is_encrypted(&self) -> bool {
        matches!(self.inner, Inner::Tls(_))
    }

    /// Returns the peer's address.
    #[must_use]
    pub fn remote(&self) -> SocketAddr {
        self.remote
    }

    /// Replaces the peer's address with the client address that a load balancer has reported.
    pub fn set_remote(&mut self, remote: SocketAddr) {
        self.remote = canonical_address(remote);
    }

    /// Returns the client that a peer has reported although it is no listed load balancer.
    pub fn claimed_client(&self) -> Option<IpAddr> {
        self.claimed_client
    }

    /// Sets the address that [`Stream::claimed_client`] returns.
    pub fn set_claimed_client(&mut self, client: IpAddr) {
        self.claimed_client = Some(client);
    }

    /// Returns the local address.
    ///
    /// # Errors
    /// The operating system cannot report the address.
    pub fn local(&self) -> io::Result<SocketAddr> {
        self.socket().local_addr().map(canonical_address)
    }

    /// Copies the next bytes without consuming them. Returns how many were copied into `bytes`, or 0 at end of stream.
    /// On plain TCP with no buffered lookahead, this method may fill only part of `bytes`, like a read. Otherwise it
    /// waits until it can fill `bytes`, and returns 0 if the stream ends first.
    ///
    /// # Errors
    /// Reading from the socket fails.
    pub async fn peek(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        // Peeking in the kernel leaves `lookahead` empty, so `into_split` can still use the TCP socket's own halves,
        // which need no lock.
        if let (Inner::Tcp(socket), true) = (&self.inner, self.lookahead.is_empty()) {
            return socket.peek(bytes).await;
        }
        match self.look_ahead(bytes.len()).await {
            Ok(ahead) => bytes.copy_from_slice(&ahead[..bytes.len()]),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(0),
            Err(error) => return Err(error),
        }
        Ok(bytes.len())
    }

    /// Waits for the next byte and returns it without consuming it.
    ///
    /// # Errors
    /// Reading fails, or the stream ends first.
    pub async fn first_byte(&mut self) -> io::Result<u8> {
        let mut first = [0];
        match self.peek(&mut first).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(first[0]),
        }
    }

    /// Puts back `bytes` that have been read, so that the next read returns them again.
    pub fn unread(&mut self, bytes: &[u8]) {
        self.lookahead = [bytes, &self.lookahead].concat();
    }

    /// Returns a value that only the two ends of this TLS session share (RFC 9266), or zeros without TLS.
    ///
    /// # Errors
    /// The TLS handshake has not completed.
    pub fn channel_binding(&self) -> io::Result<[u8; 32]> {
        const LABEL: &[u8] = b"EXPORTER-Channel-Binding";
        let Inner::Tls(session) = &self.inner else { return Ok([0; 32]) };
        let exported = match &**session {
            TlsStream::Client(session) => session.get_ref().1.export_keying_material([0; 32], LABEL, Some(&[])),
            TlsStream::Server(session) => session.get_ref().1.export_keying_material([0; 32], LABEL, Some(&[])),
        };
        exported.map_err(io::Error::other)
    }

    /// Waits until at least `count` bytes are buffered and returns them without consuming them.
    ///
    /// # Errors
    /// Reading fails, or the stream ends first.
    pub async fn look_ahead(&mut self, count: usize) -> io::Result<&[u8]> {
        while self.lookahead.len() < count {
            self.lookahead.reserve(LOOKAHEAD_BYTES);
            let read = match &mut self.inner {
                Inner::Tcp(socket) => socket.read_buf(&mut self.lookahead).await?,
                Inner::Tls(session) => session.read_buf(&mut self.lookahead).await?,
            };
            if read == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(&self.lookahead)
    }

    /// Discards `count` of the bytes that [`look_ahead`](Stream::look_ahead) has buffered.
    pub fn skip(&mut self, count: usize) {
        self.lookahead = self.lookahead.get(count..).unwrap_or_default().to_vec();
    }

    /// Polls for data or end of stream, so that the caller can delay allocating a read buffer.
    pub fn poll_read_ready(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &self.inner {
            _ if !self.lookahead.is_empty() => Poll::Ready(Ok(())),
            Inner::Tcp(socket) => socket.poll_read_ready(context),
            Inner::Tls(session) => match session.get_ref() {
                (underlying, tls) if tls.wants_read() => underlying.poll_read_ready(context),
                // TLS holds decrypted bytes that are still unread. Waiting for more data on the socket could block
                // forever.
                _ => Poll::Ready(Ok(())),
            },
        }
    }

    /// Splits the stream into halves for use by two tasks or futures.
    #[must_use]
    pub fn into_split(self) -> (ReadHalf, WriteHalf) {
        match self.inner {
            Inner::Tcp(socket) if self.lookahead.is_empty() => {
                let (reader, writer) = socket.into_split();
                (Either::Left(reader), Either::Left(writer))
            }
            _ => {
                let (reader, writer) = tokio::io::split(self);
                (Either::Right(reader), Either::Right(writer))
            }
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.lookahead.is_empty() {
            let count = self.lookahead.len().min(buffer.remaining());
            buffer.put_slice(&self.lookahead[..count]);
            self.skip(count);
            return Poll::Ready(Ok(()));
        }
        match &mut self.inner {
            Inner::Tcp(socket) => Pin::new(socket).poll_read(context, buffer),
            Inner::Tls(session) => match Pin::new(session).poll_read(context, buffer) {
                // Many clients close without a TLS close_notify. Frames carry their length, so truncation is detected
                // anyway.
                Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
                read => read,
            },
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match &mut self.inner {
            Inner::Tcp(socket) => Pin::new(socket).poll_write(context, bytes),
            Inner::Tls(session) => Pin::new(session).poll_write(context, bytes),
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match &mut self.inner {
            Inner::Tcp(socket) => Pin::new(socket).poll_write_vectored(context, slices),
            Inner::Tls(session) => Pin::new(session).poll_write_vectored(context, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        self.socket().is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.inner {
            Inner::Tcp(socket) => Pin::new(socket).poll_flush(context),
            Inner::Tls(session) => Pin::new(session).poll_flush(context),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.inner {
            Inner::Tcp(socket) => Pin::new(socket).poll_shutdown(context),
            Inner::Tls(session) => Pin::new(session).poll_shutdown(context),
        }
    }
}
