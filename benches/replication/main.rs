//! What a copy costs and how late it is: a master and its slave in one process, in a process each, and Java's in the same two ways.
//!
//! ```text
//! for each round, for each deployment (alternating):
//!     NameServer (not measured) -> SYNC_MASTER + SLAVE, inSyncReplicas=2: idle -> fixed rate -> 16 sync producers -> saturated
//!                               -> ASYNC_MASTER + SLAVE: the same fixed rate
//! medians over the rounds -> docs/benchmarks/replication.md, docs/benchmarks/bench/replication.json, docs/benchmarks/bench/replication.svg
//! ```
//!
//!     cargo bench --bench replication                 ours and Java 5.5.0's (needs java and mvn), three rounds, about 15 minutes
//!     cargo bench --bench replication -- --quick      one short round into target/, to see whether it works
//!     cargo bench --bench replication -- --no-java    ours alone
//!
//! CPU is the servers' user and system time from /proc, of master and slave together, NameServer left out.

#![allow(clippy::disallowed_methods, reason = "a bench starts processes and waits for them")]
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a bench that cannot go on ends")]

#[path = "../harness/mod.rs"]
mod harness;
mod markdown;
mod results;

use clap::Parser;

use harness::deployment::Kind;
use harness::replicated::{Replicated, Settings, Work};
use harness::{machine, process};
use results::{Report, Sample};

/// What a copy costs and how late it is
#[derive(Parser, Clone, Debug)]
pub struct Arguments {
    #[command(flatten)]
    settings: Settings,
    /// Messages a second of the loads at a fixed rate
    #[arg(long, default_value_t = 2000.0)]
    rate: f64,
}

fn main() {
    let arguments = Arguments::parse();
    let arguments = Arguments { settings: arguments.settings.with_quick_overrides(), ..arguments };
    let settings = &arguments.settings;
    let java = (!settings.no_java).then(process::java_class_path);
    let mut kinds = vec![Kind::OneContainer, Kind::Processes];
    if java.is_some() {
        kinds.extend([Kind::JavaContainer, Kind::JavaContainers]);
    }
    let mut samples: Vec<Sample> = Vec::new();
    for round in 0..settings.rounds {
        for kind in &kinds {
            eprintln!("round {} of {}: {}", round + 1, settings.rounds, kind.name());
            samples.push(sample(&arguments, *kind, round, java.as_deref()));
        }
    }
    let report = Report::new(&arguments, &kinds, samples);
    println!("{}", markdown::render(&report));
    markdown::write(&report, &settings.out("replication"));
}

/// One run of one deployment.
fn sample(arguments: &Arguments, kind: Kind, round: usize, java: Option<&str>) -> Sample {
    let load_average = machine::load_average();
    let mut group = Replicated::master(&arguments.settings, kind, "SYNC_MASTER", 1, java);
    let idle = group.deployment.idle(arguments.settings.idle());
    group.warm_up();
    let rate = group.send(Work::Rate(arguments.rate));
    let sync = group.send(Work::Sync);
    let saturated = group.send(Work::Saturated);
    let memory_after_mib = group.deployment.memory_mib();
    group.deployment.stop();
    // Not side by side with the first one: both together would be four brokers.
    let mut group = Replicated::master(&arguments.settings, kind, "ASYNC_MASTER", 1, java);
    group.warm_up();
    let rate_async = group.send(Work::Rate(arguments.rate));
    group.deployment.stop();
    Sample { kind, round, load_average, idle, memory_after_mib, rate, sync, saturated, rate_async }
}
