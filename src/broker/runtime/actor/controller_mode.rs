//! What a broker under a Controller asks of its shell: its files, the way of its log, a word to the container.

use std::path::PathBuf;

use super::Shell;
use crate::broker::engine::core::Core;
use crate::broker::engine::event::Event;
use crate::broker::ha::controller_mode::{Replica, ReplicaFile};
use crate::broker::ha::upstream::Upstream;
use crate::env::Disk;
use crate::protocol::raft::Term;
use crate::replication::following::Leader;

impl Shell {
    pub(super) fn save_replica_file(&mut self, file: ReplicaFile, path: PathBuf, content: Option<String>) {
        let write = move |disk: &dyn Disk| {
            let done = match content {
                Some(content) => disk.replace(&path, content.as_bytes(), None),
                None => disk.remove(&path),
            };
            done.map_err(|error| format!("{}: {error}", path.display()))
        };
        self.write(write, move |result| Event::ReplicaFileSaved { file, result });
    }

    pub(super) fn follow_master(&self, term: Term, master: Upstream) {
        let leader = Leader { term: Some(term), ..master.leader() };
        self.parts.leader.send_if_modified(|known| std::mem::replace(known, leader.clone()) != leader);
        self.follow_leader(master);
    }

    /// Tells the container what the replica is, and when it has handed over.
    pub(super) fn tell_replica_status(&mut self, core: &Core) {
        if let Some(done) = self.handing_over.take_if(|_| core.leadership.replica().is_none_or(Replica::has_left)) {
            let _gone = done.send(());
        }
        let Some(status) = core.leadership.replica().map(Replica::status) else { return };
        if self.parts.replica_status.borrow().as_ref() != Some(&status) {
            tracing::info!(broker = %self.parts.owner, "{status}");
            self.parts.replica_status.send_replace(Some(status));
        }
    }
}
