//! What a range of seeds has met.

use std::collections::BTreeMap;

/// Counts by name. Names are listed, so that one that never occurs is noticed.
#[derive(Clone, Debug, Default)]
pub struct Coverage(BTreeMap<&'static str, u64>);

/// All of them; each must occur in some hundred seeds.
pub const NAMES: [&str; 61] = [
    "messages acknowledged",
    "messages refused",
    "messages nobody knows of",
    "bytes committed",
    "messages pulled from leaders",
    "messages pulled from followers",
    "pulls held",
    "topics created",
    "topics not confirmed in time",
    "settings acknowledged",
    "settings not acknowledged",
    "deletions acknowledged",
    "settings looked at",
    "new leaders looked at",
    "tables copied",
    "leaders",
    "two leaders at one time",
    "votes given",
    "votes repeated",
    "envelopes lost",
    "envelopes doubled",
    "envelopes late",
    "frames from a term that is over",
    "logs cut back",
    "links made",
    "crashes of processes",
    "losses of power",
    "acknowledged bytes lost with the power",
    "disks replaced by empty ones",
    "members in doubt made whole",
    "voters killed after a vote",
    "lives that ended while saving promises",
    "processes stopped",
    "ends of a process told",
    "ways cut",
    "leaders whose envelopes are lost",
    "links slowed down",
    "wall clocks set",
    "promises not saved",
    "promises saved but not told",
    "lives that ended by their disk",
    "leaders that ended by their disk",
    "starts refused by the disk",
    "disks filled up",
    "appends refused by a full disk",
    "operators' wishes",
    "operators refused",
    "memberships",
    "learners made voters",
    "leaders handed over",
    "leaders removed",
    "turns with several requests",
    "delayed messages acknowledged",
    "delayed messages delivered",
    "delayed messages delivered again",
    "bits turned",
    "derived files deleted",
    "logs cleaned",
    "logs given up",
    "disks replaced in turn",
    "folders of other members refused",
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
        let missing: Vec<&str> = NAMES.into_iter().filter(|name| !self.0.contains_key(name)).collect();
        assert!(missing.is_empty(), "never met: {missing:?}");
    }

    /// One line for each.
    pub fn report(&self) -> String {
        NAMES.map(|name| format!("{:>12}  {name}\n", self.0.get(name).copied().unwrap_or(0))).concat()
    }
}
