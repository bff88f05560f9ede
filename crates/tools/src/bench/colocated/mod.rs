//! `mqcontainer bench colocated`: compares three deployments of the same brokers: all in one process, each in its own
//! process, and all in the Java container. A round measures every deployment once, and a trial is the measurement of
//! one deployment in one round.
//!
//! 1. Each round runs both mqcontainer deployments, in alternating order. The Java rounds follow at the end.
//! 2. `brokers.rs` starts a deployment and its NameServer on free ports, with their data in a temporary directory.
//!    `layout.rs` describes the brokers, which come from the options or from a file (`file_layout.rs`).
//! 3. `trial.rs` measures increasing loads, a light load alone, full load, the light load beside a saturated broker,
//!    and a process crash. It then tries increasing broker counts for as long as they meet the rate and latency limits,
//!    with a crash at each count. `light_load.rs` runs the light load in a process of its own.
//! 4. `results.rs` computes the median and range of each metric from the samples, and whether the deployments differ.
//!    `verdict.rs` names the better deployment, `recommendation.rs` draws the conclusion, and `markdown.rs` and
//!    `chart.rs` render the results.
//!
//! Invariants:
//! - Two results are reported as different only if their ranges over all rounds do not overlap.
//! - No server of a run reads the user's configuration file, or inherits settings from the environment.
//! - No failure is omitted: an aborted trial is listed, and the failed requests of all rounds are added up.
//! - Output files go to the directory that the user names and never overwrite existing files. The processes and
//!   temporary directories of a run are removed when it ends, also after SIGINT, SIGTERM or SIGHUP.
//!
//! `layout`, `file_layout`, `results`, `verdict`, `recommendation`, `markdown` and `chart` do no I/O.

mod brokers;
mod chart;
mod file_layout;
mod layout;
mod light_load;
mod markdown;
mod other_programs;
mod recommendation;
mod replication;
mod results;
mod temporary_space;
mod trial;
mod verdict;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use mqcontainer_config::Config;
use mqcontainer_env::{ChildPriority, Env, ProcessInfo, ignores_hangup, raise_file_limit};
use serde::Serialize;
use tokio::signal::unix::{SignalKind, signal};

use super::Error;
use super::arguments::parse_size;
use super::machine::{self, Machine};
use super::run::{now_rfc3339, print};
use crate::durations::parse_duration_or_seconds;
use crate::progress::Progress;
use brokers::{DeploymentKind, Ports, java_class_path};
use layout::{Group, Layout};
use other_programs::{CpuTicks, disturbance};
use replication::Replication;
use results::{ColocatedReport, FileSummary, Sample};
use trial::TrialRunner;
use verdict::{Answer, curve, curve_questions, verdict};

const DEFAULT_BROKERS: u32 = 4;
const DEFAULT_BROKER_COUNTS: [u32; 3] = [2, 8, 32];
/// The open files that a broker needs in a shared process, for its ports, its store and its connections. This process
/// needs fewer for each broker.
const OPEN_FILES_PER_BROKER: u64 = 16;
/// A replica also has connections from the rest of its group, and connections get only a quarter of a low limit.
const OPEN_FILES_PER_REPLICA: u64 = 64;
/// The open files that a process needs apart from those of its brokers.
const OPEN_FILES_PER_PROCESS: u64 = 128;
/// The kernel counts CPU time in steps of 10 ms, so a shorter load would measure nothing.
const LOAD_DURATION_MIN: Duration = Duration::from_millis(100);
const OUTPUT_FILES: [&str; 3] = ["colocated.md", "colocated.json", "colocated.svg"];

/// Measure the same brokers in one process and in a process each
///
/// Recommends one process or a process each, from their memory, their CPU, the latency of a quiet broker beside a
/// saturated one, and the cost of a crash. A result is not clear if the ranges of its rounds overlap.
///
/// With -c, it measures the brokers of that file, with their roles, replication, flush settings, weights and limits. It
/// uses none of the file's stores, ports, NameServers or secrets, so it can run beside that file's container.
///
/// It starts its own brokers on free local ports, with their data in a temporary directory (TMPDIR), and removes them at
/// the end. The quiet broker's load generator gets real-time priority if `chrt` may grant it, which usually needs root.
/// Takes 3 to 4 minutes on two cores; nothing else should run meanwhile.
#[derive(Args, Clone, Debug)]
pub struct Arguments {
    /// Write colocated.md, colocated.json and colocated.svg to this directory; existing files are never overwritten
    #[arg(long, value_name = "DIR")]
    output: Option<PathBuf>,
    /// Runs of each deployment; a comparison needs at least three
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// Duration of the measurement for each load
    #[arg(long, default_value = "1500ms", value_parser = parse_load_duration)]
    duration: Duration,
    /// Body size of all messages; lower --rates and --broker-counts for large ones
    #[arg(long, default_value = "1KiB", value_parser = parse_size)]
    size: usize,
    /// Number of brokers for the increasing loads, which are spread evenly over them (default: 4)
    #[arg(long, value_parser = clap::value_parser!(u32).range(2..=64))]
    brokers: Option<u32>,
    /// Total messages per second for these brokers, in any order; a run at maximum throughput follows
    #[arg(long, value_name = "MESSAGES,...", value_delimiter = ',', default_value = "500,2000,8000",
          value_parser = clap::value_parser!(u32).range(1..))]
    rates: Vec<u32>,
    /// Broker counts to compare, in any order, with 100 messages per second per broker; a deployment that cannot
    /// sustain a count skips the higher ones (default: 2,8,32)
    #[arg(long, value_name = "BROKERS,...", value_delimiter = ',',
          value_parser = clap::value_parser!(u32).range(1..=1000))]
    broker_counts: Vec<u32>,
    /// Make each broker a group of replicas, and compare a process per host with a process per replica; this also
    /// measures idle CPU, takes several times as long, and cannot be combined with --java
    #[arg(long, value_enum, value_name = "MODE", conflicts_with = "java")]
    replication: Option<Replication>,
    /// Acknowledge each send only after an fsync (SYNC_FLUSH); set TMPDIR to a directory on the disk to be measured
    #[arg(long)]
    durable: bool,
    /// Also measure the Java container of the RocketMQ 5 installation in this directory; its JIT warm-up adds some
    /// minutes
    #[arg(long, value_name = "DIR")]
    java: Option<PathBuf>,
    /// Run one short round with few brokers, as a smoke test that gives no verdict
    #[arg(long, conflicts_with_all = ["rounds", "duration", "rates", "broker_counts"])]
    quick: bool,
    #[arg(skip)]
    pub(super) file: Option<ConfigFile>,
}

/// The file of `-c`.
#[derive(Clone, Debug)]
pub(super) struct ConfigFile {
    pub(super) path: PathBuf,
    /// The configuration of each of its hosts.
    pub(super) hosts: Vec<Config>,
}

impl Arguments {
    /// Returns the brokers to measure, and applies the defaults that depend on other options.
    fn resolve(&mut self) -> Result<Layout, Error> {
        let layout = match &self.file {
            Some(file) => self.layout_of_file(file)?,
            None => Layout::uniform(self.brokers.unwrap_or(DEFAULT_BROKERS), self.replication, self.durable),
        };
        if self.quick {
            (self.rounds, self.duration, self.rates) = (1, Duration::from_millis(300), vec![200]);
        }
        if self.broker_counts.is_empty() {
            self.broker_counts = match self.file {
                Some(_) => vec![broker_count(&layout)],
                None if self.quick => vec![3],
                None => DEFAULT_BROKER_COUNTS.into(),
            };
        }
        self.rates.sort();
        self.broker_counts.sort();
        Ok(layout)
    }

    fn layout_of_file(&self, file: &ConfigFile) -> Result<Layout, Error> {
        let options = [
            ("--brokers", self.brokers.is_some()),
            ("--broker-counts", !self.broker_counts.is_empty()),
            ("--replication", self.replication.is_some()),
            ("--durable", self.durable),
            ("--java", self.java.is_some()),
        ];
        if let Some((option, _)) = options.into_iter().find(|(_, is_given)| *is_given) {
            return Err(Error::Arguments(format!(
                "{option} cannot be used with -c, because the file decides what is measured: omit one of them"
            )));
        }
        let explain = |reason| Error::Arguments(format!("cannot measure {}: {reason}", file.path.display()));
        file_layout::layout_of(&file.hosts).map_err(explain)
    }
}

impl ConfigFile {
    fn summary(&self, layout: &Layout) -> FileSummary {
        FileSummary {
            name: self.path.file_name().unwrap_or_default().to_string_lossy().into_owned(),
            hosts: layout.hosts.len(),
            brokers: layout.groups.iter().map(Group::summary).collect(),
        }
    }
}

fn broker_count(layout: &Layout) -> u32 {
    u32::try_from(layout.groups.len()).unwrap_or(u32::MAX)
}

fn parse_load_duration(text: &str) -> Result<Duration, String> {
    let duration = parse_duration_or_seconds(text)?;
    if duration < LOAD_DURATION_MIN {
        return Err(format!("a load must last at least {} ms", LOAD_DURATION_MIN.as_millis()));
    }
    Ok(duration)
}

/// Runs the measurements, prints the report and writes the output files.
pub(super) async fn run(arguments: &Arguments, env: &Env) -> Result<(), Error> {
    let mut arguments = arguments.clone();
    let layout = arguments.resolve()?;
    if let Some(dir) = &arguments.output {
        prepare_output_dir(env, dir)?;
    }
    temporary_space::check(env, &arguments, &layout)?;
    let class_path = arguments.java.as_deref().map(|dir| java_class_path(env, dir)).transpose()?;
    let program = std::env::current_exe().map_err(Error::Start)?;
    raise_file_limit();
    let file_limit = ProcessInfo::of_this_process().ok().and_then(|process| process.open_files_max);
    let mut failures = skip_counts_above_file_limit(&mut arguments, &layout, file_limit);
    failures.iter().for_each(|failure| eprintln!("{failure}"));
    let interruption = catch_interruption().map_err(Error::Start)?;
    let class_path = class_path.as_deref();
    let progress = Progress::items("measurements", Some(0));
    let light_load_priority = ChildPriority::highest_allowed();
    let runner = TrialRunner {
        env,
        arguments: &arguments,
        layout: &layout,
        program: &program,
        class_path,
        light_load_priority,
        ports: Ports::default(),
        progress,
        started_at: env.clock.monotonic(),
    };
    runner.progress.set_total(runner.planned_samples());
    let mut samples = Vec::new();
    let mut disturbances = Vec::new();
    let interrupted_by = tokio::select! {
        // Ctrl-C also ends the current load early, whose result must not become a sample.
        biased;
        cause = interruption => Some(cause),
        () = measure(&runner, &mut samples, &mut failures, &mut disturbances) => None,
    };
    let interruption = interrupted_by.map(|cause| format!("interrupted by {cause} before the run was complete"));
    failures.extend(interruption.clone());
    drop(runner);
    let report = ColocatedReport {
        date: now_rfc3339(env.clock.as_ref()),
        revision: machine::revision(),
        machine: Machine::read(env.disk.as_ref()),
        is_debug_build: cfg!(debug_assertions),
        command: sanitized_command(std::env::args()),
        file: arguments.file.as_ref().map(|file| file.summary(&layout)),
        brokers: broker_count(&layout),
        replication: layout.common_replication(),
        is_durable: layout.groups.iter().all(Group::is_durable),
        is_quick: arguments.quick,
        rounds: arguments.rounds,
        duration_s: arguments.duration.as_secs_f64(),
        message_bytes: arguments.size,
        has_real_time_priority: light_load_priority == ChildPriority::RealTime,
        failures,
        disturbances,
        samples,
    };
    if report.samples.is_empty() {
        return Err(Error::NothingDone { reasons: report.failures.join("; ") });
    }
    let markdown = markdown::render(&report);
    print(&markdown);
    if let Some(dir) = &arguments.output {
        write_output_files(env, dir, &report, &(markdown + markdown::LINKS))?;
    }
    interruption.map_or(Ok(()), |reason| Err(Error::Arguments(reason)))
}

/// Catches the signals that would otherwise end this process without stopping its servers. The future returns the name
/// of the first one that arrives.
fn catch_interruption() -> std::io::Result<impl Future<Output = &'static str>> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = (!ignores_hangup()).then(|| signal(SignalKind::hangup())).transpose()?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => "Ctrl-C",
            _ = terminate.recv() => "SIGTERM",
            Some(()) = async { hangup.as_mut()?.recv().await } => "SIGHUP",
        }
    })
}

/// Removes the broker counts for which a process may not open enough files, and returns an explanation for each. Their
/// failure would say nothing about the deployments.
fn skip_counts_above_file_limit(arguments: &mut Arguments, layout: &Layout, file_limit: Option<u64>) -> Vec<String> {
    let Some(limit) = file_limit else { return Vec::new() };
    let per_broker = if layout.is_replicated() { OPEN_FILES_PER_REPLICA } else { OPEN_FILES_PER_BROKER };
    let needed = |count: u32| OPEN_FILES_PER_PROCESS + per_broker * u64::from(count);
    let explain = |count| {
        format!(
            "skipped {count} brokers: they need {} open files, but the limit is {limit}; raise it (ulimit -Hn)",
            needed(count)
        )
    };
    arguments.broker_counts.extract_if(.., |count| needed(*count) > limit).map(explain).collect()
}

/// Runs all rounds. The two mqcontainer deployments alternate, so that background activity on the machine affects both.
/// The Java brokers are warmed up only once, so their rounds run consecutively.
async fn measure(
    runner: &TrialRunner<'_>,
    samples: &mut Vec<Sample>,
    failures: &mut Vec<String>,
    disturbances: &mut Vec<String>,
) {
    let read_ticks = || CpuTicks::read(runner.env.disk.as_ref());
    let mut ticks_before = read_ticks();
    let mut finish_trial = |name: &str, result: Result<(), Error>| {
        failures.extend(result.err().map(|error| format!("{name}: {error}")));
        let ticks = read_ticks();
        if let Some(warning) = disturbance(ticks_before, ticks) {
            runner.progress.suspend(|| eprintln!("warning: {warning}, so the results may be distorted"));
            disturbances.push(format!("{name}: {warning}"));
        }
        ticks_before = ticks;
    };
    for round in 0..runner.arguments.rounds {
        let mut kinds = [DeploymentKind::OneProcess, DeploymentKind::ProcessPerBroker];
        if round % 2 == 1 {
            kinds.reverse();
        }
        for kind in kinds {
            runner.announce_round(kind, round, samples.len());
            let result = runner.run_mqcontainer_round(kind, round, samples).await;
            finish_trial(&format!("round {}, {}", round + 1, kind.name()), result);
        }
    }
    if runner.class_path.is_some() {
        let (name, rounds) = (DeploymentKind::JavaContainer.name(), runner.arguments.rounds);
        runner.progress.suspend(|| eprintln!("{name}: warming up the JIT compiler, then {rounds} rounds"));
        finish_trial(name, runner.run_java_rounds(samples).await);
    }
}

/// Checks that no output file exists yet, and creates the output directory. This happens before measuring, so that the
/// user does not wait for results that cannot be saved.
fn prepare_output_dir(env: &Env, dir: &Path) -> Result<(), Error> {
    match OUTPUT_FILES.iter().map(|name| dir.join(name)).find(|path| env.disk.exists(path)) {
        Some(path) => Err(Error::Arguments(format!(
            "{} already exists: choose another directory, or remove the file first",
            path.display()
        ))),
        None => env.disk.create_dir(dir).map_err(|source| Error::Write { path: dir.display().to_string(), source }),
    }
}

/// The content of colocated.json.
#[derive(Serialize)]
struct JsonOutput<'a> {
    verdict: &'a [Answer],
    curve: &'a [Answer],
    #[serde(flatten)]
    report: &'a ColocatedReport,
}

fn write_output_files(env: &Env, dir: &Path, report: &ColocatedReport, markdown: &str) -> Result<(), Error> {
    let curve: Vec<Answer> = curve_questions(report).flat_map(|question| curve(report, question)).collect();
    let output = JsonOutput { verdict: &verdict(report), curve: &curve, report };
    let json = serde_json::to_string_pretty(&output).unwrap_or_default() + "\n";
    for (name, content) in OUTPUT_FILES.iter().zip([markdown, &json, &chart::svg(report)]) {
        let path = dir.join(name);
        let write_error = |source| Error::Write { path: path.display().to_string(), source };
        env.disk.replace(&path, content.as_bytes(), None).map_err(write_error)?;
    }
    OUTPUT_FILES.iter().for_each(|name| eprintln!("wrote {}", dir.join(name).display()));
    Ok(())
}

/// Returns the command line with directories stripped from its arguments, because they may be private.
fn sanitized_command(arguments: impl Iterator<Item = String>) -> String {
    let file_name = |path: &str| path.rsplit('/').find(|part| !part.is_empty()).unwrap_or_default().to_owned();
    let sanitize = |argument: String| match argument.split_once('=') {
        Some((flag, value)) if flag.starts_with('-') && !flag.contains('/') => format!("{flag}={}", file_name(value)),
        _ => file_name(&argument),
    };
    arguments.map(sanitize).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_that_is_too_short_to_measure_is_refused() {
        assert_eq!(parse_load_duration("100ms"), Ok(LOAD_DURATION_MIN));
        assert_eq!(parse_load_duration("99ms"), Err("a load must last at least 100 ms".to_owned()));
    }

    #[test]
    fn the_recorded_command_omits_directories() {
        let command_line = ["/home/me/bin/mqcontainer", "bench", "colocated", "--java", "/opt/me/rocketmq/"];
        assert_eq!(
            sanitized_command(command_line.map(str::to_owned).into_iter()),
            "mqcontainer bench colocated --java rocketmq"
        );
    }

    #[test]
    fn the_recorded_command_keeps_a_flag_that_is_joined_to_its_path() {
        let command_line = ["/home/user=me/mqcontainer", "--java=/opt/x"];
        assert_eq!(sanitized_command(command_line.map(str::to_owned).into_iter()), "mqcontainer --java=x");
    }
}
