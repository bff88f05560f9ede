//! What the metrics say of POP at a broker.

use super::Pops;
use crate::protocol::ids::Millis;

/// Of one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PopFigures {
    /// Checkpoints with messages in flight.
    pub checkpoints: usize,
    /// Those whose time is over and whose messages are not in their retry topics yet.
    pub overdue: usize,
    /// For how many milliseconds the oldest of them is.
    pub overdue_millis: u64,
    /// Offsets that are committed when their checkpoints are safe in the log.
    pub uncommitted: usize,
}

impl Pops {
    /// Polls that wait for messages.
    #[must_use]
    pub fn held(&self) -> usize {
        self.tenure.as_ref().map_or(0, |tenure| tenure.polls.len())
    }

    /// None where nobody pops.
    #[must_use]
    pub fn figures(&self, now: Millis) -> Option<PopFigures> {
        let tenure = self.tenure.as_ref().filter(|tenure| !tenure.is_idle())?;
        let oldest = tenure.leases.expired().next().and_then(|id| tenure.leases.get(id));
        Some(PopFigures {
            checkpoints: tenure.leases.checkpoints().len(),
            uncommitted: tenure.commits.waiting(),
            overdue: tenure.leases.expired().count(),
            overdue_millis: oldest
                .map_or(0, |checkpoint| now.since(checkpoint.stamp.visible_at()).max(0).unsigned_abs()),
        })
    }
}
