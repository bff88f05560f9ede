//! Random runs of a DLedger group.

use super::scenario::{COPY_AND_ADDRESS_FAULTS, Fault};
use super::{Bug, new_world, run_world};
use crate::brokers::cluster::{Coverage, assert_seeds_catch};
use crate::runner::{run_seeds, selected_bugs};

const SEEDS: u64 = 40;
/// The number of seeds within which each of the `BUGS` must cause its violation.
const BUG_SEEDS: u64 = 200;

/// The bugs that many seeds expose, each with a part of its violation. `stories.rs` catches the others.
const BUGS: [(Bug, &str); 7] = [
    (Bug::CommitAll, "voters hold it"),
    (Bug::SkipTruncation, "voters hold it"),
    (Bug::VoteBeforeSave, "sends Vote"),
    (Bug::ForgetVote, "the hard state regressed"),
    (Bug::ReportBeforeFlush, "voters hold it"),
    (Bug::IgnoreUndispatchedChanges, "are possible"),
    (Bug::AdoptStaleMetadata, "are possible"),
];

/// A run of at least this many seeds must reach all `SITUATIONS`.
const FULL_COVERAGE_SEEDS: u64 = 500;
const SITUATIONS: [&str; 61] = [
    "messages refused",
    "sends with unknown outcome",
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
    "power failures that may lose acknowledged data",
    "disks replaced by empty ones",
    "recoveries from suspected log loss",
    "voters killed after a vote",
    "crashes while saving Raft state",
    "processes suspended",
    "process exits reported",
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
    "memberships",
    "learners made voters",
    "leadership transfers",
    "leaders removed",
    "turns with several requests",
    "delayed messages acknowledged",
    "delayed messages delivered",
    "delayed messages delivered again",
    "bits flipped",
    "derived files deleted",
    "retention runs",
    "logs discarded for a resync",
    "disks replaced in turn",
    "store directories of other members refused",
    "members restored from a copy",
    "copies of members refused",
    "addresses made unreachable",
    "probes of successors failed",
    "foundings prevented",
    "crashes during log truncation",
];

fn run(seed: u64, bug: Option<Bug>, added_faults: &[Fault]) -> Result<Coverage, String> {
    let mut world = new_world(seed, bug);
    world.choose_store_features(seed);
    world.mode.scenario.faults.extend(added_faults);
    run_world(&mut world).map(|()| world.coverage)
}

#[test]
fn dledger_seeds() {
    let mut total = Coverage::default();
    let count = run_seeds(SEEDS, |seed| {
        let added_faults: &[Fault] = if seed % 3 == 0 { &[] } else { &COPY_AND_ADDRESS_FAULTS };
        run(seed, None, added_faults).map(|coverage| total.add(&coverage))
    });
    println!("{total:#?}");
    if count >= FULL_COVERAGE_SEEDS {
        total.assert_covers(&SITUATIONS);
    }
}

#[test]
fn dledger_injected_bugs_are_caught() {
    for (bug, expected) in selected_bugs(&BUGS, |(bug, _)| format!("{bug:?}")) {
        assert_seeds_catch(bug, expected, BUG_SEEDS, |seed| drop(run(seed, Some(bug), &[]).unwrap()));
    }
}
