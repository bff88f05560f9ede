//! Transports for replication: a TCP connection, a TCP connection using Java's AutoSwitchHA, or channels between
//! brokers of one process. All carry the same messages: frames (chunks of the commit log) from the leader (master), and
//! offset reports from the follower (slave).
//!
//! ```text
//!   leader                                          follower
//!   ReportSource <-- Report -- tcp | local ---      ReportSink
//!   FrameSink    --- Frame --- tcp | local -->      FrameSource
//! ```
//!
//! A local link does not copy data: the follower appends the same buffer that was read from the leader's file.
//! Receiving and flushing are cancellation safe, so a task can wait for several operations at once.

pub mod auto_switch;
pub mod challenge;
pub mod cluster_id;
pub mod fallback;
pub mod local;
pub mod security;
pub mod tcp;

use std::io;

use bytes::Bytes;
use mqcontainer_protocol::ha::{FrameError, Report, TransferHeader};

/// A chunk of the log in transit. A frame with an empty body is a heartbeat, or announces the leader's confirmed
/// offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// The chunk's epoch, offset and length.
    pub header: TransferHeader,
    /// The log bytes, whose length is given in the header.
    pub body: Bytes,
}

/// An error that ends a link.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    /// The peer closed the link.
    #[error("the other side closed the link")]
    PeerClosed,
    /// A network error occurred.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The peer sent an invalid frame.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// The local commit log cannot be read.
    #[error("the log cannot be read: {0}")]
    Read(String),
}

/// The leader's receiver of offset reports.
pub(crate) enum ReportSource {
    /// Over the network.
    Tcp(tcp::ReportSource),
    /// The other side is a Java broker under a Controller.
    AutoSwitch(auto_switch::ReportSource),
    /// From a broker of this process.
    Local(local::ReportSource),
}

impl ReportSource {
    /// Waits for the next report.
    ///
    /// # Errors
    /// Returns [`LinkError`] if the link has ended.
    pub(crate) async fn next(&mut self) -> Result<Report, LinkError> {
        match self {
            ReportSource::Tcp(source) => source.next().await,
            ReportSource::AutoSwitch(source) => source.next().await,
            ReportSource::Local(source) => source.next().await,
        }
    }
}

/// The leader's sender of frames. It holds one frame at a time.
pub(crate) enum FrameSink {
    /// Over the network.
    Tcp(tcp::FrameSink),
    /// The other side is a Java broker under a Controller.
    AutoSwitch(auto_switch::FrameSink),
    /// To a broker of this process.
    Local(local::FrameSink),
}

impl FrameSink {
    /// Returns whether the previous frame has been sent completely.
    #[must_use]
    pub(crate) fn is_idle(&self) -> bool {
        match self {
            FrameSink::Tcp(sink) => sink.is_idle(),
            FrameSink::AutoSwitch(auto_switch_sink) => auto_switch_sink.sink.is_idle(),
            FrameSink::Local(sink) => sink.is_idle(),
        }
    }

    /// Queues a frame, which [`FrameSink::flush`] then sends. `confirm_update` follows it in the same write.
    pub(crate) fn put(&mut self, frame: Frame, confirm_update: Option<TransferHeader>) {
        match self {
            FrameSink::Tcp(sink) => sink.put(frame, confirm_update),
            FrameSink::AutoSwitch(sink) => sink.put(frame, confirm_update),
            FrameSink::Local(sink) => sink.put(frame, confirm_update),
        }
    }

    /// Sends the queued frame.
    ///
    /// # Errors
    /// Returns [`LinkError`] if the link has ended.
    pub(crate) async fn flush(&mut self) -> Result<(), LinkError> {
        match self {
            FrameSink::Tcp(sink) => sink.flush().await,
            FrameSink::AutoSwitch(auto_switch_sink) => auto_switch_sink.sink.flush().await,
            FrameSink::Local(sink) => sink.flush().await,
        }
    }
}

/// The follower's receiver of frames.
pub(crate) enum FrameSource {
    /// Over the network.
    Tcp(tcp::FrameSource),
    /// The other side is a Java broker under a Controller.
    AutoSwitch(auto_switch::FrameSource),
    /// From a broker of this process.
    Local(local::FrameSource),
}

impl FrameSource {
    /// Waits for the next frame.
    ///
    /// # Errors
    /// Returns [`LinkError`] if the link has ended.
    pub(crate) async fn next(&mut self) -> Result<Frame, LinkError> {
        match self {
            FrameSource::Tcp(source) => source.next().await,
            FrameSource::AutoSwitch(source) => source.next().await,
            FrameSource::Local(source) => source.next().await,
        }
    }
}

/// The follower's sender of offset reports.
pub(crate) enum ReportSink {
    /// Over the network.
    Tcp(tcp::ReportSink),
    /// The other side is a Java broker under a Controller.
    AutoSwitch(auto_switch::ReportSink),
    /// To a broker of this process.
    Local(local::ReportSink),
}

impl ReportSink {
    /// Sends a report. Reports are small and the leader reads them promptly, so callers need not cancel this
    /// future and always await it to completion.
    ///
    /// # Errors
    /// Returns [`LinkError`] if the link has ended.
    pub(crate) async fn send(&mut self, report: Report) -> Result<(), LinkError> {
        match self {
            ReportSink::Tcp(sink) => sink.send(report).await,
            ReportSink::AutoSwitch(sink) => sink.send(report).await,
            ReportSink::Local(sink) => sink.send(report),
        }
    }
}
