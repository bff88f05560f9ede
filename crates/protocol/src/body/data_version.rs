//! Version of a metadata table that is replicated between brokers and NameServers.

use std::cmp::Ordering;

use serde::{Deserialize, Serialize};

use crate::ids::Millis;

/// Java: `DataVersion`. Versions are ordered by `state_version`, then `counter`, then `timestamp`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DataVersion {
    /// The number of changes since the table was created.
    pub counter: i64,
    /// Java's `stateVersion`. In Controller mode it grows with each change of master, so that a later master's table is
    /// always newer. In a DLedger group it is the commit log offset at which the newest committed change to the table
    /// ends. In other modes it is 0.
    pub state_version: i64,
    /// Time of the last change in milliseconds.
    pub timestamp: i64,
}

impl DataVersion {
    /// Returns the version of a table created at `now`.
    #[must_use]
    pub fn new(now: Millis) -> DataVersion {
        DataVersion { timestamp: now.0, ..DataVersion::default() }
    }

    /// Advances the version in place for a change made at `now`: increments the counter, and sets the time and state
    /// version.
    pub fn next(&mut self, now: Millis, state_version: i64) {
        self.timestamp = now.0;
        self.state_version = state_version;
        self.counter += 1;
    }
}

impl Ord for DataVersion {
    fn cmp(&self, other: &Self) -> Ordering {
        let key = |version: &DataVersion| (version.state_version, version.counter, version.timestamp);
        key(self).cmp(&key(other))
    }
}

impl PartialOrd for DataVersion {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
