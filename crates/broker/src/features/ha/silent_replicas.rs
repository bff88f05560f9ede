//! The replicas for which readers wait, because they may have what this one has lost.

use std::collections::BTreeSet;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SilentReplicas {
    /// The addresses of those that have not answered.
    pub(crate) addresses: BTreeSet<String>,
    /// Whether the group has further replicas, whose addresses are unknown.
    pub(crate) has_unlisted: bool,
}

impl SilentReplicas {
    pub(crate) fn is_empty(&self) -> bool {
        self.addresses.is_empty() && !self.has_unlisted
    }
}
