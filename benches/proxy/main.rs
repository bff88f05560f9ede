//! What the Proxy costs: beside Java's in local mode under the same stock client, and for idle clients.
//!
//! ```text
//! both servers start and are warmed; for each round, for each server: send -> send at a fixed rate -> receive and ack -> send by remoting
//! a new server of ours for plaintext and for TLS: memory before and with idle clients
//! medians over the rounds -> docs/benchmarks/bench/proxy.md, docs/benchmarks/bench/proxy.json, the last section of docs/benchmarks/performance.md
//! ```
//!
//!     cargo bench --bench proxy                  needs java and mvn; about 10 minutes
//!     cargo bench --bench proxy -- --quick       one short round into target/, to see whether it works
//!     cargo bench --bench proxy -- --rounds 0    only idle clients, without Java
//!
//! CPU is the user and system time of the process with Proxy and broker, from /proc; the NameServer is another process.

#![allow(clippy::disallowed_methods, reason = "a bench starts processes and waits for them")]
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a bench that cannot go on ends")]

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
use harness::output::{PROXY_SECTION, format_number, publish, split_performance_doc};
use harness::table::{MetricSpec, Table};
use load::{Client, Measurement};
use server::{Kind, Server};

/// Messages a second of the load whose latency is measured.
const RATE: u32 = 1000;

/// A host that keeps more percent of the processors' time than this decides the p99 of any server, so such a run is repeated.
const STEAL_MAX: f64 = 0.2;
const ATTEMPTS_MAX: usize = 5;

/// What the Proxy costs
#[derive(Parser)]
struct Arguments {
    /// Turns of each server; medians are reported
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Seconds of each load
    #[arg(long, default_value_t = 6.0)]
    seconds: f64,
    /// Seconds of load on Java's server before that; they warm the client too
    #[arg(long, default_value_t = 150.0)]
    warmup: f64,
    /// Idle clients
    #[arg(long, default_value_t = 5000)]
    clients: u32,
    /// One short round into target/
    #[arg(long)]
    quick: bool,
    /// The server to measure instead of this build's
    #[arg(long, value_name = "FILE", default_value = env!("CARGO_BIN_EXE_mqcontainer"))]
    server: PathBuf,
    /// Set by cargo bench
    #[arg(long, hide = true)]
    bench: bool,
}

/// One turn of one server.
#[derive(Serialize)]
struct Sample {
    kind: Kind,
    load_average: f64,
    send: Measurement,
    paced: Attempts,
    /// The same by a client of this bench.
    light: Attempts,
    receive: Measurement,
    direct: Measurement,
    /// Java's Proxy forwards no remoting in local mode.
    forwarded: Option<Measurement>,
    memory_mib: f64,
}

/// Runs at a fixed rate, each with the percent of time that the host has kept.
#[derive(Serialize)]
struct Attempts(Vec<(Measurement, f64)>);

impl Attempts {
    fn make(max_attempts: usize, mut run: impl FnMut() -> Measurement) -> Attempts {
        let mut all = vec![machine::with_steal(&mut run)];
        while all.len() < max_attempts && all.iter().all(|(_, steal)| *steal > STEAL_MAX) {
            all.push(machine::with_steal(&mut run));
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

/// Figures, and the most that each is to be of Java's.
const GOALS: [(&str, f64); 4] = [(SEND, 0.2), (RECEIVE, 0.2), (P99, 0.25), (LIGHT_P99, 0.25)];

const METRICS: &[MetricSpec<Sample, Option<f64>>] = &[
    (SEND, "us", |sample| sample.send.cpu_micros),
    (RECEIVE, "us", |sample| sample.receive.cpu_micros),
    ("gRPC: sends", "1/s", |sample| Some(sample.send.rate)),
    ("gRPC: p50 at 1,000 sends/s", "ms", |sample| Some(sample.paced.least_steal().0.p50_millis)),
    (P99, "ms", |sample| Some(sample.paced.least_steal().0.p99_millis)),
    ("time that the host kept meanwhile", "%", |sample| Some(sample.paced.least_steal().1)),
    ("gRPC: that p99 in the first attempt", "ms", |sample| Some(sample.paced.0[0].0.p99_millis)),
    ("time that the host kept in that one", "%", |sample| Some(sample.paced.0[0].1)),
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
        false => {
            let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/benchmarks");
            publish(&docs, "performance.md", &(split_performance_doc(&docs).0 + &summary(&table(&samples))));
            docs.join("bench")
        }
    };
    publish(&dir, "proxy.md", &document);
    publish(&dir, "proxy.json", &format!("{:#}\n", serde_json::json!({ "samples": samples, "idle": idle })));
}

fn compare(arguments: &Arguments) -> Vec<Sample> {
    let class_path = harness::process::class_path_of("benches/proxy/java", "bench-proxy-java");
    let (native, java) = (Server::native(&arguments.server, ""), Server::java(&arguments.server, &class_path));
    let mut client = Client::start(&class_path, native.directory());
    let started_at = Instant::now();
    while started_at.elapsed().as_secs_f64() < arguments.warmup {
        client.run(&java, "send", &java.grpc, 6.0, 0);
        client.run(&java, "receive", &java.grpc, 6.0, 0);
        client.run(&java, "remoting", &java.namesrv, 1.0, 0);
    }
    let mut measure_server = |server: &Server, seconds, attempts| Sample {
        kind: server.kind,
        load_average: machine::load_average(),
        send: client.run(server, "send", &server.grpc, seconds, 0),
        paced: Attempts::make(attempts, || client.run(server, "send", &server.grpc, seconds / 2.0, RATE)),
        light: Attempts::make(attempts, || light_client::send(server, seconds / 2.0, RATE)),
        receive: client.run(server, "receive", &server.grpc, seconds, 0),
        direct: client.run(server, "remoting", &server.namesrv, seconds / 2.0, 0),
        forwarded: (server.kind == Kind::Ours)
            .then(|| client.run(server, "remoting", &server.remoting, seconds / 2.0, 0)),
        memory_mib: server.memory_mib(),
    };
    // The clients connect.
    measure_server(&native, 1.0, 1);
    measure_server(&java, 1.0, 1);
    let runs = (0..arguments.rounds).flat_map(|_| [(&native, &java), (&java, &native)]);
    runs.map(|(server, other)| {
        other.paused(|| {
            // What has come due while it was stopped is not counted.
            measure_server(server, 1.0, 1);
            measure_server(server, arguments.seconds, ATTEMPTS_MAX)
        })
    })
    .collect()
}

fn table(samples: &[Sample]) -> Table<Kind> {
    Table::new(&[Kind::Ours, Kind::Java], samples, |sample| sample.kind, METRICS)
}

fn summary(table: &Table<Kind>) -> String {
    let grpc_overhead = |kind| format_number(table.median(SEND, kind).unwrap() - table.median(DIRECT, kind).unwrap());
    let [native, java] = [Kind::Ours, Kind::Java].map(grpc_overhead);
    let mut text = format!(
        "{PROXY_SECTION}\nWritten by `cargo bench --bench proxy`: [load, machine and all figures](bench/proxy.md). \
         A send over gRPC costs the server {native} us more than one over remoting, and Java's {java} us more.\n\n\
         | share of Java's | at most | measured | reached |\n|---|---|---|---|\n"
    );
    for (name, bound) in GOALS {
        let share = table.ratio(name, Kind::Ours, Kind::Java).unwrap();
        let reached = if share <= bound { "yes" } else { "**no**" };
        let _ = writeln!(text, "| {name} | {bound} | {} | {reached} |", format_number(share));
    }
    text
}

const COMPARISON_INTRODUCTION: &str = "
## Beside Java's

A Proxy and one broker in one process, ours and Java 5.5.0's in local mode, in turns while the other is stopped. The stock Java clients run on the same machine:
16 threads that each wait for their answer, 1 KiB, plaintext, 32 messages a receive and one an ack. CPU is that of the whole server
for one message; latency counts from when a send was due and includes the client's own time. The light client is the bench's own, on bare HTTP/2.
A run at the fixed rate is made up to five times, until the host of the virtual machine keeps at most 0.2 % of its time (steal); the one in which it kept least counts.
Medians of the rounds.

";

const IDLE_INTRODUCTION: &str = "
## Idle clients

Each is a connection with an open stream of telemetry on which settings were exchanged, after enough heartbeats to fill its buffers.
A consumer has a waiting poll too, and the broker knows it as a member of its group.
Memory is what is resident of a process with a Proxy and one broker, without the kernel's for sockets.

| clients | before, MiB | with them, MiB | each, KiB |
|---|---|---|---|
";

fn render_markdown(samples: &[Sample], idle: &[idle::Idle]) -> String {
    let (command, machine) = (machine::command("proxy"), Machine::now().line());
    let mut text =
        format!("# What the Proxy costs\n\nWritten by `{command}`. [Raw figures](proxy.json).\n{machine}.\n");
    if !samples.is_empty() {
        text += COMPARISON_INTRODUCTION;
        text += &table(samples).markdown(|kind| format!("{kind:?}"), Some((Kind::Ours, Kind::Java)));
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
