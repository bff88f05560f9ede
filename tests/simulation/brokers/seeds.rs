//! Ranges of seeds, seeds that once failed, and planted bugs.

use crate::brokers::bugs::Bug;
use crate::brokers::world::{self, Coverage, StartupMode};

/// Seeds of an ordinary run.
const SEEDS: u64 = 300;

/// After so many violations a range of seeds ends.
const VIOLATIONS_MAX: usize = 20;

/// Seeds within which each planted bug is found.
const BUG_SEEDS: u64 = 100;

/// What does harm in few worlds is looked for from the first of them on.
const FIRST_EXPOSING_SEEDS: [(Bug, u64); 3] =
    [(Bug::CountLinks, 140), (Bug::SkipTruncation, 591), (Bug::CountFromZero, 342)];

/// Seeds that once failed, each for a mistake that is mended: 3, a leader that had lost everything and a follower without an
/// epoch in common with it; 28, bytes of a failed sync that a restarted broker took for safe; 176, a check that looked at what
/// a dead leader had sent; 1399, bytes of an epoch that a crash found on disk without the epoch. Of groups whose master joins: 205, an
/// epoch that began at bytes a power failure took, and whose number was given again; 649, a disk that gave an unsynced file its name.
/// 38, a slave that was ready before its disk had what it copied; 58, a delayed message that came early because a clock was set back; 91, a
/// link that was made anew without a pause for as long as the log refused what came. 3402, a file of the log that was made after retention had
/// deleted it; 13613, a number that no file has a place for, believed because no other message of its queue was there. 36487, ends of queues
/// that one slave had told, kept for the log of another; 41012, a failed sync of which only the job heard that makes the next file.
/// 46394, files of queues that were gone behind a checkpoint without a sum.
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

fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Every seed joins with `SIM_JOINS=1`, none with `SIM_JOINS=0`.
fn startup_mode() -> StartupMode {
    match env_number("SIM_JOINS") {
        None => StartupMode::FromSeed,
        Some(0) => StartupMode::Immediate,
        Some(_) => StartupMode::PreOnline,
    }
}

/// One seed; a panic is a violation too.
fn run_seed(seed: u64, startup_mode: StartupMode, bug: Option<Bug>) -> Result<Coverage, String> {
    let outcome = std::panic::catch_unwind(|| world::run(seed, startup_mode, bug));
    outcome.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        Err(text.or(panic.downcast_ref::<&str>().map(|text| (*text).to_owned())).unwrap_or("a panic".to_owned()))
    })
}

#[test]
fn seeds() {
    let range = match env_number("SIM_SEED") {
        Some(seed) => seed..seed + 1,
        None => {
            let from = env_number("SIM_FROM").unwrap_or(0);
            from..from + env_number("SIM_SEEDS").unwrap_or(SEEDS)
        }
    };
    let (mut all, mut violations) = (Coverage::default(), Vec::new());
    let count = range.end - range.start;
    for seed in range {
        match run_seed(seed, startup_mode(), None) {
            Ok(coverage) => all.add(coverage),
            Err(violation) => violations.push(format!("seed {seed}: {violation}")),
        }
        if violations.len() == VIOLATIONS_MAX {
            break;
        }
    }
    let violations = violations.join("\n");
    assert!(
        violations.is_empty(),
        "{violations}\nrepeat one with SIM_SEED=n cargo test --test simulation brokers::seeds::seeds"
    );
    println!("{count} seeds clean: {all:?}");
    if count >= SEEDS {
        all.assert_complete();
    }
}

#[test]
fn regression_seeds() {
    for (seed, startup_mode) in REGRESSION_SEEDS {
        let outcome = run_seed(seed, startup_mode, None);
        assert!(outcome.is_ok(), "seed {seed}: {outcome:?}");
    }
}

#[test]
fn injected_bugs_are_caught() {
    let wanted = std::env::var("SIM_BUG").ok();
    for bug in Bug::ALL.into_iter().filter(|bug| wanted.as_ref().is_none_or(|wanted| format!("{bug:?}") == *wanted)) {
        let known = FIRST_EXPOSING_SEEDS.iter().find(|(known, _)| *known == bug).map_or(0, |(_, seed)| *seed);
        let (from, count) = (env_number("SIM_FROM").unwrap_or(known), env_number("SIM_SEEDS").unwrap_or(BUG_SEEDS));
        let caught = (from..from + count)
            .find_map(|seed| run_seed(seed, StartupMode::FromSeed, Some(bug)).err().map(|violation| (seed, violation)));
        match caught {
            Some((seed, violation)) => println!("{bug:?}: seed {seed}: {violation}"),
            None => panic!("{bug:?} is not caught within {count} seeds"),
        }
    }
}
