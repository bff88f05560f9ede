//! Single-broker scenarios. One warmed-up broker of each kind runs, and the others are suspended while one is measured.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::Duration;

use crate::BenchRun;
use crate::harness::deployment::{Deployment, Kind, Plan};
use crate::harness::generator::until_steady;
use crate::loads::LoadRunner;
use crate::results::{MetricValues, load_metrics, read_metrics};
use crate::rows::{Mode, Scenario};

const ALL: [Kind; 3] = [Kind::OneContainer, Kind::JavaContainer, Kind::Floor];
/// Servers that support reading. The baseline server only stores messages.
const READERS: [Kind; 2] = [Kind::OneContainer, Kind::JavaContainer];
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
    fn start(session: &mut BenchRun, kinds: &[Kind], plan: impl Fn(Plan) -> Plan) -> AlternatingServers {
        let kinds = session.kinds(kinds);
        let mut start = |kind: Kind| {
            eprintln!("starting {}", kind.name());
            session.attempt(&format!("rows on {}", kind.name()), |session| {
                let deployment = Deployment::start(&plan(session.plan(kind, 1)));
                deployment.pause();
                deployment
            })
        };
        AlternatingServers { deployments: kinds.into_iter().filter_map(&mut start).collect() }
    }

    /// Runs `work` on one deployment at a time, so that each has the whole machine. Drops the deployments that fail.
    fn prepare(&mut self, session: &mut BenchRun, mut work: impl FnMut(&BenchRun, &mut Deployment)) {
        self.deployments.retain_mut(|deployment| {
            let prepared = session.attempt(&format!("rows on {}", deployment.kind.name()), |session| {
                deployment.resume();
                work(session, deployment);
                deployment.pause();
            });
            prepared.is_some()
        });
    }

    /// Measures one scenario on each server in every round. A server that fails is excluded from then on.
    fn alternate(
        &mut self,
        session: &mut BenchRun,
        work: Scenario,
        mut sample: impl FnMut(usize, &mut Deployment) -> MetricValues,
    ) {
        let mut samples: BTreeMap<Kind, Vec<MetricValues>> = BTreeMap::new();
        for round in 0..session.arguments.rounds {
            self.deployments.retain_mut(|deployment| {
                let description = format!("{} and what follows it, {}", work.name(), deployment.kind.name());
                let measured = session.attempt(&description, |_| {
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
        session.add(work, samples);
    }
}

/// Exercises the send paths that are measured later. Java brokers get enough load for JIT compilation.
fn warm_up(session: &BenchRun, deployment: &mut Deployment) {
    let arguments = &session.arguments;
    let is_java = deployment.kind == Kind::JavaContainer && !arguments.quick;
    if is_java {
        until_steady(&arguments.generator(), deployment, TOPIC);
    }
    let warmup_seconds = if is_java { 4.0 } else { 0.2 };
    let client = LoadRunner { generator: &arguments.generator(), deployment, warmup: 0.0, seconds: warmup_seconds };
    for mode in [Mode::Sync, Mode::Async, Mode::Batch] {
        client.send(TOPIC, 1024, 16, &mode.options(16));
        client.send(TOPIC, 128, 64, &mode.options(64));
    }
}

/// Measures the scenarios that run on warmed-up brokers with the given flush mode.
pub fn measure(session: &mut BenchRun, sync_flush: bool, rows: &[Scenario]) {
    let (send_rows, reading): (Vec<Scenario>, Vec<Scenario>) =
        rows.iter().partition(|work| matches!(work, Scenario::Send { .. } | Scenario::Rate { .. }));
    if !send_rows.is_empty() || !reading.is_empty() {
        let mut servers = AlternatingServers::start(session, &ALL, |plan| Plan { sync_flush, ..plan });
        servers.prepare(session, warm_up);
        for work in send_rows {
            sends(session, &mut servers, work);
        }
        if !reading.is_empty() {
            servers.deployments.retain(|peer| peer.kind != Kind::Floor);
        }
        for work in reading {
            reads(session, &mut servers, work);
        }
    }
}

fn sends(session: &mut BenchRun, servers: &mut AlternatingServers, work: Scenario) {
    let arguments = session.arguments.clone();
    let generator = arguments.generator();
    let seconds = arguments.seconds * if work.is_headline() { 3.0 } else { 1.0 };
    servers.alternate(session, work, |_, deployment| {
        let client = LoadRunner { generator: &generator, deployment, warmup: arguments.warmup, seconds };
        let load = match work {
            Scenario::Send { mode, bytes, connections, .. } => {
                client.send(TOPIC, bytes, connections, &mode.options(connections))
            }
            Scenario::Rate { per_s, .. } => client.send(TOPIC, 1024, 16, &at_rate(per_s)),
            _ => unreachable!("not a row of sends: {work:?}"),
        };
        deployment.discard_full_files();
        load_metrics("", load.as_ref())
    });
}

fn reads(session: &mut BenchRun, servers: &mut AlternatingServers, work: Scenario) {
    match work {
        Scenario::Tail { per_s } => tail(session, servers, work, per_s),
        Scenario::CatchUp { bytes, mixed } => catch_up(session, servers, work, bytes, mixed),
        _ => unreachable!("not a row of reads: {work:?}"),
    }
}

/// Returns the generator options for an open loop at `per_s`. The in-flight limit covers a stall of one second, within
/// bounds.
pub fn at_rate(per_s: u32) -> Vec<String> {
    let inflight = (per_s / 16).clamp(16, 256);
    ["--mode", "async", "--inflight", &inflight.to_string(), "--rate", &per_s.to_string()].map(str::to_owned).into()
}

/// Measures a consumer at the tail of a queue. CPU time includes the sends, and latency runs from when a send was due
/// until the message arrives.
fn tail(session: &mut BenchRun, servers: &mut AlternatingServers, work: Scenario, per_s: u32) {
    let arguments = session.arguments.clone();
    let generator = arguments.generator();
    let seconds = arguments.seconds * 3.0;
    servers.alternate(session, work, |round, deployment| {
        let warmup = arguments.warmup + 0.6;
        let consumer = LoadRunner { generator: &generator, deployment, warmup, seconds };
        let producer = LoadRunner { warmup: 0.0, seconds: warmup + seconds + 0.5, ..consumer };
        let reading = consumer.start_tail(TOPIC, &format!("tail-{per_s}-{round}"));
        let sending = producer.start_send(TOPIC, 1024, 16, &[at_rate(per_s), vec!["--send-time".to_owned()]].concat());
        let (read, _) = (reading.load(), sending.load());
        deployment.discard_full_files();
        load_metrics("", read.as_ref())
    });
}

fn catch_up(session: &mut BenchRun, servers: &mut AlternatingServers, work: Scenario, bytes: u32, mixed: bool) {
    let arguments = session.arguments.clone();
    let generator = arguments.generator();
    let topic = format!("catch-up-{bytes}-{mixed}");
    let messages = backlog(bytes, arguments.quick);
    servers.alternate(session, work, |round, deployment| {
        let client = LoadRunner { generator: &generator, deployment, warmup: 0.0, seconds: 0.0 };
        if round == 0 {
            if mixed {
                client.fill_mixed(&topic, bytes, messages);
            } else {
                client.fill(&topic, bytes, messages, &[]);
            }
            await_all(&client, &topic, messages, arguments.quick);
        }
        read_metrics(client.drain(&topic, &format!("round-{round}")).as_ref(), messages)
    });
}

/// Waits until the whole backlog is readable, which happens some time after it was acknowledged. Java brokers also
/// serve up to a million reads or more as JIT warm-up.
#[expect(clippy::cast_precision_loss, reason = "message counts fit in both types")]
fn await_all(client: &LoadRunner<'_>, topic: &str, messages: u64, quick: bool) {
    let wanted = if client.deployment.kind.is_java() && !quick { 1e6 } else { 0.0 };
    let (mut sum, mut attempt, mut all) = (0.0, 0, false);
    while attempt < DRAIN_ATTEMPTS || (all && sum < wanted && attempt < WARMUP_DRAINS_MAX) {
        let read = client.drain(topic, &format!("warm-up-{attempt}")).map_or(0.0, |load| load.messages);
        (sum, attempt, all) = (sum + read, attempt + 1, all || read >= messages as f64);
        if all && sum >= wanted {
            break;
        }
    }
    if !all {
        eprintln!("{topic}: not all of {messages} messages can be read");
    }
}

fn backlog(bytes: u32, quick: bool) -> u64 {
    let messages = (BACKLOG_BYTES / u64::from(bytes)).min(BACKLOG_MESSAGES_MAX);
    if quick { messages / 8 } else { messages }
}

/// Measures reads of a backlog that is not in the page cache. All brokers are restarted for the eviction, because
/// Java's mapped pages stay cached while it runs. Recovery reads the last three commit log files, so files are small
/// and more than three are filled after the backlog.
pub fn cold(session: &mut BenchRun) {
    const SMALL_FILES: &str = "mappedFileSizeCommitLog=67108864\n";
    let arguments = session.arguments.clone();
    let generator = arguments.generator();
    let messages = backlog(1024, arguments.quick) / 2;
    let mut servers =
        AlternatingServers::start(session, &READERS, |plan| Plan { conf: SMALL_FILES.to_owned(), ..plan });
    servers.prepare(session, |_, deployment| {
        for round in 0..arguments.rounds {
            let client = LoadRunner { generator: &generator, deployment, warmup: 0.0, seconds: 0.0 };
            client.fill(&format!("cold-{round}"), 1024, messages, &[]);
        }
        fill_last_files(&generator, deployment);
        deployment.stop_brokers();
        deployment.drop_page_cache();
        deployment.start_brokers();
    });
    servers.prepare(session, warm_up);
    servers.alternate(session, Scenario::Cold, |round, deployment| {
        let client = LoadRunner { generator: &generator, deployment, warmup: 0.0, seconds: 0.0 };
        read_metrics(client.drain(&format!("cold-{round}"), "cold").as_ref(), messages)
    });
}

/// More than the three files of 64 MiB that recovery reads.
const LAST_FILES_BYTES: u64 = 256 << 20;

/// Fills the last commit log files with messages that are never consumed.
fn fill_last_files(generator: &std::path::Path, deployment: &Deployment) {
    let client = LoadRunner { generator, deployment, warmup: 0.0, seconds: 0.0 };
    client.fill(TOPIC, 16 * 1024, LAST_FILES_BYTES / (16 * 1024), &[]);
}
