//! Checks by content that a follower's log has the same history as its leader's.
//!
//! The epochs say up to which offset two logs should be equal, but a group that was founded twice uses the same epoch
//! numbers twice. Before the follower changes anything, it therefore compares the records before that offset. Java and
//! releases before 0.1.4 offer no samples, so their epochs are trusted.

use mqcontainer_env::PoolShare;
use mqcontainer_protocol::body::log_sample::{History, LogSample};
use mqcontainer_protocol::ha::{FrameError, Report, SAMPLE_MARKER, TransferHeader};
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_store::{ReadError, ReadMode, View};

use super::link::{Frame, FrameSource, LinkError, ReportSink};

/// Reads the local commit log without blocking a link's task.
#[derive(Clone)]
pub struct LogReader {
    /// Read access to the commit log.
    pub view: View,
    /// The broker's share of the I/O pool, for the parts of the log that are not in memory.
    pub io_share: PoolShare,
}

impl LogReader {
    /// Tries `read` on the page cache, and then on the I/O pool.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        read: impl Fn(&View, ReadMode) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, LinkError> {
        let result = match read(&self.view, ReadMode::CacheOnly) {
            Err(ReadError::WouldBlock) => self.on_pool(move |view| read(view, ReadMode::Blocking)).await?,
            result => result,
        };
        result.map_err(|error| LinkError::Read(error.to_string()))
    }

    pub(crate) async fn on_pool<T: Send + 'static>(
        &self,
        read: impl FnOnce(&View) -> T + Send + 'static,
    ) -> Result<T, LinkError> {
        let view = self.view.clone();
        self.io_share.run(move || read(&view)).await.map_err(|error| LinkError::Read(error.to_string()))
    }

    async fn sample_before(&self, end: PhysicalOffset) -> Result<LogSample, LinkError> {
        self.read(move |view, read_mode| view.sample_before(end, read_mode)).await
    }

    /// Returns the leader's response to a request for a sample.
    pub(crate) async fn sample_frame(&self, end: PhysicalOffset) -> Result<Frame, LinkError> {
        let body = self.sample_before(end).await?.encode();
        Ok(Frame { header: TransferHeader { epoch: SAMPLE_MARKER, at: end, length: body.len() }, body })
    }

    /// Compares the follower's records before `common_end` with the leader's.
    pub(crate) async fn compare_with_leader(
        &self,
        common_end: PhysicalOffset,
        reports: &mut ReportSink,
        frames: &mut FrameSource,
    ) -> Result<History, LinkError> {
        let own = self.sample_before(common_end).await?;
        let Some(end) = own.end().map(|end| end.min(common_end)) else { return Ok(History::Unknown) };
        reports.send(Report { epoch: SAMPLE_MARKER, end }).await?;
        let frame = frames.next().await?;
        let leaders = LogSample::decode(&frame.body)
            .filter(|_| frame.header.epoch == SAMPLE_MARKER)
            .ok_or(FrameError::Greeting)?;
        Ok(match (own.compare(&leaders), leaders.end()) {
            // In this place, the leader has damaged records or the unused end of a file.
            (History::Unknown, Some(earlier)) if earlier < end => self.sample_before(earlier).await?.compare(&leaders),
            (history, _) => history,
        })
    }
}
