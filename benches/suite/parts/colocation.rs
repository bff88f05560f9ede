//! How do eight brokers in one process compare with a process each when they are idle or saturated?

use std::time::Duration;

use mqcontainer_env::ChildPriority;

use crate::Result;
use crate::harness::Load;
use crate::harness::cluster::{Cluster, Plan};
use crate::harness::generator;
use crate::results::{CPU, MEMORY, P50, P99, START_TIME, THROUGHPUT};
use crate::suite::{Column, Suite};

const BROKERS: usize = 8;
const IDLE: &str = "Idle";
const SATURATED: &str = "Saturated";
const BROKER_ALONE: &str = "One broker alone";
const BESIDE_NEIGHBOR: &str = "Beside a saturated neighbor";
/// The neighbor's load begins this long before the probe and ends this long after it. Otherwise the start of that load
/// would decide the p99 of a short round.
const FLOOD_MARGIN: Duration = Duration::from_millis(500);

/// The workload and metric of each panel of the chart.
pub const CHARTED: &[(&str, &str)] = &[
    (IDLE, MEMORY),
    (SATURATED, CPU),
    (SATURATED, THROUGHPUT),
    (BROKER_ALONE, P99),
    (BESIDE_NEIGHBOR, P50),
    (BESIDE_NEIGHBOR, P99),
];

pub fn run(suite: &Suite) -> Result {
    let mut shared = suite.plan("One process");
    shared.brokers = BROKERS;
    let mut separate = suite.plan("A process each");
    separate.brokers = BROKERS;
    separate.processes = BROKERS;
    let probe_priority = ChildPriority::highest_allowed();
    suite.note(match probe_priority {
        ChildPriority::RealTime => "The quiet broker's load generator had real-time priority.",
        ChildPriority::Inherited => "The quiet broker's load generator had no real-time priority.",
    });
    suite.measure_in_rounds([&shared, &separate], |plan, column| {
        let cluster = start_and_measure_idle(plan, column)?;
        apply_loads(&cluster, column, suite.options.seconds, probe_priority)
    });
    // Java is measured only while idle, because each round has a new cluster that would need minutes to warm up. Its
    // rounds come last, because latencies are higher for some seconds after such a cluster has been removed.
    if let Some(mut java) = suite.java_plan() {
        "Java's BrokerContainer".clone_into(&mut java.name);
        java.brokers = BROKERS;
        suite.measure_in_rounds([&java], |plan, column| start_and_measure_idle(plan, column).map(drop));
    }
    Ok(())
}

fn start_and_measure_idle(plan: &Plan, column: &Column) -> Result<Cluster> {
    let cluster = plan.start()?;
    column.record(IDLE, START_TIME, cluster.start_seconds.get());
    std::thread::sleep(Duration::from_secs(1));
    column.record(IDLE, MEMORY, cluster.brokers.memory_mib()?);
    Ok(cluster)
}

fn apply_loads(cluster: &Cluster, column: &Column, seconds: f64, probe_priority: ChildPriority) -> Result {
    let send = |load, seconds, options: &str| {
        format!("send {} {} {options}", generator::mode(load), generator::timing(seconds))
    };
    // The first message of a queue creates its files.
    cluster.run_generator(&format!("send --messages 1000 {}", generator::UNTIL_DONE))?;
    cluster.brokers.await_idle()?;

    // The probe is a light load on broker-0. It measures latency, first alone and then while broker-1 is saturated.
    // Real-time priority keeps the probe's own wait for a core out of that latency.
    let arguments = send(Load::FixedRate(500), seconds, "--connections 4 --broker broker-0");
    let probe = || cluster.start_generator(&arguments, probe_priority)?.finish();
    let alone = probe()?;
    column.record_load(BROKER_ALONE, &[P50, P99], &alone);
    let flood_seconds = FLOOD_MARGIN.as_secs_f64() * 2.0 + seconds;
    let flood_arguments = send(Load::Saturated, flood_seconds, "--connections 16 --broker broker-1");
    let flood = cluster.start_generator(&flood_arguments, ChildPriority::Inherited)?;
    std::thread::sleep(FLOOD_MARGIN);
    let beside = probe();
    let flood = flood.finish()?;
    let beside = beside?;
    column.record_load(BESIDE_NEIGHBOR, &[P50, P99], &beside);
    column.record(BESIDE_NEIGHBOR, "p99 as a multiple of that alone", beside.p99_millis / alone.p99_millis);
    column.record_load("That neighbor", &[THROUGHPUT], &flood);

    // Two connections to each broker make 16 in all, as in the other parts.
    let saturated = cluster.run_generator(&send(Load::Saturated, seconds, "--connections 2"))?;
    column.record_load(SATURATED, &[CPU, THROUGHPUT], &saturated);
    column.record(SATURATED, MEMORY, cluster.brokers.memory_mib()?);
    Ok(())
}
