//! Ranges of seeds, and planted bugs.

use super::bugs::Bug;
use super::coverage::Coverage;
use super::run;

/// Seeds of an ordinary run.
const SEEDS: u64 = 40;

/// Seeds after which everything must have been met.
const FULL_COVERAGE_SEEDS: u64 = 500;

/// Seeds within which each planted bug is found.
const BUG_SEEDS: u64 = 40;

/// What does harm in few worlds is looked for from the first of them on.
const FIRST_EXPOSING_SEEDS: [(Bug, u64); 7] = [
    (Bug::IgnoreDiskFailure, 12),
    (Bug::RespondBeforeCommit, 21),
    (Bug::SkipQueueEndsQuery, 126),
    (Bug::CountFromZero, 147),
    (Bug::VoteDespiteLogLoss, 49),
    (Bug::TrustWallClock, 91),
    (Bug::AcceptSendBeforeTurn, 104),
];

/// Seeds that once failed, each for a mistake that is mended: 196 and 1231, queues that were deleted, made anew in memory and trusted after the next crash;
/// 648, a delayed message that only the leader lacked; 1628, a bit that had turned in what an earlier life wrote; 2915, a member that had lost its queues
/// and counted one of which all had expired from 0; 1867 and 4950, a damaged number behind what the member knew to be committed; 817, a damaged change of a topic
/// that was carried out; 3518, a queue's file whose folder no life had synced; 100050, a corrupted change of a topic in the agreed log.
const REGRESSION_SEEDS: [u64; 10] = [196, 648, 817, 1_231, 1_628, 1_867, 2_915, 3_518, 4_950, 100_050];

pub(super) fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// One seed; a panic is a violation too.
fn run_seed(seed: u64, bug: Option<Bug>) -> Result<Coverage, String> {
    let outcome = std::panic::catch_unwind(|| run(seed, bug));
    outcome.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        Err(text.or(panic.downcast_ref::<&str>().map(|text| (*text).to_owned())).unwrap_or("a panic".to_owned()))
    })
}

#[test]
fn dledger_injected_bugs_are_caught() {
    let wanted = std::env::var("SIM_BUG").ok();
    let seeds = env_number("SIM_SEEDS").unwrap_or(BUG_SEEDS);
    for bug in Bug::ALL.into_iter().filter(|bug| wanted.as_ref().is_none_or(|wanted| format!("{bug:?}") == *wanted)) {
        let known = FIRST_EXPOSING_SEEDS.iter().find(|(known, _)| *known == bug && seeds == BUG_SEEDS);
        let from = env_number("SIM_FROM").unwrap_or(known.map_or(0, |(_, seed)| *seed));
        let caught =
            (from..from + seeds).find_map(|seed| run_seed(seed, Some(bug)).err().map(|violation| (seed, violation)));
        match caught {
            Some((seed, violation)) => println!("{bug:?}: seed {seed}: {violation}"),
            None => panic!("{bug:?} is not caught within {seeds} seeds"),
        }
    }
}

#[test]
fn dledger_regression_seeds() {
    for seed in REGRESSION_SEEDS {
        let outcome = run_seed(seed, None);
        assert!(outcome.is_ok(), "seed {seed}: {outcome:?}");
    }
}

#[test]
fn dledger_seeds() {
    let from = env_number("SIM_FROM").unwrap_or(0);
    let range = match env_number("SIM_SEED") {
        Some(seed) => seed..seed + 1,
        None => from..from + env_number("SIM_SEEDS").unwrap_or(SEEDS),
    };
    let (mut all, mut failed) = (Coverage::default(), Vec::new());
    let count = range.end - range.start;
    // With SIM_KEEP_GOING=1 a violation does not end the run.
    let keeps_going = env_number("SIM_KEEP_GOING").is_some();
    for seed in range {
        match run_seed(seed, None) {
            Ok(coverage) => all.add(&coverage),
            Err(violation) => {
                let line = format!(
                    "seed {seed}: {violation}; repeat it with SIM_SEED={seed} cargo test --test simulation dledger_seeds"
                );
                println!("{line}");
                failed.push(line);
                if !keeps_going {
                    break;
                }
            }
        }
    }
    println!("{count} seeds, {} failed:\n{}", failed.len(), all.report());
    assert!(failed.is_empty(), "{failed:#?}");
    if count >= FULL_COVERAGE_SEEDS {
        all.assert_complete();
    }
}
