//! Store startup and crash recovery (Java: `DefaultMessageStore.load`, `CommitLog.recoverNormally`,
//! `recoverAbnormally`).
//!
//! 1. `scan` inspects the files and the checkpoint.
//! 2. `plan` chooses the position from which the commit log is replayed.
//! 3. `execute` loads the queues below that position, then replays and dispatches the log from there. If the queues
//!    turn out to be incomplete, recovery returns to step 2.
//! 4. Recovery repairs corruption, finds the end of the log, and erases the data after it.
//!
//! Invariants:
//! - All queues are complete below the position at which the replay starts.
//! - Data after the end of the log is durably erased before anything is appended, so that no later crash can bring it
//!   back.
//! - The checkpoint is lowered before any data is removed, so that after a crash it does not claim removed data.

pub(super) mod checkpoint;
pub(super) mod corruption;
mod execute;
mod index;
mod lost_messages;
mod missing_log;
mod plan;
mod repair;
mod scan;

pub(super) use execute::RecoveredStore;
pub(super) use index::truncate_index;
pub use missing_log::check_log_not_missing;

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

use super::consume_queue::tombstones::Tombstones;
use super::error::Error;
use super::files::owner::check_and_record_owner;
use super::options::Options;
use super::replica::quarantine::{quarantine_store_if_requested, remove_incomplete_quarantine};
use super::retention::disk_limits::PendingWorkPolicy;
use super::retention::reserve;
use super::store::Store;
use crate::env::{Disk, LockGuard};
use crate::protocol::ids::Now;

/// Progress of opening a store. Other threads can read it while recovery runs.
#[derive(Debug, Default)]
pub struct Progress {
    phase: AtomicU8,
    bytes_done: AtomicU64,
    bytes_total: AtomicU64,
    records: AtomicU64,
}

/// The current phase of opening a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Opening has not started.
    Waiting,
    /// Inspecting files and loading the consume queues and the index.
    Loading,
    /// Replaying the commit log.
    Replaying,
    /// Erasing the data after the log's end, and writing and fsyncing the queues.
    Finishing,
    /// The store is open.
    Done,
}

impl Progress {
    /// Returns the current phase.
    #[must_use]
    pub fn phase(&self) -> Phase {
        match self.phase.load(Ordering::Relaxed) {
            0 => Phase::Waiting,
            1 => Phase::Loading,
            2 => Phase::Replaying,
            3 => Phase::Finishing,
            _ => Phase::Done,
        }
    }

    /// Returns the number of log bytes that the replay has scanned so far, and the maximum number to scan.
    #[must_use]
    pub fn scanned_and_total_bytes(&self) -> (u64, u64) {
        (self.bytes_done.load(Ordering::Relaxed), self.bytes_total.load(Ordering::Relaxed))
    }

    /// Returns the number of records that the replay has scanned so far.
    #[must_use]
    pub fn records(&self) -> u64 {
        self.records.load(Ordering::Relaxed)
    }

    fn enter(&self, phase: Phase) {
        self.phase.store(phase as u8, Ordering::Relaxed);
    }

    fn begin_replay(&self, total_bytes: i64) {
        self.enter(Phase::Replaying);
        self.bytes_done.store(0, Ordering::Relaxed);
        self.records.store(0, Ordering::Relaxed);
        self.bytes_total.store(total_bytes.unsigned_abs(), Ordering::Relaxed);
    }

    fn set_replayed(&self, bytes: i64, records: u64) {
        self.bytes_done.store(bytes.unsigned_abs(), Ordering::Relaxed);
        self.records.store(records, Ordering::Relaxed);
    }
}

impl Store {
    /// Opens a store: locks its directory, checks which broker owns it, loads it and recovers from a crash if needed.
    /// The call blocks, possibly for a long time after a crash.
    ///
    /// # Errors
    /// The directory is locked or belongs to another broker, a file has a wrong length or is missing, or a file system
    /// call failed.
    pub fn open(options: Options, disk: Arc<dyn Disk>, now: Now, progress: &Progress) -> Result<Store, Error> {
        // If the disk is full, delete the reserve file, which holds back a little space for this case, and retry. The
        // retry is safe, because opening a store can be repeated after any failure.
        reserve::retry_with_reserve(disk.as_ref(), &options.store.reserve(), || {
            Store::try_open(&options, &disk, now, progress)
        })
    }

    fn try_open(options: &Options, disk: &Arc<dyn Disk>, now: Now, progress: &Progress) -> Result<Store, Error> {
        progress.enter(Phase::Loading);
        let store_options = &options.store;
        // An operator can request a resync, in which the store starts empty and replicates from another broker.
        if let Some(quarantine_dir) = quarantine_store_if_requested(store_options, disk.as_ref(), now.wall)? {
            tracing::warn!(dir = %quarantine_dir.display(), "resync requested: the store's data was moved to a quarantine directory, and the store starts empty");
        } else if !options.is_resyncing {
            check_log_not_missing(disk.as_ref(), store_options)?;
        }
        for dir in [&store_options.root, &store_options.commit_log, &store_options.consume_queue()] {
            disk.create_dir(dir).map_err(Error::io("create", dir))?;
        }
        let lock = lock_store(options, disk.as_ref())?;
        // A replica quarantines log data by copying it aside before a truncation. If a crash interrupted that, delete
        // the incomplete copy.
        remove_incomplete_quarantine(disk.as_ref(), &store_options.root);
        // Check that the directory belongs to this broker, and record the owner in a marker file. A directory that is
        // new or was copied from another store is a new replica, and gets the random `new_copy_id` as its id.
        if let Some((owner, new_copy_id)) = &options.owner {
            super::archive::note_if_copy(disk.as_ref(), store_options)?;
            check_and_record_owner(disk.as_ref(), store_options, owner, *new_copy_id)?;
        }
        let device = disk.device(&store_options.commit_log).map_err(Error::io("inspect", &store_options.commit_log))?;
        let disk_state = scan::scan(options, disk)?;
        // The `abort` file exists while the broker runs, so that the next start can detect a crash.
        let write_abort = || {
            reserve::retry_with_reserve(disk.as_ref(), &store_options.reserve(), || {
                write_abort_file(options, disk.as_ref())
            })
        };
        if !disk_state.crashed {
            write_abort()?;
        }
        let recovered = execute::execute(options.clone(), disk, &disk_state, progress, now.wall)?;
        // A power loss is detected by comparing the boot id in the old `abort` file with the current one. Replace the
        // file only after recovery, so that the next start still detects the power loss if this recovery fails.
        if disk_state.crashed {
            match write_abort() {
                // Tolerate a full disk, because the old abort file still marks the store as running.
                Err(error) if error.is_disk_full() => {}
                result => result?,
            }
        }
        super::timers::invalidate_timer_log_if_stale(&recovered.shared, disk.as_ref(), recovered.end)?;
        let mut store = Store::new(recovered, device, lock, now.steady);
        store.start_clock(disk.as_ref(), now);
        Tombstones::load(&store.view())?;
        super::archive::load(&store.shared, disk.as_ref(), now.wall)?;
        super::floors::load::load(&store.view(), disk.as_ref())?;
        progress.enter(Phase::Done);
        // Apply the limits on disk usage now, and make pending deliveries wait if the disk is too full. Otherwise all
        // scheduled messages that came due during the downtime would be written before the first disk usage check
        // finishes.
        if let Ok(space) = disk.space(&store_options.commit_log) {
            store.set_disk_space_limits(store.commit_log_disk(space, store.written()).limits(PendingWorkPolicy::Waits));
        }
        Ok(store)
    }
}

/// The file locks that keep other brokers from opening the store.
struct Locks {
    _locks: Vec<Box<dyn LockGuard>>,
}

impl LockGuard for Locks {}

/// Locks the root with Java's lock file. Also locks the commit log and consume queue directories, since two stores with
/// different roots may share these directories through a link or a mount.
fn lock_store(options: &Options, disk: &dyn Disk) -> Result<Box<dyn LockGuard>, Error> {
    const ROOT_CONFIG_KEY: &str = "storePathRootDir";
    let store = &options.store;
    let mut locks = vec![disk.lock(&store.lock()).map_err(Error::lock(&store.lock(), ROOT_CONFIG_KEY))?];
    for (config_key, dir) in [("storePathCommitLog", &store.commit_log), (ROOT_CONFIG_KEY, &store.consume_queue())] {
        locks.push(disk.lock_dir(dir).map_err(Error::lock(dir, config_key))?);
    }
    Ok(Box::new(Locks { _locks: locks }))
}

/// Writes the `abort` file, which marks a running broker and holds the process id, as in Java. mqcontainer adds the
/// machine's boot id on a second line.
fn write_abort_file(options: &Options, disk: &dyn Disk) -> Result<(), Error> {
    let path = options.store.abort();
    let mut content = std::process::id().to_string();
    if let Some(boot_id) = disk.boot_id() {
        content = format!("{content}\n{boot_id}");
    }
    disk.replace(&path, content.as_bytes(), None).map_err(Error::io("write", &path))
}

/// Returns whether the machine has rebooted since the `abort` file was written, so that data that was not fsynced may
/// be lost. A Java broker's file has no boot id. In that case, as in Java, all written data is assumed to be present.
fn has_lost_power(options: &Options, disk: &dyn Disk) -> Result<bool, Error> {
    let path = options.store.abort();
    if !disk.exists(&path) {
        return Ok(false);
    }
    let content = disk.read(&path).map_err(Error::io("read", &path))?;
    let content = String::from_utf8_lossy(&content);
    let boot_id = content.split_once('\n').map(|(_, boot_id)| boot_id);
    Ok(boot_id.is_some_and(|boot_id| disk.boot_id().is_some_and(|current_boot_id| current_boot_id != boot_id)))
}
