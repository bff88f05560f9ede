//! List of acknowledged messages that this replica has lost to corruption (`<storePathRootDir>/lostMessages`).
//!
//! Each line holds one log position. Recovery writes the line before it overwrites the corrupt record with a
//! placeholder, because afterwards the log no longer shows the loss. Other replicas may still have the messages, so a
//! DLedger member acts as leader only while no other member is able to lead. This applies if, at startup, the file
//! lists a position that retention has not deleted yet.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;

use crate::env::Disk;
use crate::protocol::ids::PhysicalOffset;
use crate::store::error::Error;

/// Maximum number of positions in the file. Further losses are not listed.
const POSITIONS_MAX: usize = 1_000;

/// Durably adds the position of a lost message to the file.
pub(crate) fn record_loss(disk: &dyn Disk, path: &Path, position: PhysicalOffset) -> Result<(), Error> {
    let mut positions = read_positions(disk, path)?;
    if positions.len() >= POSITIONS_MAX || !positions.insert(position) {
        return Ok(());
    }
    let mut text = String::new();
    for position in positions {
        // Writing to a string does not fail.
        let _write_result = writeln!(text, "{position}");
    }
    disk.replace(path, text.as_bytes(), None).map_err(Error::io("write", path))
}

/// Returns whether a lost message lies at or after `log_start`.
pub(super) fn has_loss_at_or_after(disk: &dyn Disk, path: &Path, log_start: PhysicalOffset) -> Result<bool, Error> {
    Ok(read_positions(disk, path)?.range(log_start..).next().is_some())
}

/// Deletes the list. Called when the log starts over empty.
pub(crate) fn remove_file(disk: &dyn Disk, path: &Path) -> Result<(), Error> {
    if disk.exists(path) { disk.remove(path).map_err(Error::io("delete", path)) } else { Ok(()) }
}

fn read_positions(disk: &dyn Disk, path: &Path) -> Result<BTreeSet<PhysicalOffset>, Error> {
    if !disk.exists(path) {
        return Ok(BTreeSet::new());
    }
    let content = disk.read(path).map_err(Error::io("read", path))?;
    let text = String::from_utf8_lossy(&content);
    Ok(text.lines().filter_map(|line| line.parse().ok().map(PhysicalOffset)).collect())
}
