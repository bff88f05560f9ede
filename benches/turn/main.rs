//! What a message costs one broker, and how much of that is its one task's, which no number of cores makes faster.
//!
//!     cargo bench --bench turn                      about 2 minutes
//!     cargo bench --bench turn -- --before FILE     in turns with another build of this program
//!     cargo bench --bench turn -- --java            and with a warm Java broker (needs java and mvn)
//!
//! A share is the median of those of the rounds, as the machine's speed changes between them.
//! The time of the turns is that of `/metrics`. It is time on the clock, so it holds what the kernel gave to others meanwhile.

#![allow(clippy::disallowed_methods, reason = "a bench starts processes and waits for them")]
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a bench that cannot go on ends")]

#[path = "../harness/mod.rs"]
mod harness;
mod syscall_baseline;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use clap::Parser;

use harness::deployment::{Deployment, Group, Kind, Plan};
use harness::flood;
use harness::generator::{self, Generator};
use harness::machine::Machine;
use harness::output::{format_number, median};

const PROGRAM: &str = env!("CARGO_BIN_EXE_mqcontainer");
const TOPIC: &str = "turn";
/// Messages that are there to be pulled.
const BACKLOG: f64 = 1e6;

/// What a message costs one broker and its turn
#[derive(Parser)]
struct Arguments {
    /// Turns of each server
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Another build of the program
    #[arg(long, value_name = "FILE")]
    before: Option<PathBuf>,
    /// Java's broker too, where there is little to do
    #[arg(long)]
    java: bool,
    /// Passed by cargo
    #[arg(long, hide = true)]
    bench: bool,
}

/// Puts a load on a broker; how many messages that was.
type Load = fn(&Deployment) -> f64;

const LOW_LOAD: &str = "2,000 sends/s with a waiting consumer";
const BATCH: &str = "in a batch of 64";

/// The light ones first: what floods leave to be done would be counted for them.
const LOADS: [(&str, Load); 5] = [
    (LOW_LOAD, |broker| {
        let consumer = consume(broker, "--connections 1 --from last --duration 4s");
        let sent = messages(start(broker, "send --connections 1 --rate 2000 --duration 4s"));
        assert!((0.9..1.1).contains(&(messages(consumer) / sent)), "the consumer has not read what was sent");
        sent
    }),
    ("synchronous send", |broker| messages(start(broker, "send --connections 1 --duration 2s"))),
    ("pull of 32", |broker| messages(consume(broker, "--connections 4 --from first --duration 1s"))),
    ("saturated send", |broker| flood::run(broker.port(), TOPIC, None, Duration::from_secs(2))),
    (BATCH, |broker| flood::run(broker.port(), TOPIC, Some(64), Duration::from_secs(1))),
];

fn start(broker: &Deployment, line: &str) -> Generator {
    let arguments: Vec<&str> =
        line.split(' ').chain(["--warmup", "0s", "--topic", TOPIC, "--namesrv", &broker.namesrv]).collect();
    Generator::start(Path::new(PROGRAM), broker.directory(), arguments[0], &arguments)
}

/// As a new group: a known one would go on where it was, so each side would read something else, and at last nothing.
fn consume(broker: &Deployment, line: &str) -> Generator {
    static GROUPS: AtomicUsize = AtomicUsize::new(0);
    start(broker, &format!("consume --group g{} {line}", GROUPS.fetch_add(1, Ordering::Relaxed)))
}

fn messages(generator: Generator) -> f64 {
    generator.load().expect("the load has failed").messages
}

fn deploy(kind: Kind, server: PathBuf) -> Deployment {
    let java = kind.is_java().then(harness::process::java_class_path);
    let conf = "waitTimeMillsInSendQueue=10000".to_owned();
    let broker =
        Deployment::start(&Plan { kind, brokers: 1, group: Group::Masters, server, java, sync_flush: false, conf });
    // It makes the topic, for which a cold Java broker needs a while.
    messages(start(&broker, "send --connections 1 --duration 2s"));
    if kind.is_java() {
        generator::until_steady(Path::new(PROGRAM), &broker, TOPIC);
        let consumer = start(&broker, "consume --connections 4 --from last --duration 40s");
        messages(start(&broker, "send --connections 2 --duration 40s"));
        messages(consumer);
    } else {
        let mut backlog = 0.0;
        while backlog < BACKLOG {
            backlog += flood::run(broker.port(), TOPIC, None, Duration::from_millis(100));
        }
    }
    broker.pause();
    broker
}

/// Microseconds for a message: of CPU, and of turns where they are counted.
fn measure(broker: &mut Deployment, load: Load) -> (f64, Option<f64>) {
    broker.resume();
    let (cpu, turns) = (broker.usage().cpu, broker.turn_seconds());
    let micros_per_message = 1e6 / load(broker);
    let cpu = (broker.usage().cpu - cpu).as_secs_f64() * micros_per_message;
    let turns = broker.turn_seconds().zip(turns).map(|(after, before)| (after - before) * micros_per_message);
    broker.pause();
    (cpu, turns)
}

fn main() {
    let arguments = Arguments::parse();
    let mut servers = vec![("this build", deploy(Kind::OneContainer, PROGRAM.into()))];
    servers.extend(arguments.before.map(|program| ("before", deploy(Kind::OneContainer, program))));
    servers.extend(arguments.java.then(|| ("Java", deploy(Kind::JavaContainer, PROGRAM.into()))));
    println!(
        "{}\n\n| load | server | CPU, us | in the turn, us | this build's share |\n|---|---|---|---|---|",
        Machine::now().line()
    );
    for (name, load) in LOADS {
        let participants = servers.iter_mut().filter(|(_, broker)| name == LOW_LOAD || !broker.kind.is_java());
        let mut runs: Vec<_> = participants.map(|server| (server, (Vec::new(), Vec::new()))).collect();
        let mut baseline = Vec::new();
        for round in 0..arguments.rounds {
            baseline.extend(
                (name == LOW_LOAD)
                    .then(syscall_baseline::low_load)
                    .or_else(|| (name == BATCH).then(syscall_baseline::write)),
            );
            // Whoever comes second finds the pages that the first has left to be written, so each is first in turn.
            let count = runs.len();
            for number in 0..count {
                let ((_, broker), samples) = &mut runs[(number + round) % count];
                samples.extend([measure(broker, load)]);
            }
        }
        let this_build: Vec<f64> = runs[0].1.0.clone();
        for ((server, _), (cpu, turns)) in runs {
            let share =
                median(this_build.iter().zip(&cpu).map(|(this_build, other)| this_build / other).collect()).unwrap();
            let [cpu, turns] = [cpu, turns.into_iter().flatten().collect()]
                .map(|all| median(all).map_or("-".to_owned(), format_number));
            println!("| {name} | {server} | {cpu} | {turns} | {share:.2} |");
        }
        if let Some(cpu) = median(baseline) {
            println!(
                "| {name} | only its {} | {} | - | - |",
                if name == BATCH { "write" } else { "system calls" },
                format_number(cpu)
            );
        }
    }
}
