//! Random runs of a master and its slaves. `SIM_JOINS` turns the pre-online phase on (1) or off (0) for all.

use super::{Bug, World};
use crate::brokers::cluster::{Coverage, assert_seeds_catch};
use crate::runner::{env_number, run_panicking_seeds, selected_bugs};

const SEEDS: u64 = 300;
/// The number of seeds within which each of the `BUGS` must cause its violation.
const BUG_SEEDS: u64 = 300;

/// The bugs that many seeds expose, each with a part of its violation. `stories.rs` catches the others.
const BUGS: [(Bug, &str); 19] = [
    (Bug::RespondBeforeFlush, "were acknowledged"),
    (Bug::ReportBeforeFlush, "followers should hold"),
    (Bug::TrustInflatedReports, "followers should hold"),
    (Bug::LyingDisk, "were acknowledged"),
    (Bug::ReuseEpoch, "was reused"),
    (Bug::FlipBit, "the logs differ"),
    (Bug::SendNothingNew, "the followers' at"),
    (Bug::RespondTwice, "got two responses"),
    (Bug::StopRecoveryEarly, "were acknowledged"),
    (Bug::DeleteBeforeCheckpoint, "assigned"),
    (Bug::SkipPreOnlineComparison, "holds the acknowledged message"),
    (Bug::AcceptFollowersEarly, "accepted a follower"),
    (Bug::RejectUnusualProperties, "the followers' at"),
    (Bug::TruncateAtCorruption, "were acknowledged"),
    (Bug::TrustWallClock, "not delivered"),
    (Bug::SkipQueueEndsQuery, "the queues of the leader end"),
    (Bug::OpenForeignStore, "has opened the store"),
    (Bug::ReadyAtOnce, "says that it is ready"),
    (Bug::RewriteLogAtStart, "were acknowledged"),
];

/// What the full set of seeds must reach. Truncations are too rare, because a master asks its slaves before it leads.
const SITUATIONS: [&str; 13] = [
    "retention runs",
    "wall clock jumps",
    "promotions",
    "frames fetched by a master",
    "followers rejected",
    "divergences",
    "unrelated logs found",
    "disks of masters changed",
    "disks of masters replaced",
    "bits flipped",
    "delayed messages delivered",
    "delayed messages escaped",
    "foreign stores refused",
];

fn run(seed: u64, bug: Option<Bug>) -> Coverage {
    let forces_pre_online = env_number("SIM_JOINS").map(|joins| joins > 0);
    let mut world =
        World::from_seed(seed, bug, |it| it.uses_pre_online = forces_pre_online.unwrap_or(it.uses_pre_online));
    world.choose_store_features(seed);
    world.schedule_initial_events();
    let faults_millis = 3_000 + world.fault_rng.signed_below(12_000);
    world.advance(faults_millis);
    world.heal_and_check();
    world.coverage
}

#[test]
fn master_slave_seeds() {
    let mut coverage = Coverage::default();
    let count = run_panicking_seeds(SEEDS, |seed| coverage.add(&run(seed, None)));
    println!("{coverage:#?}");
    if count >= SEEDS {
        coverage.assert_covers(&SITUATIONS);
    }
}

#[test]
fn master_slave_injected_bugs_are_caught() {
    for (bug, expected) in selected_bugs(&BUGS, |(bug, _)| format!("{bug:?}")) {
        assert_seeds_catch(bug, expected, BUG_SEEDS, |seed| drop(run(seed, Some(bug))));
    }
}
