//! Ranges of seeds, seeds that once failed, and planted bugs.

use crate::brokers::bugs::Bug;
use crate::brokers::world::{self, Beginning, Coverage};

/// Seeds of an ordinary run.
const SEEDS: u64 = 300;

/// After so many violations a range of seeds ends.
const VIOLATIONS_MAX: usize = 20;

/// Seeds within which each planted bug is found.
const BUG_SEEDS: u64 = 100;

/// What does harm in few worlds is looked for from the first of them on.
const KNOWN_FROM: [(Bug, u64); 3] = [(Bug::CountLinks, 140), (Bug::SkipCut, 591), (Bug::CountFromZero, 342)];

/// Seeds that once failed, each for a mistake that is mended: 3, a leader that had lost everything and a follower without an
/// epoch in common with it; 28, bytes of a failed sync that a restarted broker took for safe; 176, a check that looked at what
/// a dead leader had sent; 1399, bytes of an epoch that a crash found on disk without the epoch. Of groups whose master joins: 205, an
/// epoch that began at bytes a power failure took, and whose number was given again; 649, a disk that gave an unsynced file its name.
/// 38, a slave that was ready before its disk had what it copied; 58, a delayed message that came early because a clock was set back; 91, a
/// link that was made anew without a pause for as long as the log refused what came. 3402, a file of the log that was made after retention had
/// deleted it; 13613, a number that no file has a place for, believed because no other message of its queue was there. 36487, ends of queues
/// that one slave had told, kept for the log of another; 41012, a failed sync of which only the job heard that makes the next file.
/// 46394, files of queues that were gone behind a checkpoint without a sum.
const ONCE_FAILED: [(u64, Beginning); 15] = [
    (3, Beginning::AtOnce),
    (28, Beginning::AtOnce),
    (176, Beginning::AtOnce),
    (1399, Beginning::AtOnce),
    (205, Beginning::Joining),
    (649, Beginning::Joining),
    (1409, Beginning::Drawn),
    (38, Beginning::Drawn),
    (58, Beginning::Drawn),
    (91, Beginning::Drawn),
    (3402, Beginning::Drawn),
    (13_613, Beginning::Drawn),
    (36_487, Beginning::Drawn),
    (41_012, Beginning::Drawn),
    (46_394, Beginning::Drawn),
];

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Every seed joins with `SIM_JOINS=1`, none with `SIM_JOINS=0`.
fn beginning() -> Beginning {
    match number("SIM_JOINS") {
        None => Beginning::Drawn,
        Some(0) => Beginning::AtOnce,
        Some(_) => Beginning::Joining,
    }
}

/// One seed; a panic is a violation too.
fn check(seed: u64, beginning: Beginning, bug: Option<Bug>) -> Result<Coverage, String> {
    let outcome = std::panic::catch_unwind(|| world::run(seed, beginning, bug));
    outcome.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        Err(text.or(panic.downcast_ref::<&str>().map(|text| (*text).to_owned())).unwrap_or("a panic".to_owned()))
    })
}

#[test]
fn seeds() {
    let range = match number("SIM_SEED") {
        Some(seed) => seed..seed + 1,
        None => {
            let from = number("SIM_FROM").unwrap_or(0);
            from..from + number("SIM_SEEDS").unwrap_or(SEEDS)
        }
    };
    let (mut all, mut violations) = (Coverage::default(), Vec::new());
    let count = range.end - range.start;
    for seed in range {
        match check(seed, beginning(), None) {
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
        all.check_nothing_is_missing();
    }
}

#[test]
fn seeds_that_once_failed() {
    for (seed, beginning) in ONCE_FAILED {
        let outcome = check(seed, beginning, None);
        assert!(outcome.is_ok(), "seed {seed}: {outcome:?}");
    }
}

#[test]
fn planted_bugs_are_caught() {
    let wanted = std::env::var("SIM_BUG").ok();
    for bug in Bug::ALL.into_iter().filter(|bug| wanted.as_ref().is_none_or(|wanted| format!("{bug:?}") == *wanted)) {
        let known = KNOWN_FROM.iter().find(|(known, _)| *known == bug).map_or(0, |(_, seed)| *seed);
        let (from, count) = (number("SIM_FROM").unwrap_or(known), number("SIM_SEEDS").unwrap_or(BUG_SEEDS));
        let caught = (from..from + count)
            .find_map(|seed| check(seed, Beginning::Drawn, Some(bug)).err().map(|violation| (seed, violation)));
        match caught {
            Some((seed, violation)) => println!("{bug:?}: seed {seed}: {violation}"),
            None => panic!("{bug:?} is not caught within {count} seeds"),
        }
    }
}
