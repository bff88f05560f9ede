//! What the Proxy costs: beside Java's in local mode under the same stock client, and for idle clients.
//!
//! ```text
//! both servers start and are warmed; for each round, for each server: send -> send at a fixed rate -> receive and ack -> send by remoting
//! a new server of ours for plaintext and for TLS: memory before and with idle clients
//! medians over the rounds -> docs/bench/proxy.md, docs/bench/proxy.json
//! ```
//!
//!     cargo bench --bench proxy                  needs java and mvn; about 7 minutes
//!     cargo bench --bench proxy -- --quick       one short round into target/, to see whether it works
//!     cargo bench --bench proxy -- --rounds 0    only idle clients, without Java
//!
//! CPU is the user and system time of the process with Proxy and broker, from /proc; the NameServer is another process.

#![allow(clippy::disallowed_methods, reason = "a bench starts processes and waits for them")]
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a bench that cannot go on ends")]
#![allow(clippy::duplicate_mod, reason = "harness and support each take their ports from one file")]

#[path = "../harness/mod.rs"]
mod harness;
mod idle;
mod load;
mod server;
#[path = "../../examples/support/mod.rs"]
mod support;

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::Parser;
use serde::Serialize;

use harness::figures::{publish, show};
use harness::machine::{self, Machine};
use harness::table::{Figure, Table};
use load::{Client, Measured};
use server::{Kind, Server};

/// Messages a second of the load whose latency is measured.
const RATE: u32 = 1000;

/// What the Proxy costs
#[derive(Parser)]
struct Arguments {
    /// Turns of each server; medians are reported
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Seconds of each load
    #[arg(long, default_value_t = 8.0)]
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
    send: Measured,
    paced: Measured,
    receive: Measured,
    direct: Measured,
    /// Java's Proxy forwards no remoting in local mode.
    forwarded: Option<Measured>,
    memory_mib: f64,
}

const FIGURES: &[Figure<Sample, Option<f64>>] = &[
    ("gRPC: CPU of a send", "us", |sample| sample.send.cpu_micros),
    ("gRPC: CPU of a message received and acknowledged", "us", |sample| sample.receive.cpu_micros),
    ("gRPC: sends", "1/s", |sample| Some(sample.send.rate)),
    ("gRPC: p50 at 1,000 sends/s", "ms", |sample| Some(sample.paced.p50_millis)),
    ("gRPC: p99 at 1,000 sends/s", "ms", |sample| Some(sample.paced.p99_millis)),
    ("remoting to the broker: CPU of a send", "us", |sample| sample.direct.cpu_micros),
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
    let idle = [false, true].map(|is_tls| idle::measure(&arguments.server, arguments.clients, is_tls));
    let page = page(&samples, &idle);
    println!("{page}");
    let folder = match arguments.quick || samples.is_empty() {
        true => Path::new(env!("CARGO_TARGET_TMPDIR")).join("proxy"),
        false => Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/bench"),
    };
    publish(&folder, "proxy.md", &page);
    publish(&folder, "proxy.json", &format!("{:#}\n", serde_json::json!({ "samples": samples, "idle": idle })));
}

fn compare(arguments: &Arguments) -> Vec<Sample> {
    let class_path = harness::process::class_path_of("benches/proxy/java", "bench-proxy-java");
    let (ours, java) = (Server::ours(&arguments.server, ""), Server::java(&arguments.server, &class_path));
    let mut client = Client::start(&class_path, ours.directory());
    let began = Instant::now();
    while began.elapsed().as_secs_f64() < arguments.warmup {
        client.run(&java, "send", &java.grpc, 6.0, 0);
        client.run(&java, "receive", &java.grpc, 6.0, 0);
        client.run(&java, "remoting", &java.namesrv, 1.0, 0);
    }
    let mut turn = |server: &Server, seconds| Sample {
        kind: server.kind,
        load_average: machine::load_average(),
        send: client.run(server, "send", &server.grpc, seconds, 0),
        paced: client.run(server, "send", &server.grpc, seconds, RATE),
        receive: client.run(server, "receive", &server.grpc, seconds, 0),
        direct: client.run(server, "remoting", &server.namesrv, seconds / 2.0, 0),
        forwarded: (server.kind == Kind::Ours)
            .then(|| client.run(server, "remoting", &server.remoting, seconds / 2.0, 0)),
        memory_mib: server.memory_mib(),
    };
    // The clients connect.
    turn(&ours, 1.0);
    turn(&java, 1.0);
    (0..arguments.rounds).flat_map(|_| [&ours, &java]).map(|server| turn(server, arguments.seconds)).collect()
}

const COMPARED: &str = "
## Beside Java's

A Proxy and one broker in one process, ours and Java 5.5.0's in local mode, in turns. The stock Java clients run on the same machine:
16 threads that each wait for their answer, 1 KiB, plaintext, 32 messages a receive and one an ack. CPU is that of the whole server
for one message; latency counts from when a send was due and includes the client's own time. Medians of the rounds.

";

const IDLE: &str = "
## Idle clients

Each is a connection with an open stream of telemetry on which a producer's settings were exchanged, after enough heartbeats to fill its buffers.
Memory is what is resident of a process with a Proxy and one broker, without the kernel's for sockets.

| clients | before, MiB | with them, MiB | each, KiB |
|---|---|---|---|
";

fn page(samples: &[Sample], idle: &[idle::Idle]) -> String {
    let (command, machine) = (machine::command("proxy"), Machine::now().line());
    let mut text =
        format!("# What the Proxy costs\n\nWritten by `{command}`. [Raw figures](proxy.json).\n{machine}.\n");
    if !samples.is_empty() {
        let table = Table::new(&[Kind::Ours, Kind::Java], samples, |sample| sample.kind, FIGURES);
        text += COMPARED;
        text += &table.markdown(|kind| format!("{kind:?}"), Some((Kind::Ours, Kind::Java)));
    }
    text += IDLE;
    for idle in idle {
        let each = (idle.after_mib - idle.before_mib) * 1024.0 / f64::from(idle.clients);
        let cells = [idle.before_mib, idle.after_mib, each].map(show).join(" | ");
        let _ =
            writeln!(text, "| {} {} | {cells} |", idle.clients, if idle.is_tls { "with TLS" } else { "in plaintext" });
    }
    text
}
