//! Replication link over a TCP connection to or from an HA port.
//!
//! In the handshake, the follower (slave) sends a `Hello`, and the leader (master) responds with a `Welcome`. In
//! mqcontainer's native protocol both start with the magic number `GREETING`. `Dialect` selects the native or the Java
//! wire format. A frame is a chunk of the leader's log, and a report gives the offset that the follower has reached.

use std::io::{self, IoSlice};

use bytes::{Buf, Bytes, BytesMut};
use mqcontainer_env::mailbox::Receiver;
use mqcontainer_env::{ListeningSocket, ReadHalf, Stream, WriteHalf};
use mqcontainer_protocol::generation::Generation;
use mqcontainer_protocol::ha::{
    Dialect, EPOCH_BYTES, GREETING, HELLO_BYTES, HELLO_TERM_BYTES, Hello, LEADER_INFO_BYTES, Report, TransferHeader,
    WELCOME_BYTES, Welcome,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{Frame, LinkError};

/// Buffer space for offset reports, so that a leader can read many at once.
const REPORT_BUFFER_BYTES: usize = 1_024;

/// The least by which a follower's buffer grows.
const FRAME_BUFFER_BYTES: usize = 64 * 1024;

/// Minimum free space in a follower's buffer for each read. Growing allocates while the broker holds the previous
/// frame, so this leaves room for many small frames in one allocation.
const FRAME_READ_BYTES_MIN: usize = 40 * 1024;

/// Length of a Java slave's first report. This many bytes are also enough to recognize the native hello.
const FIRST_READ_BYTES: usize = 8;

/// The source of incoming follower connections.
pub enum Listener {
    /// A port that only this broker's replication uses.
    Port(ListeningSocket),
    /// A shared port. Another task accepts the connections and handles those of other protocols itself. It forwards the
    /// replication connections after their TLS handshake and authentication.
    Forwarded(Receiver<Stream>),
}

/// The first message that a follower sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FollowerHello {
    /// The first offset report of a Java slave.
    Java(Report),
    /// The hello of an mqcontainer broker.
    Native(Hello),
    /// The hello of an mqcontainer learner, a replica that copies the log but is never elected master.
    Learner(Hello),
}

/// Reads the follower's first message, and the generation that precedes it.
///
/// # Errors
/// Returns [`LinkError`] if the message is invalid or the follower disconnects first.
pub(crate) async fn read_hello(reader: &mut ReadHalf) -> Result<(FollowerHello, Generation), LinkError> {
    let mut bytes = [0; HELLO_BYTES];
    reader.read_exact(&mut bytes[..FIRST_READ_BYTES]).await.map_err(to_link_error)?;
    if bytes[..4] != GREETING.to_be_bytes() {
        let report = Report::decode(Dialect::Java, &bytes).ok_or(LinkError::PeerClosed)?;
        return Ok((FollowerHello::Java(report), Generation::FIRST));
    }
    reader.read_exact(&mut bytes[FIRST_READ_BYTES..]).await.map_err(to_link_error)?;
    let generation = Generation::from_preamble(&bytes);
    if generation.is_some() {
        bytes = read_array(reader).await?;
    }
    let term = match Hello::has_term(&bytes)? {
        false => None,
        true => Some(read_array::<HELLO_TERM_BYTES>(reader).await?),
    };
    let hello = Hello::decode(&bytes, term);
    let hello = if Hello::is_learner(&bytes) { FollowerHello::Learner(hello) } else { FollowerHello::Native(hello) };
    Ok((hello, generation.unwrap_or_default()))
}

/// The leader's response to a hello.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum HandshakeResponse {
    /// A Java master treated the hello as an offset report. The bytes are the start of its first frame.
    Java(BytesMut),
    /// The welcome of an mqcontainer broker.
    Native(Welcome),
}

/// Reads the leader's response to the hello.
///
/// # Errors
/// Returns [`LinkError`] if the welcome is invalid or the link ends first.
pub(crate) async fn read_handshake_response(stream: &mut Stream) -> Result<HandshakeResponse, LinkError> {
    let mut header = [0; WELCOME_BYTES];
    stream.read_exact(&mut header[..4]).await.map_err(to_link_error)?;
    if header[..4] != GREETING.to_be_bytes() {
        return Ok(HandshakeResponse::Java(BytesMut::from(&header[..4])));
    }
    stream.read_exact(&mut header[4..]).await.map_err(to_link_error)?;
    let (epoch_count, has_leader_info) = Welcome::parse_fixed_part(&header)?;
    let leader_info = match has_leader_info {
        false => None,
        true => Some(read_array::<LEADER_INFO_BYTES>(stream).await?),
    };
    let mut epochs = vec![0; epoch_count * EPOCH_BYTES];
    stream.read_exact(&mut epochs).await.map_err(to_link_error)?;
    Ok(HandshakeResponse::Native(Welcome::decode(&header, leader_info.as_ref(), &epochs)))
}

async fn read_array<const BYTES: usize>(reader: &mut (impl AsyncReadExt + Unpin)) -> Result<[u8; BYTES], LinkError> {
    let mut bytes = [0; BYTES];
    reader.read_exact(&mut bytes).await.map_err(to_link_error)?;
    Ok(bytes)
}

pub(crate) fn to_link_error(error: io::Error) -> LinkError {
    if error.kind() == io::ErrorKind::UnexpectedEof { LinkError::PeerClosed } else { error.into() }
}

/// Receives offset reports over TCP.
pub(crate) struct ReportSource {
    reader: ReadHalf,
    dialect: Dialect,
    buffer: BytesMut,
}

impl ReportSource {
    /// Creates the source for a connection whose hello has been read.
    #[must_use]
    pub(crate) fn new(reader: ReadHalf, dialect: Dialect) -> ReportSource {
        ReportSource { reader, dialect, buffer: BytesMut::new() }
    }

    pub(super) async fn next(&mut self) -> Result<Report, LinkError> {
        loop {
            // Return every report, not only the newest, because each must be validated.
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

/// Sends frames over TCP, one at a time.
pub(crate) struct FrameSink {
    writer: WriteHalf,
    dialect: Dialect,
    /// Like `body` and `trailer`, this holds only the bytes that have yet to be written.
    header: Vec<u8>,
    body: Bytes,
    /// The encoded update of the confirm offset that follows the frame, if any.
    trailer: Vec<u8>,
    /// Whether a queued frame has not been flushed yet. It stays set after the last byte is written, because TLS may
    /// still buffer the end of the frame.
    needs_flush: bool,
}

impl FrameSink {
    /// Creates the sink for a connection whose handshake is complete.
    #[must_use]
    pub(crate) fn new(writer: WriteHalf, dialect: Dialect) -> FrameSink {
        FrameSink { writer, dialect, header: Vec::new(), body: Bytes::new(), trailer: Vec::new(), needs_flush: false }
    }

    pub(super) fn is_idle(&self) -> bool {
        !self.needs_flush
    }

    /// Queues a frame for the next `flush`. The sink must be idle.
    pub(super) fn put(&mut self, frame: Frame, confirm_update: Option<TransferHeader>) {
        let dialect = self.dialect;
        self.put_with(|header| {
            frame.header.encode(dialect, header);
            frame.body
        });
        if let Some(header) = confirm_update {
            header.encode(dialect, &mut self.trailer);
        }
    }

    /// Queues a frame. `encode` writes the header and returns the body.
    pub(super) fn put_with(&mut self, encode: impl FnOnce(&mut Vec<u8>) -> Bytes) {
        assert!(self.is_idle(), "one frame at a time");
        self.body = encode(&mut self.header);
        self.needs_flush = true;
    }

    pub(super) async fn flush(&mut self) -> Result<(), LinkError> {
        while !self.header.is_empty() || !self.body.is_empty() || !self.trailer.is_empty() {
            let parts = [IoSlice::new(&self.header), IoSlice::new(&self.body), IoSlice::new(&self.trailer)];
            let written = self.writer.write_vectored(&parts).await?;
            if written == 0 {
                return Err(LinkError::PeerClosed);
            }
            let header_written = written.min(self.header.len());
            let body_written = (written - header_written).min(self.body.len());
            self.header.drain(..header_written);
            self.body.advance(body_written);
            self.trailer.drain(..written - header_written - body_written);
        }
        self.writer.flush().await?;
        self.needs_flush = false;
        Ok(())
    }
}

/// Receives frames over TCP.
pub struct FrameSource {
    reader: ReadHalf,
    dialect: Dialect,
    buffer: BytesMut,
}

impl FrameSource {
    /// Creates the source for a connection whose handshake is complete. `buffer` holds frame bytes that were already
    /// read.
    #[must_use]
    pub fn new(reader: ReadHalf, dialect: Dialect, buffer: BytesMut) -> FrameSource {
        FrameSource { reader, dialect, buffer }
    }

    pub(super) async fn next(&mut self) -> Result<Frame, LinkError> {
        loop {
            let header_bytes = self.dialect.header_bytes();
            let missing = match TransferHeader::decode(self.dialect, &self.buffer)? {
                Some(header) if self.buffer.len() >= header_bytes + header.length => {
                    self.buffer.advance(header_bytes);
                    let body = self.buffer.split_to(header.length).freeze();
                    return Ok(Frame { header, body });
                }
                Some(header) => header_bytes + header.length - self.buffer.len(),
                None => header_bytes,
            };
            // The peer could announce a huge frame and never send it, so do not allocate its whole length at once. Grow
            // the buffer by at most its current size, or by `FRAME_BUFFER_BYTES` if that is more.
            if self.buffer.capacity() - self.buffer.len() < FRAME_READ_BYTES_MIN {
                self.buffer.reserve(missing.min(self.buffer.len()).max(FRAME_BUFFER_BYTES));
            }
            if self.reader.read_buf(&mut self.buffer).await? == 0 {
                return Err(LinkError::PeerClosed);
            }
        }
    }
}

/// Sends offset reports over TCP.
pub struct ReportSink {
    writer: WriteHalf,
    dialect: Dialect,
    bytes: Vec<u8>,
}

impl ReportSink {
    /// Creates the sink for a connection whose handshake is complete.
    #[must_use]
    pub fn new(writer: WriteHalf, dialect: Dialect) -> ReportSink {
        ReportSink { writer, dialect, bytes: Vec::new() }
    }

    pub(super) async fn send(&mut self, report: Report) -> Result<(), LinkError> {
        self.bytes.clear();
        report.encode(self.dialect, &mut self.bytes);
        self.writer.write_all(&self.bytes).await?;
        Ok(self.writer.flush().await?)
    }
}
