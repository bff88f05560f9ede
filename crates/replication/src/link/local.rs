//! In-process replication link: a pair of bounded channels between a leader (master) and a follower (slave). The hello
//! is the follower's handshake, and the welcome is the leader's response. A frame is a chunk of the leader's commit
//! log.

use std::collections::VecDeque;
use std::fmt;

use bytes::Bytes;
use mqcontainer_env::mailbox::{self, Receiver, Sender, oneshot};
use mqcontainer_protocol::generation::Generation;
use mqcontainer_protocol::ha::{Hello, Report, TransferHeader, Welcome};
use tokio::sync::watch;

use super::{Frame, LinkError};

/// Maximum number of frames in flight. At the default `haTransferBatchSize` of 32 KiB, that is half a megabyte.
const FRAMES_MAX: usize = 16;

/// A connection request from a follower in this process.
pub struct ConnectRequest {
    /// The follower's hello.
    pub hello: Hello,
    /// The follower's generation.
    pub generation: Generation,
    /// Channel on which the leader returns the accepted link.
    pub reply: oneshot::Sender<AcceptedLink>,
}

/// Handle through which followers in the same process connect to a leader.
#[derive(Clone)]
pub struct LocalLink(Sender<ConnectRequest>);

/// Maximum number of waiting connection requests. A group has only a handful of members.
const CONNECT_REQUESTS_MAX: usize = 16;

impl LocalLink {
    /// Creates the handle and the receiver of its connection requests.
    #[must_use]
    pub fn new() -> (LocalLink, Receiver<ConnectRequest>) {
        let (requests, receiver) = mailbox::bounded(CONNECT_REQUESTS_MAX);
        (LocalLink(requests), receiver)
    }

    /// Connects a follower to the leader.
    ///
    /// # Errors
    /// Returns [`LinkError::PeerClosed`] if the leader has stopped or rejects the follower.
    pub async fn connect(&self, hello: Hello, generation: Generation) -> Result<AcceptedLink, LinkError> {
        let (reply, response) = oneshot::channel();
        self.0.send(ConnectRequest { hello, generation, reply }).await.map_err(|_| LinkError::PeerClosed)?;
        response.await.map_err(|_| LinkError::PeerClosed)
    }
}

impl PartialEq for LocalLink {
    fn eq(&self, other: &LocalLink) -> bool {
        self.0.same_channel(&other.0)
    }
}

impl Eq for LocalLink {}

impl fmt::Debug for LocalLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a broker of this process")
    }
}

/// The follower's side of an established link.
pub struct AcceptedLink {
    /// The leader's response to the hello.
    pub welcome: Welcome,
    /// Frames from the leader.
    pub frames: FrameSource,
    /// Offset reports to the leader.
    pub reports: ReportSink,
}

/// Creates a link and returns the leader's side and the follower's side.
#[must_use]
pub fn link() -> ((FrameSink, ReportSource), (FrameSource, ReportSink)) {
    let (frames, frame_receiver) = mailbox::bounded(FRAMES_MAX);
    let (reports, report_receiver) = watch::channel(None);
    let leader = (FrameSink { frames, pending: VecDeque::new() }, ReportSource { reports: report_receiver });
    (leader, (FrameSource { frames: frame_receiver }, ReportSink { reports }))
}

/// Receives the follower's offset reports. Only the newest one matters, so they are not queued.
pub struct ReportSource {
    reports: watch::Receiver<Option<Report>>,
}

impl ReportSource {
    pub(super) async fn next(&mut self) -> Result<Report, LinkError> {
        loop {
            self.reports.changed().await.map_err(|_| LinkError::PeerClosed)?;
            if let Some(report) = *self.reports.borrow_and_update() {
                return Ok(report);
            }
        }
    }
}

/// Sends frames to the follower.
pub struct FrameSink {
    frames: Sender<Frame>,
    /// At most one frame and the update of the confirm offset that follows it.
    pending: VecDeque<Frame>,
}

impl FrameSink {
    pub(super) fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }

    /// Stores the frame that the next `flush` sends.
    pub(super) fn put(&mut self, frame: Frame, confirm_update: Option<TransferHeader>) {
        assert!(self.is_idle(), "one frame at a time");
        self.pending.push_back(frame);
        self.pending.extend(confirm_update.map(|header| Frame { header, body: Bytes::new() }));
    }

    pub(super) async fn flush(&mut self) -> Result<(), LinkError> {
        while !self.is_idle() {
            let permit = self.frames.reserve().await.map_err(|_| LinkError::PeerClosed)?;
            if let Some(frame) = self.pending.pop_front() {
                permit.send(frame);
            }
        }
        Ok(())
    }
}

/// Receives frames from the leader.
pub struct FrameSource {
    frames: Receiver<Frame>,
}

impl FrameSource {
    pub(super) async fn next(&mut self) -> Result<Frame, LinkError> {
        self.frames.recv().await.ok_or(LinkError::PeerClosed)
    }
}

/// Sends offset reports to the leader.
pub struct ReportSink {
    reports: watch::Sender<Option<Report>>,
}

impl ReportSink {
    pub(super) fn send(&mut self, report: Report) -> Result<(), LinkError> {
        self.reports.send(Some(report)).map_err(|_| LinkError::PeerClosed)
    }
}
