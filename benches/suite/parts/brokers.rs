//! What do 200 brokers in one process cost?

use crate::Result;
use crate::harness::generator;
use crate::results::{CPU, MEMORY, P99, START_TIME};
use crate::suite::Suite;

const RATE: u32 = 4_000;

pub fn run(suite: &Suite) -> Result {
    let plans = [8, 200].map(|brokers| {
        let brokers = if suite.options.smoke { brokers / 4 } else { brokers };
        let mut plan = suite.plan(&format!("{brokers} brokers"));
        plan.brokers = brokers;
        plan
    });
    suite.measure_in_rounds(&plans, |plan, column| {
        let cluster = plan.start()?;
        column.record("Idle", START_TIME, cluster.start_seconds.get());
        column.record("Idle", MEMORY, cluster.brokers.memory_mib()?);
        // The first message of a broker creates its files.
        let send = "send --connections 1 --mode async --inflight 8 --queues 1";
        cluster.run_generator(&format!("{send} --messages {} {}", 10 * plan.brokers, generator::UNTIL_DONE))?;
        cluster.brokers.await_idle()?;
        let measured =
            cluster.run_generator(&format!("{send} --rate {RATE} {}", generator::timing(suite.options.seconds)))?;
        column.record_load("4,000 messages/s in total", &[CPU, P99], &measured);
        column.record("4,000 messages/s in total", MEMORY, cluster.brokers.memory_mib()?);
        Ok(())
    });
    Ok(())
}
