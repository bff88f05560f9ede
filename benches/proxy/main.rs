//! Proxy benchmark: compares mqcontainer with the Java Proxy in local mode under the same unmodified Java client, and
//! measures the memory of idle clients.
//!
//! ```text
//! start and warm up both servers; for each round and server: send -> send at a fixed rate -> receive and ack -> send by remoting
//! a new mqcontainer for plaintext and for TLS: memory without and with idle clients
//! medians over the rounds -> report on stdout, docs/benchmarks/bench/proxy.json
//! ```
//!
//! ```text
//! cargo bench --bench proxy                  needs java and mvn; about 10 minutes
//! cargo bench --bench proxy -- --quick       smoke test: one short round, written to target/
//! cargo bench --bench proxy -- --rounds 0    only idle clients, without Java
//! ```
//!
//! CPU is the user and system time of the process that runs the Proxy and broker, from /proc. The NameServer is a
//! separate process.

#![allow(clippy::disallowed_methods, reason = "a bench starts processes and waits for them")]
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a bench that cannot continue panics")]

#[path = "../harness/mod.rs"]
mod harness;
mod idle;
mod light_client;
mod load;
mod server;
#[path = "../../tests/support/mod.rs"]
mod support;

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::Parser;
use serde::Serialize;

use harness::machine::{self, Machine};
use harness::output::{format_number, publish};
use harness::table::{MetricSpec, Table};
use load::{Client, Measurement};
use server::{Kind, Server};

/// Messages per second of the load whose latency is measured.
const RATE: u32 = 1000;

/// Maximum steal time (CPU time that the hypervisor withholds from this machine) in percent. Above it, the hypervisor
/// determines the p99 of any server, so the run is repeated.
const STEAL_MAX: f64 = 0.2;
const ATTEMPTS_MAX: usize = 5;
/// The rate that makes the client run as fast as it can.
const UNLIMITED_RATE: u32 = 0;

/// Measures the CPU, latency and memory cost of the Proxy
#[derive(Parser)]
struct Arguments {
    /// Rounds per server; medians are reported
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Seconds of each load
    #[arg(long, default_value_t = 6.0)]
    seconds: f64,
    /// Seconds of warm-up load on the Java server, which also warms up the client
    #[arg(long, default_value_t = 150.0)]
    warmup: f64,
    /// Idle clients
    #[arg(long, default_value_t = 5000)]
    clients: u32,
    /// Run one short round and write the results to target/
    #[arg(long)]
    quick: bool,
    /// The server to measure instead of this build's
    #[arg(long, value_name = "FILE", default_value = env!("CARGO_BIN_EXE_mqcontainer"))]
    server: PathBuf,
    /// Set by cargo bench
    #[arg(long, hide = true)]
    bench: bool,
}

/// Measurements of one server in one round.
#[derive(Serialize)]
struct Sample {
    kind: Kind,
    load_average: f64,
    /// Sending over gRPC as fast as possible.
    send: Measurement,
    /// Sending over gRPC at the fixed rate `RATE`.
    paced: Attempts,
    /// The fixed-rate load again, sent by the benchmark's own minimal gRPC client (`light_client`), which adds almost
    /// no latency.
    light: Attempts,
    /// Receiving and acknowledging over gRPC.
    receive: Measurement,
    /// Sending over remoting, directly to the broker.
    direct: Measurement,
    /// Sending over remoting, through the Proxy. `None` for the Java Proxy, which does not forward remoting in local
    /// mode.
    forwarded: Option<Measurement>,
    memory_mib: f64,
}

/// Attempts at a fixed-rate run, each with its steal time in percent.
#[derive(Serialize)]
struct Attempts(Vec<(Measurement, f64)>);

impl Attempts {
    fn run_until_low_steal(max_attempts: usize, mut run: impl FnMut() -> Measurement) -> Attempts {
        let mut all = vec![machine::with_steal_time(&mut run)];
        while all.len() < max_attempts && all.iter().all(|(_, steal)| *steal > STEAL_MAX) {
            all.push(machine::with_steal_time(&mut run));
        }
        Attempts(all)
    }

    fn least_steal(&self) -> &(Measurement, f64) {
        self.0.iter().min_by(|(_, one), (_, other)| one.total_cmp(other)).unwrap()
    }
}

const SEND: &str = "gRPC: CPU of a send";
const RECEIVE: &str = "gRPC: CPU of a message received and acknowledged";
const P99: &str = "gRPC: p99 at 1,000 sends/s";
const LIGHT_P99: &str = "gRPC: p99 at 1,000 sends/s of a light client";
const DIRECT: &str = "remoting to the broker: CPU of a send";

const METRICS: &[MetricSpec<Sample, Option<f64>>] = &[
    (SEND, "us", |sample| sample.send.cpu_micros),
    (RECEIVE, "us", |sample| sample.receive.cpu_micros),
    ("gRPC: sends", "1/s", |sample| Some(sample.send.rate)),
    ("gRPC: p50 at 1,000 sends/s", "ms", |sample| Some(sample.paced.least_steal().0.p50_millis)),
    (P99, "ms", |sample| Some(sample.paced.least_steal().0.p99_millis)),
    ("steal time in that run", "%", |sample| Some(sample.paced.least_steal().1)),
    ("gRPC: that p99 in the first attempt", "ms", |sample| Some(sample.paced.0[0].0.p99_millis)),
    ("steal time in the first attempt", "%", |sample| Some(sample.paced.0[0].1)),
    ("gRPC: p50 at 1,000 sends/s of a light client", "ms", |sample| Some(sample.light.least_steal().0.p50_millis)),
    (LIGHT_P99, "ms", |sample| Some(sample.light.least_steal().0.p99_millis)),
    (DIRECT, "us", |sample| sample.direct.cpu_micros),
    ("remoting through the Proxy: CPU of a send", "us", |sample| sample.forwarded.as_ref()?.cpu_micros),
    ("resident memory afterwards", "MiB", |sample| Some(sample.memory_mib)),
    ("load average of the machine", "", |sample| Some(sample.load_average)),
];

fn main() {
    let mut arguments = Arguments::parse();
    if arguments.quick {
        arguments = Arguments { rounds: 1, seconds: 2.0, warmup: 0.0, clients: 200, ..arguments };
    }
    mqcontainer::env::raise_file_limit();
    let samples = if arguments.rounds > 0 { compare(&arguments) } else { Vec::new() };
    let idle = [(false, false), (false, true), (true, false), (true, true)]
        .map(|(is_tls, are_consumers)| idle::measure(&arguments.server, arguments.clients, is_tls, are_consumers));
    let document = render_markdown(&samples, &idle);
    println!("{document}");
    let dir = match arguments.quick || samples.is_empty() {
        true => Path::new(env!("CARGO_TARGET_TMPDIR")).join("proxy"),
        false => Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/benchmarks/bench"),
    };
    publish(&dir, "proxy.json", &format!("{:#}\n", serde_json::json!({ "samples": samples, "idle": idle })));
}

/// Measures mqcontainer (`native`, `Kind::Ours`) and the Java Proxy alternately.
fn compare(arguments: &Arguments) -> Vec<Sample> {
    let class_path = harness::process::class_path_of("benches/proxy/java", "bench-proxy-java");
    let (native, java) = (Server::native(&arguments.server, ""), Server::java(&arguments.server, &class_path));
    let mut client = Client::start(&class_path, native.directory());
    let started_at = Instant::now();
    while started_at.elapsed().as_secs_f64() < arguments.warmup {
        client.run(&java, "send", &java.grpc, 6.0, UNLIMITED_RATE);
        client.run(&java, "receive", &java.grpc, 6.0, UNLIMITED_RATE);
        client.run(&java, "remoting", &java.namesrv, 1.0, UNLIMITED_RATE);
    }
    let mut measure_server = |server: &Server, seconds, attempts| Sample {
        kind: server.kind,
        load_average: machine::load_average(),
        send: client.run(server, "send", &server.grpc, seconds, UNLIMITED_RATE),
        paced: Attempts::run_until_low_steal(attempts, || {
            client.run(server, "send", &server.grpc, seconds / 2.0, RATE)
        }),
        light: Attempts::run_until_low_steal(attempts, || light_client::send(server, seconds / 2.0, RATE)),
        receive: client.run(server, "receive", &server.grpc, seconds, UNLIMITED_RATE),
        direct: client.run(server, "remoting", &server.namesrv, seconds / 2.0, UNLIMITED_RATE),
        forwarded: (server.kind == Kind::Ours)
            .then(|| client.run(server, "remoting", &server.remoting, seconds / 2.0, UNLIMITED_RATE)),
        memory_mib: server.memory_mib(),
    };
    // Run each load once, unmeasured, so that the clients connect.
    measure_server(&native, 1.0, 1);
    measure_server(&java, 1.0, 1);
    let runs = (0..arguments.rounds).flat_map(|_| [(&native, &java), (&java, &native)]);
    runs.map(|(server, other)| {
        other.paused(|| {
            // Discard a first short run, in which the server catches up on work that became due while it was paused.
            measure_server(server, 1.0, 1);
            measure_server(server, arguments.seconds, ATTEMPTS_MAX)
        })
    })
    .collect()
}

fn table(samples: &[Sample]) -> Table<Kind> {
    Table::new(&[Kind::Ours, Kind::Java], samples, |sample| sample.kind, METRICS)
}

const COMPARISON_INTRODUCTION: &str = "
## Comparison with Java

mqcontainer and Java 5.5.0 (local mode) each run a Proxy and one broker in one process. They are measured alternately,
while the other is suspended. The stock Java clients run on the same machine with 16 synchronous threads, 1 KiB
messages, plaintext, 32 messages per receive and one per ack. CPU is the whole server's time per message. Latency counts
from when a send was due and includes the client's own time. The light client is the benchmark's own HTTP/2 client.
A fixed-rate run is attempted up to five times, until steal time is at most 0.2 %; the attempt with the least counts.
Results are medians of the rounds.

";

const IDLE_INTRODUCTION: &str = "
## Idle clients

Each is a connection with an open stream of telemetry on which settings were exchanged, after enough heartbeats to fill its buffers.
A consumer has a waiting poll too, and the broker knows it as a member of its group.
Memory is what is resident of a process with a Proxy and one broker, excluding kernel socket buffers.

| clients | before, MiB | with them, MiB | each, KiB |
|---|---|---|---|
";

fn render_markdown(samples: &[Sample], idle: &[idle::Idle]) -> String {
    let (command, machine) = (machine::command("proxy"), Machine::now().line());
    let mut text =
        format!("# Proxy performance\n\nOutput of `{command}`. proxy.json contains every run.\n{machine}.\n");
    if !samples.is_empty() {
        text += COMPARISON_INTRODUCTION;
        let title = |kind: Kind| String::from(if kind == Kind::Ours { "mqcontainer" } else { "Java" });
        text += &table(samples).markdown(title, Some((Kind::Ours, Kind::Java)));
    }
    text += IDLE_INTRODUCTION;
    for idle in idle {
        let kib_per_client = (idle.after_mib - idle.before_mib) * 1024.0 / f64::from(idle.clients);
        let cells = [idle.before_mib, idle.after_mib, kib_per_client].map(format_number).join(" | ");
        let kind = if idle.are_consumers { "consumers" } else { "producers" };
        let _ = writeln!(
            text,
            "| {} {kind} {} | {cells} |",
            idle.clients,
            if idle.is_tls { "with TLS" } else { "in plaintext" }
        );
    }
    text
}
