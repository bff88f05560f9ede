//! The share that a store reports while its neighbors are starting.
//!
//! A disk usage check divides the disk among the stores that have been measured, so the first store to start gets all
//! of it. That is the safe basis for deleting files, but it would mislead an operator until the next check.

use std::path::PathBuf;

use mqcontainer_env::DiskSpace;

use super::neighbors::{DiskShares, Footprint};
use super::shares::{SharedDisk, Thresholds, judge};

/// What a check that missed some neighbors knew about the disk of the commit log.
pub(crate) struct ProvisionalShare {
    pub(crate) table: DiskShares,
    pub(crate) log_dir: PathBuf,
    pub(crate) footprint: Footprint,
    pub(crate) space: DiskSpace,
    pub(crate) thresholds: Thresholds,
}

impl ProvisionalShare {
    /// Divides the disk among the stores that have been measured by now. Does no I/O.
    pub(super) fn bytes(&self) -> u64 {
        let pool = self.footprint.log_pool;
        let neighbors = self.table.listed_neighbors(&self.log_dir);
        let disk = SharedDisk {
            space: self.space,
            own: self.footprint.on(pool),
            neighbors: neighbors.on(&self.footprint, pool),
            unmeasured_count: neighbors.unmeasured_count(),
            has_waited: false,
        };
        judge(&disk, self.thresholds).share
    }
}
