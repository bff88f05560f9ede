//! Messages that this copy of the log has lost to damage, though it had acknowledged them (`<storePathRootDir>/lostMessages`).
//!
//! One position in the log a line, written before the damage is mended: afterwards nobody could tell. Other copies may have them, so a member of a
//! DLedger group with such a file leads only while no other one can.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;

use crate::env::Disk;
use crate::protocol::ids::PhysicalOffset;
use crate::store::error::Error;

/// Of a disk that loses more than this, the rest needs no list.
const POSITIONS_MAX: usize = 1_000;

/// Notes a message, durably.
pub(crate) fn record_loss(disk: &dyn Disk, path: &Path, position: PhysicalOffset) -> Result<(), Error> {
    let mut positions = read(disk, path)?;
    if positions.len() >= POSITIONS_MAX || !positions.insert(position) {
        return Ok(());
    }
    let mut text = String::new();
    for position in positions {
        // Writing to a string does not fail.
        let _infallible = writeln!(text, "{position}");
    }
    disk.replace(path, text.as_bytes(), None).map_err(Error::io("write", path))
}

/// Whether one of them would still be in a log that begins at `first`.
pub(super) fn has_loss_from(disk: &dyn Disk, path: &Path, log_start: PhysicalOffset) -> Result<bool, Error> {
    Ok(read(disk, path)?.range(log_start..).next().is_some())
}

/// The log begins anew, with what others have.
pub(crate) fn remove_file(disk: &dyn Disk, path: &Path) -> Result<(), Error> {
    if disk.exists(path) { disk.remove(path).map_err(Error::io("delete", path)) } else { Ok(()) }
}

fn read(disk: &dyn Disk, path: &Path) -> Result<BTreeSet<PhysicalOffset>, Error> {
    if !disk.exists(path) {
        return Ok(BTreeSet::new());
    }
    let content = disk.read(path).map_err(Error::io("read", path))?;
    let text = String::from_utf8_lossy(&content);
    Ok(text.lines().filter_map(|line| line.parse().ok().map(PhysicalOffset)).collect())
}
