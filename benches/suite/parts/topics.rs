//! How do a broker's costs grow with the number of its topics? Each topic has one queue.
//!
//! Many topics add these costs. Each send looks up its topic in tables that no longer fit in the CPU cache. The first
//! message in a queue creates its directories and a file, and each flush dirties one page per active queue. A start
//! opens the directory of every queue. The broker also samples every topic's counters, and rewrites `topics.json` for
//! each batch of new topics.

use std::time::Instant;

use crate::Result;
use crate::harness::cluster::Cluster;
use crate::harness::generator::{self, UNTIL_DONE};
use crate::harness::{Contender, Load};
use crate::results::{CPU, MEMORY, P99, START_TIME, THROUGHPUT, format_number};
use crate::suite::Suite;

/// A broker and the number of its topics.
struct Broker(Cluster, u32);

impl Contender for Broker {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn suspend(&self) {
        self.0.suspend();
    }

    fn resume(&self) -> Result {
        self.0.resume()
    }
}

pub fn run(suite: &Suite) -> Result {
    let counts = [10, 1_000, 10_000, 100_000].map(|count| suite.scaled(count));
    let brokers: Vec<Broker> =
        counts.iter().filter_map(|count| suite.ok_or_report("a broker", start(suite, *count))).collect();
    // The restarts come first, because the loads discard commit log files that a recovery would read.
    suite.measure_in_rounds(&brokers, |Broker(cluster, _), column| {
        cluster.brokers.stop()?;
        cluster.start_brokers()?;
        column.record("After a shutdown", START_TIME, cluster.start_seconds.get());
        cluster.brokers.kill();
        cluster.start_brokers()?;
        column.record("After `kill -9`", START_TIME, cluster.start_seconds.get());
        Ok(())
    });
    suite.measure_in_rounds(&brokers, |Broker(cluster, topics), column| {
        let send = |load| cluster.send_with(load, suite.options.seconds, &format!("--topics {topics}"));
        column.record_load("Saturated", &[CPU, THROUGHPUT], &send(Load::Saturated)?);
        column.record_load("Synchronous", &[CPU, P99], &send(Load::Synchronous)?);
        column.record("After these loads", MEMORY, cluster.brokers.memory_mib()?);
        Ok(())
    });
    brokers.into_iter().try_for_each(|Broker(cluster, _)| suite.retire(cluster))
}

/// Starts a broker, creates its topics and sends a message to each.
fn start(suite: &Suite, topics: u32) -> Result<Broker> {
    let cluster = suite.plan(&format!("{} topics", format_number(topics.into()))).start()?;
    // These are the names that the load generator uses.
    let names: Vec<String> = (0..topics).map(|number| format!("bench-{number}")).collect();
    let started_at = Instant::now();
    cluster.connect(0)?.create_topics(&names, 1)?;
    cluster.await_route(&names[names.len() - 1])?;
    suite.column(cluster.name()).record("Creating the topics", "time, s", started_at.elapsed().as_secs_f64());
    let mode = generator::mode(Load::Saturated);
    cluster.run_generator(&format!("send --topics {topics} --messages {topics} {mode} {UNTIL_DONE}"))?;
    cluster.brokers.await_idle()?;
    cluster.suspend();
    Ok(Broker(cluster, topics))
}
