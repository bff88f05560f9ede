//! Repair of damaged ranges from another replica's log. Where two replicas share their history, a record has the same
//! position and bytes on both. The broker proves that history and carries the bytes (`broker/features/ha/repair`).
//!
//! ```text
//! other replica                 this replica
//! inspect --LogCopy--> compare: choose for each record, keep the old bytes, overwrite
//!                      recheck: add the records to their queues, resolve the finding
//! ```
//!
//! `unreadable` does the same for blocks that the disk cannot read. `queues` and `index` rebuild derived files from the log.
//!
//! Invariants:
//!
//! - A range is in the saved list of damage before it is overwritten, and until its queue entries are durable. A repair
//!   can therefore be repeated after a crash.
//! - A readable record is replaced only if a checksum or its queue shows that the other copy is right.
//! - Comparing and rechecking are maintenance jobs, so no other job writes or deletes files meanwhile.
//!
//! A repair may touch records that are not confirmed yet. A common epoch proves that the bytes are the same, and a new
//! leader cannot confirm anything until it knows the queue offsets in its log.

mod choice;
pub(super) mod compare;
mod index;
pub(super) mod inspect;
pub(super) mod places;
mod queues;
pub(super) mod recheck;
mod set_aside;
mod unreadable;

use std::cell::OnceCell;
use std::collections::HashMap;
use std::sync::Arc;

use mqcontainer_env::Disk;
use mqcontainer_protocol::ids::PhysicalOffset;

use super::commit_log::checksummed_file::ChecksummedFile;
use super::consume_queue::deleted_topics::DeletedTopics;
use super::consume_queue::queue::Queue;
use super::consume_queue::table::QueueFile;
use super::consume_queue::tombstones::Tombstones;
use super::dispatch::dispatcher::Arrival;
use super::error::Error;
use super::index::Index;
use super::options::Options;
use super::read::LogReader;

/// One job reads about this much of the log for each fault, so that other maintenance can run in between.
const STEP_BYTES: i64 = 32 << 20;

/// The parts of the store that one step of a repair uses.
pub(super) struct RepairTarget<'a> {
    pub(super) options: &'a Options,
    pub(super) reader: LogReader<'a>,
    pub(super) index: &'a Index,
    pub(super) checksummed_file: &'a ChecksummedFile,
    pub(super) tombstones: &'a Tombstones,
    pub(super) deleted_topics: &'a DeletedTopics,
    /// The position of the newest deletion of each lite topic or parent topic. It is read when it is first needed.
    pub(super) lite_deletions: OnceCell<HashMap<String, PhysicalOffset>>,
}

impl RepairTarget<'_> {
    /// Saves the list of damage, after the ranges that are known to have checksums. After a crash, a damaged record that
    /// is no longer known to have a checksum would pass its recheck, and be delivered.
    fn save_findings(&self, disk: &dyn Disk) -> Result<(), Error> {
        let log = self.reader.log;
        self.checksummed_file.save_ranges(log, disk)?;
        log.damage.save(disk, &self.options.store.lost_messages())
    }

    /// Takes the next step for the unreadable log files, the damaged queue files and the index. Each logs its failure, and
    /// stays listed for a retry.
    pub(super) fn examine_faults(&self, disk: &dyn Disk) {
        unreadable::probe(self.reader.log);
        let _logged = self.rebuild_queue_file(disk);
        self.rebuild_index(disk);
    }

    /// Runs a read that cannot wait for a job, and rebuilds the queue files that it finds damaged. No other job may be running.
    pub(super) fn with_rebuilds<T>(&self, disk: &dyn Disk, read: impl Fn() -> Result<T, Error>) -> Result<T, Error> {
        let queues = self.reader.queues;
        loop {
            let rebuilds = queues.files.faults.rebuilds_total();
            match read() {
                Err(Error::AwaitingRebuild { .. }) => {}
                result => return result,
            }
            while queues.damaged.count() > 0 {
                self.rebuild_queue_file(disk)?;
            }
            if queues.files.faults.rebuilds_total() == rebuilds {
                return read();
            }
        }
    }
}

/// The changes of a repair job that the store's owner must account for, even if the job has failed.
#[derive(Default)]
pub(super) struct RepairEffects {
    pub(super) has_rewritten_log: bool,
    pub(super) has_resolved_findings: bool,
    /// Whether the log can no longer be fsynced, so that only a restart lets the repair continue.
    pub(super) has_sync_failed: bool,
    /// Change in the number of queue entries in memory.
    pub(super) tail_growth: isize,
    pub(super) unsynced_files: Vec<QueueFile>,
    pub(super) queues_to_trim: Vec<Arc<Queue>>,
    /// The messages that were added at the end of their queues.
    pub(super) arrivals: Vec<Arrival>,
    pub(super) confirmed_jumps: Vec<ConfirmedJump>,
}

/// A record that a queue holds back, although the master has it in the same queue.
pub(super) struct ConfirmedJump {
    pub(super) queue: Arc<Queue>,
    pub(super) arrival: Arrival,
}
