//! Ranges of seeds, seeds that once failed, and planted bugs.

use crate::raft::bugs::Bug;
use crate::raft::coverage::Coverage;
use crate::raft::world;

/// Seeds of an ordinary run.
const SEEDS: u64 = 400;

/// Seeds among which one that catches a planted bug is looked for.
const BUG_SEEDS: u64 = 20_000;

/// Seeds that once failed, each for a mistake that is mended: 511, votes that reached a candidate which had been stopped; 1,202, a late report that took
/// back what was matched; 96,350, a pre-vote won among members of whom it was none any more.
const REGRESSION_SEEDS: [u64; 3] = [511, 1_202, 96_350];

fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// One seed; a panic is a violation too.
fn check(seed: u64, bug: Option<Bug>) -> Result<Coverage, String> {
    let verbose = env_number("RAFT_SEED").is_some() && bug.is_none();
    let outcome = std::panic::catch_unwind(|| world::run(seed, bug, verbose));
    outcome.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        Err(text.or(panic.downcast_ref::<&str>().map(|text| (*text).to_owned())).unwrap_or("a panic".to_owned()))
    })
}

#[test]
fn seeds() {
    let range = match env_number("RAFT_SEED") {
        Some(seed) => seed..seed + 1,
        None => {
            let from = env_number("RAFT_FROM").unwrap_or(0);
            from..from + env_number("RAFT_SEEDS").unwrap_or(SEEDS)
        }
    };
    let mut total_coverage = Coverage::default();
    let count = range.end - range.start;
    for seed in range {
        match check(seed, None) {
            Ok(coverage) => total_coverage.merge(&coverage),
            Err(violation) => {
                panic!(
                    "seed {seed}: {violation}; repeat it with RAFT_SEED={seed} cargo test --test simulation raft::seeds::seeds"
                )
            }
        }
    }
    println!("{count} seeds clean\n{}", total_coverage.report());
    if count >= SEEDS {
        total_coverage.assert_complete();
    }
}

#[test]
fn regression_seeds() {
    for seed in REGRESSION_SEEDS {
        let outcome = check(seed, None);
        assert!(outcome.is_ok(), "seed {seed}: {outcome:?}");
    }
}

/// With `RAFT_BUG=Name` the first seed of `RAFT_SEEDS` that catches it is looked for.
#[test]
fn planted_bugs_are_caught() {
    let wanted = std::env::var("RAFT_BUG").ok();
    let mut missed = Vec::new();
    for bug in Bug::ALL {
        let seeds = match (&wanted, bug.first_seed()) {
            (Some(wanted), _) if format!("{bug:?}") == *wanted => 0..env_number("RAFT_SEEDS").unwrap_or(BUG_SEEDS),
            (None, Some(first)) => first..first + 1,
            _ => continue,
        };
        let caught = seeds.clone().find_map(|seed| check(seed, Some(bug)).err().map(|found| (seed, found)));
        match caught {
            Some((seed, violation)) => println!("{bug:?}: seed {seed}: {violation}"),
            None => missed
                .push(format!("{bug:?} is not caught by seeds {seeds:?}; RAFT_BUG={bug:?} looks for one that does")),
        }
    }
    assert!(missed.is_empty(), "{missed:#?}");
}
