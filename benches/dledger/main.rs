//! What a majority costs: a DLedger group of three members, beside a SYNC_MASTER with two slaves and beside Java's DLedger.
//!
//! ```text
//! for each round, for each deployment (alternating):
//!     NameServer (not measured) -> three brokers, a leader or a master among them: idle -> fixed rate -> 16 sync producers -> saturated
//! medians over the rounds -> docs/benchmarks/dledger.md, docs/benchmarks/bench/dledger.json, docs/benchmarks/bench/dledger.svg
//! ```
//!
//!     cargo bench --bench dledger                 ours and Java 5.5.0's (needs java and mvn), three rounds, about 8 minutes
//!     cargo bench --bench dledger -- --quick      one short round into target/, to see whether it works
//!     cargo bench --bench dledger -- --no-java    ours alone
//!
//! CPU is the servers' user and system time from /proc, of all three brokers together, NameServer left out.

#![allow(clippy::disallowed_methods, reason = "a bench starts processes and waits for them")]
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a bench that cannot go on ends")]

#[path = "../harness/mod.rs"]
mod harness;
mod markdown;
mod results;

use clap::Parser;

use harness::deployment::{Group, Kind, Layout};
use harness::replicated::{Replicated, Settings, Work};
use harness::{machine, process};
use results::{Report, Sample};

/// What a majority costs
#[derive(Parser, Clone, Debug)]
pub struct Arguments {
    #[command(flatten)]
    settings: Settings,
    /// Messages a second of the load at a fixed rate
    #[arg(long, default_value_t = 500.0)]
    rate: f64,
}

/// All write three copies and acknowledge what two have.
const BROKERS: usize = 3;
const DLEDGER_ONE_PROCESS: Layout = Layout { group: Group::Dledger, kind: Kind::OneContainer };
const DLEDGER_SEPARATE_PROCESSES: Layout = Layout { group: Group::Dledger, kind: Kind::Processes };
const MASTER_SLAVE_ONE_PROCESS: Layout = Layout { group: Group::Replicas, kind: Kind::OneContainer };
const MASTER_SLAVE_SEPARATE_PROCESSES: Layout = Layout { group: Group::Replicas, kind: Kind::Processes };
const JAVA_DLEDGER: Layout = Layout { group: Group::Dledger, kind: Kind::JavaContainer };

fn main() {
    let arguments = Arguments::parse();
    let arguments = Arguments { settings: arguments.settings.with_quick_overrides(), ..arguments };
    let settings = &arguments.settings;
    let java = (!settings.no_java).then(process::java_class_path);
    let mut layouts = vec![
        DLEDGER_ONE_PROCESS,
        MASTER_SLAVE_ONE_PROCESS,
        DLEDGER_SEPARATE_PROCESSES,
        MASTER_SLAVE_SEPARATE_PROCESSES,
    ];
    layouts.extend(java.is_some().then_some(JAVA_DLEDGER));
    let mut samples: Vec<Sample> = Vec::new();
    for round in 0..settings.rounds {
        for layout in &layouts {
            eprintln!("round {} of {}: {}", round + 1, settings.rounds, layout.name());
            samples.push(sample(&arguments, *layout, round, java.as_deref()));
        }
    }
    let report = Report::new(&arguments, &layouts, samples);
    println!("{}", markdown::render(&report));
    markdown::write(&report, &settings.out("dledger"));
}

/// One run of one deployment.
fn sample(arguments: &Arguments, layout: Layout, round: usize, java: Option<&str>) -> Sample {
    let settings = &arguments.settings;
    let load_average = machine::load_average();
    let mut brokers = match layout.group {
        Group::Dledger => Replicated::dledger(settings, layout.kind, BROKERS, java),
        _ => Replicated::master(settings, layout.kind, "SYNC_MASTER", BROKERS - 1, java),
    };
    let ready_s = brokers.deployment.ready.as_secs_f64();
    let idle = brokers.deployment.idle(settings.idle());
    brokers.warm_up();
    let rate = brokers.send(Work::Rate(arguments.rate));
    let sync = brokers.send(Work::Sync);
    let saturated = brokers.send(Work::Saturated);
    let memory_after_mib = brokers.deployment.memory_mib();
    // Not asked to stop: Java's take half a minute for it.
    brokers.deployment.kill_brokers();
    Sample { layout, round, load_average, ready_s, idle, memory_after_mib, rate, sync, saturated }
}
