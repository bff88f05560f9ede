//! What does a send cost, compared with other servers?

use crate::Result;
use crate::harness::Load;
use crate::results::{CPU, P50, P99, THROUGHPUT};
use crate::suite::Suite;

pub const SYNCHRONOUS: &str = "Synchronous";
pub const SATURATED: &str = "Saturated";
const FIXED_RATE: &str = "2,000 messages/s";

/// The workload and metric of each panel of the chart.
pub const CHARTED: &[(&str, &str)] = &[
    (SYNCHRONOUS, CPU),
    (SATURATED, CPU),
    (FIXED_RATE, CPU),
    (SYNCHRONOUS, THROUGHPUT),
    (SATURATED, THROUGHPUT),
    (FIXED_RATE, P99),
];

pub fn run(suite: &Suite) -> Result {
    let seconds = suite.options.seconds;
    suite.with_all_servers(|servers| {
        suite.measure_in_rounds(servers.iter().copied(), |server, column| {
            column.record_load(SYNCHRONOUS, &[CPU, THROUGHPUT], &server.send(Load::Synchronous, seconds)?);
            column.record_load(SATURATED, &[CPU, THROUGHPUT], &server.send(Load::Saturated, seconds)?);
            column.record_load(FIXED_RATE, &[CPU, P50, P99], &server.send(Load::FixedRate(2_000), seconds)?);
            Ok(())
        });
        Ok(())
    })
}
