//! What the parts of a store have in common when they cannot read a file, or find a derived file damaged. Each part
//! lists its own faults, and `store/repair.rs` schedules the job that examines them.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use mqcontainer_env::Disk;

use crate::error::Error;

/// The unit in which a disk fails to read. Only a write of a whole block replaces it without reading it first.
pub(crate) const DISK_BLOCK_BYTES: usize = 4_096;

/// The counts of a store's faults, and the signal that they need a job.
#[derive(Default)]
pub(crate) struct Faults {
    needs_job: AtomicBool,
    is_persistent: AtomicBool,
    /// The next two count from the start, or from when an operator last cleared the findings.
    failed_reads: AtomicU64,
    rebuilds: AtomicU64,
    rebuilds_total: AtomicU64,
}

impl Faults {
    pub(crate) fn request_job(&self) {
        self.needs_job.store(true, Ordering::Release);
    }

    pub(crate) fn take_job_request(&self) -> bool {
        self.needs_job.load(Ordering::Acquire) && self.needs_job.swap(false, Ordering::AcqRel)
    }

    pub(crate) fn is_persistent(&self) -> bool {
        self.is_persistent.load(Ordering::Relaxed)
    }

    pub(crate) fn set_persistent(&self, is_persistent: bool) {
        self.is_persistent.store(is_persistent, Ordering::Relaxed);
    }

    pub(crate) fn count_failed_read(&self) {
        self.failed_reads.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn count_rebuild(&self) {
        self.rebuilds.fetch_add(1, Ordering::Relaxed);
        self.rebuilds_total.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn failed_reads(&self) -> u64 {
        self.failed_reads.load(Ordering::Relaxed)
    }

    pub(crate) fn rebuilds(&self) -> u64 {
        self.rebuilds.load(Ordering::Relaxed)
    }

    pub(crate) fn rebuilds_total(&self) -> u64 {
        self.rebuilds_total.load(Ordering::Relaxed)
    }

    pub(crate) fn clear_counts(&self) {
        self.failed_reads.store(0, Ordering::Relaxed);
        self.rebuilds.store(0, Ordering::Relaxed);
    }
}

/// Reads a small file that may be absent. Unlike [`Disk::exists`], this does not mistake an I/O error for absence.
pub(crate) fn read_if_exists(disk: &dyn Disk, path: &Path) -> Result<Option<Vec<u8>>, Error> {
    match disk.read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).map_err(Error::io("read", path)),
    }
}

/// Reads a file that only shortens the start. A failure is logged, and the file then counts as absent.
pub(crate) fn read_snapshot(disk: &dyn Disk, path: &Path) -> Option<Vec<u8>> {
    read_if_exists(disk, path).unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot read a snapshot, so its content is rebuilt. Check the disk");
        None
    })
}
