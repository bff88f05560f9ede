//! What the parts of a broker still need of its log, as retention is told (`store/needed.rs`).

use super::action::AfterAppend;
use super::core::Core;
use super::leadership::Leadership;
use super::turn::Turn;
use crate::protocol::ids::PhysicalOffset;

impl Core {
    /// The oldest record that is needed for something that is still to happen. Who names one copies it forward when
    /// [`crate::store::View::expiring`] has passed it, and names a later one once the copy is durable.
    pub(super) fn needed_from(&self) -> Option<PhysicalOffset> {
        let needs: &[Option<PhysicalOffset>] =
            &[super::pop::needed_from(self), super::requests::transaction::needed_from(self)];
        needs.iter().flatten().min().copied()
    }
}

impl Leadership {
    /// How far saved offsets may rely on the log: it is on disk, committed by its group, and at every slave that is linked, which gets
    /// offsets sooner than bytes. A slave that is away holds nothing up, or it would pin the log.
    pub(super) fn safe_end(&self, turn: &Turn) -> PhysicalOffset {
        let own = turn.view.flushed().min(turn.view.dispatched());
        let slowest = self.log.progress.replicas().pop().filter(|_| self.in_group().is_none());
        slowest.map_or(own, |held| held.min(own))
    }
}

impl AfterAppend {
    /// Whether the append frees an old file, so that it is taken also while the disk is too full for sends.
    pub(super) fn copies_forward(&self) -> bool {
        match self {
            AfterAppend::Timer { .. } | AfterAppend::Tombstone { .. } | AfterAppend::LiteJournal => true,
            AfterAppend::Pop(written) => written.is_essential(),
            AfterAppend::Transaction(written) => written.copies_forward(),
            _ => false,
        }
    }
}
