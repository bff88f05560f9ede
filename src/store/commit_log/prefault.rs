//! Prefaulting: decides when to allocate page cache pages ahead of the end of the commit log. Does no I/O.
//!
//! The kernel spends half the time of a large write allocating and clearing pages, and even more in a virtual machine.
//! While the log grows fast, a job does that on another thread, so that the broker's task only copies bytes. The job is
//! only an optimization: it writes nothing, and may run late or fail.

use std::ops::Range;

use crate::protocol::ids::{Moment, PhysicalOffset};

/// The log's growth is measured in steps of this many bytes.
const STEP_BYTES: i64 = 4 << 20;
/// The log counts as growing fast if a step takes at most this long. That corresponds to about 300,000 messages of 1
/// KiB per second. Prefaulting costs 10% more CPU overall, so it is used only when the broker's task is close to using
/// a whole core.
const FAST_STEP_MILLIS_MAX: i64 = 12;
/// How far beyond the end of the log to prefault.
const PREFAULT_BYTES: i64 = 3 * STEP_BYTES;

/// Tracks the log's growth rate and the range that is already prefaulted.
#[derive(Debug, Default)]
pub(crate) struct Prefault {
    /// Time and log offset at which the current step began.
    step_start: (Moment, PhysicalOffset),
    prefaulted_until: PhysicalOffset,
    /// Whether a prefault job is in progress.
    is_running: bool,
}

impl Prefault {
    /// Returns the range of the current file that a job should prefault now, if any, and marks that job as running.
    /// `end` is the end of the log.
    pub(crate) fn start_next_range(
        &mut self,
        now: Moment,
        end: PhysicalOffset,
        file_end: PhysicalOffset,
    ) -> Option<Range<PhysicalOffset>> {
        // The current step lasts until the log has grown by `STEP_BYTES`, or has been truncated below the step's start.
        if (0..STEP_BYTES).contains(&(end - self.step_start.1)) || self.is_running {
            return None;
        }
        let (step_started_at, step_start_offset) = std::mem::replace(&mut self.step_start, (now, end));
        let range = self.prefaulted_until.max(end)..file_end.min(end + PREFAULT_BYTES);
        // The first call (`step_start_offset` is 0) only records the initial end of the log.
        let is_fast =
            step_start_offset.0 > 0 && step_start_offset < end && now.since(step_started_at) <= FAST_STEP_MILLIS_MAX;
        self.is_running = is_fast && !range.is_empty();
        self.prefaulted_until = if is_fast { range.end } else { end };
        self.is_running.then_some(range)
    }

    /// Records that the prefault job has finished.
    pub(crate) fn finish(&mut self) {
        self.is_running = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefaults_each_range_once_and_only_when_the_log_grows_fast() {
        let mut prefault = Prefault::default();
        // `next_range` takes the time in milliseconds and the end of the log in MiB, and returns the range to prefault
        // in MiB. The file ends at 128 MiB.
        let mut next_range = |millis: i64, mib: i64| {
            prefault.finish();
            let range = prefault.start_next_range(Moment(millis), PhysicalOffset(mib << 20), PhysicalOffset(128 << 20));
            range.map(|range| range.start.0 >> 20..range.end.0 >> 20)
        };
        assert_eq!([next_range(0, 100), next_range(1_000, 104), next_range(1_005, 106)], [None, None, None]);
        assert_eq!([next_range(1_010, 108), next_range(1_020, 112)], [Some(108..120), Some(120..124)]);
        assert_eq!(
            [next_range(1_030, 118), next_range(1_040, 122)],
            [Some(124..128), None],
            "a range stops at the end of the file"
        );
        assert_eq!(
            [next_range(1_090, 50), next_range(1_100, 54)],
            [None, Some(54..66)],
            "prefaulting resumes after a truncation"
        );
    }
}
