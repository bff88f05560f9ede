//! Carriers of the same messages: a TCP connection, one in Java's AutoSwitchHA, or two queues between brokers of one process.
//!
//! ```text
//!   leader                                        follower
//!   Reports  <-- [`Report`]  -- tcp | local --    ReportSink
//!   Frames   --- [`Frame`]   -- tcp | local -->   FrameSource
//! ```
//!
//! What a local link carries is not copied: the bytes read from the leader's file are those the follower appends. Every operation
//! that waits may be dropped and started again without losing anything, so a session waits for several at a time.

pub mod auto_switch;
pub mod local;
pub mod tcp;

use std::io;

use bytes::Bytes;

use crate::protocol::ha::{FrameError, Report, TransferHeader};

/// A part of the log on its way; without bytes a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// Where it belongs.
    pub header: TransferHeader,
    /// As many bytes as the head says.
    pub body: Bytes,
}

/// Why a link carries nothing any more.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    /// The other side closed it.
    #[error("the other side closed the link")]
    PeerClosed,
    /// The network did.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The other side sent nonsense.
    #[error(transparent)]
    Frame(#[from] FrameError),
}

/// Reports that reach a leader.
pub enum ReportSource {
    /// Over the network.
    Tcp(tcp::ReportSource),
    /// The other side is a Java broker under a Controller.
    AutoSwitch(auto_switch::ReportSource),
    /// From a broker of this process.
    Local(local::ReportSource),
}

impl ReportSource {
    /// The next report; waits for one.
    ///
    /// # Errors
    /// [`LinkError`] when none will come any more.
    pub async fn next(&mut self) -> Result<Report, LinkError> {
        match self {
            ReportSource::Tcp(source) => source.next().await,
            ReportSource::AutoSwitch(source) => source.next().await,
            ReportSource::Local(source) => source.next().await,
        }
    }
}

/// Frames that leave a leader, one at a time.
pub enum FrameSink {
    /// Over the network.
    Tcp(tcp::FrameSink),
    /// The other side is a Java broker under a Controller.
    AutoSwitch(auto_switch::FrameSink),
    /// To a broker of this process.
    Local(local::FrameSink),
}

impl FrameSink {
    /// Whether the frame before has gone out.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        match self {
            FrameSink::Tcp(sink) => sink.is_idle(),
            FrameSink::AutoSwitch(java) => java.sink.is_idle(),
            FrameSink::Local(sink) => sink.is_idle(),
        }
    }

    /// Takes a frame; [`FrameSink::flush`] sends it.
    pub fn put(&mut self, frame: Frame) {
        match self {
            FrameSink::Tcp(sink) => sink.put(frame),
            FrameSink::AutoSwitch(sink) => sink.put(frame),
            FrameSink::Local(sink) => sink.put(frame),
        }
    }

    /// Sends what was taken.
    ///
    /// # Errors
    /// [`LinkError`] when the link is gone.
    pub async fn flush(&mut self) -> Result<(), LinkError> {
        match self {
            FrameSink::Tcp(sink) => sink.flush().await,
            FrameSink::AutoSwitch(java) => java.sink.flush().await,
            FrameSink::Local(sink) => sink.flush().await,
        }
    }
}

/// Frames that reach a follower.
pub enum FrameSource {
    /// Over the network.
    Tcp(tcp::FrameSource),
    /// The other side is a Java broker under a Controller.
    AutoSwitch(auto_switch::FrameSource),
    /// From a broker of this process.
    Local(local::FrameSource),
}

impl FrameSource {
    /// The next frame.
    ///
    /// # Errors
    /// [`LinkError`] when none will come any more.
    pub async fn next(&mut self) -> Result<Frame, LinkError> {
        match self {
            FrameSource::Tcp(source) => source.next().await,
            FrameSource::AutoSwitch(source) => source.next().await,
            FrameSource::Local(source) => source.next().await,
        }
    }
}

/// Reports that leave a follower.
pub enum ReportSink {
    /// Over the network.
    Tcp(tcp::ReportSink),
    /// The other side is a Java broker under a Controller.
    AutoSwitch(auto_switch::ReportSink),
    /// To a broker of this process.
    Local(local::ReportSink),
}

impl ReportSink {
    /// Sends a report. Reports are small and the leader reads them at once, so this is not interrupted by anything.
    ///
    /// # Errors
    /// [`LinkError`] when the link is gone.
    pub async fn send(&mut self, report: Report) -> Result<(), LinkError> {
        match self {
            ReportSink::Tcp(sink) => sink.send(report).await,
            ReportSink::AutoSwitch(sink) => sink.send(report).await,
            ReportSink::Local(sink) => sink.send(report),
        }
    }
}
