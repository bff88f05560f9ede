//! Do the results of short rounds hold for five minutes, while the servers roll their files and the kernel writes them
//! back? Each minute is a sample, and a server's minutes follow each other.

use crate::Result;
use crate::harness::{Load, Server};
use crate::results::{CPU, P99, THROUGHPUT};
use crate::suite::Suite;

pub const NAME: &str = "sustained";
pub const WORKLOAD: &str = "Synchronous, for five minutes";
pub const ROUNDS: u32 = 5;
pub const ROUND_SECONDS: f64 = 60.0;

pub fn run(suite: &Suite) -> Result {
    suite.with_all_servers(|servers| {
        for server in servers {
            suite.ok_or_report(server.name(), server.while_running(&mut || measure(suite, *server)));
        }
        Ok(())
    })
}

fn measure(suite: &Suite, server: &dyn Server) -> Result {
    let (rounds, seconds) =
        if suite.options.smoke { (suite.options.rounds, suite.options.seconds) } else { (ROUNDS, ROUND_SECONDS) };
    let column = suite.column(server.name());
    let result = (0..rounds).try_for_each(|_| {
        let measured = server.send_and_keep(Load::Synchronous, seconds);
        measured.map(|measured| column.record_load(WORKLOAD, &[CPU, THROUGHPUT, P99], &measured))
    });
    // The next server needs the disk space, even after a failure.
    result.and(server.discard_messages())
}
