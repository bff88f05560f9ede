//! The actor's I/O in Controller mode: writing state files, pointing replication at a new master, and publishing status
//! to the container.
//!
//! `Replica` is this broker's Controller mode state, and a `Term` is a master epoch.

use std::path::PathBuf;

use mqcontainer_env::Disk;
use mqcontainer_protocol::raft::Term;
use mqcontainer_replication::follower_task::LeaderEndpoint;

use super::ActorHost;
use crate::engine::core::Core;
use crate::features::ha::controller_mode::{Replica, ReplicaFile};
use crate::features::ha::upstream::MasterAddresses;
use crate::messages::event::Event;

impl ActorHost {
    /// Writes one of the replica's state files, or deletes it if `content` is `None`.
    pub(super) fn save_replica_file(&mut self, file: ReplicaFile, path: PathBuf, content: Option<String>) {
        let write = move |disk: &dyn Disk| {
            let result = match content {
                Some(content) => disk.replace(&path, content.as_bytes(), None),
                None => disk.remove(&path),
            };
            result.map_err(|error| format!("{}: {error}", path.display()))
        };
        self.queue_write(write, move |result| Event::ReplicaFileSaved { file, result });
    }

    /// Publishes the master's addresses and epoch to the replication tasks.
    pub(super) fn follow_master(&self, term: Term, master: MasterAddresses) {
        let leader = LeaderEndpoint { term: Some(term), ..master.replication_endpoint() };
        self.resources
            .replication
            .leader
            .send_if_modified(|current| std::mem::replace(current, leader.clone()) != leader);
        self.set_upstream(master);
    }

    /// Publishes the replica's status to the container.
    pub(super) fn publish_controller_mode_status(&mut self, core: &Core) {
        let Some(status) = core.ha.controller_replica().map(Replica::status) else { return };
        if self.resources.status.controller_mode.borrow().as_ref() != Some(&status) {
            tracing::info!(broker = %self.resources.broker_label, "{status}");
            self.resources.status.controller_mode.send_replace(Some(status));
        }
    }
}
