//! Group commit of fsyncs per device: fsyncs that wait for a thread of the shared I/O pool are combined into one
//! `syncfs`, which flushes a whole file system.
//!
//! ```text
//! broker a: fsync --> a free thread fsyncs its file
//! broker b: fsync --> a free thread fsyncs its file
//! broker c: fsync --\
//! broker d: fsync ---> wait; the next free thread runs one syncfs for all of them
//! broker e: fsync --/
//! ```
//!
//! Invariants:
//! - A `syncfs` replaces a file's fsync only if it began after that fsync was submitted.
//! - The kernel reports each failure only once per descriptor, so a concurrent or later `syncfs` could falsely report
//!   success. Therefore only one `syncfs` runs at a time, and none runs after a failure: every file is then fsynced
//!   individually and sees its own errors.
//!
//! Fsyncs run in parallel while threads are free, because `syncfs` also writes pages that no request waits for. They
//! are combined only on ext4 with Linux 5.18 or later, because XFS may leave data in the device's cache. So may ext4
//! without a journal, where one `fdatasync` therefore follows.

use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::Job;
use crate::{DeviceId, Disk, Volume};

/// Minimum number of waiting fsyncs to combine. Below this number, they run individually on parallel threads. That is
/// as fast as a `syncfs` and does not wait for the dirty pages of unrelated files.
const SYNCFS_REQUESTS_MIN: usize = 3;

/// Called when an fsync request is served. If the argument is `true`, a `syncfs` has already flushed all data that was
/// written before the request was submitted. If it is `false`, the callback must fsync its file.
pub type SyncCallback = Box<dyn FnOnce(bool) + Send>;

/// The devices in use, and the number of syncs on all of them.
#[derive(Default)]
pub(super) struct Devices {
    by_id: Mutex<BTreeMap<DeviceId, Weak<Device>>>,
    sync_count: Arc<AtomicU64>,
}

impl Devices {
    /// Returns the `Device` for the file system that holds `path`, opening it on first use. A `syncfs` on it covers
    /// everything that is written after this call.
    pub(super) fn open(&self, disk: &dyn Disk, path: &Path) -> io::Result<Arc<Device>> {
        let id = disk.device(path)?;
        let mut by_id = self.by_id.lock();
        if let Some(device) = by_id.get(&id).and_then(Weak::upgrade) {
            return Ok(device);
        }
        let volume = disk.volume(path)?;
        let queue = Mutex::new(SyncQueue { may_start_syncfs: volume.can_replace_file_syncs(), ..SyncQueue::default() });
        let device = Arc::new(Device { id, volume, sync_count: Arc::clone(&self.sync_count), queue });
        by_id.retain(|_, device| device.strong_count() > 0);
        by_id.insert(id, Arc::downgrade(&device));
        Ok(device)
    }

    /// Returns the number of file and file system syncs so far.
    pub(super) fn sync_count(&self) -> u64 {
        self.sync_count.load(Ordering::Relaxed)
    }
}

/// A file system and its queue of waiting fsync requests.
pub struct Device {
    pub(super) id: DeviceId,
    /// The handle on which `syncfs` is called.
    volume: Arc<dyn Volume>,
    sync_count: Arc<AtomicU64>,
    queue: Mutex<SyncQueue>,
}

#[derive(Default)]
struct SyncQueue {
    /// The callbacks of the requests that have not been served yet, by request id.
    waiting: BTreeMap<u64, SyncCallback>,
    last_id: u64,
    /// Whether a `syncfs` may start: the file system supports it, none is running and none has failed.
    may_start_syncfs: bool,
}

impl SyncQueue {
    /// Removes request `id` and returns its callback, or an empty list if an earlier `syncfs` has served it.
    ///
    /// If a `syncfs` may start and enough requests are waiting, removes and returns all of them. The caller must then
    /// run the `syncfs`, and no other may start until it has succeeded.
    fn take(&mut self, id: u64) -> Vec<SyncCallback> {
        let Some(callback) = self.waiting.remove(&id) else { return Vec::new() };
        if !self.may_start_syncfs || self.waiting.len() + 1 < SYNCFS_REQUESTS_MIN {
            return vec![callback];
        }
        self.may_start_syncfs = false;
        std::iter::once(callback).chain(std::mem::take(&mut self.waiting).into_values()).collect()
    }
}

impl Device {
    /// Queues an fsync request and returns a pool job that serves it, unless another job has done so first.
    pub fn queue_sync(self: &Arc<Device>, callback: SyncCallback) -> Job {
        let mut queue = self.queue.lock();
        queue.last_id += 1;
        let id = queue.last_id;
        queue.waiting.insert(id, callback);
        let ticket = SyncTicket { device: Arc::clone(self), id };
        Box::new(move || ticket.device.run_sync(ticket.id))
    }

    /// Serves request `id`, together with the other waiting requests if one `syncfs` can cover them all.
    fn run_sync(&self, id: u64) {
        let callbacks = self.queue.lock().take(id);
        self.sync_count.fetch_add(u64::from(!callbacks.is_empty()), Ordering::Relaxed);
        let mut is_durable = false;
        if callbacks.len() > 1 {
            is_durable = self
                .volume
                .sync()
                .inspect_err(
                    |error| tracing::warn!(%error, "syncfs failed; files on this device will be fsynced individually"),
                )
                .is_ok();
            self.queue.lock().may_start_syncfs = is_durable;
        }
        // A panic in one callback must not keep the other brokers' callbacks from running.
        let panics =
            callbacks.into_iter().filter_map(|callback| catch_unwind(AssertUnwindSafe(|| callback(is_durable))).err());
        if let Some(panic) = panics.collect::<Vec<_>>().pop() {
            resume_unwind(panic);
        }
    }
}

/// A guard that removes a job's request from the sync queue if the job is dropped without running.
struct SyncTicket {
    device: Arc<Device>,
    id: u64,
}

impl Drop for SyncTicket {
    fn drop(&mut self) {
        let callback = self.device.queue.lock().waiting.remove(&self.id);
        drop(callback);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A volume that counts its syncs and can be made to fail.
    #[derive(Default)]
    struct CountingVolume {
        sync_count: AtomicU64,
        fails: std::sync::atomic::AtomicBool,
    }

    impl Volume for CountingVolume {
        fn sync(&self) -> io::Result<()> {
            self.sync_count.fetch_add(1, Ordering::Relaxed);
            if self.fails.load(Ordering::Relaxed) { Err(io::ErrorKind::Other.into()) } else { Ok(()) }
        }
    }

    fn device_with_counting_volume() -> (Arc<CountingVolume>, Arc<Device>) {
        let volume = Arc::new(CountingVolume::default());
        let queue = Mutex::new(SyncQueue { may_start_syncfs: true, ..SyncQueue::default() });
        (Arc::clone(&volume), Arc::new(Device { id: DeviceId(1), volume, sync_count: Arc::default(), queue }))
    }

    /// Submits `syncs` fsync requests and runs their jobs. `expected` lists the callbacks in the order in which they
    /// must run, each as (request number, whether a `syncfs` served the request).
    fn check_callbacks(device: &Arc<Device>, syncs: usize, expected: &[(usize, bool)]) {
        let results: Arc<Mutex<Vec<(usize, bool)>>> = Arc::default();
        let job = |number: usize| {
            let results = Arc::clone(&results);
            device.queue_sync(Box::new(move |is_durable| results.lock().push((number, is_durable))))
        };
        let jobs: Vec<Job> = (0..syncs).map(job).collect();
        jobs.into_iter().for_each(|job| job());
        assert_eq!(*results.lock(), expected, "{syncs} syncs");
    }

    #[test]
    fn waiting_syncs_share_one_syncfs() {
        let (volume, device) = device_with_counting_volume();
        check_callbacks(&device, 2, &[(0, false), (1, false)]);
        assert_eq!((volume.sync_count.load(Ordering::Relaxed), device.sync_count.load(Ordering::Relaxed)), (0, 2));
        check_callbacks(&device, 4, &[(0, true), (1, true), (2, true), (3, true)]);
        assert_eq!((volume.sync_count.load(Ordering::Relaxed), device.sync_count.load(Ordering::Relaxed)), (1, 3));
    }

    #[test]
    fn files_are_synced_individually_after_a_syncfs_failure() {
        let (volume, device) = device_with_counting_volume();
        volume.fails.store(true, Ordering::Relaxed);
        let synced_individually = [(0, false), (1, false), (2, false)];
        check_callbacks(&device, 3, &synced_individually);
        volume.fails.store(false, Ordering::Relaxed);
        check_callbacks(&device, 3, &synced_individually);
        assert_eq!(volume.sync_count.load(Ordering::Relaxed), 1);
    }

    #[test]
    fn dropped_job_leaves_the_queue_and_a_panic_affects_only_its_job() {
        let (_, device) = device_with_counting_volume();
        drop(device.queue_sync(Box::new(|_| panic!("a dropped job must not run"))));
        assert!(device.queue.lock().waiting.is_empty());
        let (sender, results) = crossbeam_channel::bounded(2);
        let panicking_job = device.queue_sync(Box::new(|_| panic!("deliberate test panic")));
        let others = [1, 2].map(|number| {
            let sender = sender.clone();
            device.queue_sync(Box::new(move |is_durable| sender.send((number, is_durable)).unwrap()))
        });
        assert!(catch_unwind(AssertUnwindSafe(panicking_job)).is_err());
        others.into_iter().for_each(|job| job());
        drop(sender);
        assert_eq!(results.iter().collect::<Vec<_>>(), [(1, true), (2, true)]);
    }
}
