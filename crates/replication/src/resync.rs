//! Reads from a store's files whether its log is about to be discarded. The broker need not be running.

use std::path::{Path, PathBuf};

use mqcontainer_config::Broker;
use mqcontainer_env::Disk;
use mqcontainer_raft::{HardState, SuspectedLogLoss};
use mqcontainer_store::file_names;

use super::slaves_file::SlavesFile;

/// Returns whether the broker must discard its log and replicate from scratch, either on request or because its group
/// has deleted the data that it needs next.
#[must_use]
pub fn needs_resync(disk: &dyn Disk, config: &Broker) -> bool {
    let store = &config.store;
    let slaves_content = disk.read(&store.slaves_file()).unwrap_or_default();
    let resync_requested = disk.exists(&store.resync_marker()) || SlavesFile::from_file(&slaves_content).needs_resync;
    resync_requested || config.dledger.is_some() && is_log_discard_pending(disk, &raft_state_file(config))
}

/// Returns the path of a DLedger member's Raft hard state.
pub fn raft_state_file(config: &Broker) -> PathBuf {
    config.store.root.join(file_names::RAFT_STATE)
}

/// Returns whether the Raft state in `path` records that the log must be discarded.
#[must_use]
pub fn is_log_discard_pending(disk: &dyn Disk, path: &Path) -> bool {
    read_raft_state(disk, path)
        .is_some_and(|hard_state| hard_state.suspected_log_loss == Some(SuspectedLogLoss::DiscardPending))
}

/// Reads the Raft state. Returns `None` after an error, which the start of the broker reports.
pub fn read_raft_state(disk: &dyn Disk, path: &Path) -> Option<HardState> {
    HardState::from_file(&String::from_utf8_lossy(&disk.read(path).ok()?)).ok()
}
