//! Single-broker scenarios. The benchmark starts and warms up one broker of each kind. It measures one broker at a time
//! and suspends the others meanwhile. `Kind::Floor` is the baseline server, which does only the minimum work for a
//! send. To drain a topic is to consume all of its messages.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::Duration;

use crate::BenchRun;
use crate::harness::deployment::{Deployment, Kind, Plan};
use crate::harness::generator::warm_up_until_steady;
use crate::loads::LoadRunner;
use crate::results::{MetricValues, backlog_read_metrics, load_metrics};
use crate::rows::{Mode, Scenario};

const ALL_KINDS: [Kind; 3] = [Kind::OneContainer, Kind::JavaContainer, Kind::Floor];
/// Servers that support reading. The baseline server only stores messages.
const READ_KINDS: [Kind; 2] = [Kind::OneContainer, Kind::JavaContainer];
/// Time for a resumed server to catch up on overdue work before it is measured.
const SETTLE_TIME: Duration = Duration::from_millis(150);
const TOPIC: &str = "report";
/// Total body size of the backlog in read scenarios.
const BACKLOG_BYTES: u64 = 320 << 20;
/// Limit on the backlog's message count. It is high because a read is so cheap that the 10 ms CPU tick would distort a
/// shorter run.
const BACKLOG_MESSAGES_MAX: u64 = 1_000_000;

/// Number of attempts to read the complete backlog before giving up.
const DRAIN_ATTEMPTS: usize = 5;
/// Limit on warm-up passes over the backlog. With few large messages, reaching a million reads would take too long.
const WARMUP_DRAINS_MAX: usize = 10;

/// Deployments that are measured alternately.
struct AlternatingServers {
    deployments: Vec<Deployment>,
}

impl AlternatingServers {
    /// Starts and suspends one deployment per kind, omitting those that fail to start.
    fn start(bench_run: &mut BenchRun, kinds: &[Kind], plan: impl Fn(Plan) -> Plan) -> AlternatingServers {
        let kinds = bench_run.kinds(kinds);
        let mut start = |kind: Kind| {
            eprintln!("starting {}", kind.name());
            bench_run.attempt(&format!("rows on {}", kind.name()), |bench_run| {
                let deployment = Deployment::start(&plan(bench_run.plan(kind, 1)));
                deployment.pause();
                deployment
            })
        };
        AlternatingServers { deployments: kinds.into_iter().filter_map(&mut start).collect() }
    }

    /// Runs `work` on one deployment at a time, so that each has the whole machine. Drops the deployments that fail.
    fn prepare(&mut self, bench_run: &mut BenchRun, mut work: impl FnMut(&BenchRun, &mut Deployment)) {
        self.deployments.retain_mut(|deployment| {
            let prepared = bench_run.attempt(&format!("rows on {}", deployment.kind.name()), |bench_run| {
                deployment.resume();
                work(bench_run, deployment);
                deployment.pause();
            });
            prepared.is_some()
        });
    }

    /// Measures one scenario on each server in every round. A server that fails is excluded from then on.
    fn alternate(
        &mut self,
        bench_run: &mut BenchRun,
        scenario: Scenario,
        mut sample: impl FnMut(usize, &mut Deployment) -> MetricValues,
    ) {
        let mut samples: BTreeMap<Kind, Vec<MetricValues>> = BTreeMap::new();
        for round in 0..bench_run.arguments.rounds {
            self.deployments.retain_mut(|deployment| {
                let description = format!("{} and what follows it, {}", scenario.name(), deployment.kind.name());
                let measured = bench_run.attempt(&description, |_| {
                    deployment.resume();
                    sleep(SETTLE_TIME);
                    let metrics = sample(round, deployment);
                    deployment.pause();
                    metrics
                });
                let succeeded = measured.is_some();
                samples.entry(deployment.kind).or_default().extend(measured);
                succeeded
            });
        }
        bench_run.add(scenario, samples);
    }
}

/// Exercises the send paths that are measured later. Java brokers get enough load for JIT compilation.
fn warm_up(bench_run: &BenchRun, deployment: &mut Deployment) {
    let arguments = &bench_run.arguments;
    let is_java = deployment.kind == Kind::JavaContainer && !arguments.quick;
    if is_java {
        warm_up_until_steady(&arguments.generator(), deployment, TOPIC);
    }
    let warmup_seconds = if is_java { 4.0 } else { 0.2 };
    let runner = LoadRunner { generator: &arguments.generator(), deployment, warmup: 0.0, seconds: warmup_seconds };
    for mode in [Mode::Sync, Mode::Async, Mode::Batch] {
        runner.send(TOPIC, 1024, 16, &mode.options(16));
        runner.send(TOPIC, 128, 64, &mode.options(64));
    }
}

/// Measures the scenarios that run on warmed-up brokers with the given flush mode.
pub fn measure(bench_run: &mut BenchRun, sync_flush: bool, rows: &[Scenario]) {
    let (send_rows, read_rows): (Vec<Scenario>, Vec<Scenario>) =
        rows.iter().partition(|scenario| matches!(scenario, Scenario::Send { .. } | Scenario::Rate { .. }));
    if !send_rows.is_empty() || !read_rows.is_empty() {
        let mut servers = AlternatingServers::start(bench_run, &ALL_KINDS, |plan| Plan { sync_flush, ..plan });
        servers.prepare(bench_run, warm_up);
        for scenario in send_rows {
            measure_sends(bench_run, &mut servers, scenario);
        }
        if !read_rows.is_empty() {
            servers.deployments.retain(|deployment| deployment.kind != Kind::Floor);
        }
        for scenario in read_rows {
            measure_reads(bench_run, &mut servers, scenario);
        }
    }
}

fn measure_sends(bench_run: &mut BenchRun, servers: &mut AlternatingServers, scenario: Scenario) {
    let arguments = bench_run.arguments.clone();
    let generator = arguments.generator();
    let seconds = arguments.seconds * if scenario.is_headline() { 3.0 } else { 1.0 };
    servers.alternate(bench_run, scenario, |_, deployment| {
        let runner = LoadRunner { generator: &generator, deployment, warmup: arguments.warmup, seconds };
        let load = match scenario {
            Scenario::Send { mode, bytes, connections, .. } => {
                runner.send(TOPIC, bytes, connections, &mode.options(connections))
            }
            Scenario::Rate { per_s, .. } => runner.send(TOPIC, 1024, 16, &fixed_rate_options(per_s)),
            _ => unreachable!("not a row of sends: {scenario:?}"),
        };
        deployment.discard_full_files();
        load_metrics("", load.as_ref())
    });
}

fn measure_reads(bench_run: &mut BenchRun, servers: &mut AlternatingServers, scenario: Scenario) {
    match scenario {
        Scenario::Tail { per_s } => measure_tail(bench_run, servers, scenario, per_s),
        Scenario::CatchUp { bytes, mixed } => measure_catch_up(bench_run, servers, scenario, bytes, mixed),
        _ => unreachable!("not a row of reads: {scenario:?}"),
    }
}

/// Returns the generator options for an open loop at `per_s`. The in-flight limit covers a stall of one second, within
/// bounds.
pub fn fixed_rate_options(per_s: u32) -> Vec<String> {
    let inflight = (per_s / 16).clamp(16, 256);
    ["--mode", "async", "--inflight", &inflight.to_string(), "--rate", &per_s.to_string()].map(str::to_owned).into()
}

/// Measures a consumer at the tail of a queue. CPU time includes the sends, and latency runs from when a send was due
/// until the message arrives.
fn measure_tail(bench_run: &mut BenchRun, servers: &mut AlternatingServers, scenario: Scenario, per_s: u32) {
    let arguments = bench_run.arguments.clone();
    let generator = arguments.generator();
    let seconds = arguments.seconds * 3.0;
    servers.alternate(bench_run, scenario, |round, deployment| {
        let warmup = arguments.warmup + 0.6;
        let consumer = LoadRunner { generator: &generator, deployment, warmup, seconds };
        let producer = LoadRunner { warmup: 0.0, seconds: warmup + seconds + 0.5, ..consumer };
        let reading = consumer.start_tail(TOPIC, &format!("tail-{per_s}-{round}"));
        let sending =
            producer.start_send(TOPIC, 1024, 16, &[fixed_rate_options(per_s), vec!["--send-time".to_owned()]].concat());
        let (read, _) = (reading.load(), sending.load());
        deployment.discard_full_files();
        load_metrics("", read.as_ref())
    });
}

/// Measures reads of a backlog in the page cache. With `mixed`, the queues' messages are interleaved in the commit log.
fn measure_catch_up(
    bench_run: &mut BenchRun,
    servers: &mut AlternatingServers,
    scenario: Scenario,
    bytes: u32,
    mixed: bool,
) {
    let arguments = bench_run.arguments.clone();
    let generator = arguments.generator();
    let topic = format!("catch-up-{bytes}-{mixed}");
    let messages = backlog_messages(bytes, arguments.quick);
    servers.alternate(bench_run, scenario, |round, deployment| {
        let runner = LoadRunner { generator: &generator, deployment, warmup: 0.0, seconds: 0.0 };
        if round == 0 {
            if mixed {
                runner.fill_interleaved(&topic, bytes, messages);
            } else {
                runner.fill(&topic, bytes, messages, &[]);
            }
            await_backlog(&runner, &topic, messages, arguments.quick);
        }
        backlog_read_metrics(runner.drain(&topic, &format!("round-{round}")).as_ref(), messages)
    });
}

/// Waits until the whole backlog is readable, which happens some time after it was acknowledged. On Java brokers, it
/// repeats the read until a million messages were read, to warm up the JIT compiler.
#[expect(clippy::cast_precision_loss, reason = "message counts fit in both types")]
fn await_backlog(runner: &LoadRunner<'_>, topic: &str, messages: u64, quick: bool) {
    let warmup_reads = if runner.deployment.kind.is_java() && !quick { 1e6 } else { 0.0 };
    let (mut total_read, mut attempt, mut is_complete) = (0.0, 0, false);
    while attempt < DRAIN_ATTEMPTS || (is_complete && total_read < warmup_reads && attempt < WARMUP_DRAINS_MAX) {
        let read = runner.drain(topic, &format!("warm-up-{attempt}")).map_or(0.0, |load| load.messages);
        (total_read, attempt, is_complete) = (total_read + read, attempt + 1, is_complete || read >= messages as f64);
        if is_complete && total_read >= warmup_reads {
            break;
        }
    }
    if !is_complete {
        eprintln!("{topic}: not all of {messages} messages can be read");
    }
}

fn backlog_messages(bytes: u32, quick: bool) -> u64 {
    let messages = (BACKLOG_BYTES / u64::from(bytes)).min(BACKLOG_MESSAGES_MAX);
    if quick { messages / 8 } else { messages }
}

/// Measures reads of a backlog that is not in the page cache. Each broker is stopped while the page cache is dropped,
/// because the pages that a Java broker has mapped stay cached while it runs. Recovery reads the last three commit log
/// files, which would cache the backlog again. The benchmark therefore uses small files and fills more than three of
/// them after the backlog.
pub fn cold(bench_run: &mut BenchRun) {
    const SMALL_FILES: &str = "mappedFileSizeCommitLog=67108864\n";
    let arguments = bench_run.arguments.clone();
    let generator = arguments.generator();
    let messages = backlog_messages(1024, arguments.quick) / 2;
    let mut servers =
        AlternatingServers::start(bench_run, &READ_KINDS, |plan| Plan { conf: SMALL_FILES.to_owned(), ..plan });
    servers.prepare(bench_run, |_, deployment| {
        for round in 0..arguments.rounds {
            let runner = LoadRunner { generator: &generator, deployment, warmup: 0.0, seconds: 0.0 };
            runner.fill(&format!("cold-{round}"), 1024, messages, &[]);
        }
        fill_last_files(&generator, deployment);
        deployment.stop_brokers();
        deployment.drop_page_cache();
        deployment.start_brokers();
    });
    servers.prepare(bench_run, warm_up);
    servers.alternate(bench_run, Scenario::Cold, |round, deployment| {
        let runner = LoadRunner { generator: &generator, deployment, warmup: 0.0, seconds: 0.0 };
        backlog_read_metrics(runner.drain(&format!("cold-{round}"), "cold").as_ref(), messages)
    });
}

/// More than the three files of 64 MiB that recovery reads.
const LAST_FILES_BYTES: u64 = 256 << 20;

/// Fills the last commit log files with messages that are never consumed.
fn fill_last_files(generator: &std::path::Path, deployment: &Deployment) {
    let runner = LoadRunner { generator, deployment, warmup: 0.0, seconds: 0.0 };
    runner.fill(TOPIC, 16 * 1024, LAST_FILES_BYTES / (16 * 1024), &[]);
}
