//! Coverage counters for the situations that a range of seeds has exercised in the DLedger simulation.

use std::collections::BTreeMap;

/// Counters by name. All names are listed in `NAMES`, so that a situation that never occurs is noticed.
#[derive(Clone, Debug, Default)]
pub struct Coverage(BTreeMap<&'static str, u64>);

/// Names of all counters. Each situation must occur within a few hundred seeds.
pub const NAMES: [&str; 65] = [
    "messages acknowledged",
    "messages refused",
    "sends with unknown outcome",
    "bytes committed",
    "messages pulled from leaders",
    "messages pulled from followers",
    "long polls suspended",
    "topics created",
    "topics not confirmed in time",
    "metadata changes acknowledged",
    "metadata changes not acknowledged",
    "deletions acknowledged",
    "metadata queries checked",
    "new leaders queried",
    "metadata tables fetched",
    "leaders",
    "two leaders at one time",
    "votes given",
    "votes repeated",
    "Raft messages lost",
    "Raft messages duplicated",
    "Raft messages delayed",
    "frames from a stale term",
    "logs truncated",
    "links opened",
    "crashes of processes",
    "power failures",
    "power failures that may lose acknowledged data",
    "disks replaced by empty ones",
    "recoveries from suspected log loss",
    "voters killed after a vote",
    "crashes while saving Raft state",
    "processes suspended",
    "process exits reported",
    "one-way partitions",
    "members with Raft messages blocked",
    "links slowed down",
    "wall clock jumps",
    "Raft state saves failed",
    "Raft state saved but reported as failed",
    "non-leader exits caused by disk errors",
    "leader exits caused by disk errors",
    "starts failed by disk errors",
    "disks filled up",
    "appends refused by a full disk",
    "operator reconfigurations",
    "operator reconfigurations refused",
    // How often a leader's membership (its list of voters and learners) differed from the one at the previous check.
    "memberships",
    "learners made voters",
    "leadership transfers",
    "leaders removed",
    // A turn is one batch of inputs that a broker handles together.
    "turns with several requests",
    "delayed messages acknowledged",
    "delayed messages delivered",
    "delayed messages delivered again",
    "bits flipped",
    // Derived files can be rebuilt from the commit log: consume queues, index and checkpoint.
    "derived files deleted",
    "retention runs",
    "logs discarded for a resync",
    // Disks that an operator replaced one after another.
    "disks replaced in turn",
    "store directories of other members refused",
    "members restored from a copy",
    "copies of members refused",
    "addresses made unreachable",
    "probes of successors failed",
];

impl Coverage {
    pub fn record(&mut self, name: &'static str) {
        self.record_times(name, 1);
    }

    pub fn record_times(&mut self, name: &'static str, times: u64) {
        debug_assert!(NAMES.contains(&name), "{name} is not listed");
        *self.0.entry(name).or_default() += times;
    }

    pub fn add(&mut self, other: &Coverage) {
        for (name, count) in &other.0 {
            *self.0.entry(name).or_default() += count;
        }
    }

    pub fn assert_complete(&self) {
        let missing: Vec<&str> =
            NAMES.into_iter().filter(|name| self.0.get(name).is_none_or(|count| *count == 0)).collect();
        assert!(missing.is_empty(), "situations that never occurred: {missing:?}");
    }

    /// Formats the counters, one per line.
    pub fn report(&self) -> String {
        NAMES.map(|name| format!("{:>12}  {name}\n", self.0.get(name).copied().unwrap_or(0))).concat()
    }
}
