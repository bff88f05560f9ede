//! Test entry points of the master-slave simulation: seed ranges, regression seeds and injected bugs.

use crate::brokers::bugs::Bug;
use crate::brokers::world::{self, Coverage, StartupMode};
use crate::runner::{catch_panic, env_number, run_seeds, selected_bugs, selected_seeds};

/// Default number of seeds.
const SEEDS: u64 = 300;

/// Number of seeds within which each injected bug must be caught.
const BUG_SEEDS: u64 = 100;

/// Bugs that only few seeds expose, each with the first such seed. The search for the bug starts there.
const FIRST_EXPOSING_SEEDS: [(Bug, u64); 3] =
    [(Bug::CountLinksAsReplicas, 140), (Bug::SkipTruncation, 591), (Bug::RestartQueueAtZero, 342)];

/// Seeds that exposed a bug that has since been fixed. Pre-online is the startup phase in which a broker catches up
/// with its group before it serves requests.
///
/// - 3: a leader had lost all its data and had no epoch in common with a follower.
/// - 28: a restarted broker treated the bytes of a failed fsync as durable.
/// - 176: the simulator wrongly compared data that a leader had sent before a crash with that leader's later log.
/// - 1399: after a crash, an epoch's log data was on disk but the epoch was not.
/// - 205 (pre-online): an epoch began in data that a power failure lost, and its number was reused.
/// - 649 (pre-online): the disk persisted the name of a file whose content was not fsynced.
/// - 1409: a slave whose oldest files had expired did not report that it had diverged from an emptied master.
/// - 38: a slave reported itself ready before the replicated data was on its disk.
/// - 58: a delayed message was delivered early because a clock was set back.
/// - 91: a link reconnected without backoff for as long as the log rejected the received data.
/// - 3402: a commit log file was created after retention had deleted it.
/// - 13613: a corrupt queue offset, too large for any consume queue file, was accepted, because its queue had no other
///   message.
/// - 36487: queue max offsets reported by one slave were kept for the log of another.
/// - 41012: a failed fsync was reported only to the job that creates the next file.
/// - 46394: consume queue files were missing, and the checkpoint that covered them had no checksum.
const REGRESSION_SEEDS: [(u64, StartupMode); 15] = [
    (3, StartupMode::Immediate),
    (28, StartupMode::Immediate),
    (176, StartupMode::Immediate),
    (1399, StartupMode::Immediate),
    (205, StartupMode::PreOnline),
    (649, StartupMode::PreOnline),
    (1409, StartupMode::FromSeed),
    (38, StartupMode::FromSeed),
    (58, StartupMode::FromSeed),
    (91, StartupMode::FromSeed),
    (3402, StartupMode::FromSeed),
    (13_613, StartupMode::FromSeed),
    (36_487, StartupMode::FromSeed),
    (41_012, StartupMode::FromSeed),
    (46_394, StartupMode::FromSeed),
];

/// Returns the startup mode: every seed uses the pre-online phase with `SIM_JOINS=1`, and none with `SIM_JOINS=0`.
fn startup_mode() -> StartupMode {
    match env_number("SIM_JOINS") {
        None => StartupMode::FromSeed,
        Some(0) => StartupMode::Immediate,
        Some(_) => StartupMode::PreOnline,
    }
}

/// Runs one seed. A panic counts as a violation.
fn run_seed(seed: u64, startup_mode: StartupMode, bug: Option<Bug>) -> Result<Coverage, String> {
    catch_panic(|| world::run(seed, startup_mode, bug))
}

#[test]
fn seeds() {
    let mut total_coverage = Coverage::default();
    let count =
        run_seeds(SEEDS, |seed| world::run(seed, startup_mode(), None).map(|coverage| total_coverage.add(coverage)));
    println!("{total_coverage:?}");
    if count >= SEEDS {
        total_coverage.assert_complete();
    }
}

#[test]
fn regression_seeds() {
    for &(seed, startup_mode) in selected_seeds(&REGRESSION_SEEDS) {
        let outcome = run_seed(seed, startup_mode, None);
        assert!(outcome.is_ok(), "seed {seed}: {outcome:?}");
    }
}

#[test]
fn injected_bugs_are_caught() {
    for bug in selected_bugs(&Bug::ALL, |bug| format!("{bug:?}")) {
        let first_seed =
            FIRST_EXPOSING_SEEDS.iter().find(|(listed_bug, _)| *listed_bug == bug).map_or(0, |(_, seed)| *seed);
        let (from, count) =
            (env_number("SIM_FROM").unwrap_or(first_seed), env_number("SIM_SEEDS").unwrap_or(BUG_SEEDS));
        let caught = (from..from + count)
            .find_map(|seed| run_seed(seed, StartupMode::FromSeed, Some(bug)).err().map(|violation| (seed, violation)));
        match caught {
            Some((seed, violation)) => println!("{bug:?}: seed {seed}: {violation}"),
            None => panic!("{bug:?} is not caught within {count} seeds"),
        }
    }
}
