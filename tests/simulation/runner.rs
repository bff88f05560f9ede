//! Selects and runs the seeds of every simulation.
//!
//! | Environment | Seeds |
//! |---|---|
//! | None | The first tenth of the test's full set |
//! | `SIM_FULL=1` | The full set |
//! | `SIM_SEEDS=n`, `SIM_FROM=first` | Any range |
//! | `SIM_SEED=n` | Only that seed, with a trace |

use std::panic::{AssertUnwindSafe, catch_unwind};

/// A plain `cargo test` runs one seed for this many of the full set.
const QUICK_DIVISOR: u64 = 10;

/// A run ends early after this many failed seeds.
const FAILURES_MAX: usize = 20;

pub fn env_number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")))
}

/// Returns whether a single seed is being replayed, which makes the simulations print their trace.
pub fn is_replay() -> bool {
    env_number("SIM_SEED").is_some()
}

/// Returns how many members of a full set run by default.
fn default_count(full_count: u64) -> u64 {
    if env_number("SIM_FULL").is_some() { full_count } else { full_count.div_ceil(QUICK_DIVISOR) }
}

/// Returns the bugs to inject: the one that `SIM_BUG` names, or else the first tenth, or all with `SIM_FULL`.
pub fn selected_bugs<T: Copy>(all: &[T], name: impl Fn(T) -> String) -> Vec<T> {
    let Ok(selected) = std::env::var("SIM_BUG") else {
        return all[..default_count(all.len() as u64) as usize].to_vec();
    };
    all.iter().copied().filter(|bug| name(*bug) == selected).collect()
}

/// Runs a simulation, and reports a panic as a violation.
pub fn catch_panic<T>(simulation: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(simulation)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
        Err(text.unwrap_or("a panic").to_owned())
    })
}

/// Runs a simulation that reports a violation by panicking, and returns that violation.
pub fn violation_of(simulation: impl FnOnce()) -> Option<String> {
    let run = || {
        simulation();
        Ok(())
    };
    catch_panic(run).err()
}

/// Runs the selected seeds of a test whose full set is `0..full_count`, and fails if any of them does. Returns the
/// number of seeds. A test asserts that its seeds covered every situation only if that is at least `full_count`.
pub fn run_seeds(full_count: u64, mut run: impl FnMut(u64) -> Result<(), String>) -> u64 {
    // The harness names the thread after the test, unless it runs one test at a time.
    if let Some((_, test)) = std::thread::current().name().and_then(|name| name.rsplit_once("::")) {
        assert!(
            test.contains("seeds"),
            "put `seeds` in the name of {test}, so that .ci/simulations gives it fresh ones"
        );
    }
    if is_replay() {
        // The trace includes the product's log. Another test may have installed the subscriber already.
        let _installed = tracing_subscriber::fmt().without_time().with_ansi(false).with_test_writer().try_init();
    }
    let first = env_number("SIM_SEED").or(env_number("SIM_FROM")).unwrap_or(0);
    let count = if is_replay() { 1 } else { env_number("SIM_SEEDS").unwrap_or(default_count(full_count)) };
    let failure = |seed| catch_panic(|| run(seed)).err().map(|violation| format!("SIM_SEED={seed}: {violation}"));
    let failures: Vec<String> = (first..first + count).filter_map(failure).take(FAILURES_MAX).collect();
    assert!(failures.is_empty(), "{}\nset SIM_SEED to replay one of these seeds", failures.join("\n"));
    println!("{count} seeds from {first} on passed");
    count
}

/// Like [`run_seeds`], for a simulation that reports a violation by panicking.
pub fn run_panicking_seeds(full_count: u64, mut run: impl FnMut(u64)) -> u64 {
    run_seeds(full_count, |seed| {
        run(seed);
        Ok(())
    })
}
