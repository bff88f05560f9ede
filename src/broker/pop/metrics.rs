//! What the metrics say of POP at a broker.

use super::Pops;
use crate::broker::metrics::snapshot::PopFigures;
use crate::protocol::ids::Millis;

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
