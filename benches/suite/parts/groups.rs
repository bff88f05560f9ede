//! What do many replicated groups on three servers cost, compared with other products?
//!
//! Only one cluster exists at a time, because a suspended one would lose its leaders. mqcontainer and NATS take turns,
//! with a new cluster in each round. JVMs need minutes to warm up, so their rounds follow each other in one cluster.

use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::Result;
use crate::harness::cluster::{Plan, Replication};
use crate::harness::groups::{GroupLoad, Groups, PeerCluster, SERVERS};
use crate::harness::peer_servers::{KAFKA, NATS};
use crate::harness::process::CpuMeter;
use crate::harness::{Contender, wait_for};
use crate::options::OtherServer;
use crate::results::{CPU, P99, THROUGHPUT};
use crate::suite::{Column, JAVA, Suite};

pub const NAME: &str = "groups";
pub const DLEDGER: &str = "DLedger mode";
const CONTROLLER: &str = "Controller mode";
pub const IDLE_CPU: &str = "CPU, % of a core";

const RATE: u32 = 1_600;
/// Low, because all replicas create their files at once, and an overloaded cluster would hold elections.
const PREPARATION_RATE: u32 = 100;
/// An idle Java broker uses up to a tenth of a core, so more groups would leave little for the load.
const JAVA_GROUPS_PER_CORE: usize = 2;
/// With this many groups, every Kafka node runs the code of both a leader and a follower.
const KAFKA_WARM_UP_GROUPS: u32 = 16;
/// The length of each load in a warm-up.
const WARM_UP_STEP_SECONDS: f64 = 2.0;
/// JVMs are warm when their JIT compilers use less than this share of their CPU time.
const WARM_COMPILER_PERCENT: f64 = 5.0;
/// The pause between the last load and the measurement of idle servers.
const SETTLE_TIME: Duration = Duration::from_secs(3);

struct Workload {
    name: &'static str,
    load: GroupLoad,
    metrics: &'static [&'static str],
}

/// At a fixed rate, the throughput shows whether a cluster has kept up.
const WORKLOADS: [Workload; 4] = [
    Workload { name: "fixed rate", load: GroupLoad::FixedRate(RATE), metrics: &[CPU, THROUGHPUT, P99] },
    Workload { name: "live consumer", load: GroupLoad::Consumed(RATE), metrics: &[CPU, THROUGHPUT, P99] },
    Workload { name: "synchronous", load: GroupLoad::Synchronous, metrics: &[CPU, THROUGHPUT] },
    Workload { name: "32 in flight", load: GroupLoad::Pipelined(32), metrics: &[CPU, THROUGHPUT] },
];

/// A server that needs no JIT compiler, and can therefore start anew in each round.
struct NativeServer {
    name: &'static str,
    option: OtherServer,
    /// The mode of mqcontainer, or `None` for NATS.
    replication: Option<Replication>,
}

const NATIVE_SERVERS: &[NativeServer] = &[
    NativeServer { name: DLEDGER, option: OtherServer::Dledger, replication: Some(Replication::Dledger) },
    NativeServer { name: CONTROLLER, option: OtherServer::Controller, replication: Some(Replication::Controller) },
    NativeServer { name: NATS, option: OtherServer::Nats, replication: None },
];

impl Contender for NativeServer {
    fn name(&self) -> &str {
        self.name
    }
}

impl NativeServer {
    fn start(&self, suite: &Suite, count: u32) -> Result<Box<dyn Groups>> {
        if let Some(replication) = self.replication {
            return Ok(Box::new(with_groups(suite.plan(self.name), replication, count).start()?));
        }
        let cluster = PeerCluster::nats()?;
        cluster.create_groups(count)?;
        Ok(Box::new(cluster))
    }
}

pub fn run(suite: &Suite) -> Result {
    let options = &suite.options;
    suite.note(&format!("Idle CPU was measured once, for {} s.", options.idle_seconds));
    for &count in &options.groups {
        let servers = NATIVE_SERVERS.iter().filter(|server| !options.without.contains(&server.option));
        suite.measure_in_rounds(servers, |server, column| {
            let start = || server.start(suite, count).and_then(|groups| prepare(&*groups).map(|()| groups));
            // A failure can leave a topic on only some of the groups, so the second attempt needs a new cluster.
            let groups = start().or_else(|error| {
                eprintln!("warning: starting {} again: {error}", server.name);
                suite.note(&format!("A cluster of {} failed before its measurement, and was replaced.", server.name));
                start()
            })?;
            measure_loads(suite, &*groups, count, column)?;
            if column.has_samples(&label(count, "idle")) {
                Ok(())
            } else {
                measure_idle(suite, &*groups, count, column)
            }
        });
    }
    if !options.without.contains(&OtherServer::Kafka) {
        suite.ok_or_report(KAFKA, measure_kafka(suite));
    }
    suite.ok_or_report(JAVA, measure_java(suite));
    Ok(())
}

fn with_groups(plan: Plan, replication: Replication, count: u32) -> Plan {
    // The other products do the NameServer's work in their servers, so it counts.
    Plan { brokers: count as usize * SERVERS, processes: SERVERS, replication, is_namesrv_measured: true, ..plan }
}

fn measure_kafka(suite: &Suite) -> Result {
    let cluster = PeerCluster::kafka()?;
    cluster.create_groups(KAFKA_WARM_UP_GROUPS)?;
    warm_up_jvms(suite, KAFKA, &cluster)?;
    let meter = CpuMeter::start(cluster.pids())?;
    for &count in &suite.options.groups {
        cluster.create_groups(count)?;
        measure_all_rounds(suite, KAFKA, &cluster, count)?;
    }
    note_compiler_share(suite, KAFKA, &meter)
}

fn measure_java(suite: &Suite) -> Result {
    let count_max = JAVA_GROUPS_PER_CORE * std::thread::available_parallelism()?.get();
    for &count in suite.options.groups.iter().filter(|count| **count as usize <= count_max) {
        let Some(plan) = suite.java_plan() else { break };
        let cluster = with_groups(plan, Replication::Dledger, count).start()?;
        warm_up_jvms(suite, JAVA, &cluster)?;
        let meter = CpuMeter::start(cluster.pids())?;
        measure_all_rounds(suite, JAVA, &cluster, count)?;
        note_compiler_share(suite, JAVA, &meter)?;
    }
    Ok(())
}

/// Repeats all loads until the JIT compilers are nearly done, or `--warm-up-seconds` have passed.
fn warm_up_jvms(suite: &Suite, name: &str, groups: &dyn Groups) -> Result {
    let started_at = Instant::now();
    // The first sends to cold JVMs can time out.
    wait_for("sends without failures", || {
        groups.await_ready()?;
        let sent = groups.measure(GroupLoad::Synchronous, WARM_UP_STEP_SECONDS);
        Ok(sent.inspect_err(|error| eprintln!("   warming up {name}: {error}")).is_ok_and(|sent| sent.failed == 0.0))
    })?;
    while started_at.elapsed().as_secs_f64() < suite.options.warm_up_seconds {
        let meter = CpuMeter::start(groups.pids())?;
        for workload in &WORKLOADS {
            groups.await_ready()?;
            groups.measure(workload.load, WARM_UP_STEP_SECONDS)?;
        }
        let percent = meter.jit_compiler_percent()?;
        eprintln!("   warming up {name}: its JIT compilers use {percent:.0}% of its CPU");
        if percent < WARM_COMPILER_PERCENT {
            break;
        }
    }
    Ok(())
}

fn note_compiler_share(suite: &Suite, name: &str, meter: &CpuMeter) -> Result {
    suite.note(&format!("JIT compilation took {:.0}% of the CPU of {name}.", meter.jit_compiler_percent()?));
    Ok(())
}

/// Makes new groups create their topics and files.
fn prepare(groups: &dyn Groups) -> Result {
    for load in [GroupLoad::Consumed(PREPARATION_RATE), GroupLoad::FixedRate(PREPARATION_RATE)] {
        groups.await_ready()?;
        groups.measure(load, WARM_UP_STEP_SECONDS)?;
    }
    Ok(())
}

fn measure_all_rounds(suite: &Suite, name: &str, groups: &dyn Groups, count: u32) -> Result {
    let column = suite.column(name);
    prepare(groups)?;
    for _ in 0..suite.options.rounds {
        measure_loads(suite, groups, count, &column)?;
    }
    measure_idle(suite, groups, count, &column)
}

fn measure_loads(suite: &Suite, groups: &dyn Groups, count: u32, column: &Column) -> Result {
    for Workload { name, load, metrics } in WORKLOADS {
        groups.await_ready()?;
        column.record_load(&label(count, name), metrics, &groups.measure(load, suite.options.seconds)?);
    }
    Ok(())
}

/// One long measurement covers work with long periods, which the median of short ones would hide.
fn measure_idle(suite: &Suite, groups: &dyn Groups, count: u32, column: &Column) -> Result {
    groups.await_ready()?;
    sleep(SETTLE_TIME);
    let meter = CpuMeter::start(groups.pids())?;
    sleep(Duration::from_secs_f64(suite.options.idle_seconds));
    let percent = 100.0 * meter.seconds()? / suite.options.idle_seconds;
    // A server that has exited would look cheap.
    groups.await_ready()?;
    column.record(&label(count, "idle"), IDLE_CPU, percent);
    Ok(())
}

fn label(count: u32, load: &str) -> String {
    format!("{count} {}, {load}", if count == 1 { "group" } else { "groups" })
}
