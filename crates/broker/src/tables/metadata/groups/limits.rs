//! An index of the groups that are paused or have a maximum rate, so that finding them needs no pass over all groups.

use std::collections::BTreeMap;
use std::sync::Arc;

use mqcontainer_protocol::delivery_limit::DeliveryLimit;

use super::{Groups, is_system};

#[derive(Debug, Default)]
pub(super) struct LimitIndex {
    by_group: BTreeMap<Arc<str>, DeliveryLimit>,
    revision: u64,
}

impl Groups {
    /// Iterates over the limited groups in name order.
    pub(crate) fn limits(&self) -> impl Iterator<Item = (&Arc<str>, DeliveryLimit)> {
        self.limits.by_group.iter().map(|(group, limit)| (group, *limit))
    }

    /// Returns a number that changes whenever the limit of any group does.
    pub(crate) fn limits_revision(&self) -> u64 {
        self.limits.revision
    }

    /// Updates the index. It must be called after each change of a group's entry in the table.
    pub(super) fn index_limit(&mut self, name: &Arc<str>) {
        let limit = self.table.get(name).map(|group| DeliveryLimit::of(&group.attributes));
        let limit = limit.filter(|limit| limit.is_set() && !is_system(name));
        let previous = match limit {
            Some(limit) => self.limits.by_group.insert(Arc::clone(name), limit),
            None => self.limits.by_group.remove(name),
        };
        self.limits.revision += u64::from(previous != limit);
    }
}
