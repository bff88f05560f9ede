//! A TCP connection to or from an HA port.

use std::io::{self, IoSlice};
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::{Frame, LinkError};
use crate::env::mailbox::Receiver;
use crate::env::{Acceptor, ConnectionLimit, ReadHalf, Stream, WriteHalf};
use crate::protocol::ha::{
    Dialect, EPOCH_BYTES, GREETING, HELLO_BYTES, HELLO_TERM_BYTES, Hello, Report, TransferHeader, WELCOME_BYTES,
    WELCOME_TERM_BYTES, Welcome,
};

/// Room for reports: a leader reads many at a time.
const REPORT_BUFFER_BYTES: usize = 1_024;

/// What a follower reads at a time at least.
const FRAME_BUFFER_BYTES: usize = 64 * 1024;

/// Bytes of Java's first report, and of our greeting up to where it can be told apart.
const FIRST_BYTES: usize = 8;

/// Where followers connect.
pub enum Listener {
    /// A port of the broker alone.
    Port(TcpListener),
    /// Somebody else accepts on the port, keeps what is for others, and hands the rest on with nothing read of it.
    Forwarded(Receiver<Stream>),
}

impl Listener {
    /// Accepts followers of `owner`; each has one of the places.
    pub(in crate::replication) fn accept(self, owner: &Arc<str>, connection_limit: &Arc<ConnectionLimit>) -> Acceptor {
        match self {
            Listener::Port(port) => Acceptor::new(port, owner, connection_limit),
            Listener::Forwarded(connections) => Acceptor::from_handoff(connections, owner, connection_limit),
        }
    }
}

/// How a follower introduced itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FollowerHello {
    /// A Java slave, by its first report.
    Java(Report),
    /// A broker of ours.
    Native(Hello),
    /// A broker of ours that is never to be elected.
    Learner(Hello),
}

/// Waits for the follower's first words.
///
/// # Errors
/// [`LinkError`] when it says something else, or nothing and leaves.
pub async fn read_hello(reader: &mut ReadHalf) -> Result<FollowerHello, LinkError> {
    let mut bytes = [0; HELLO_BYTES];
    reader.read_exact(&mut bytes[..FIRST_BYTES]).await.map_err(to_link_error)?;
    if bytes[..4] != GREETING.to_be_bytes() {
        let report = Report::decode(Dialect::Java, &bytes).ok_or(LinkError::PeerClosed)?;
        return Ok(FollowerHello::Java(report));
    }
    reader.read_exact(&mut bytes[FIRST_BYTES..]).await.map_err(to_link_error)?;
    let term = match Hello::has_term(&bytes)? {
        false => None,
        true => Some(read_array::<HELLO_TERM_BYTES>(reader).await?),
    };
    let hello = Hello::decode(&bytes, term);
    Ok(if Hello::is_learner(&bytes) { FollowerHello::Learner(hello) } else { FollowerHello::Native(hello) })
}

/// How a leader answered a greeting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HandshakeResponse {
    /// A Java master took it for a report; the bytes begin its first frame.
    Java(BytesMut),
    /// A broker of ours.
    Native(Welcome),
}

/// Greets the leader and waits for its first words.
///
/// # Errors
/// [`LinkError`] when the link ends before.
pub async fn handshake(stream: &mut Stream, hello: &[u8]) -> Result<HandshakeResponse, LinkError> {
    // In one write: a Java master takes the last eight bytes of what it reads at once for the offset to begin with.
    stream.write_all(hello).await?;
    let mut header = [0; WELCOME_BYTES];
    stream.read_exact(&mut header[..4]).await.map_err(to_link_error)?;
    if header[..4] != GREETING.to_be_bytes() {
        return Ok(HandshakeResponse::Java(BytesMut::from(&header[..4])));
    }
    stream.read_exact(&mut header[4..]).await.map_err(to_link_error)?;
    let (count, has_term) = Welcome::epochs_in(&header)?;
    let leader_info = match has_term {
        false => None,
        true => Some(read_array::<WELCOME_TERM_BYTES>(stream).await?),
    };
    let mut epochs = vec![0; count * EPOCH_BYTES];
    stream.read_exact(&mut epochs).await.map_err(to_link_error)?;
    Ok(HandshakeResponse::Native(Welcome::decode(&header, leader_info.as_ref(), &epochs)))
}

async fn read_array<const BYTES: usize>(reader: &mut (impl AsyncReadExt + Unpin)) -> Result<[u8; BYTES], LinkError> {
    let mut bytes = [0; BYTES];
    reader.read_exact(&mut bytes).await.map_err(to_link_error)?;
    Ok(bytes)
}

fn to_link_error(error: io::Error) -> LinkError {
    if error.kind() == io::ErrorKind::UnexpectedEof { LinkError::PeerClosed } else { error.into() }
}

/// Reports from the network.
pub struct ReportSource {
    reader: ReadHalf,
    dialect: Dialect,
    buffer: BytesMut,
}

impl ReportSource {
    /// What follows the introduction.
    #[must_use]
    pub fn new(reader: ReadHalf, dialect: Dialect) -> ReportSource {
        ReportSource { reader, dialect, buffer: BytesMut::new() }
    }

    pub(super) async fn next(&mut self) -> Result<Report, LinkError> {
        loop {
            // Each is handed out, not only the last: each must be believable.
            if let Some(report) = Report::decode(self.dialect, &self.buffer) {
                self.buffer.advance(self.dialect.report_bytes());
                return Ok(report);
            }
            self.buffer.reserve(REPORT_BUFFER_BYTES);
            if self.reader.read_buf(&mut self.buffer).await? == 0 {
                return Err(LinkError::PeerClosed);
            }
        }
    }
}

/// A frame on its way into the network.
pub struct FrameSink {
    writer: WriteHalf,
    dialect: Dialect,
    header: Vec<u8>,
    header_sent: usize,
    body: Bytes,
}

impl FrameSink {
    /// After the greetings.
    #[must_use]
    pub fn new(writer: WriteHalf, dialect: Dialect) -> FrameSink {
        FrameSink { writer, dialect, header: Vec::new(), header_sent: 0, body: Bytes::new() }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.header_sent == self.header.len() && self.body.is_empty()
    }

    pub(super) fn put(&mut self, frame: Frame) {
        let dialect = self.dialect;
        self.put_with(|header| {
            frame.header.encode(dialect, header);
            frame.body
        });
    }

    /// `encode` writes the head and returns the body.
    pub(super) fn put_with(&mut self, encode: impl FnOnce(&mut Vec<u8>) -> Bytes) {
        assert!(self.is_idle(), "one frame at a time");
        self.header.clear();
        self.header_sent = 0;
        self.body = encode(&mut self.header);
    }

    pub(super) async fn flush(&mut self) -> Result<(), LinkError> {
        while !self.is_idle() {
            let parts = [IoSlice::new(&self.header[self.header_sent..]), IoSlice::new(&self.body)];
            let written = self.writer.write_vectored(&parts).await?;
            if written == 0 {
                return Err(LinkError::PeerClosed);
            }
            let header_written = written.min(self.header.len() - self.header_sent);
            self.header_sent += header_written;
            self.body.advance(written - header_written);
        }
        Ok(())
    }
}

/// Frames from the network.
pub struct FrameSource {
    reader: ReadHalf,
    dialect: Dialect,
    buffer: BytesMut,
}

impl FrameSource {
    /// What follows the greetings; `buffer` holds what was read of it already.
    #[must_use]
    pub fn new(reader: ReadHalf, dialect: Dialect, buffer: BytesMut) -> FrameSource {
        FrameSource { reader, dialect, buffer }
    }

    pub(super) async fn next(&mut self) -> Result<Frame, LinkError> {
        loop {
            let size = self.dialect.header_bytes();
            let missing = match TransferHeader::decode(self.dialect, &self.buffer)? {
                Some(header) if self.buffer.len() >= size + header.length => {
                    self.buffer.advance(size);
                    let body = self.buffer.split_to(header.length).freeze();
                    return Ok(Frame { header, body });
                }
                Some(header) => size + header.length - self.buffer.len(),
                None => size,
            };
            // The announced length is not allocated before bytes come: at most as much again as is there.
            self.buffer.reserve(missing.min(self.buffer.len()).max(FRAME_BUFFER_BYTES));
            if self.reader.read_buf(&mut self.buffer).await? == 0 {
                return Err(LinkError::PeerClosed);
            }
        }
    }
}

/// Reports into the network.
pub struct ReportSink {
    writer: WriteHalf,
    dialect: Dialect,
    bytes: Vec<u8>,
}

impl ReportSink {
    /// After the greetings.
    #[must_use]
    pub fn new(writer: WriteHalf, dialect: Dialect) -> ReportSink {
        ReportSink { writer, dialect, bytes: Vec::new() }
    }

    pub(super) async fn send(&mut self, report: Report) -> Result<(), LinkError> {
        self.bytes.clear();
        report.encode(self.dialect, &mut self.bytes);
        Ok(self.writer.write_all(&self.bytes).await?)
    }
}
