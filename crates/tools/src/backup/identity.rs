//! Decides what a restored store gets of the files that identify a replica. This module does no I/O.
//!
//! A backup of any replica can restore any other replica of the same broker name. That is safe because the store is also
//! marked as a copy: its broker then assumes that it has lost data and votes (`store::owner::is_copy`).

use mqcontainer_config::Broker;
use mqcontainer_protocol::ids::BrokerId;
use mqcontainer_replication::slaves_file::SlavesFile;
use mqcontainer_store::file_names::{RAFT_PEERS, RAFT_STATE, REPLICA_HISTORY, REPLICA_ID, SLAVES};

use super::manifest::SavedStore;
use super::state_files::StateFiles;

/// The files that tie a replica to its DLedger group or its Controllers, and that `--new-group` drops.
pub(super) const MEMBERSHIP_FILES: [&str; 4] = [RAFT_STATE, RAFT_PEERS, REPLICA_HISTORY, REPLICA_ID];

/// The identity files that the store had before the restore.
#[derive(Default)]
pub(super) struct OwnIdentity {
    pub(super) has_replica_id: bool,
    pub(super) slaves: Vec<u8>,
}

/// Adapts `files`, the state files of `saved`, to the broker `target`.
pub(super) fn adapt(
    files: &mut StateFiles,
    saved: &SavedStore,
    target: &Broker,
    own: &OwnIdentity,
    is_new_group: bool,
) {
    // The Raft state names no member as its own. With it, restored members elect a leader only unanimously, so they
    // cannot overrule one that has newer data. Without it, any majority of them would start a new group.
    if is_new_group || target.dledger.is_none() {
        files.remove(RAFT_STATE);
        files.remove(RAFT_PEERS);
    }
    let has_same_controllers = !is_new_group && target.controller_mode.is_some();
    if !has_same_controllers {
        files.remove(REPLICA_HISTORY);
    }
    // Another replica keeps its own id, or applies for a new one.
    let is_same_replica = saved.address == target.client_endpoint();
    if !has_same_controllers || !is_same_replica || own.has_replica_id {
        files.remove(REPLICA_ID);
    }
    // A restored master first fetches what it lacks from the slaves in this file, so it lists all that are known.
    let mut ids = SlavesFile::from_file(&own.slaves).ids;
    ids.extend(SlavesFile::from_file(&files.remove(SLAVES).unwrap_or_default()).ids);
    if !saved.uses_elections && !saved.is_fixed_master {
        ids.insert(BrokerId(saved.summary.id));
    }
    ids.remove(&target.identity.id);
    if target.uses_elections() {
        ids.clear();
    }
    files.insert(SLAVES.to_owned(), SlavesFile { ids, ..SlavesFile::default() }.to_file().into_bytes());
}
