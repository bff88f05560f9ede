//! Measures what a store has on each file system, apart from its commit log, whose size follows from its offsets.
//!
//! The directories of the consume queues and of the archive can have millions of entries, so their sizes come from the
//! tables in memory. The others are small, and are listed.

use std::path::Path;

use mqcontainer_config::StoreOptions;
use mqcontainer_env::{Disk, PoolId};

use crate::consume_queue::table::QueueTable;
use crate::files::file_names;

/// The depth to which a quarantine directory is measured: `set-aside/NAME/commitlog/FILE`, or an archive in its place.
const QUARANTINE_DEPTH: usize = 4;

/// How retention affects some of a store's files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileKind {
    /// They shrink when commit log files are deleted.
    Derived,
    /// They stay.
    Fixed,
    /// They stay until an operator removes them, and do not count towards `limits.max_store_size`. A resync would
    /// otherwise leave no room for the new log.
    Quarantined,
}

/// The size of one directory.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DirSize {
    pub(crate) pool: PoolId,
    pub(crate) kind: FileKind,
    pub(crate) bytes: u64,
}

/// Measures everything but the commit log and the archive. A directory that is missing or cannot be read is left out,
/// because too low a size deletes nothing of this store.
pub(super) fn measure(store: &StoreOptions, queues: &QueueTable, queues_pool: PoolId, disk: &dyn Disk) -> Vec<DirSize> {
    let listed = |dir: &Path, kind, depth| {
        let pool = disk.pool(dir).ok()?.id;
        Some(DirSize { pool, kind, bytes: tree_bytes(disk, dir, depth) })
    };
    let sizes = [
        Some(DirSize { pool: queues_pool, kind: FileKind::Derived, bytes: queues.file_bytes_in_use() }),
        listed(&store.index_dir(), FileKind::Derived, 0),
        listed(&store.root.join(file_names::TIMER_LOG), FileKind::Derived, 0),
        listed(&store.root, FileKind::Fixed, 0),
        listed(&store.config_dir(), FileKind::Fixed, 0),
        listed(&store.root.join(file_names::QUARANTINE), FileKind::Quarantined, QUARANTINE_DEPTH),
        listed(&store.commit_log.join(file_names::QUARANTINE), FileKind::Quarantined, QUARANTINE_DEPTH),
    ];
    sizes.into_iter().flatten().collect()
}

/// Returns the space of the files in `dir`, and in its subdirectories down to `depth`.
fn tree_bytes(disk: &dyn Disk, dir: &Path, depth: usize) -> u64 {
    let subdirs = if depth == 0 { Vec::new() } else { disk.list_dirs(dir).unwrap_or_default() };
    let below: u64 = subdirs.iter().map(|name| tree_bytes(disk, &dir.join(name), depth - 1)).sum();
    disk.allocated_bytes(dir).unwrap_or(0) + below
}
