//! A TCP connection with a Java broker under a Controller. AutoSwitchHA has names, epochs and what is confirmed, as our dialect has, so only the frames
//! are translated. It has no terms: a link counts for the one in which this side has made it.

use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{Frame, LinkError, tcp};
use crate::env::{ReadHalf, Stream, WriteHalf};
use crate::protocol::auto_switch::{MasterFrame, SlaveFrame};
use crate::protocol::ha::{Dialect, Epoch, FrameError, GREETING, LeaderInfo, Report, TransferHeader, Welcome};
use crate::protocol::ids::PhysicalOffset;
use crate::protocol::raft::Term;
use crate::replication::epochs::Epochs;
use crate::replication::sender::{ControllerModeState, LogState};

/// A Java slave stops for ever at a frame that does not fit into its buffer of 4 MiB.
pub const BATCH_BYTES_MAX: usize = 1 << 20;

/// What is read at a time at least.
const READ_BYTES: usize = 64 * 1024;

/// So many epochs before the first one of a log are named as empty.
const EMPTY_EPOCHS: i32 = 64;

/// Whether a slave begins with something else than our greeting; reads nothing.
pub async fn is_auto_switch_peer(stream: &Stream) -> bool {
    let mut first = [0];
    matches!(stream.peek(&mut first).await, Ok(1)) && first[0] != GREETING.to_be_bytes()[0]
}

/// Greets a Java master and waits for its epochs.
///
/// # Errors
/// [`LinkError`] when it says something else, or leaves.
pub async fn handshake(
    stream: Stream,
    me: ControllerModeState,
    term: Term,
) -> Result<(Welcome, FrameSource, ReportSink), LinkError> {
    // Where it takes requests is known from the Controller, and not read here.
    let leader_info = Some(LeaderInfo { term, requests: stream.remote() });
    let (reader, writer) = stream.into_split();
    let (mut reader, mut reports) = (Reader::new(reader), ReportSink { writer, bytes: Vec::new() });
    reports.write(SlaveFrame::Hello { broker: me.id, from_last_file: false, is_learner: me.is_learner }).await?;
    let MasterFrame::Welcome { end, epochs } = reader.next(MasterFrame::decode).await? else {
        return Err(FrameError::Greeting.into());
    };
    let (confirmed, forwarded) = Default::default();
    Ok((Welcome { end, epochs, reign: leader_info }, FrameSource { reader, confirmed, forwarded }, reports))
}

struct Reader {
    reader: ReadHalf,
    buffer: BytesMut,
}

impl Reader {
    fn new(reader: ReadHalf) -> Reader {
        Reader { reader, buffer: BytesMut::new() }
    }

    async fn next<T>(&mut self, decode: fn(&mut BytesMut) -> Result<Option<T>, FrameError>) -> Result<T, LinkError> {
        loop {
            if let Some(frame) = decode(&mut self.buffer)? {
                return Ok(frame);
            }
            self.buffer.reserve(READ_BYTES);
            if self.reader.read_buf(&mut self.buffer).await? == 0 {
                return Err(LinkError::PeerClosed);
            }
        }
    }
}

/// Reports of a Java slave.
pub struct ReportSource(Reader);

impl ReportSource {
    /// With the slave's first words.
    ///
    /// # Errors
    /// [`LinkError`] when they are no AutoSwitchHA.
    pub async fn open(reader: ReadHalf) -> Result<(SlaveFrame, ReportSource), LinkError> {
        let mut reader = Reader::new(reader);
        Ok((reader.next(SlaveFrame::decode).await?, ReportSource(reader)))
    }

    pub(super) async fn next(&mut self) -> Result<Report, LinkError> {
        loop {
            if let SlaveFrame::Report(end) = self.0.next(SlaveFrame::decode).await? {
                return Ok(Report { epoch: 0, end });
            }
        }
    }
}

/// Frames for a Java slave.
pub struct FrameSink {
    pub(super) sink: tcp::FrameSink,
    /// None is added while a link lasts.
    epochs: Epochs,
    confirmed: PhysicalOffset,
    /// Where the last frame ended.
    next: Option<PhysicalOffset>,
}

impl FrameSink {
    /// Its first frame is the answer to the slave's greeting.
    #[must_use]
    pub fn new(writer: WriteHalf, log: &LogState) -> FrameSink {
        let mut sink = tcp::FrameSink::new(writer, Dialect::Java);
        sink.put_with(|out| MasterFrame::Welcome { end: log.end, epochs: epochs_for_java(&log.epochs) }.encode(out));
        let confirmed = log.controller_mode.map(|controlled| controlled.confirmed).unwrap_or_default();
        FrameSink { sink, epochs: Epochs::clone(&log.epochs), confirmed, next: None }
    }

    /// A confirmation goes as a heartbeat.
    pub(super) fn put(&mut self, Frame { header, body }: Frame) {
        self.confirmed = self.confirmed.max(header.confirms().unwrap_or_default());
        let Some(at) = (if header.confirms().is_some() { self.next } else { Some(header.at) }) else { return };
        let end = end_of(at, &body);
        self.next = Some(end);
        // Java notes the epoch of a heartbeat too, and never another one with the same start: it hears of none before its first byte.
        let first = self.epochs.list().first().copied().filter(|first| first.start <= at);
        let epoch = self.epochs.newest_before(end).or(first).unwrap_or(Epoch { number: 0, start: PhysicalOffset(0) });
        self.sink
            .put_with(|out| MasterFrame::Transfer { at, epoch, confirmed: self.confirmed, bytes: body }.encode(out));
    }
}

/// A Java slave without an epoch in common tries for ever. One that was master of an empty log has only an epoch that this log has replaced.
fn epochs_for_java(epochs: &Epochs) -> Vec<Epoch> {
    let first = epochs.list().first().filter(|first| first.start.0 == 0).map_or(0, |first| first.number);
    let empty =
        (first.saturating_sub(EMPTY_EPOCHS).max(1)..first).map(|number| Epoch { number, start: PhysicalOffset(0) });
    empty.chain(epochs.list().iter().copied()).collect()
}

/// Frames of a Java master.
pub struct FrameSource {
    reader: Reader,
    /// Of the bytes that have come, and what was handed on of that.
    confirmed: PhysicalOffset,
    forwarded: PhysicalOffset,
}

impl FrameSource {
    pub(super) async fn next(&mut self) -> Result<Frame, LinkError> {
        if self.forwarded < self.confirmed {
            self.forwarded = self.confirmed;
            return Ok(Frame { header: TransferHeader::confirming(self.forwarded), body: bytes::Bytes::new() });
        }
        let MasterFrame::Transfer { at, epoch, confirmed, bytes } = self.reader.next(MasterFrame::decode).await? else {
            return Err(FrameError::Greeting.into());
        };
        let at = at.max(PhysicalOffset(0));
        self.confirmed = confirmed.min(end_of(at, &bytes));
        Ok(Frame { header: TransferHeader { epoch: epoch.number.max(0), at, length: bytes.len() }, body: bytes })
    }
}

/// Reports for a Java master.
pub struct ReportSink {
    writer: WriteHalf,
    bytes: Vec<u8>,
}

impl ReportSink {
    pub(super) async fn send(&mut self, report: Report) -> Result<(), LinkError> {
        self.write(SlaveFrame::Report(report.end)).await
    }

    async fn write(&mut self, frame: SlaveFrame) -> Result<(), LinkError> {
        self.bytes.clear();
        frame.encode(&mut self.bytes);
        Ok(self.writer.write_all(&self.bytes).await?)
    }
}

fn end_of(at: PhysicalOffset, bytes: &[u8]) -> PhysicalOffset {
    PhysicalOffset(at.0.saturating_add_unsigned(bytes.len() as u64))
}
