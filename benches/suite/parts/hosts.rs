//! What does sharing save when three hosts run many DLedger groups, and what does the loss of a host cost?

use crate::Result;
use crate::harness::cluster::{Plan, Replication};
use crate::harness::crash;
use crate::harness::steady_load::{SteadyLoad, TOPIC};
use crate::results::{CPU, MEMORY, P99};
use crate::suite::Suite;

const GROUPS: u32 = 16;
const MESSAGES_PER_SECOND_AND_GROUP: u32 = 100;
const LOADED: &str = "100 messages/s for each group";
const HOST_KILLED: &str = "One host is killed";

pub fn run(suite: &Suite) -> Result {
    let groups = suite.scaled(GROUPS);
    let load = SteadyLoad { messages_per_second: groups * MESSAGES_PER_SECOND_AND_GROUP };
    let replication = Replication::Dledger;
    let hosts = replication.group_size();
    let brokers = groups as usize * hosts;
    let plans = [("One process per host", hosts), ("A process per member", brokers)].map(|(name, processes)| Plan {
        brokers,
        processes,
        replication,
        ..suite.plan(name)
    });
    suite.measure_in_rounds(&plans, |plan, column| {
        let cluster = plan.start()?;
        column.record_load(LOADED, &[CPU, P99], &load.measure(&cluster, suite.options.seconds)?);
        column.record(LOADED, MEMORY, cluster.brokers.memory_mib()?);
        let outage = load.during(&cluster, || crash::lose_first_host(&cluster, TOPIC))?;
        column.record(HOST_KILLED, "brokers that stop", outage.stopped_brokers as f64);
        column.record(HOST_KILLED, "until every group accepts sends, s", outage.seconds);
        Ok(())
    });
    Ok(())
}
