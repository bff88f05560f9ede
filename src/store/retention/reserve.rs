//! A reserve of a little disk space and one inode, so that a broker can start on a full disk and serve reads.
//!
//! The file `reserve` is created while there is plenty of space, and is deleted when a start finds the disk full.

use std::io;
use std::path::Path;

use crate::env::{Disk, DiskSpace, OpenMode};
use crate::store::error::Error;

/// Enough space for the small files that a start writes: `abort`, the epoch file, and the Raft state of a DLedger
/// member.
const RESERVE_BYTES: usize = 64 << 10;
/// The reserve is created when this many times its size is available.
const FREE_SPACE_FACTOR: u64 = 64;

/// Creates or completes the reserve, if there is plenty of space.
pub(crate) fn ensure(disk: &dyn Disk, path: &Path, space: DiskSpace) -> Result<(), Error> {
    if space.available < FREE_SPACE_FACTOR * RESERVE_BYTES as u64 {
        return Ok(());
    }
    let file = disk.open(path, OpenMode::Create { len: 0 }).map_err(Error::io("create", path))?;
    if file.size().map_err(Error::io("inspect", path))? >= RESERVE_BYTES as u64 {
        return Ok(());
    }
    // Write non-zero bytes, because the file system could store zeros as a hole.
    file.write_all_at(0, &[b'.'; RESERVE_BYTES]).and_then(|()| file.sync()).map_err(Error::io("write", path))
}

/// Removes the `abort` file, which marks a running broker, at a graceful shutdown. If the reserve at `path` is used up,
/// `abort` is renamed to be the new reserve, so that no other program takes the block and the inode that the next start
/// needs.
pub(crate) fn remove_abort(disk: &dyn Disk, abort: &Path, path: &Path) -> io::Result<()> {
    if !disk.exists(path) && disk.rename(abort, path).is_ok() { Ok(()) } else { disk.remove(abort) }
}

/// Runs `operation`. If it fails because the disk is full, deletes the reserve and runs it again.
pub(crate) fn retry_with_reserve<T>(
    disk: &dyn Disk,
    path: &Path,
    operation: impl Fn() -> Result<T, Error>,
) -> Result<T, Error> {
    match operation() {
        Err(error) if error.is_disk_full() && disk.exists(path) => {
            tracing::warn!(%error, "the disk is full; deleting the reserve file and retrying");
            disk.remove(path).map_err(Error::io("delete", path))?;
            operation()
        }
        result => result,
    }
}
