//! The number of masters in each container, with which an election prefers the even spread. The brokers of a container
//! share one connection to a Controller, so that connection identifies the container.

use std::collections::BTreeMap;

/// The leader's count of the masters whose heartbeats arrive on each connection.
#[derive(Debug, Default)]
pub(super) struct MasterCounts {
    connections_by_name: BTreeMap<String, u64>,
    counts: BTreeMap<u64, usize>,
}

impl MasterCounts {
    /// Records the connection of the master of `name`, or that it has no connected master.
    pub(super) fn record(&mut self, name: &str, connection: Option<u64>) {
        if self.connections_by_name.get(name).copied() == connection {
            return;
        }
        if let Some(old) = self.connections_by_name.remove(name)
            && let Some(count @ 2..) = self.counts.remove(&old)
        {
            self.counts.insert(old, count - 1);
        }
        if let Some(new) = connection {
            self.connections_by_name.insert(name.to_owned(), new);
            *self.counts.entry(new).or_default() += 1;
        }
    }

    /// Returns the number of masters on `connection`, apart from that of `name`.
    pub(super) fn other_masters(&self, name: &str, connection: u64) -> usize {
        let own = usize::from(self.connections_by_name.get(name) == Some(&connection));
        self.counts.get(&connection).map_or(0, |count| count - own)
    }
}
