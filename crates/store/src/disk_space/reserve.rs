//! A reserve of a little disk space and one inode, so that a broker can start on a full disk and serve reads.
//!
//! The file `reserve` is created while there is plenty of space, and is deleted if a write fails on a full disk while
//! the broker starts, or while retention saves the max offsets of expired queues.

use std::io;
use std::path::Path;

use mqcontainer_config::StoreOptions;
use mqcontainer_env::{Disk, DiskSpace, OpenMode};

use crate::error::Error;

/// Enough space for the small files that a broker writes at startup: the `abort` file (which marks a running broker),
/// the epoch file (the history of masters), and the Raft state of a DLedger member.
const RESERVE_BYTES: usize = 64 << 10;
/// The reserve is created only if the free space is at least this multiple of `RESERVE_BYTES`.
const FREE_SPACE_FACTOR: u64 = 64;

/// Creates the reserve file, or extends it to its full size, if there is plenty of space.
pub(crate) fn ensure(disk: &dyn Disk, reserve_path: &Path, space: DiskSpace) -> Result<(), Error> {
    if space.available < FREE_SPACE_FACTOR * RESERVE_BYTES as u64 {
        return Ok(());
    }
    let file = disk.open(reserve_path, OpenMode::Create { len: 0 }).map_err(Error::io("create", reserve_path))?;
    if file.size().map_err(Error::io("inspect", reserve_path))? >= RESERVE_BYTES as u64 {
        return Ok(());
    }
    // Write non-zero bytes, because the file system might allocate no space for zeros.
    file.write_all_at(0, &[b'.'; RESERVE_BYTES]).and_then(|()| file.sync()).map_err(Error::io("write", reserve_path))
}

/// Removes the `abort` file, which marks a running broker, at a graceful shutdown. If the reserve at `reserve_path` has
/// been deleted to free space, the `abort` file is renamed to be the new reserve, so that no other program takes the
/// block and the inode that the next start needs.
pub(crate) fn remove_abort_file(disk: &dyn Disk, abort_path: &Path, reserve_path: &Path) -> io::Result<()> {
    if !disk.exists(reserve_path) && disk.rename(abort_path, reserve_path).is_ok() {
        Ok(())
    } else {
        disk.remove(abort_path)
    }
}

/// Replaces a small file that a start must write, and gives up the store's reserve for it if the disk is full.
///
/// # Errors
/// The file cannot be written even then.
pub fn replace_using_reserve(disk: &dyn Disk, store: &StoreOptions, path: &Path, content: &[u8]) -> Result<(), Error> {
    retry_with_reserve(disk, &store.reserve(), || disk.replace(path, content, None).map_err(Error::io("write", path)))
}

/// Runs `operation`. If it fails because the disk is full, deletes the reserve and runs it again.
pub(crate) fn retry_with_reserve<T>(
    disk: &dyn Disk,
    reserve_path: &Path,
    operation: impl Fn() -> Result<T, Error>,
) -> Result<T, Error> {
    match operation() {
        Err(error) if error.is_disk_full() && disk.exists(reserve_path) => {
            tracing::warn!(%error, "the disk is full; deleting the reserve file and retrying");
            disk.remove(reserve_path).map_err(Error::io("delete", reserve_path))?;
            operation()
        }
        result => result,
    }
}
