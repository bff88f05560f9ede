//! What do many replicated groups on three servers cost, compared with other products?
//!
//! The live consumers differ. RocketMQ's commits its position with each pull, that of NATS acknowledges nothing, and
//! Kafka's, which reads all groups, commits nothing. If the rate falls short, a RocketMQ broker's p99 omits the
//! messages that have not arrived.

use std::thread::sleep;
use std::time::Duration;

use crate::Result;
use crate::group_rounds::{
    ALL_WORKLOADS, NativeServer, Scenario, measure_kafka, measure_native, note_compiler_share, warm_up_jvms,
};
use crate::harness::cluster::Replication;
use crate::harness::groups::Groups;
use crate::harness::peer_servers::Fsync;
use crate::harness::process::CpuMeter;
use crate::suite::{Column, JAVA, Suite};

pub const NAME: &str = "groups";
pub const DLEDGER: &str = "DLedger mode";
pub const CONTROLLER: &str = "Controller mode";
pub const IDLE_CPU: &str = "CPU, % of a core";

/// An idle Java broker uses up to a tenth of a core, so more groups would leave little for the load.
const JAVA_GROUPS_PER_CORE: usize = 2;
/// The pause between the last load and the measurement of idle servers.
const SETTLE_TIME: Duration = Duration::from_secs(3);

pub fn run(suite: &Suite) -> Result {
    let options = &suite.options;
    suite.note(&format!("Idle CPU was measured once, for {} s.", options.idle_seconds));
    let scenarios = Vec::from_iter(options.groups.iter().map(|&count| Scenario { count, workloads: ALL_WORKLOADS }));
    for &scenario in &scenarios {
        let mode = |name, replication| NativeServer::Mqcontainer(scenario.plan(suite.plan(name), replication).into());
        let servers = [
            mode(DLEDGER, Replication::Dledger),
            mode(CONTROLLER, Replication::Controller),
            NativeServer::Nats(Fsync::InBackground),
        ];
        measure_native(suite, &servers, scenario, |groups, column| {
            scenario.measure(suite, groups, column)?;
            if column.has_samples(&scenario.label("idle")) {
                Ok(())
            } else {
                measure_idle(suite, scenario, groups, column)
            }
        });
    }
    measure_kafka(suite, Fsync::InBackground, &scenarios, |scenario, groups, column| {
        measure_all_rounds(suite, scenario, groups, column)
    });
    suite.ok_or_report(JAVA, measure_java(suite, &scenarios));
    Ok(())
}

fn measure_java(suite: &Suite, scenarios: &[Scenario]) -> Result {
    let count_max = JAVA_GROUPS_PER_CORE * std::thread::available_parallelism()?.get();
    for &scenario in scenarios.iter().filter(|scenario| scenario.count as usize <= count_max) {
        let Some(plan) = suite.java_plan() else { break };
        let cluster = scenario.plan(plan, Replication::Dledger).start()?;
        warm_up_jvms(suite, JAVA, &cluster)?;
        let meter = CpuMeter::start(cluster.pids())?;
        scenario.prepare(&cluster)?;
        measure_all_rounds(suite, scenario, &cluster, &suite.column(JAVA))?;
        note_compiler_share(suite, JAVA, &meter)?;
    }
    Ok(())
}

fn measure_all_rounds(suite: &Suite, scenario: Scenario, groups: &dyn Groups, column: &Column) -> Result {
    (0..suite.options.rounds).try_for_each(|_| scenario.measure(suite, groups, column))?;
    measure_idle(suite, scenario, groups, column)
}

/// One long measurement covers work with long periods, which the median of short ones would hide.
fn measure_idle(suite: &Suite, scenario: Scenario, groups: &dyn Groups, column: &Column) -> Result {
    groups.await_ready()?;
    sleep(SETTLE_TIME);
    let meter = CpuMeter::start(groups.pids())?;
    sleep(Duration::from_secs_f64(suite.options.idle_seconds));
    let percent = 100.0 * meter.seconds()? / suite.options.idle_seconds;
    // A server that has exited would look cheap.
    groups.await_ready()?;
    column.record(&scenario.label("idle"), IDLE_CPU, percent);
    Ok(())
}
