//! Finds the zeros that a broker with `SYNC_FLUSH` writes ahead of its commit log.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use mqcontainer_env::{Disk, SystemDisk};
use mqcontainer_protocol::record::{BodyCrc, records};

use super::until;

/// More than a file system needs for the metadata of a small file and for its last, partly filled block.
const WINDOW_BYTES_MIN: u64 = 64 << 10;

/// Returns whether the last commit log file with records occupies clearly more space than they need.
pub fn exists(store: &Path) -> bool {
    let dir = store.join("commitlog");
    let has_window = |path: &Path| {
        let allocated_bytes = path.metadata().ok()?.blocks() * 512;
        let content = std::fs::read(path).ok()?;
        let records = records(&content, BodyCrc::Trust).map_while(Result::ok);
        let record_bytes: u64 = records.map(|record| record.bytes.len() as u64).sum();
        (record_bytes > 0).then_some(allocated_bytes > record_bytes + WINDOW_BYTES_MIN)
    };
    let files = SystemDisk.list(&dir).unwrap_or_default();
    files.iter().rev().find_map(|file| has_window(&dir.join(&file.name))).unwrap_or(false)
}

/// Passes small bodies to `send` until the store has a window, unless its file system gets none.
pub async fn send_until_exists(store: &Path, send: impl AsyncFn(&str)) {
    if SystemDisk.overwrites_in_place(store) {
        until("the commit log has a zero window", || async {
            send(&"x".repeat(3_000)).await;
            exists(store)
        })
        .await;
    }
}
