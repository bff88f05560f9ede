//! What a replica reads from its commit log before it lets a master continue or replace that log.

use std::ops::ControlFlow;

use mqcontainer_protocol::body::log_sample::LogSample;
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_protocol::topic_name;

use super::View;
use crate::commit_log::iter::walk;
use crate::error::ReadError;
use crate::read_mode::ReadMode;
use crate::replica::sample::sample_before;

impl View {
    /// Returns the last intact records that start before `end`, which need not be a record boundary.
    ///
    /// # Errors
    /// The read would block, or failed reads have left the sample empty.
    pub fn sample_before(&self, end: PhysicalOffset, read_mode: ReadMode) -> Result<LogSample, ReadError> {
        sample_before(&self.shared.log, end, read_mode)
    }

    /// Returns whether the log certainly has no records other than those that begin Raft terms. Blocks on disk I/O.
    pub fn has_only_term_markers(&self) -> bool {
        let (start, end) = self.log_range();
        let mut are_all_markers = true;
        let walked = walk(&self.shared.log, start, end, |record| {
            are_all_markers = record.topic == topic_name::DLEDGER_EPOCH;
            if are_all_markers { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        walked.is_ok() && are_all_markers
    }
}
