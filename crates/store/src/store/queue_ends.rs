//! The max offsets ("ends") that another broker reports for its queues (`consume_queue/end_offsets.rs`).

use mqcontainer_env::Disk;
use mqcontainer_protocol::body::queue_ends::QueueEnds;
use mqcontainer_protocol::ids::PhysicalOffset;

use super::Store;
use crate::error::Error;
use crate::job::Work;

impl Store {
    /// Sets the max offsets reported by the broker that this store replicates. When this store becomes leader, queues
    /// that never received a message here continue from these offsets. They are durable once
    /// [`Store::reported_ends_position`] returns `reported.position`, the other broker's commit log offset at the time
    /// of the report.
    pub fn set_reported_ends(&mut self, reported: &QueueEnds) {
        if self.is_leading() {
            return;
        }
        self.shared.queues.set_reported_ends(reported);
        self.maintenance.unsaved_queue_ends_position = Some(PhysicalOffset(reported.position));
    }

    /// Discards the reported ends, because this store, whose log is empty, is about to replicate from a different
    /// broker.
    pub fn clear_reported_ends(&mut self) {
        if self.shared.queues.ends_file.is_used() {
            self.reported_ends_position = None;
            self.set_reported_ends(&QueueEnds::default());
        }
    }

    /// Returns whether the log starts after offset 0 and no broker has ever reported the max offsets of the queues that
    /// have no message in this log.
    #[must_use]
    pub fn needs_queue_ends(&self, disk: &dyn Disk) -> bool {
        self.shared.log.start() > PhysicalOffset(0) && self.shared.queues.ends_file.may_lack_queues(disk)
    }

    /// Returns the commit log position that the reporting broker had reached when it reported the ends that are now on
    /// disk. Returns `None` if no reported ends were saved since the store was opened.
    #[must_use]
    pub fn reported_ends_position(&self) -> Option<PhysicalOffset> {
        self.reported_ends_position
    }

    /// Takes the pending save of the reported ends, if there is one, and returns it as work for the I/O pool.
    pub(super) fn take_save_queue_ends_work(&mut self) -> Option<Work> {
        self.maintenance
            .unsaved_queue_ends_position
            .take()
            .map(|reported_log_end| Work::SaveQueueEnds { reported_log_end })
    }

    /// Handles the result of saving the reported ends. After a failure, `reported_ends_position` is not updated, so the
    /// broker requests the ends again.
    pub(super) fn on_ends_saved(&mut self, result: Result<PhysicalOffset, Error>) {
        self.maintenance.is_job_running = false;
        match result {
            // A newer report arrived during the save.
            Ok(_) if self.maintenance.unsaved_queue_ends_position.is_some() => {}
            Ok(position) => self.reported_ends_position = Some(position),
            Err(error) => {
                tracing::warn!(%error, "cannot save the max offsets reported by another broker; they will be requested again")
            }
        }
    }
}
