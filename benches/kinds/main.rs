//! Benchmark of transactional, POP and timer messages. The unmodified Java client runs the transaction and POP loads
//! against mqcontainer and the Java broker alternately. The broker that is not being measured is paused. The timer load
//! (`timers.rs`) measures only mqcontainer.
//!
//! ```text
//! for each load:  start both brokers -> warm up -> alternating rounds -> median server CPU time per operation
//! ```
//!
//! ```text
//! cargo bench --bench kinds                    all loads (needs java and mvn), about 5 minutes each
//! cargo bench --bench kinds -- transaction     one load
//! ```
//!
//! CPU is the broker's user and system time from /proc. It excludes the NameServer.

#![allow(clippy::disallowed_methods, reason = "a bench starts processes and waits for them")]
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a bench that cannot continue panics")]

#[path = "../harness/mod.rs"]
mod harness;
mod timers;

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use clap::Parser;

use harness::deployment::{Deployment, Group, Kind, Plan};
use harness::machine::{self, Machine};
use harness::output::{format_number, median};

/// A load program in benches/java, run as `class namesrv warmupSeconds seconds`. It prints "begin" when measurement
/// starts, then "end" with the number of operations since.
struct Load {
    name: &'static str,
    class: &'static str,
    /// Extra lines for the broker's configuration.
    conf: &'static str,
}

const LOADS: &[Load] = &[
    // One operation is a half message of 1 KiB and its commit.
    Load { name: "transaction", class: "Commit", conf: "" },
    // One operation is a 1 KiB message that is sent in a batch, popped by the push consumer and acknowledged
    // individually.
    Load { name: "pop", class: "PopAck", conf: "defaultMessageRequestMode=POP" },
];

/// Warm-up in each round for the client's own JIT compiler.
const CLIENT_WARM_UP_SECONDS: u32 = 5;

/// Measures the broker's cost of transactional, POP and timer messages
#[derive(Parser)]
struct Arguments {
    /// Loads to run (default: all)
    loads: Vec<String>,
    /// Rounds per broker; use many short ones, because a virtual machine's speed varies from minute to minute
    #[arg(long, default_value_t = 9)]
    rounds: usize,
    /// Measured seconds per round
    #[arg(long, default_value_t = 6)]
    seconds: u32,
    /// Seconds of load before Java's broker is measured
    #[arg(long, default_value_t = 90)]
    warm_up: u32,
    /// Number of pending timer messages in the `timers` load
    #[arg(long, default_value_t = 10_000_000)]
    waiting: u32,
    /// The mqcontainer binary to measure
    #[arg(long, default_value = env!("CARGO_BIN_EXE_mqcontainer"))]
    server: PathBuf,
    /// Passed by cargo
    #[arg(long, hide = true)]
    bench: bool,
}

impl Arguments {
    fn wants(&self, name: &str) -> bool {
        self.loads.is_empty() || self.loads.iter().any(|wanted| wanted == name)
    }

    /// Starts one broker. `java` is the class path of the Java servers, and `conf` holds extra configuration lines.
    fn deploy(&self, kind: Kind, java: &str, conf: &str) -> Deployment {
        let (server, java) = (self.server.clone(), Some(java.to_owned()));
        let conf = format!("waitTimeMillsInSendQueue=10000\n{conf}");
        Deployment::start(&Plan { kind, brokers: 1, group: Group::Masters, server, java, sync_flush: false, conf })
    }
}

fn main() {
    let arguments = Arguments::parse();
    let class_path = harness::process::java_class_path();
    println!("{}; load average {}", Machine::now().line(), machine::load_average());
    for load in LOADS.iter().filter(|load| arguments.wants(load.name)) {
        compare(&arguments, load, &class_path);
    }
    if arguments.wants("timers") {
        timers::measure(arguments.waiting, || arguments.deploy(Kind::OneContainer, &class_path, ""));
    }
}

/// Prints the CPU time per operation of mqcontainer ("native") and of the Java broker under one load.
fn compare(arguments: &Arguments, load: &Load, class_path: &str) {
    let mut servers = [Kind::OneContainer, Kind::JavaContainer].map(|kind| {
        let deployment = arguments.deploy(kind, class_path, load.conf);
        if kind.is_java() {
            cpu_micros(&deployment, load, class_path, arguments.warm_up);
        }
        deployment.pause();
        (deployment, Vec::new())
    });
    for _ in 0..arguments.rounds {
        for (deployment, samples) in &mut servers {
            deployment.resume();
            samples.push(cpu_micros(deployment, load, class_path, arguments.seconds));
            deployment.pause();
        }
    }
    let ratios = servers[0]
        .1
        .iter()
        .zip(&servers[1].1)
        .map(|(native_micros, java_micros)| format_number(native_micros / java_micros));
    println!("{}, round by round: {}", load.name, ratios.collect::<Vec<_>>().join(" "));
    let [native_micros, java_micros] = servers.map(|(_, samples)| median(samples).expect("at least one round"));
    println!(
        "{}: {} us of server CPU, Java {} us, ratio {}",
        load.name,
        format_number(native_micros),
        format_number(java_micros),
        format_number(native_micros / java_micros)
    );
}

/// Runs a load once and returns the server's CPU time per operation in microseconds.
fn cpu_micros(deployment: &Deployment, load: &Load, class_path: &str, seconds: u32) -> f64 {
    let mut client = Command::new("java")
        .args(["-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", class_path])
        .arg(format!("-Duser.home={}", deployment.directory().display()))
        .args([load.class, &deployment.namesrv, &CLIENT_WARM_UP_SECONDS.to_string(), &seconds.to_string()])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let (mut cpu_at_begin, mut result) = (Duration::ZERO, None);
    for line in BufReader::new(client.stdout.take().unwrap()).lines().map(Result::unwrap) {
        if line == "begin" {
            cpu_at_begin = deployment.usage().cpu;
        } else if let Some(operations) = line.strip_prefix("end ") {
            result = Some((deployment.usage().cpu.saturating_sub(cpu_at_begin), operations.parse::<f64>().unwrap()));
        }
    }
    assert!(client.wait().unwrap().success(), "{} has failed", load.class);
    let (cpu, operations) = result.expect("the load program did not print its operation count");
    let micros = cpu.as_secs_f64() * 1e6 / operations;
    eprintln!(
        "{}, {}: {} a second, {} us",
        load.name,
        deployment.kind.name(),
        format_number(operations / f64::from(seconds)),
        format_number(micros)
    );
    micros
}
