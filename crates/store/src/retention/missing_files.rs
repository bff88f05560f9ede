//! Whether the commit log files before the start of the log would have expired by now. If not, another replica may still
//! have them, and consumers can be made to wait instead of skipping their messages.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use mqcontainer_protocol::ids::{Millis, PhysicalOffset};
use parking_lot::Mutex;

use super::policy::SegmentInfo;
use crate::clock::{Age, Cutoff};
use crate::commit_log::segments::CommitLog;
use crate::read_mode::ReadMode;

/// The newest file that the log lacks.
#[derive(Clone, Copy)]
struct MissingFile {
    end: PhysicalOffset,
    modified: Millis,
}

pub(crate) struct MissingFiles {
    newest: Mutex<Option<MissingFile>>,
    are_unexpired: AtomicBool,
    /// Consumers may skip the unexpired messages before this position.
    skippable_end: AtomicI64,
}

impl Default for MissingFiles {
    fn default() -> MissingFiles {
        MissingFiles { newest: Mutex::default(), are_unexpired: false.into(), skippable_end: i64::MAX.into() }
    }
}

impl MissingFiles {
    /// Dates a missing file that this run has not deleted. It was last written when the first record of the next file
    /// did not fit. Blocks on I/O.
    pub(crate) fn date_if_unknown(&self, log: &CommitLog) {
        let end = log.start();
        if end.0 > 0
            && self.date_of(end).is_none()
            && let Ok(Some(modified)) = log.earliest_store_time(ReadMode::Blocking)
        {
            *self.newest.lock() = Some(MissingFile { end, modified });
        }
    }

    /// Notes that the log is about to start at `end`, behind `file`.
    pub(crate) fn on_deleting(&self, file: &SegmentInfo, end: PhysicalOffset, cutoff: &Cutoff) {
        *self.newest.lock() = Some(MissingFile { end, modified: file.modified });
        self.check_expiry(end, cutoff);
    }

    /// A file whose date is unknown counts as unexpired.
    pub(crate) fn check_expiry(&self, log_start: PhysicalOffset, cutoff: &Cutoff) {
        let last = log_start + -1;
        let has_expired = self.date_of(log_start).is_some_and(|date| cutoff.age(last..=last, date) == Age::Expired);
        self.are_unexpired.store(log_start.0 > 0 && !has_expired, Ordering::Release);
    }

    fn date_of(&self, end: PhysicalOffset) -> Option<Millis> {
        self.newest.lock().filter(|file| file.end == end).map(|file| file.modified)
    }

    pub(crate) fn are_unexpired(&self) -> bool {
        self.are_unexpired.load(Ordering::Acquire)
    }

    pub(crate) fn set_skippable_end(&self, end: PhysicalOffset) {
        self.skippable_end.store(end.0, Ordering::Release);
    }

    pub(crate) fn are_awaited(&self, log: &CommitLog) -> bool {
        self.are_unexpired() && log.start().0 > self.skippable_end.load(Ordering::Acquire)
    }
}
