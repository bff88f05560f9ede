//! Notices the repair of timers that the wheel has skipped because they were damaged.

use mqcontainer_protocol::ids::{QueueId, QueueOffset};
use mqcontainer_protocol::topic_name::WHEEL_TIMER;

use super::Wheel;
use crate::read::LogReader;
use crate::read::queue_scan::ScanLimit;
use crate::read_mode::ReadMode;

impl Wheel {
    /// Returns whether a timer that indexing has skipped has been repaired since. Only a rebuild can add it.
    pub(in crate::timers) fn lacks_repaired_timer(&mut self, reader: LogReader<'_>) -> bool {
        let is_readable = |offset: &QueueOffset| {
            let limit = ScanLimit { messages: 1, bytes: 1 };
            let scan = reader.scan_queue(WHEEL_TIMER, QueueId(0), *offset, limit, ReadMode::Blocking);
            scan.is_ok_and(|scan| scan.entries.iter().any(|entry| entry.offset == *offset && entry.record.is_some()))
        };
        let repairs = reader.log.damage.repair_count();
        std::mem::replace(&mut self.repairs, repairs) != repairs && self.skipped_timers.iter().any(is_readable)
    }
}
