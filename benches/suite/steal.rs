//! Decides whether a part's results may be published. Steal is the share of the CPU time that the hypervisor withheld
//! from the machine. `tests/repo/benchmark_suite.rs` tests this file, because a benchmark target has no unit tests.

/// With more steal than this, rates and latencies describe the host rather than the server.
pub const STEAL_PERCENT_MAX: f64 = 5.0;
/// The limit for loads that fsync every message. A hypervisor can withhold the time in which it emulates the disk, so these
/// loads cause steal themselves, for every server and on an idle host too.
pub const STEAL_PERCENT_MAX_WITH_FSYNCS: f64 = 10.0;
pub const ATTEMPTS_MAX: u32 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    Publish,
    Repeat,
    GiveUp,
}

/// Decides what follows a run of a part. The first `attempt` is 1.
pub fn decide(steal_percent: f64, percent_max: f64, attempt: u32) -> Decision {
    if steal_percent <= percent_max {
        Decision::Publish
    } else if attempt < ATTEMPTS_MAX {
        Decision::Repeat
    } else {
        Decision::GiveUp
    }
}
