//! The `durable` file, which stores an offset up to which the commit log is known to be fsynced.
//!
//! After a power loss, recovery treats a record with an all-zero sector as a torn (incomplete) write, unless the record
//! lies below the offset in this file. A valid message can also contain a sector of zeros, and recovery must not
//! discard it once it is acknowledged. After an fsync that covers such a message, the fsynced offset is therefore saved
//! here before the producer gets its response. Other fsyncs save the offset periodically, so that corruption in durable
//! data is not mistaken for a torn write either.

use std::path::{Path, PathBuf};

use mqcontainer_config::StoreOptions;
use mqcontainer_env::Disk;
use mqcontainer_protocol::ids::PhysicalOffset;

use crate::error::Error;
use crate::files::faults::read_if_exists;
use crate::files::file_names;

/// The offset is saved at least once per this many fsynced bytes.
pub(super) const SAVE_INTERVAL_BYTES: i64 = 64 << 20;

/// Returns the file in the store's root directory in which the durable offset is saved.
pub fn path(store: &StoreOptions) -> PathBuf {
    store.root.join(file_names::DURABLE_OFFSET)
}

/// Saves the offset durably.
pub fn save(disk: &dyn Disk, path: &Path, position: PhysicalOffset) -> Result<(), Error> {
    let position = position.0.to_be_bytes();
    let content = [&position[..], &crc32fast::hash(&position).to_be_bytes()].concat();
    disk.replace(path, &content, None).map_err(Error::io("write", path))
}

/// Returns the saved offset, or 0 if the file is missing or corrupt.
pub fn load(disk: &dyn Disk, path: &Path) -> Result<PhysicalOffset, Error> {
    let Some(content) = read_if_exists(disk, path)? else {
        return Ok(PhysicalOffset(0));
    };
    let Some((position, crc)) = content.split_first_chunk::<8>() else { return Ok(PhysicalOffset(0)) };
    let is_valid = crc == crc32fast::hash(position).to_be_bytes();
    Ok(PhysicalOffset(if is_valid { i64::from_be_bytes(*position) } else { 0 }))
}

/// Lowers the saved offset to `end` after a truncation, because new writes after `end` are not durable yet.
pub(crate) fn lower(disk: &dyn Disk, path: &Path, end: PhysicalOffset) -> Result<(), Error> {
    if load(disk, path)? > end { save(disk, path, end) } else { Ok(()) }
}
