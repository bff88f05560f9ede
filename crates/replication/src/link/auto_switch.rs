//! Replication link to a Java broker in Controller mode (AutoSwitchHA).
//!
//! Like mqcontainer's native protocol, AutoSwitchHA carries broker ids, epochs and the confirm offset, so only the
//! frames need translating. Unlike the native protocol, it does not state the master's current term (its master epoch),
//! so this broker assumes the term that was current when the link was opened.
//!
//! In the handshake, the slave sends a *hello*, and the master responds with a *welcome* that lists its epochs. An
//! epoch is the range of the log that one master wrote, and it is empty if that master wrote nothing.

use bytes::BytesMut;
use mqcontainer_env::{ReadHalf, Stream, WriteHalf};
use mqcontainer_protocol::auto_switch::{MasterFrame, SlaveFrame};
use mqcontainer_protocol::ha::{Dialect, Epoch, FrameError, GREETING, LeaderInfo, Report, TransferHeader, Welcome};
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_protocol::raft::Term;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{Frame, LinkError, tcp};
use crate::epochs::Epochs;
use crate::sender::{ControllerModeState, LogState};

/// Maximum bytes per frame. A Java slave stalls permanently on a frame that does not fit into its 4 MiB buffer.
pub(crate) const BATCH_BYTES_MAX: usize = 1 << 20;

/// Minimum free space in the buffer for each read.
const READ_BYTES: usize = 64 * 1024;

/// Maximum number of empty epochs that `epochs_for_java` puts before the log's first epoch, so that a Java slave finds
/// an epoch in common with its master.
const EMPTY_EPOCHS_MAX: i32 = 64;

/// Returns whether a connecting slave speaks AutoSwitchHA. It does unless its first byte matches `GREETING`, the magic
/// number that starts a native handshake. Consumes no input.
pub(crate) async fn is_auto_switch_peer(stream: &mut Stream) -> bool {
    let mut first = [0];
    matches!(stream.peek(&mut first).await, Ok(1)) && first[0] != GREETING.to_be_bytes()[0]
}

/// Sends the hello to a Java master and waits for its epochs.
///
/// # Errors
/// Returns [`LinkError`] if the master sends something else or disconnects.
pub async fn handshake(
    stream: Stream,
    controller_mode: ControllerModeState,
    term: Term,
) -> Result<(Welcome, FrameSource, ReportSink), LinkError> {
    // A native welcome states the master's term and remoting address (`Welcome::reign`), but Java's welcome states
    // neither. The master's HA address stands in for the remoting address. That is harmless, because the broker gets
    // the real remoting address from the Controller.
    let remoting_address = stream.remote();
    let leader_info = Some(LeaderInfo { term, requests: remoting_address });
    let (reader, writer) = stream.into_split();
    let (mut reader, mut reports) = (Reader::new(reader), ReportSink { writer, bytes: Vec::new() });
    reports
        .write(SlaveFrame::Hello {
            broker: controller_mode.id,
            from_last_file: false,
            is_learner: controller_mode.is_learner,
        })
        .await?;
    let MasterFrame::Welcome { end, epochs } = reader.next(MasterFrame::decode).await? else {
        return Err(FrameError::Greeting.into());
    };
    let (confirmed, returned_confirm_offset) = Default::default();
    Ok((
        Welcome { end, epochs, reign: leader_info },
        FrameSource { reader, confirmed, returned_confirm_offset },
        reports,
    ))
}

/// The receiving half of a connection, with the bytes that are not decoded yet.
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

/// Receives offset reports from a Java slave.
pub(crate) struct ReportSource(Reader);

impl ReportSource {
    /// Reads the slave's first frame and returns it together with a `ReportSource` for the following frames.
    ///
    /// # Errors
    /// Returns [`LinkError`] if the frame is not valid AutoSwitchHA.
    pub(crate) async fn open(reader: ReadHalf) -> Result<(SlaveFrame, ReportSource), LinkError> {
        let mut reader = Reader::new(reader);
        Ok((reader.next(SlaveFrame::decode).await?, ReportSource(reader)))
    }

    pub(super) async fn next(&mut self) -> Result<Report, LinkError> {
        loop {
            if let SlaveFrame::Report(end) = self.0.next(SlaveFrame::decode).await? {
                // Java's reports carry no epoch.
                return Ok(Report { epoch: 0, end });
            }
        }
    }
}

/// Sends frames to a Java slave.
pub(crate) struct FrameSink {
    pub(super) sink: tcp::FrameSink,
    /// The log's epochs. No epoch is added during the lifetime of a link.
    epochs: Epochs,
    confirm_offset: PhysicalOffset,
    /// The commit log offset at which the last frame ended, or `None` before the first frame.
    next_frame_offset: Option<PhysicalOffset>,
}

impl FrameSink {
    /// Creates the sink and queues the response to the slave's hello as its first frame.
    #[must_use]
    pub(crate) fn new(writer: WriteHalf, log: &LogState) -> FrameSink {
        let mut sink = tcp::FrameSink::new(writer, Dialect::Java);
        sink.put_with(|out| MasterFrame::Welcome { end: log.end, epochs: epochs_for_java(&log.epochs) }.encode(out));
        let confirmed = log.controller_mode.map(|controller_mode| controller_mode.confirmed).unwrap_or_default();
        FrameSink { sink, epochs: Epochs::clone(&log.epochs), confirm_offset: confirmed, next_frame_offset: None }
    }

    /// Translates a native frame and queues it. A frame that only updates the confirm offset becomes a heartbeat: a
    /// frame without data, at the offset where the last frame ended.
    pub(super) fn put(&mut self, Frame { header, body }: Frame, confirm_update: Option<TransferHeader>) {
        let confirm_offset = confirm_update.unwrap_or(header).confirm_offset();
        self.confirm_offset = self.confirm_offset.max(confirm_offset.unwrap_or_default());
        let Some(at) = (if header.confirm_offset().is_some() { self.next_frame_offset } else { Some(header.at) })
        else {
            return;
        };
        let end = end_offset(at, &body);
        self.next_frame_offset = Some(end);
        // Label the frame with the newest epoch that has data before the frame's end, so that a new epoch is announced
        // only with its first byte.
        //
        // An empty epoch must not be announced, because this log may still replace it with another that starts at the
        // same offset. A Java slave would miss that replacement: it records the epoch of every frame, even a heartbeat,
        // and keeps the first epoch that it saw for each start offset.
        let first = self.epochs.list().first().copied().filter(|first| first.start <= at);
        let epoch = self.epochs.newest_before(end).or(first).unwrap_or(Epoch { number: 0, start: PhysicalOffset(0) });
        self.sink.put_with(|out| {
            MasterFrame::Transfer { at, epoch, confirmed: self.confirm_offset, bytes: body }.encode(out)
        });
    }
}

/// Returns the epochs to announce to a Java slave, preceded by empty epochs at offset 0.
///
/// A Java slave retries forever if it has no epoch in common with its master. A slave that was once master of an empty
/// log has only an empty epoch, which this log no longer lists because a later epoch with the same start replaced it.
/// The added epochs give such a slave a match.
fn epochs_for_java(epochs: &Epochs) -> Vec<Epoch> {
    let first_number = epochs.list().first().filter(|first| first.start.0 == 0).map_or(0, |first| first.number);
    let empty_epochs = (first_number.saturating_sub(EMPTY_EPOCHS_MAX).max(1)..first_number)
        .map(|number| Epoch { number, start: PhysicalOffset(0) });
    empty_epochs.chain(epochs.list().iter().copied()).collect()
}

/// Receives frames from a Java master.
pub struct FrameSource {
    reader: Reader,
    /// The master's confirm offset, limited to the bytes received.
    confirmed: PhysicalOffset,
    /// The last confirm offset that `next` has returned to its caller.
    returned_confirm_offset: PhysicalOffset,
}

impl FrameSource {
    pub(super) async fn next(&mut self) -> Result<Frame, LinkError> {
        if self.returned_confirm_offset < self.confirmed {
            self.returned_confirm_offset = self.confirmed;
            return Ok(Frame {
                header: TransferHeader::for_confirm_offset(self.returned_confirm_offset),
                body: bytes::Bytes::new(),
            });
        }
        let MasterFrame::Transfer { at, epoch, confirmed, bytes } = self.reader.next(MasterFrame::decode).await? else {
            // `Greeting` is the error for any frame of an unexpected kind, even after the handshake.
            return Err(FrameError::Greeting.into());
        };
        let at = at.max(PhysicalOffset(0));
        self.confirmed = confirmed.min(end_offset(at, &bytes));
        Ok(Frame { header: TransferHeader { epoch: epoch.number.max(0), at, length: bytes.len() }, body: bytes })
    }
}

/// Sends offset reports to a Java master.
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
        self.writer.write_all(&self.bytes).await?;
        Ok(self.writer.flush().await?)
    }
}

fn end_offset(at: PhysicalOffset, bytes: &[u8]) -> PhysicalOffset {
    PhysicalOffset(at.0.saturating_add_unsigned(bytes.len() as u64))
}
