//! Counts the situations that the seeds have reached.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

/// Each of these must occur in the full set of seeds.
const SITUATIONS: [&str; 37] = [
    "restarts with a wrong clock",
    "copies on the same bucket",
    "stores moved",
    "starts without the archive's disk",
    "deletions after a grace period",
    "uploads from a file that is not full",
    "messages pulled from a directory",
    "messages pulled from a bucket",
    "archived messages looked up",
    "hidden messages looked up",
    "reads that failed",
    "reads of an incomplete replica",
    "reads that found damage",
    "floors by age within the archive",
    "floors by size within the archive",
    "purges",
    "archived topics deleted",
    "retentions added",
    "retentions removed",
    "requests failed before their effect",
    "requests failed after their effect",
    "requests that took effect late",
    "steps within another step",
    "truncations during a step",
    "deaths during a step",
    "power failures",
    "graceful restarts",
    "queues rebuilt",
    "truncations of archived files",
    "floors lost in a failover",
    "replicas wiped",
    "wiped replicas promoted",
    "incomplete replicas promoted",
    "switches of a used directory to a bucket",
    "abandoned objects deleted",
    "foreign objects kept",
    "archives read without their store",
];

/// Clones share their counters.
#[derive(Clone, Debug, Default)]
pub struct Coverage(Arc<Mutex<BTreeMap<&'static str, u64>>>);

impl Coverage {
    pub fn record(&self, situation: &'static str) {
        self.record_if(true, situation);
    }

    pub fn record_if(&self, has_occurred: bool, situation: &'static str) {
        assert!(SITUATIONS.contains(&situation), "{situation} is not listed");
        *self.0.lock().unwrap().entry(situation).or_default() += u64::from(has_occurred);
    }

    pub fn assert_complete(&self) {
        let counts = self.0.lock().unwrap();
        let missing: Vec<_> = SITUATIONS.iter().filter(|name| counts.get(*name).is_none_or(|n| *n == 0)).collect();
        assert!(missing.is_empty(), "no seed has reached {missing:?}");
    }
}
