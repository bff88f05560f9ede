//! From how many brokers on does sharing a process pay, and what does it cost when that process dies?
//!
//! The total rate is the same at every size, so that only the number of brokers varies and two cores can carry the
//! load. The load generator's timers have steps of a millisecond, so about three sends leave together, and one process
//! can handle them with fewer wake-ups.

use crate::Result;
use crate::harness::cluster::Plan;
use crate::harness::crash;
use crate::harness::steady_load::{SteadyLoad, TOPIC};
use crate::results::{CPU, MEMORY, P99};
use crate::suite::Suite;

pub const NAME: &str = "curve";
pub const BROKER_COUNTS: [usize; 4] = [2, 8, 32, 128];
pub const ONE_PROCESS: &str = "One process";
pub const PROCESS_EACH: &str = "A process each";
pub const STOPPED_BROKERS: &str = "brokers that `kill -9` stops";
pub const DOWNTIME: &str = "until they accept sends again, s";

/// The total is the same at every size, so that only the number of brokers varies. Two cores carry it even with 128
/// processes.
const LOAD: SteadyLoad = SteadyLoad { messages_per_second: 3_200 };

pub fn workload(brokers: usize) -> String {
    format!("{brokers} brokers")
}

pub fn run(suite: &Suite) -> Result {
    let counts = if suite.options.smoke { &BROKER_COUNTS[..2] } else { &BROKER_COUNTS[..] };
    for &brokers in counts {
        let workload = workload(brokers);
        let plans = [
            Plan { brokers, ..suite.plan(ONE_PROCESS) },
            Plan { brokers, processes: brokers, ..suite.plan(PROCESS_EACH) },
        ];
        suite.measure_in_rounds(&plans, |plan, column| {
            let cluster = plan.start()?;
            column.record_load(&workload, &[CPU, P99], &LOAD.measure(&cluster, suite.options.seconds)?);
            column.record(&workload, MEMORY, cluster.brokers.memory_mib()?);
            let outage = LOAD.during(&cluster, || crash::restart_first_process(&cluster, TOPIC))?;
            column.record(&workload, STOPPED_BROKERS, outage.stopped_brokers as f64);
            column.record(&workload, DOWNTIME, outage.seconds);
            Ok(())
        });
    }
    Ok(())
}
