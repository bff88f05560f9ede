//! The list of damaged ranges (`commit_log/damage`), and the reads that a repair or a verification needs.

use std::ops::Range;

use mqcontainer_protocol::body::log_copy::LogCopy;
use mqcontainer_protocol::ids::{PhysicalOffset, QueueId};

use super::View;
use crate::commit_log::damage::{DamageStatus, DamagedRange};
use crate::error::Error;

impl View {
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
        self.shared.log.damage.all()
    }

    /// Lets readers pass a finding for which no copy can be had now.
    pub fn skip_finding(&self, id: u64) {
        self.shared.log.damage.skip(id);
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

    /// Removes a suspicion or a conflict that no replica confirms.
    pub fn dismiss_finding(&self, id: u64) {
        self.shared.log.damage.dismiss(id);
    }

    /// Returns a number that changes whenever the findings do.
    pub fn damage_revision(&self) -> u64 {
        self.shared.log.damage.revision()
    }

    /// Updates [`crate::Options::has_replicas`] and [`crate::Options::java_history_end`].
    pub fn describe_group(&self, has_replicas: bool, java_history_end: PhysicalOffset) {
        self.shared.log.damage.set_has_replicas(has_replicas);
        self.shared.log.set_java_history_end(java_history_end);
    }
}
