//! How fast does one consumer drain a backlog, from the page cache and from disk?

use crate::Result;
use crate::harness::files::DiskProbe;
use crate::harness::{Measurement, Pulls, Server};
use crate::results::{CPU, THROUGHPUT};
use crate::suite::{Column, Suite};

const BACKLOG_MESSAGES: u32 = 1_000_000;
pub const CACHED: &str = "Cached";
const LARGE_PULLS: &str = "Cached, pulls of 1,024";
const COLD: &str = "From disk";

/// The workload and metric of each panel of the chart.
pub const CHARTED: &[(&str, &str)] = &[
    (CACHED, CPU),
    (LARGE_PULLS, CPU),
    (COLD, CPU),
    (CACHED, THROUGHPUT),
    (LARGE_PULLS, THROUGHPUT),
    (COLD, THROUGHPUT),
];

pub fn run(suite: &Suite) -> Result {
    let messages = suite.scaled(BACKLOG_MESSAGES);
    let disk = DiskProbe::write(suite.scaled(512))?;
    suite.with_all_servers(|servers| {
        let fill = |server: &&dyn Server| {
            // The drain warms up the JVMs.
            let filled = server
                .while_running(&mut || server.fill(messages).and_then(|()| server.drain(Pulls::Default).map(drop)));
            suite.ok_or_report(server.name(), filled).is_some()
        };
        suite.measure_in_rounds(servers.iter().copied().filter(fill), |server, column| {
            // The drain from disk comes first, because it loads the page cache for the other drains.
            let cold = drain_from_disk(server, messages)?;
            drain_from_cache(server, suite.options.seconds, column)?;
            column.record_load(COLD, &[CPU, THROUGHPUT], &cold.drained);
            column.record(COLD, "disk reads, MiB/s", cold.disk_read_mib / cold.drained.seconds);
            column.record(COLD, "the disk's sequential rate, MiB/s", disk.sequential_read_rate()?);
            Ok(())
        });
        servers.iter().try_for_each(|server| server.while_running(&mut || server.discard_messages()))
    })
}

fn drain_from_cache(server: &dyn Server, seconds: f64, column: &Column) -> Result {
    let default = drain_repeatedly(server, Pulls::Default, seconds)?;
    column.record_load(CACHED, &[CPU, THROUGHPUT], &default);
    let large =
        if server.has_large_pulls_by_default() { default } else { drain_repeatedly(server, Pulls::Large, seconds)? };
    column.record_load(LARGE_PULLS, &[CPU, THROUGHPUT], &large);
    Ok(())
}

/// Drains the backlog repeatedly until the drains have taken `seconds` in total, and returns their sum.
fn drain_repeatedly(server: &dyn Server, pulls: Pulls, seconds: f64) -> Result<Measurement> {
    let mut total = Measurement::default();
    while total.seconds < seconds {
        let drained = server.drain(pulls)?;
        total.messages += drained.messages;
        total.failed += drained.failed;
        total.seconds += drained.seconds;
        total.cpu_seconds += drained.cpu_seconds;
    }
    Ok(total)
}

struct ColdDrain {
    drained: Measurement,
    /// The server's disk reads, which show whether the backlog really came from disk.
    disk_read_mib: f64,
}

/// Evicts the backlog from the page cache and measures one drain.
fn drain_from_disk(server: &dyn Server, backlog: u32) -> Result<ColdDrain> {
    server.evict()?;
    let bytes_before = server.disk_read_bytes()?;
    let drained = server.drain(Pulls::Default)?;
    if drained.messages < 0.99 * f64::from(backlog) {
        return Err(format!("only {} of {backlog} messages were read; is the disk full?", drained.messages).into());
    }
    let disk_read_mib = (server.disk_read_bytes()? - bytes_before) / f64::from(1 << 20);
    Ok(ColdDrain { drained, disk_read_mib })
}
