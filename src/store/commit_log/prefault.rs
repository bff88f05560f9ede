//! Memory for the log, taken ahead of its end. Pure.
//!
//! Half of a large write is the kernel finding and clearing pages for it, and more in a virtual machine. While a log grows fast a job does that on
//! another thread, so that its broker's one task only copies. Nothing depends on the job: it writes nothing, and may come late or fail.

use std::ops::Range;

use crate::protocol::ids::{Moment, PhysicalOffset};

/// A log grows fast when it grows by so much
const STEP_BYTES: i64 = 4 << 20;
/// within this time: about 300,000 messages of 1 KiB a second. In all it costs a tenth more CPU, so it is for a task that is near its limit.
const STEP_MILLIS: i64 = 12;
/// How far ahead memory is taken.
const PREFAULT_BYTES: i64 = 3 * STEP_BYTES;

/// How a log has grown, and what is ready for it.
#[derive(Debug, Default)]
pub(crate) struct Prefault {
    /// When and where the present step began.
    step_start: (Moment, PhysicalOffset),
    prefaulted_until: PhysicalOffset,
    is_running: bool,
}

impl Prefault {
    /// What a job is to get ready now, of the file that is written.
    pub(crate) fn next_range(
        &mut self,
        now: Moment,
        end: PhysicalOffset,
        file_end: PhysicalOffset,
    ) -> Option<Range<PhysicalOffset>> {
        if (0..STEP_BYTES).contains(&(end - self.step_start.1)) || self.is_running {
            return None;
        }
        let (step_started_at, from) = std::mem::replace(&mut self.step_start, (now, end));
        let range = self.prefaulted_until.max(end)..file_end.min(end + PREFAULT_BYTES);
        // The first look finds where the log stood at the start.
        let is_fast = from.0 > 0 && from < end && now.since(step_started_at) <= STEP_MILLIS;
        self.is_running = is_fast && !range.is_empty();
        self.prefaulted_until = if is_fast { range.end } else { end };
        self.is_running.then_some(range)
    }

    /// The job has ended.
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
        let mut due = |millis: i64, mib: i64| {
            prefault.finish();
            let range = prefault.next_range(Moment(millis), PhysicalOffset(mib << 20), PhysicalOffset(128 << 20));
            range.map(|range| range.start.0 >> 20..range.end.0 >> 20)
        };
        assert_eq!([due(0, 100), due(1_000, 104), due(1_005, 106)], [None, None, None]);
        assert_eq!([due(1_010, 108), due(1_020, 112)], [Some(108..120), Some(120..124)]);
        assert_eq!([due(1_030, 118), due(1_040, 122)], [Some(124..128), None], "up to the end of the file");
        assert_eq!([due(1_090, 50), due(1_100, 54)], [None, Some(54..66)], "after a cut");
    }
}
