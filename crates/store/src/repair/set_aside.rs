//! Keeps the bytes that a repair does not use, in `set-aside/damaged/<position>-<reason>`.

use std::path::Path;

use mqcontainer_env::Disk;
use mqcontainer_protocol::ids::PhysicalOffset;

use crate::error::Error;
use crate::files::{file_names, layout};

/// Maximum number of files. Those of the oldest records are deleted to make room.
const FILES_MAX: usize = 256;

/// Durably saves `bytes`, unless an earlier attempt has done so.
pub(super) fn keep(
    disk: &dyn Disk,
    root: &Path,
    position: PhysicalOffset,
    reason: &str,
    bytes: &[u8],
) -> Result<(), Error> {
    let parent = root.join(file_names::QUARANTINE);
    let dir = parent.join(file_names::DAMAGED_RECORDS);
    let path = dir.join(format!("{}-{reason}", layout::file_name_for_offset(position.0)));
    if disk.exists(&path) {
        return Ok(());
    }
    disk.create_dir(&dir).map_err(Error::io("create", &dir))?;
    let entries = disk.list(&dir).map_err(Error::io("list", &dir))?;
    let mut paths: Vec<_> = entries.iter().filter(|entry| !entry.is_dir).map(|entry| dir.join(&entry.name)).collect();
    paths.sort();
    for oldest in paths.iter().rev().skip(FILES_MAX - 1) {
        disk.remove(oldest).map_err(Error::io("delete", oldest))?;
    }
    disk.replace(&path, bytes, None).map_err(Error::io("write", &path))?;
    [&parent, root].into_iter().try_for_each(|dir| disk.sync_dir(dir).map_err(Error::io("sync", dir)))
}
