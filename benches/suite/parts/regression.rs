//! Does this build need more CPU per message than the previous release?
//!
//! The machine's speed varies by more than the differences that matter, so the builds take turns in many short rounds. A
//! pair is one round of each build. A block is a few pairs with newly started brokers, and yields one sample of each build.

use std::fs;
use std::time::{Duration, Instant};

use clap::ValueEnum;

use super::{everyday, send};
use crate::Result;
use crate::comparison::{Comparison, geometric_mean};
use crate::harness::application::{Application, Protocol, Traffic, ensure_kept_up};
use crate::harness::cluster::{Cluster, Plan};
use crate::harness::{Contender, Load, Measurement, Pulls, Server, generator};
use crate::options::{ComparedLoad, OtherServer};
use crate::results::CPU;
use crate::suite::{MQCONTAINER, Suite};

pub const NAME: &str = "regression";

/// It is even, so that each build goes first equally often.
pub const PAIRS_PER_BLOCK: u32 = 4;
/// Several times as long as a broker needs to notice that it is saturated.
pub const ROUND_SECONDS: f64 = 0.3;
/// A load ends after this many blocks, even if it is unresolved and has time left.
const BLOCKS_MAX: u32 = 100;
/// Draining this many messages takes about as long as a round.
const BACKLOG_MESSAGES: u32 = 200_000;
/// What remains of the JIT compiler's work afterwards disturbs both builds alike.
const CLIENT_WARM_UP_SECONDS: f64 = 6.0;

#[derive(Clone, Copy)]
enum Work {
    Send(Load),
    Drain,
    Application(Protocol, Traffic),
}

struct Workload {
    name: &'static str,
    work: Work,
    /// Further lines for the broker's `.conf` file.
    broker_conf: &'static str,
}

impl Workload {
    fn new(load: ComparedLoad) -> Workload {
        let named = |name, work| Workload { name, work, broker_conf: "" };
        let live = |load: everyday::Workload| named(load.name, Work::Application(load.protocol, load.traffic));
        match load {
            ComparedLoad::Synchronous => named(send::SYNCHRONOUS, Work::Send(Load::Synchronous)),
            ComparedLoad::Saturated => named(send::SATURATED, Work::Send(Load::Saturated)),
            ComparedLoad::Batches => named(send::BATCHES, Work::Send(Load::Batches)),
            ComparedLoad::Durable => Workload {
                name: "Synchronous, with `SYNC_FLUSH`",
                work: Work::Send(Load::Synchronous),
                broker_conf: "flushDiskType=SYNC_FLUSH\nenabledAppendPropCRC=true\n",
            },
            ComparedLoad::Drain => named("Draining a cached backlog", Work::Drain),
            ComparedLoad::Asynchronous => {
                named("One asynchronous producer", Work::Application(Protocol::Remoting, Traffic::SendsOnly))
            }
            ComparedLoad::EverydayRemoting => live(everyday::REMOTING),
            ComparedLoad::EverydayGrpc => live(everyday::GRPC),
        }
    }
}

pub fn run(suite: &Suite) -> Result {
    let options = &suite.options;
    let Some(previous) = suite.previous_plan() else {
        if options.parts.is_empty() {
            eprintln!("Skipped, because there is no --previous.");
            return Ok(());
        }
        return Err("there is nothing to compare with; pass --previous".into());
    };
    let loads = if options.loads.is_empty() { ComparedLoad::value_variants() } else { &options.loads };
    let mut workloads: Vec<Workload> = loads.iter().copied().map(Workload::new).collect();
    if options.without.contains(&OtherServer::Java) {
        workloads.retain(|workload| !matches!(workload.work, Work::Application(..)));
    }
    let end = Instant::now() + Duration::from_secs(60) * options.minutes;
    for (index, workload) in workloads.iter().enumerate() {
        // The time that a load does not need goes to the later ones.
        let share = end.saturating_duration_since(Instant::now()).div_f64((workloads.len() - index) as f64);
        let plans = [suite.plan(MQCONTAINER), previous.clone()]
            .map(|plan| Plan { broker_conf: workload.broker_conf.to_owned(), ..plan });
        suite.ok_or_report(workload.name, compare(suite, workload, plans, Instant::now() + share));
    }
    Ok(())
}

/// Measures blocks until the comparison of the two `plans` is settled or a limit is reached.
fn compare(suite: &Suite, workload: &Workload, plans: [Plan; 2], deadline: Instant) -> Result {
    let client = Client::start(suite, workload.work)?;
    let [current, previous] = plans.map(|plan| match workload.work {
        Work::Application(protocol, _) => protocol.complete(plan)?.start(),
        Work::Send(_) | Work::Drain => plan.start(),
    });
    let mut clusters = [current?, previous?];
    client.warm_up(suite, &clusters[0])?;
    let mut samples = [Vec::new(), Vec::new()];
    for block in 0..if suite.options.smoke { 1 } else { BLOCKS_MAX } {
        let order = if block % 2 == 0 { [0, 1] } else { [1, 0] };
        exchange_places(&mut clusters);
        let rounds = measure_block(&client, &clusters, order)?;
        // A smoke test has no time to warm up.
        if !suite.options.smoke
            && let Err(reason) = rounds.iter().flatten().try_for_each(|round| client.ensure_valid(round))
        {
            eprintln!("   {}: discarding a block, because {reason}", workload.name);
        } else {
            for (side, rounds) in rounds.iter().enumerate() {
                let micros = geometric_mean(&rounds.iter().map(Measurement::cpu_micros).collect::<Vec<_>>());
                suite.column(clusters[side].name()).record(workload.name, CPU, micros);
                samples[side].push(micros);
            }
        }
        if Comparison::new(&samples[0], &samples[1]).is_settled() || Instant::now() >= deadline {
            break;
        }
    }
    if samples[0].is_empty() { Err("every block was discarded".into()) } else { Ok(()) }
}

/// Gives each build the other's directory, ports and NameServer from its next start on, so that a difference between
/// these cannot pass as one between the builds. The builds keep their indexes.
fn exchange_places(clusters: &mut [Cluster; 2]) {
    let [first, second] = clusters.each_mut().map(|cluster| &mut cluster.plan);
    std::mem::swap(&mut first.name, &mut second.name);
    std::mem::swap(&mut first.program, &mut second.program);
    clusters.reverse();
}

/// Restarts the brokers with empty stores, and returns the rounds of each. `order` holds the indexes of the clusters for
/// the first pair, and is reversed for each further pair.
fn measure_block(client: &Client, clusters: &[Cluster; 2], mut order: [usize; 2]) -> Result<[Vec<Measurement>; 2]> {
    for cluster in order.map(|side| &clusters[side]) {
        cluster.brokers.kill();
        fs::remove_dir_all(cluster.store(0))?;
        cluster.start_brokers()?;
        client.prepare(cluster)?;
        cluster.brokers.suspend();
    }
    let mut rounds = [Vec::new(), Vec::new()];
    for _ in 0..PAIRS_PER_BLOCK {
        for side in order {
            // Work that a broker puts off, such as a flush, is suspended with it and counts in its own next round.
            let brokers = &clusters[side].brokers;
            rounds[side].push(brokers.measure(|| brokers.resume().and_then(|()| client.run_round(&clusters[side])))?);
            brokers.suspend();
        }
        order.reverse();
    }
    clusters.iter().try_for_each(|cluster| cluster.brokers.resume())?;
    client.disconnect().map(|()| rounds)
}

/// Applies one kind of work to both builds.
enum Client {
    Send(Load),
    Drain { messages: u32 },
    Application(Application, Traffic),
}

impl Client {
    fn start(suite: &Suite, work: Work) -> Result<Client> {
        Ok(match work {
            Work::Send(load) => Client::Send(load),
            Work::Drain => Client::Drain { messages: suite.scaled(BACKLOG_MESSAGES) },
            Work::Application(protocol, traffic) => Client::Application(Application::start(protocol)?, traffic),
        })
    }

    fn warm_up(&self, suite: &Suite, cluster: &Cluster) -> Result {
        if let Client::Application(application, traffic) = self
            && !suite.options.smoke
        {
            let traffic = if matches!(traffic, Traffic::Paced(_)) { Traffic::Unpaced } else { *traffic };
            application.measure(cluster, traffic, CLIENT_WARM_UP_SECONDS)?;
        }
        self.disconnect()
    }

    /// Lets a new broker create its topic and files, which no round should count.
    fn prepare(&self, cluster: &Cluster) -> Result {
        match self {
            Client::Drain { messages } => cluster.fill(*messages),
            Client::Send(_) | Client::Application(..) => self.run_round(cluster).map(drop),
        }
    }

    fn run_round(&self, cluster: &Cluster) -> Result<Measurement> {
        match self {
            Client::Send(load) => {
                cluster.run_generator(&generator::send_arguments_without_lead_in(*load, ROUND_SECONDS))
            }
            Client::Drain { .. } => cluster.drain(Pulls::Default),
            Client::Application(application, traffic) => application.measure(cluster, *traffic, ROUND_SECONDS),
        }
    }

    fn ensure_valid(&self, round: &Measurement) -> Result {
        match self {
            Client::Application(_, Traffic::Paced(_)) => ensure_kept_up(round, ROUND_SECONDS),
            _ if round.failed > 0.0 => Err(format!("{} requests failed", round.failed).into()),
            _ => Ok(()),
        }
    }

    fn disconnect(&self) -> Result {
        if let Client::Application(application, _) = self { application.disconnect() } else { Ok(()) }
    }
}
