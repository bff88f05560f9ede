//! The file `raftLife`, which shows whether the host may have lost power while the broker was running.

use std::path::{Path, PathBuf};

use mqcontainer_config::{Broker, FlushDiskType, StoreOptions};
use mqcontainer_env::Disk;
use mqcontainer_store::{file_names, replace_using_reserve};

use crate::features::ha::state_error::StateFileError;

/// The kernel's id of the current boot. The page cache survives only as long as this id stays the same.
const BOOT_ID_PATH: &str = "/proc/sys/kernel/random/boot_id";

/// What the marker file (see `BootMarker`) holds instead of a boot id if the broker runs with SYNC_FLUSH. Such a broker
/// acknowledges only flushed data, so a reboot cannot lose anything that it has acknowledged.
const SYNC_FLUSH_MARKER: &[u8] = b"synced";

/// Detects whether a DLedger member or a Controller-mode replica may have lost acknowledged data that was not flushed.
/// The marker is the file `raftLife`. It holds the kernel's boot id at the start of the broker's previous incarnation,
/// or `SYNC_FLUSH_MARKER`.
#[derive(Debug)]
pub struct BootMarker {
    path: PathBuf,
    /// What `save` writes for the new incarnation.
    content: Vec<u8>,
    /// Whether the previous incarnation ran with ASYNC_FLUSH and did not shut down gracefully, and the machine may have
    /// been rebooted since.
    may_have_lost_power: bool,
}

impl BootMarker {
    /// Checks how the previous incarnation ended. Must be called before the store is opened, because opening creates
    /// the `abort` file, whose presence indicates a crash.
    #[must_use]
    pub fn inspect(disk: &dyn Disk, config: &Broker) -> BootMarker {
        let path = config.store.root.join(file_names::BOOT_MARKER);
        let boot_id = disk.read(Path::new(BOOT_ID_PATH)).unwrap_or_default();
        let is_async = config.store.flush.disk == FlushDiskType::Async;
        let stopped_cleanly = !disk.exists(&config.store.abort());
        // If the marker is missing or unreadable, a power failure cannot be ruled out. Acknowledged data then counts as
        // kept only if the broker is now configured with SYNC_FLUSH.
        let previous = disk.read(&path).ok();
        let kept_acknowledged_data = match &previous {
            Some(content) => content == SYNC_FLUSH_MARKER || !boot_id.is_empty() && *content == boot_id,
            None => !is_async,
        };
        let content = if is_async { boot_id } else { SYNC_FLUSH_MARKER.to_vec() };
        BootMarker { path, content, may_have_lost_power: !stopped_cleanly && !kept_acknowledged_data }
    }

    /// Returns whether acknowledged data may be missing from the end of the log. Must be called after the store is opened.
    pub(crate) fn may_have_lost_tail(&self, disk: &dyn Disk) -> bool {
        self.may_have_lost_power
            || disk.read(&self.path).is_ok_and(|content| content == file_names::BOOT_MARKER_TRUNCATED)
    }

    /// Writes the marker for the new incarnation. If `may_have_lost_tail` is true, the caller must have recorded that
    /// on disk first, because the new marker erases the evidence.
    ///
    /// # Errors
    /// Returns [`StateFileError::Write`] if the file cannot be written.
    pub fn save(self, disk: &dyn Disk, store: &StoreOptions) -> Result<(), StateFileError> {
        if !disk.read(&self.path).is_ok_and(|content| content == self.content) {
            replace_using_reserve(disk, store, &self.path, &self.content)?;
        }
        Ok(())
    }
}
