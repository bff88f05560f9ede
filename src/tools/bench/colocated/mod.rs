//! `mqcontainer bench colocated`: the same brokers in one process, in a process each and in Java's container.
//!
//! ```text
//! run: for each round, for each deployment (the other way round in every second round):
//!        brokers: NameServer + servers on free ports in a temporary folder
//!        trial:   growing loads -> a light load alone -> full load -> the light one beside a saturated broker -> a process dies
//!                 -> more and more brokers, as long as they are hosted
//!   samples -> outcome: middle and spread of each figure, and whether two differ -> page: answers, table; picture
//! ```
//!
//! Invariants:
//! - Two figures differ only when no round of the one lies among the rounds of the other.
//! - Nothing that failed is left out: a trial that broke off is named, and failed requests of all rounds are added up.
//! - Files go to the folder that the user names, never over others. Processes and folders of a run end with it.
//!
//! `outcome`, `page` and `picture` are pure.

mod brokers;
mod chart;
mod markdown;
mod results;
mod trial;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;

use super::Error;
use super::arguments::parse_duration;
use super::machine::{self, Machine};
use super::run::{date, print};
use crate::env::{Env, raise_file_limit};
use brokers::{DeploymentKind, Ports, java_class_path};
use results::{Report, Sample};
use trial::Trial;

/// A run that breaks off in the middle of a full disk says little; most is written by saturated brokers.
const DISK_FREE_MIN: u64 = 4 << 30;
const OUTPUT_FILES: [&str; 3] = ["colocated.md", "colocated.json", "colocated.svg"];

/// Measure the same brokers in one process and in a process each
///
/// Answers: from which load on is one process better, how many brokers can it host, what does a busy neighbour cost, and how long are brokers
/// away when a process dies? It starts brokers of its own on free ports of this machine, with their data in a temporary folder (TMPDIR),
/// and removes them at the end. About 4 minutes on two cores; nothing else should run meanwhile.
#[derive(Args, Clone, Debug)]
pub struct Arguments {
    /// Write colocated.md, colocated.json and colocated.svg into this folder; files that are there are never replaced
    #[arg(long, value_name = "FOLDER")]
    output: Option<PathBuf>,
    /// Runs of each deployment; with fewer than three no difference can be told
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// Measured time of each load
    #[arg(long, default_value = "1500ms", value_parser = parse_duration)]
    duration: Duration,
    /// Brokers under growing loads, which share them evenly
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(2..=64))]
    brokers: u32,
    /// Messages a second of all these brokers together, from low to high; as many as they take come last
    #[arg(long, value_name = "MESSAGES,...", value_delimiter = ',', default_value = "500,2000,8000",
          value_parser = clap::value_parser!(u32).range(1..))]
    rates: Vec<u32>,
    /// Numbers of brokers with 100 messages a second each, from low to high
    #[arg(long, value_name = "BROKERS,...", value_delimiter = ',', default_value = "8,32,128",
          value_parser = clap::value_parser!(u32).range(1..=1000))]
    hosts: Vec<u32>,
    /// Java's container too, of an installation of RocketMQ 5 in this folder; takes some minutes more, until its code is compiled
    #[arg(long, value_name = "FOLDER")]
    java: Option<PathBuf>,
    /// One short round with few brokers, to see whether it works
    #[arg(long, conflicts_with_all = ["rounds", "duration", "rates", "hosts"])]
    quick: bool,
}

/// Measures, prints the page and writes the files.
pub(super) async fn run(arguments: &Arguments, env: &Env) -> Result<(), Error> {
    let mut arguments = arguments.clone();
    if arguments.quick {
        let duration = Duration::from_millis(300);
        arguments = Arguments { rounds: 1, duration, rates: vec![200], hosts: vec![3], ..arguments };
    }
    arguments.rates.sort();
    arguments.hosts.sort();
    if let Some(dir) = &arguments.output {
        check_output(env, dir)?;
    }
    check_space(env, arguments.quick)?;
    let class_path = arguments.java.as_deref().map(|dir| java_class_path(env, dir)).transpose()?;
    let program = std::env::current_exe().map_err(Error::Start)?;
    raise_file_limit();
    let class_path = class_path.as_deref();
    let trial = Trial { env, arguments: &arguments, program: &program, class_path, ports: Ports::default() };
    let (mut samples, mut failures) = (Vec::new(), Vec::new());
    tokio::select! {
        () = measure(&trial, &mut samples, &mut failures) => {}
        _ = tokio::signal::ctrl_c() => failures.push("ended by Ctrl-C before it was complete".to_owned()),
    }
    let report = Report {
        date: date(env.clock.as_ref()),
        revision: machine::revision(),
        machine: Machine::read(env.disk.as_ref()),
        is_debug_build: cfg!(debug_assertions),
        command: sanitized_command(std::env::args()),
        brokers: arguments.brokers,
        rounds: arguments.rounds,
        duration_s: arguments.duration.as_secs_f64(),
        failures,
        samples,
    };
    let markdown = markdown::render(&report);
    print(&markdown);
    if let Some(dir) = &arguments.output {
        write(env, dir, &report, &markdown)?;
    }
    if report.samples.is_empty() {
        return Err(Error::NothingDone { reasons: report.failures.join("; ") });
    }
    Ok(())
}

/// Ours in turns, so that whatever else the machine does meets both. Java's brokers are warm only once, so its rounds follow each other.
async fn measure(trial: &Trial<'_>, samples: &mut Vec<Sample>, failures: &mut Vec<String>) {
    for round in 0..trial.arguments.rounds {
        let mut kinds = [DeploymentKind::OneProcess, DeploymentKind::ProcessEach];
        if round % 2 == 1 {
            kinds.reverse();
        }
        for kind in kinds {
            eprintln!("round {} of {}: {}", round + 1, trial.arguments.rounds, kind.name());
            if let Err(error) = trial.native_round(kind, round, samples).await {
                failures.push(format!("round {}, {}: {error}", round + 1, kind.name()));
            }
        }
    }
    if trial.class_path.is_some() {
        eprintln!(
            "{}: load until its code is compiled, then {} rounds",
            DeploymentKind::JavaContainer.name(),
            trial.arguments.rounds
        );
        if let Err(error) = trial.java_rounds(samples).await {
            failures.push(format!("{}: {error}", DeploymentKind::JavaContainer.name()));
        }
    }
}

/// Before anything is measured: nobody is to wait for a result that cannot be kept.
fn check_output(env: &Env, dir: &Path) -> Result<(), Error> {
    match OUTPUT_FILES.iter().map(|name| dir.join(name)).find(|path| env.disk.exists(path)) {
        Some(path) => {
            Err(Error::Arguments(format!("{} is there: name another folder, or remove it first", path.display())))
        }
        None => env.disk.create_dir(dir).map_err(|source| Error::Write { path: dir.display().to_string(), source }),
    }
}

fn check_space(env: &Env, quick: bool) -> Result<(), Error> {
    let dir = std::env::temp_dir();
    let free = env.disk.space(&dir).map_err(Error::Start)?.available;
    let required = if quick { DISK_FREE_MIN / 8 } else { DISK_FREE_MIN };
    if free < required {
        let (dir, mib) = (dir.display(), required >> 20);
        return Err(Error::Arguments(format!("{dir} has less than {mib} MiB free: TMPDIR names another folder")));
    }
    Ok(())
}

fn write(env: &Env, dir: &Path, report: &Report, markdown: &str) -> Result<(), Error> {
    let json = serde_json::to_string_pretty(report).unwrap_or_default() + "\n";
    for (name, content) in OUTPUT_FILES.iter().zip([markdown, &json, &chart::svg(report)]) {
        let path = dir.join(name);
        let failed = |source| Error::Write { path: path.display().to_string(), source };
        env.disk.replace(&path, content.as_bytes(), None).map_err(failed)?;
        eprintln!("wrote {}", path.display());
    }
    Ok(())
}

/// How it was called, without the folders of arguments: they are somebody's own.
fn sanitized_command(arguments: impl Iterator<Item = String>) -> String {
    let name = |argument: String| argument.rsplit('/').find(|part| !part.is_empty()).unwrap_or_default().to_owned();
    arguments.map(name).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_recorded_command_omits_directories() {
        let typed = ["/home/me/bin/mqcontainer", "bench", "colocated", "--java", "/opt/me/rocketmq/"];
        assert_eq!(
            sanitized_command(typed.map(str::to_owned).into_iter()),
            "mqcontainer bench colocated --java rocketmq"
        );
    }
}
