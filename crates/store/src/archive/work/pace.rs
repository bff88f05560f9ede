//! Slows an upload down while messages are being appended, because it competes with them for the CPU and the disk. This
//! module does no I/O.

use std::time::Duration;

use mqcontainer_protocol::ids::PhysicalOffset;

/// An upload pauses for [`PAUSE`] after this many bytes, which limits it to about 30 MiB/s.
const BYTES_PER_PAUSE: i64 = 256 << 10;
const PAUSE: Duration = Duration::from_millis(8);

/// An upload pauses only while it is this many times faster than the log grows, so that its backlog still shrinks.
const LEAD_MIN: i64 = 4;

pub(super) struct Pace {
    /// The end of the log when the upload began, and at the last decision.
    first_log_end: PhysicalOffset,
    last_log_end: PhysicalOffset,
    bytes: i64,
    bytes_at_last_decision: i64,
}

impl Pace {
    pub(super) fn new(log_end: PhysicalOffset) -> Pace {
        Pace { first_log_end: log_end, last_log_end: log_end, bytes: 0, bytes_at_last_decision: 0 }
    }

    /// Returns the pause that is due after the upload has read `bytes` more.
    pub(super) fn pause_after(&mut self, bytes: usize, log_end: PhysicalOffset) -> Option<Duration> {
        self.bytes += i64::try_from(bytes).unwrap_or(0);
        if self.bytes - self.bytes_at_last_decision < BYTES_PER_PAUSE {
            return None;
        }
        self.bytes_at_last_decision = self.bytes;
        let has_appends = std::mem::replace(&mut self.last_log_end, log_end) < log_end;
        (has_appends && (log_end - self.first_log_end) * LEAD_MIN < self.bytes).then_some(PAUSE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of pauses in an upload of 16 MiB, during each 64 KiB of which the log grows by `appended` bytes.
    fn pauses(appended: i64) -> usize {
        let mut pace = Pace::new(PhysicalOffset(1_000));
        (1..=256).filter_map(|count| pace.pause_after(64 << 10, PhysicalOffset(1_000 + count * appended))).count()
    }

    #[test]
    fn an_upload_pauses_for_sends_unless_it_would_fall_behind_them() {
        assert_eq!([pauses(0), pauses(100), pauses(15 << 10), pauses(16 << 10)], [0, 64, 64, 0]);
    }
}
