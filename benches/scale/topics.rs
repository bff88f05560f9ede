//! Comparison of a broker with one topic and a broker with many, measured alternately.

use std::time::{Duration, Instant};

use crate::harness::deployment::Deployment;
use crate::harness::generator::{Generator, Load, millis};
use crate::results::MetricValues;
use crate::{Arguments, descriptors, measure_server_cpu, memory};

/// How messages are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// 16 connections with one request in flight on each.
    Sync,
    /// 8 connections with 64 requests in flight on each.
    Async,
    /// Open loop at 2,000 messages per second. The latency of a delayed send includes the time it waited.
    Steady,
}

impl Mode {
    fn name(self) -> &'static str {
        match self {
            Mode::Sync => "sync",
            Mode::Async => "async",
            Mode::Steady => "steady",
        }
    }
}

pub fn measure(arguments: &Arguments, metrics: &mut MetricValues) {
    let (one_topic, mut many_topics) = (Deployment::start(&arguments.plan(1)), Deployment::start(&arguments.plan(1)));
    create(arguments, &one_topic, "t", 1);
    let mib_before = memory(&many_topics);
    let (cpu, elapsed, ()) =
        measure_server_cpu(&many_topics, || create(arguments, &many_topics, "t", arguments.topics));
    metrics.add("topics: creation of all", "s", elapsed.as_secs_f64());
    metrics.add("topics: CPU of the creation of one", "us", cpu.as_secs_f64() * 1e6 / f64::from(arguments.topics));
    metrics.add(
        "topics: memory of one without messages",
        "KiB",
        kib_per_item(mib_before, memory(&many_topics), arguments.topics),
    );
    reach_steady_state(arguments, &one_topic, &many_topics);
    for round in 0..arguments.rounds {
        for mode in [Mode::Async, Mode::Sync] {
            eprintln!("round {} of {}: {}", round + 1, arguments.rounds, mode.name());
            for (deployment, topics) in [(&one_topic, 1), (&many_topics, arguments.topics)] {
                let load = send(arguments, deployment, "t", topics, mode);
                let name = |label: &str| format!("topics: {label} of {} sends, {topics}", mode.name());
                metrics.add(&name("CPU"), "us", load.cpu_us_per_message);
                metrics.add(&name("p99"), "us", load.p99_us);
                metrics.add(
                    &format!("topics: rate of {} sends, {topics}", mode.name()),
                    "messages/s",
                    load.messages_per_s,
                );
            }
        }
    }
    for (deployment, topics) in [(&one_topic, 1), (&many_topics, arguments.topics)] {
        metrics.add(&format!("topics: memory after load, {topics}"), "MiB", memory(deployment));
        metrics.add(&format!("topics: descriptors, {topics}"), "", descriptors(deployment));
        let threads = u32::try_from(deployment.usage().threads).unwrap();
        metrics.add(&format!("topics: threads, {topics}"), "", f64::from(threads));
        let idle = deployment.idle(Duration::from_secs(if arguments.quick { 5 } else { 65 }));
        metrics.add(&format!("topics: CPU idle, {topics}"), "% of a core", idle.cpu_percent);
    }
    drop(one_topic);
    measure_restarts(arguments, metrics, &mut many_topics);
}

/// Measures a graceful restart, then a restart after a crash that follows a load.
fn measure_restarts(arguments: &Arguments, metrics: &mut MetricValues, many_topics: &mut Deployment) {
    metrics.add("topics: stop", "s", many_topics.stop_brokers().as_secs_f64());
    many_topics.start_brokers();
    metrics.add("topics: ready after a stop", "s", many_topics.ready.as_secs_f64());
    metrics.add("topics: memory after a start", "MiB", memory(many_topics));
    metrics.add("topics: CPU of a start", "s", many_topics.usage().cpu.as_secs_f64());
    let load = send(arguments, many_topics, "t", arguments.topics, Mode::Async);
    metrics.add("topics: messages before kill -9", "", load.messages);
    many_topics.kill_brokers();
    many_topics.start_brokers();
    metrics.add("topics: ready after kill -9", "s", many_topics.ready.as_secs_f64());
}

/// Creates `topics` topics whose names start with `topic`, leaving at most one message in each.
pub fn create(arguments: &Arguments, deployment: &Deployment, topic: &str, topics: u32) {
    let options = ["--warmup", "0s", "--messages", "1", "--duration", "600s"].map(str::to_owned);
    run_generator(arguments, deployment, topic, topics, &options);
}

/// Sends 1 KiB messages to all queues round-robin.
pub fn send(arguments: &Arguments, deployment: &Deployment, topic: &str, topics: u32, mode: Mode) -> Load {
    let mut options: Vec<String> =
        ["--warmup", &millis(arguments.warmup), "--duration", &millis(arguments.seconds)].map(str::to_owned).into();
    options.extend(mode_options(mode));
    run_generator(arguments, deployment, topic, topics, &options)
}

fn mode_options(mode: Mode) -> Vec<String> {
    let options: &[&str] = match mode {
        Mode::Sync => &["--connections", "16"],
        Mode::Async => &["--mode", "async", "--connections", "8", "--inflight", "64"],
        Mode::Steady => &["--connections", "16", "--rate", "2000"],
    };
    options.iter().map(|option| (*option).to_owned()).collect()
}

/// Sends `messages` messages to all queues round-robin.
pub fn fill(arguments: &Arguments, deployment: &Deployment, topics: u32, messages: u32) {
    let messages = messages.to_string();
    let mut options = ["--warmup", "0s", "--duration", "600s", "--messages", &messages].map(str::to_owned).to_vec();
    options.extend(mode_options(Mode::Async));
    run_generator(arguments, deployment, "t", topics, &options);
}

/// Brings both brokers to a steady state: creates all consume queue files, a one-time cost, and waits for their first
/// periodic flush.
fn reach_steady_state(arguments: &Arguments, one_topic: &Deployment, many_topics: &Deployment) {
    for (deployment, topics) in [(one_topic, 1), (many_topics, arguments.topics)] {
        fill(arguments, deployment, topics, arguments.topics * arguments.queues * 2);
    }
    let started_at = Instant::now();
    // Consume queues are flushed every 60 s.
    let min_wait = Duration::from_secs(60);
    while started_at.elapsed() < min_wait {
        std::thread::sleep(Duration::from_millis(500));
    }
    for (deployment, topics) in [(one_topic, 1), (many_topics, arguments.topics)] {
        let longer = Arguments { warmup: 0.0, seconds: arguments.settling, ..arguments.clone() };
        send(&longer, deployment, "t", topics, Mode::Async);
    }
}

fn run_generator(
    arguments: &Arguments,
    deployment: &Deployment,
    topic: &str,
    topics: u32,
    extra_options: &[String],
) -> Load {
    let program = arguments.generator.clone().unwrap_or_else(|| env!("CARGO_BIN_EXE_mqcontainer").into());
    let mut options: Vec<String> =
        ["send", "--namesrv", &deployment.namesrv, "--topic", topic, "--size", "1KiB"].map(str::to_owned).into();
    let shared = [
        ["--topics", &topics.to_string()],
        ["--queues", &arguments.queues.to_string()],
        ["--server-pid", &deployment.pids()],
    ];
    options.extend(shared.concat().into_iter().map(str::to_owned));
    options.extend_from_slice(extra_options);
    Generator::start(&program, deployment.directory(), "load", &options).load().expect("the load generator failed")
}

/// Returns the memory growth per item in KiB, given totals in MiB.
fn kib_per_item(before: f64, after: f64, count: u32) -> f64 {
    (after - before) * 1024.0 / f64::from(count)
}
