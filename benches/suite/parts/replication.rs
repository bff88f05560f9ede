//! What does durability cost: an fsync, a slave, or a DLedger group? Each replica has its own process.

use crate::Result;
use crate::harness::cluster::Replication;
use crate::harness::generator::{self, UNTIL_DONE};
use crate::harness::{Load, wait_for};
use crate::results::{CPU, P99, THROUGHPUT};
use crate::suite::Suite;

pub fn run(suite: &Suite) -> Result {
    let plans = [
        ("One broker", 1, Replication::None, ""),
        ("One broker, `SYNC_FLUSH`", 1, Replication::None, "flushDiskType=SYNC_FLUSH\n"),
        ("`SYNC_MASTER` and slave", 2, Replication::MasterSlave, ""),
        ("DLedger group of three", 3, Replication::Dledger, ""),
    ];
    let plans = plans.map(|(name, brokers, replication, conf)| {
        let mut plan = suite.plan(name);
        (plan.brokers, plan.replication, plan.broker_conf) = (brokers, replication, conf.to_owned());
        plan.processes = brokers;
        plan
    });
    suite.measure_in_rounds(&plans, |plan, column| {
        let cluster = plan.start()?;
        // Sends fail until the slave has connected.
        wait_for("a successful send", || {
            Ok(cluster.run_generator(&format!("send --messages 1 {UNTIL_DONE}")).is_ok())
        })?;
        let send = |load| cluster.run_generator(&generator::send_arguments(load, suite.options.seconds));
        column.record_load("Synchronous", &[CPU, THROUGHPUT, P99], &send(Load::Synchronous)?);
        column.record_load("Saturated", &[CPU, THROUGHPUT], &send(Load::Saturated)?);
        Ok(())
    });
    Ok(())
}
