//! A connection to another process: what all ports and their clients read from and write to.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpStream, ToSocketAddrs};
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;

/// Room for one read ahead.
const LOOKAHEAD_BYTES: usize = 256;

/// Both directions. What is written goes out at once, however little it is; but TLS takes bytes also while the socket is full,
/// and keeps them until the next write or flush.
#[derive(Debug)]
pub struct Stream {
    inner: Inner,
    remote: SocketAddr,
    /// Looked at, and still to be read.
    lookahead: Vec<u8>,
}

#[derive(Debug)]
enum Inner {
    Tcp(TcpStream),
    Tls(Box<TlsStream<Stream>>),
}

/// What the peer says.
pub type ReadHalf = Either<OwnedReadHalf, tokio::io::ReadHalf<Stream>>;

/// What is said to the peer. Dropping that of a bare socket tells the peer that nothing more comes; the other half reads on.
pub type WriteHalf = Either<OwnedWriteHalf, tokio::io::WriteHalf<Stream>>;

impl Stream {
    pub(super) fn new(socket: TcpStream, remote: SocketAddr) -> Stream {
        // Without it small frames wait for the acknowledgement of the one before; a socket that refuses is about to fail.
        let _nodelay = socket.set_nodelay(true);
        Stream { inner: Inner::Tcp(socket), remote, lookahead: Vec::new() }
    }

    pub(super) fn encrypted(session: TlsStream<Stream>) -> Stream {
        Stream { remote: session.get_ref().0.remote, inner: Inner::Tls(Box::new(session)), lookahead: Vec::new() }
    }

    fn socket(&self) -> &TcpStream {
        match &self.inner {
            Inner::Tcp(socket) => socket,
            Inner::Tls(session) => session.get_ref().0.socket(),
        }
    }

    /// Connects to `address` ("host:port", for example). Those that a name stands for are tried in the order the resolver gives them.
    ///
    /// # Errors
    /// What the operating system says of the last one.
    pub async fn connect(address: impl ToSocketAddrs) -> io::Result<Stream> {
        let socket = TcpStream::connect(address).await?;
        let remote = socket.peer_addr()?;
        Ok(Stream::new(socket, remote))
    }

    /// The peer.
    #[must_use]
    pub fn remote(&self) -> SocketAddr {
        self.remote
    }

    /// A load balancer has said for whom it connects.
    pub fn set_remote(&mut self, remote: SocketAddr) {
        self.remote = remote;
    }

    /// This side.
    ///
    /// # Errors
    /// The operating system's.
    pub fn local(&self) -> io::Result<SocketAddr> {
        self.socket().local_addr()
    }

    /// Looks at what comes next on the socket without taking it; 0 at the end.
    ///
    /// # Errors
    /// The operating system's.
    pub async fn peek(&self, bytes: &mut [u8]) -> io::Result<usize> {
        self.socket().peek(bytes).await
    }

    /// Waits for at least `count` of the bytes that will be read next, and shows them.
    ///
    /// # Errors
    /// The operating system's, or the peer ends the stream before.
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

    /// Drops so many of the bytes that [`look_ahead`](Stream::look_ahead) has shown.
    pub fn skip(&mut self, count: usize) {
        self.lookahead = self.lookahead.get(count..).unwrap_or_default().to_vec();
    }

    /// Whether it is worth while to have a buffer: something has come, or the end.
    pub fn poll_read_ready(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &self.inner {
            _ if !self.lookahead.is_empty() => Poll::Ready(Ok(())),
            Inner::Tcp(socket) => socket.poll_read_ready(context),
            Inner::Tls(session) => match session.get_ref() {
                (underlying, tls) if tls.wants_read() => underlying.poll_read_ready(context),
                // It has decrypted more than was read; the socket may stay silent.
                _ => Poll::Ready(Ok(())),
            },
        }
    }

    /// Both directions apart, for two tasks or two futures.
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
                // Many clients close without TLS's last word. Frames have lengths, so one that was cut is noticed anyway.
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
