//! Checks by content that a follower's log has the same history as its leader's.
//!
//! The epochs say up to which offset two logs should be equal, but a group that was founded twice uses the same epoch
//! numbers twice. Before the follower changes anything, it therefore compares the records before that offset. Java
//! offers no samples, so its epochs are trusted.
//!
//! A conflict is found again on every connection, and is not saved. Votes ignore it, because they would need a
//! comparison between every pair of members. A leader with an unrelated log gets no acknowledgements from the others.

use mqcontainer_env::PoolShare;
use mqcontainer_protocol::body::log_sample::{History, LogSample};
use mqcontainer_protocol::ha::{FrameError, SAMPLE_MARKER, TransferHeader};
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_store::{ReadError, ReadMode, View};

use super::link::{Frame, LinkError};
use super::sender::{LinkCloseReason, LogState};

/// What a follower must read from its own log for the comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogQuery {
    /// The last records before this offset.
    SampleBefore(PhysicalOffset),
    /// Whether the log has no records other than those that begin Raft terms.
    HasOnlyTermMarkers,
}

/// The result of a [`LogQuery`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogAnswer {
    /// The result of [`LogQuery::SampleBefore`].
    Sample(LogSample),
    /// The result of [`LogQuery::HasOnlyTermMarkers`].
    HasOnlyTermMarkers(bool),
}

impl LogQuery {
    /// Reads the answer.
    ///
    /// # Errors
    /// Returns [`ReadError`] if the log cannot be read in this mode.
    pub fn run(self, view: &View, read_mode: ReadMode) -> Result<LogAnswer, ReadError> {
        match self {
            LogQuery::SampleBefore(end) => view.sample_before(end, read_mode).map(LogAnswer::Sample),
            LogQuery::HasOnlyTermMarkers if read_mode == ReadMode::CacheOnly => Err(ReadError::WouldBlock),
            LogQuery::HasOnlyTermMarkers => Ok(LogAnswer::HasOnlyTermMarkers(view.has_only_term_markers())),
        }
    }
}

/// Reads the leader's response to a request for a sample.
///
/// # Errors
/// Returns [`ReadError`] if the log cannot be read in this mode.
pub fn sample_frame(view: &View, end: PhysicalOffset, read_mode: ReadMode) -> Result<Frame, ReadError> {
    let body = view.sample_before(end, read_mode)?.encode();
    Ok(Frame { header: TransferHeader { epoch: SAMPLE_MARKER, at: end, length: body.len() }, body })
}

/// The state of the comparison at the follower. It does no I/O.
#[derive(Debug)]
pub(crate) enum Comparison {
    /// The leader would replace the whole log. Its election is no reason, because another group may have held it.
    ReadingWholeLog,
    ReadingOwnSample {
        common_end: PhysicalOffset,
    },
    /// The follower needs the leader's records before `end`.
    AskingLeader {
        own: LogSample,
        end: PhysicalOffset,
        is_sent: bool,
    },
    /// The leader's records end earlier, because it has damaged records or the unused end of a file in that place.
    ReadingEarlierSample {
        leaders: LogSample,
        end: PhysicalOffset,
    },
    /// Nothing shows that the histories differ.
    Passed,
}

impl Comparison {
    /// Begins to compare two logs that match up to `common_end` according to their epochs.
    pub(crate) fn new(common_end: PhysicalOffset, log: &LogState) -> Comparison {
        if common_end > log.min_offset {
            Comparison::ReadingOwnSample { common_end }
        } else if common_end < log.end {
            Comparison::ReadingWholeLog
        } else {
            Comparison::Passed
        }
    }

    pub(crate) fn on_read(&mut self, answer: LogAnswer) -> Result<(), LinkCloseReason> {
        match (&*self, answer) {
            (Comparison::ReadingWholeLog, LogAnswer::HasOnlyTermMarkers(is_dispensable)) => {
                self.conclude(if is_dispensable { History::Unknown } else { History::Different })
            }
            (&Comparison::ReadingOwnSample { common_end }, LogAnswer::Sample(own)) => {
                let Some(end) = own.end() else { return self.conclude(History::Unknown) };
                *self = Comparison::AskingLeader { own, end: end.min(common_end), is_sent: false };
                Ok(())
            }
            (Comparison::ReadingEarlierSample { leaders, .. }, LogAnswer::Sample(own)) => {
                self.conclude(own.compare(leaders))
            }
            (state, answer) => unreachable!("{state:?} has not asked for {answer:?}"),
        }
    }

    pub(crate) fn on_frame(&mut self, frame: &Frame) -> Result<(), LinkCloseReason> {
        let leaders = LogSample::decode(&frame.body).filter(|_| frame.header.epoch == SAMPLE_MARKER);
        let (Comparison::AskingLeader { own, end, is_sent: true }, Some(leaders)) = (&*self, leaders) else {
            return Err(FrameError::Greeting.into());
        };
        match (own.compare(&leaders), leaders.end()) {
            (History::Unknown, Some(earlier)) if earlier < *end => {
                *self = Comparison::ReadingEarlierSample { leaders, end: earlier };
                Ok(())
            }
            (history, _) => self.conclude(history),
        }
    }

    fn conclude(&mut self, history: History) -> Result<(), LinkCloseReason> {
        if history == History::Different {
            return Err(LinkCloseReason::UnrelatedLog);
        }
        *self = Comparison::Passed;
        Ok(())
    }
}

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
            Err(ReadError::WouldBlock) => {
                let view = self.view.clone();
                let on_pool = self.io_share.run(move || read(&view, ReadMode::Blocking));
                on_pool.await.map_err(|error| LinkError::Read(error.to_string()))?
            }
            result => result,
        };
        result.map_err(|error| LinkError::Read(error.to_string()))
    }
}
