//! Ours, Java 5.5.0's container and the floor under the same load: every figure of docs/benchmarks/performance.md.
//!
//! ```text
//! rows: what is measured        each by alternating the servers, the others stopped (SIGSTOP), a few rounds
//!    |-- peers + loads          sends, fixed rates, reading: one broker of each, warm
//!    |-- fleet                  1, 4, 8 brokers in one process and in several
//!    |-- neighbours             a light load beside a saturated broker
//!    |-- restarts               start and stop over many stored messages
//!    v
//! results: samples by row, merged into performance.json -> goals, page -> performance.md, pictures
//! ```
//!
//!     cargo bench --bench report                              all rows, less than half an hour; needs java and mvn
//!     cargo bench --bench report -- --full                    each size with each number of producers, the start after 50
//!                                                             million messages, and Java's slow rows as often as the others
//!     cargo bench --bench report -- --rows send/async,rate    rows whose names hold one of these; the others stay as they were
//!     cargo bench --bench report -- --quick                   to see whether it works, into target/
//!     cargo bench --bench report -- --render                  only the page, from the figures there are

#![allow(clippy::disallowed_methods, reason = "a bench starts processes and waits for them")]
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a bench that cannot go on ends")]

#[path = "../baseline/mod.rs"]
mod baseline;
mod goals;
#[path = "../harness/mod.rs"]
mod harness;
mod loads;
mod markdown;
mod multi_broker;
mod neighbours;
mod restarts;
mod results;
mod rows;
mod scale;
mod single_broker;

use std::any::Any;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::{Parser, Subcommand};

use harness::deployment::{Group, Kind, Plan};
use harness::output::format_number;
use harness::process::java_class_path;
use results::{MetricValues, Results, Run};
use rows::{HeavyLoad, Scenario};

/// Measures ours, Java's container and the floor; writes docs/benchmarks/performance.md
#[derive(Parser, Clone, Debug)]
pub struct Arguments {
    #[command(subcommand)]
    other: Option<Subprogram>,
    /// Only rows whose names hold one of these texts, separated by ","
    #[arg(long, value_delimiter = ',', value_name = "TEXT")]
    rows: Vec<String>,
    /// Runs of each server for a row; medians are reported
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Measured seconds of a run; rows that a goal is read from take three times as long
    #[arg(long, default_value_t = 0.7)]
    seconds: f64,
    /// Seconds of load before that
    #[arg(long, default_value_t = 0.3)]
    warmup: f64,
    /// One short round into target/, to see whether it works
    #[arg(long)]
    quick: bool,
    /// With all sizes for all numbers of producers, the start after 50 million messages, and Java's slow rows in all rounds
    #[arg(long)]
    full: bool,
    /// Without Java's container
    #[arg(long)]
    no_java: bool,
    /// Only the page and the pictures, from performance.json
    #[arg(long)]
    render: bool,
    /// Names of rows, and no more
    #[arg(long)]
    list: bool,
    /// The server to measure instead of this build's
    #[arg(long, value_name = "FILE")]
    server: Option<PathBuf>,
    /// The load generator to use instead of this build's
    #[arg(long, value_name = "FILE")]
    generator: Option<PathBuf>,
    /// Where performance.md and bench/ go: docs/benchmarks/, of --quick target/report/
    #[arg(long, value_name = "FOLDER")]
    out: Option<PathBuf>,
    /// Set by cargo bench
    #[arg(long, hide = true)]
    bench: bool,
}

#[derive(Subcommand, Clone, Debug)]
enum Subprogram {
    Floor(baseline::Arguments),
}

impl Arguments {
    fn out(&self) -> PathBuf {
        let root = Path::new(env!("CARGO_MANIFEST_DIR"));
        let default = if self.quick {
            Path::new(env!("CARGO_TARGET_TMPDIR")).join("report")
        } else {
            root.join("docs/benchmarks")
        };
        self.out.clone().unwrap_or(default)
    }

    fn generator(&self) -> PathBuf {
        self.generator.clone().unwrap_or_else(|| env!("CARGO_BIN_EXE_mqcontainer").into())
    }

    /// Of a server in rows that start and stop it. Java takes half a minute for that and more, and no goal is read from it
    /// there, so it has one round.
    fn restart_rounds(&self, kind: Kind) -> usize {
        if kind == Kind::JavaContainer && !self.full { 1 } else { self.rounds }
    }

    /// One broker or several of a kind, with ASYNC_FLUSH.
    fn plan(&self, kind: Kind, brokers: usize, java: Option<&str>) -> Plan {
        let server = self.server.clone().unwrap_or_else(|| env!("CARGO_BIN_EXE_mqcontainer").into());
        Plan {
            kind,
            brokers,
            group: Group::Masters,
            server,
            java: java.map(str::to_owned),
            sync_flush: false,
            conf: String::new(),
        }
    }
}

/// A whole run: what was asked for, and what came out until now.
struct BenchRun {
    arguments: Arguments,
    java: Option<String>,
    results: Results,
}

impl BenchRun {
    /// The kinds that this run measures out of those that have the row.
    fn kinds(&self, kinds: &[Kind]) -> Vec<Kind> {
        kinds.iter().copied().filter(|kind| *kind != Kind::JavaContainer || self.java.is_some()).collect()
    }

    /// Keeps a row, at once on disk too: a run that is broken off leaves what it has.
    fn add(&mut self, work: Scenario, samples: BTreeMap<Kind, Vec<MetricValues>>) {
        let name = work.name();
        self.results.add(&name, samples);
        self.results.write(&self.arguments.out());
        let shown = ["cpu_us", "per_s", "p99_us"].map(|metric| {
            let kinds = [Kind::OneContainer, Kind::JavaContainer, Kind::Floor];
            let values = kinds.map(|kind| self.results.median(&name, kind, metric).map_or("-".into(), format_number));
            format!("{metric} {}", values.join(" "))
        });
        eprintln!("{name:<36} {}", shown.join("  "));
    }

    /// A server that does not start, stop or answer must not end the run. What it left unmeasured is written down.
    fn attempt<T>(&mut self, description: &str, work: impl FnOnce(&mut BenchRun) -> T) -> Option<T> {
        let result = catch_unwind(AssertUnwindSafe(|| work(self)));
        result.map_err(|panic| self.record_failure(description, panic.as_ref())).ok()
    }

    fn record_failure(&mut self, description: &str, panic: &(dyn Any + Send)) {
        let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
        let reason = text.and_then(|text| text.lines().next()).unwrap_or("unknown");
        eprintln!("{description}: {reason}");
        self.results.add_failure(format!("{description}: {reason}"));
        self.results.write(&self.arguments.out());
    }

    fn plan(&self, kind: Kind, brokers: usize) -> Plan {
        self.arguments.plan(kind, brokers, self.java.as_deref())
    }
}

fn main() {
    let mut arguments = Arguments::parse();
    if let Some(Subprogram::Floor(baseline_arguments)) = &arguments.other {
        baseline::run(baseline_arguments);
    }
    if arguments.quick {
        arguments = Arguments { rounds: 1, seconds: 0.4, warmup: 0.2, ..arguments };
    }
    let wanted: Vec<Scenario> = rows::all().into_iter().filter(|work| is_wanted(&arguments, *work)).collect();
    if arguments.list {
        return wanted.iter().for_each(|work| println!("{}", work.name()));
    }
    let out = arguments.out();
    let mut results = Results::read(&out);
    if !arguments.render {
        let started_at = Instant::now();
        let java = (!arguments.no_java).then(java_class_path);
        let command = std::env::args().skip(1).filter(|argument| argument != "--bench").collect::<Vec<_>>().join(" ");
        results.begin(Run::now(&arguments, &command));
        let mut session = BenchRun { arguments, java, results };
        measure(&mut session, &wanted);
        results = Results::read(&out);
        eprintln!("{} rows in {:.1} minutes", wanted.len(), started_at.elapsed().as_secs_f64() / 60.0);
    }
    markdown::write(&results, &out);
}

/// In phases, so that servers start as seldom as possible.
fn measure(session: &mut BenchRun, wanted: &[Scenario]) {
    for sync_flush in [false, true] {
        let single_broker_rows: Vec<Scenario> =
            wanted.iter().copied().filter(|work| work.single_broker_sync_flush() == Some(sync_flush)).collect();
        session.attempt("peers", |session| single_broker::measure(session, sync_flush, &single_broker_rows));
    }
    for work in wanted {
        match *work {
            Scenario::Cold => {
                session.attempt(&work.name(), single_broker::cold);
            }
            Scenario::Brokers { brokers } => multi_broker::brokers(session, brokers),
            _ => {}
        }
    }
    let heavy_loads: Vec<HeavyLoad> = wanted
        .iter()
        .filter_map(|work| if let Scenario::Neighbour { heavy_load } = work { Some(*heavy_load) } else { None })
        .collect();
    neighbours::measure(session, &heavy_loads);
    let millions: Vec<u64> = wanted
        .iter()
        .filter_map(|work| if let Scenario::Start { millions } = work { Some(*millions) } else { None })
        .collect();
    restarts::measure(session, &millions);
}

fn is_wanted(arguments: &Arguments, work: Scenario) -> bool {
    let named = arguments.rows.iter().any(|text| work.name().contains(text.as_str()));
    let small = !matches!(work, Scenario::Start { millions } if millions > if arguments.full { 50 } else { 10 });
    let quick = !arguments.quick || work.is_quick();
    let detail = work.is_detail() && !arguments.full;
    if arguments.rows.is_empty() { small && quick && !detail } else { named && small }
}
