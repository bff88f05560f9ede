//! The list of damaged ranges (`commit_log/damage`), and the reads that a repair or a verification needs.

use std::ops::Range;

use mqcontainer_protocol::body::log_copy::LogCopy;
use mqcontainer_protocol::ids::{PhysicalOffset, QueueId};

use super::View;
use crate::commit_log::damage::{DamageStatus, DamagedRange};
use crate::error::Error;
use crate::shared::Shared;

/// The files that cannot be read or are being rebuilt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FileFaults {
    /// The number of commit log files with a read that still fails.
    pub unreadable: u64,
    /// The number of damaged consume queue files, plus one for the index.
    pub awaiting_rebuild: u64,
    /// The number of rebuilds since the store was opened.
    pub rebuilt_total: u64,
    /// Whether a repair or a rebuild is under way that has not met an obstacle.
    pub is_progressing: bool,
}

impl View {
    /// Returns whether part of the log has been unreadable, or a consume queue damaged, for several seconds.
    #[must_use]
    pub fn has_read_fault(&self) -> bool {
        self.shared.files.faults.is_persistent()
    }

    /// Summarizes the files that cannot be read or are being rebuilt.
    #[must_use]
    pub fn file_faults(&self) -> FileFaults {
        let Shared { log, queues, index, files, .. } = &*self.shared;
        let unreadable = log.unreadable.all();
        FileFaults {
            unreadable: unreadable.len() as u64,
            awaiting_rebuild: queues.damaged.count() as u64 + u64::from(index.is_rebuilding()),
            rebuilt_total: files.faults.rebuilds_total(),
            is_progressing: unreadable.iter().any(|file| !file.lacks_copy)
                || queues.damaged.can_progress()
                || index.can_rebuild_progress(),
        }
    }

    /// Summarizes the damage that has been found in the commit log.
    #[must_use]
    pub fn damage_status(&self) -> DamageStatus {
        self.shared.log.damage.status()
    }

    /// Records that an operator knows of the damage and the repairs so far. The store's next job saves that.
    pub(crate) fn acknowledge_damage(&self) {
        self.shared.log.damage.acknowledge();
    }

    /// Returns the damaged and doubtful ranges.
    #[must_use]
    pub fn findings(&self) -> Vec<DamagedRange> {
        [self.shared.log.damage.all(), self.shared.log.unreadable.findings()].concat()
    }

    /// Lets readers pass a finding for which no copy can be had now, unless [`View::may_skip`] forbids it.
    pub fn skip_finding(&self, id: u64) {
        let log = &self.shared.log;
        log.unreadable.on_no_copy(id);
        if log.damage.all().iter().any(|finding| finding.id == id && self.may_skip(finding)) {
            log.damage.skip(id);
        }
    }

    /// Returns whether readers may pass a finding. In a file with a failing read, that may be all that prevents the repair.
    #[must_use]
    pub fn may_skip(&self, finding: &DamagedRange) -> bool {
        let log = &self.shared.log;
        log.unreadable.get(log.file_start(finding.range.start)).is_none()
    }

    /// Checks the first records of `range`, lists their damage and returns them. The range must start at a record.
    /// Returns `None` if the log does not have it. Blocks on I/O.
    ///
    /// # Errors
    /// The error of a failed read.
    pub fn inspect_log(&self, range: Range<PhysicalOffset>) -> Result<Option<LogCopy>, Error> {
        self.shared.repair_target().inspect(range, true)
    }

    /// Like [`View::inspect_log`], for a range from another replica, whose damage may have misled it about the start.
    pub fn inspect_log_for_replica(&self, range: Range<PhysicalOffset>) -> Result<Option<LogCopy>, Error> {
        self.shared.repair_target().inspect(range, false)
    }

    /// Returns whether the newest records of a queue may lie in a range that awaits repair.
    pub fn may_repair_extend(&self, topic: &str, queue: QueueId) -> bool {
        self.shared.log.damage.unknown_queue_ends_before().is_some_and(|damage_end| {
            self.shared.queues.get(topic, queue).and_then(|queue| queue.sequence().last_position) < Some(damage_end)
        })
    }

    /// See [`crate::Store::promotion_awaits_repair`].
    pub fn promotion_awaits_repair(&self) -> bool {
        self.shared.log.damage.delays_promotion(self.dispatched())
    }

    /// Removes a suspicion or a conflict that no replica confirms.
    pub fn dismiss_finding(&self, id: u64) {
        self.shared.log.damage.dismiss(id);
    }

    /// Returns a number that changes whenever the findings do.
    pub fn damage_revision(&self) -> u64 {
        self.shared.log.damage.revision() + self.shared.log.unreadable.revision()
    }

    /// Updates [`crate::Options::has_replicas`] and [`crate::Options::java_history_end`].
    pub fn describe_group(&self, has_replicas: bool, java_history_end: PhysicalOffset) {
        self.shared.log.damage.set_has_replicas(has_replicas);
        self.shared.log.set_java_history_end(java_history_end);
    }
}
