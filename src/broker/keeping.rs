//! What the parts of a broker still need of its log, as retention is told (`store/needed.rs`).

use super::action::AfterAppend;
use super::core::Core;
use crate::protocol::ids::PhysicalOffset;

impl Core {
    /// The oldest record that is needed for something that is still to happen. Who names one copies it forward when
    /// [`crate::store::View::expiring`] has passed it, and names a later one once the copy is durable.
    pub(super) fn needed_from(&self) -> Option<PhysicalOffset> {
        let needs: &[Option<PhysicalOffset>] =
            &[self.pops.needed_from(), super::requests::transaction::needed_from(self)];
        needs.iter().flatten().min().copied()
    }
}

impl AfterAppend {
    /// Whether the append frees an old file, so that it is taken also while the disk is too full for sends.
    pub(super) fn copies_forward(&self) -> bool {
        match self {
            AfterAppend::Timer { .. } => true,
            AfterAppend::Pop(written) => written.is_essential(),
            AfterAppend::Transaction(written) => written.copies_forward(),
            _ => false,
        }
    }
}
