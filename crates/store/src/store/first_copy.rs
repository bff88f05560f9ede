//! Tracks a new replica's first copy of its master's log, and applies its limit (`disk_space/first_copy.rs`).
//!
//! A marker file exists while the copy is incomplete, so that the limit outlasts a restart. An operator who accepts
//! forced cleaning deletes it.

use mqcontainer_config::Retention;
use mqcontainer_env::Disk;
use mqcontainer_protocol::ids::PhysicalOffset;

use super::Store;
use crate::disk_space::first_copy::{CopyLimit, CopyProgress, small_log_bytes};
use crate::disk_space::neighbors::Footprint;
use crate::disk_space::reserve;
use crate::error::{AppendError, Error};
use crate::files::file_names::FIRST_COPY;
use crate::retention::disk_usage::{DiskReport, MarkerCheck};

const MIB: u64 = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FirstCopy {
    Running {
        limit: CopyLimit,
        /// The last known end of the master's log.
        master_end: Option<PhysicalOffset>,
    },
    /// The next disk usage check deletes the marker.
    Ending,
    Done,
}

impl FirstCopy {
    pub(super) fn is_running(self) -> bool {
        matches!(self, FirstCopy::Running { .. })
    }

    pub(super) fn marker_check(self) -> MarkerCheck {
        match self {
            FirstCopy::Running { .. } => MarkerCheck::Inspect,
            FirstCopy::Ending => MarkerCheck::Delete,
            FirstCopy::Done => MarkerCheck::Skip,
        }
    }
}

impl Store {
    /// Begins a first copy if the store of a starting slave or resyncing master is empty, or resumes one. Blocks on disk
    /// I/O.
    ///
    /// A DLedger member that `has_discarded_log` begins none. It has freed its old log, unlike a store that was
    /// quarantined, and must rejoin its group without an operator.
    ///
    /// # Errors
    /// The marker cannot be written.
    pub fn load_first_copy(&mut self, disk: &dyn Disk, is_slave: bool, has_discarded_log: bool) -> Result<(), Error> {
        let options = &self.shared.options;
        let marker = options.store.root.join(FIRST_COPY);
        let replicates = is_slave || (options.is_resyncing && self.is_following());
        if !disk.exists(&marker) {
            if !replicates || self.written().0 > 0 || has_discarded_log {
                return Ok(());
            }
            reserve::replace_using_reserve(disk, &options.store, &marker, &[])?;
        }
        let limit = CopyLimit::LogBytes(small_log_bytes(self.shared.disk_status.disks().log));
        self.first_copy = if replicates { FirstCopy::Running { limit, master_end: None } } else { FirstCopy::Ending };
        Ok(())
    }

    /// Tells a first copy where the master's log ends.
    pub fn set_first_copy_target(&mut self, end: PhysicalOffset) {
        if let FirstCopy::Running { master_end, .. } = &mut self.first_copy {
            *master_end = Some(end);
        }
    }

    /// Lifts the limit of a first copy, if one is running.
    pub fn end_first_copy(&mut self) {
        if self.first_copy.is_running() {
            self.first_copy = FirstCopy::Ending;
            self.shared.disk_status.set_copy_obstacle(None);
            self.request_disk_check();
        }
    }

    /// Applies the result of a disk usage check. `footprint` is what this store has on its disks.
    pub(super) fn limit_first_copy(&mut self, report: &DiskReport, retention: &Retention, footprint: &Footprint) {
        if !report.has_first_copy_marker {
            self.end_first_copy();
            self.first_copy = FirstCopy::Done;
        }
        let FirstCopy::Running { master_end, .. } = self.first_copy else { return };
        let copied_bytes = self.log_bytes(report);
        // Only the first bytes show where the master's log starts.
        let remaining = master_end.filter(|_| copied_bytes > 0).map_or(0, |end| end - report.input.written);
        let remaining_bytes = u64::try_from(remaining).unwrap_or(0);
        let is_one_file = master_end.is_some_and(|end| end - self.shared.log.start() < self.shared.log.segment_bytes());
        let neighbors = report.neighbors.on(footprint, report.log_pool.id);
        let progress = CopyProgress {
            disks: report.disks,
            forced_percent: retention.disk_clean_forcibly_percent,
            copied_bytes,
            remaining_bytes,
            is_reclaimable: retention.clean_forcibly && !is_one_file,
            neighbors: &neighbors,
            unmeasured_count: report.neighbors.unmeasured_count(),
        };
        let limit = progress.limit();
        self.first_copy = FirstCopy::Running { limit, master_end };
        self.shared.disk_status.set_copy_obstacle(match limit {
            CopyLimit::Shortfall(bytes) => Some(format!(
                "the copied commit log does not fit below diskSpaceCleanForciblyRatio; free at least {} MiB on this \
                 replica's disk, or choose another. To copy anyway and let the brokers on that disk delete unexpired \
                 messages or refuse sends, delete {}",
                bytes.div_ceil(MIB),
                self.shared.options.store.root.join(FIRST_COPY).display()
            )),
            CopyLimit::Unlimited | CopyLimit::LogBytes(_) => None,
        });
    }

    /// Checks that a first copy may write at `position`.
    pub(super) fn admit_to_first_copy(&mut self, position: PhysicalOffset) -> Result<(), AppendError> {
        let FirstCopy::Running { limit, .. } = self.first_copy else { return Ok(()) };
        match limit {
            CopyLimit::Shortfall(_) => {
                Err(AppendError::DiskFull(self.shared.disk_status.copy_obstacle().unwrap_or_default()))
            }
            CopyLimit::LogBytes(max) if (position - self.shared.log.start()).unsigned_abs() > max => {
                self.request_disk_check();
                Err(AppendError::Busy)
            }
            CopyLimit::LogBytes(_) | CopyLimit::Unlimited => Ok(()),
        }
    }
}
