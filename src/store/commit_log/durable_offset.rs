//! The file `durable`: up to here the log is synced, if not further.
//!
//! After a loss of power recovery takes a record without a byte in some sector for one that was never written as a whole. A client may have
//! sent it so. A sync that makes such a record durable therefore writes down how far it went before anybody is answered, and others do it now and
//! then, so that damage in what was durable is not taken for a torn end either.

use std::path::{Path, PathBuf};

use crate::config::StoreOptions;
use crate::env::Disk;
use crate::protocol::ids::PhysicalOffset;
use crate::store::error::Error;

/// So often, at least.
pub(super) const SAVE_INTERVAL_BYTES: i64 = 64 << 20;

pub(crate) fn path(store: &StoreOptions) -> PathBuf {
    store.root.join("durable")
}

/// Writes it down, durably.
pub(crate) fn save(disk: &dyn Disk, path: &Path, position: PhysicalOffset) -> Result<(), Error> {
    let position = position.0.to_be_bytes();
    let content = [&position[..], &crc32fast::hash(&position).to_be_bytes()].concat();
    disk.replace(path, &content, None).map_err(Error::io("write", path))
}

/// What was written down; the beginning when there is nothing, or nothing whole.
pub(crate) fn load(disk: &dyn Disk, path: &Path) -> Result<PhysicalOffset, Error> {
    if !disk.exists(path) {
        return Ok(PhysicalOffset(0));
    }
    let content = disk.read(path).map_err(Error::io("read", path))?;
    let Some((position, crc)) = content.split_first_chunk::<8>() else { return Ok(PhysicalOffset(0)) };
    let is_valid = crc == crc32fast::hash(position).to_be_bytes();
    Ok(PhysicalOffset(if is_valid { i64::from_be_bytes(*position) } else { 0 }))
}

/// The log ends at `end` now: what is written behind it is not durable.
pub(crate) fn lower(disk: &dyn Disk, path: &Path, end: PhysicalOffset) -> Result<(), Error> {
    if load(disk, path)? > end { save(disk, path, end) } else { Ok(()) }
}
