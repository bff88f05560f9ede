//! The broker's control of the archive (`archive/schedule.rs`).

use std::sync::Arc;

use mqcontainer_protocol::ids::Now;

use super::Store;
use crate::archive::work::{Step, StepResult};
use crate::archive::{ArchivePeers, ArchivePolicy, ArchiveRole, Pressure, TopicDefinitions};

impl Store {
    /// Replaces the policy. The owner must set one before the first disk usage check ends, and after each change.
    pub fn set_archive_policy(&mut self, policy: Arc<dyn ArchivePolicy>) {
        self.archive.set_policy(&self.shared.archive, policy);
    }

    /// Replaces the source of the topics' settings.
    pub fn set_archived_topic_definitions(&mut self, definitions: TopicDefinitions) {
        self.archive.set_definitions(definitions);
    }

    /// Lets the archive reach the other replicas.
    pub fn set_archive_peers(&mut self, peers: Arc<dyn ArchivePeers>) {
        self.archive.set_peers(peers);
    }

    /// Sets the role. Only a master writes to a bucket.
    pub fn set_archive_role(&mut self, role: ArchiveRole) {
        self.archive.set_role(&self.shared.archive, role);
    }

    /// Makes the running step and all reads from the archive end soon. The store must be about to stop.
    pub fn cancel_archive_work(&self) {
        self.archive.cancel(&self.shared.archive);
    }

    /// Removes from `to_delete` the files that the archive has not released. Returns whether there were any.
    pub(super) fn exclude_unarchived(&mut self, to_delete: &mut Vec<i64>, pressure: Pressure) -> bool {
        if self.shared.archive.uses_bucket() {
            // Only flushed messages are uploaded, and a small write can otherwise wait for longer than `upload_within`.
            self.flush.request_sync();
        }
        self.archive.exclude_unarchived(&self.shared.archive, &self.shared.log, to_delete, pressure)
    }

    pub(super) fn start_archive_step_if_due(&mut self, now: Now) -> Option<Box<Step>> {
        if self.stopping {
            return None;
        }
        let confirmed_end = self.flushed().min(self.reput.dispatched());
        self.archive.start_step_if_due(&self.shared.archive, &self.shared.log, confirmed_end, now)
    }

    pub(super) fn on_archive_step_done(&mut self, result: StepResult) {
        let has_released_more = self.archive.on_step_done(&self.shared.archive, &self.shared.log, result);
        if has_released_more {
            self.request_disk_check();
        }
    }
}
