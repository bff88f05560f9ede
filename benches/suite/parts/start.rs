//! What does one more broker add to a start?
//!
//! Two costs grow faster than the number of brokers. On ext4 without a journal, the kernel searches the recently
//! deleted inodes for each new file, which slows a shutdown. Creating one topic on all brokers costs a query per pair
//! of them, because each asks the others which groups consume it.

use std::time::Instant;

use crate::Result;
use crate::harness::cluster::{Cluster, Plan};
use crate::harness::generator::UNTIL_DONE;
use crate::harness::http_get;
use crate::harness::process::{free_port, loopback};
use crate::results::{MEMORY, START_TIME};
use crate::suite::{Column, Suite};

const BROKER_COUNTS: [usize; 3] = [32, 128, 512];
const SMOKE_BROKER_COUNTS: [usize; 2] = [2, 4];
/// Each broker gets this many messages before the scrape, and again before the kill.
const MESSAGES_PER_LOAD: u32 = 200;
const TOPIC: &str = "stored";
const IDLE: &str = "Idle";

pub fn run(suite: &Suite) -> Result {
    let counts = if suite.options.smoke { &SMOKE_BROKER_COUNTS[..] } else { &BROKER_COUNTS[..] };
    let http = loopback(free_port()?);
    let plan = |&brokers: &usize| Plan {
        brokers,
        container_toml: format!("\n[http]\nlisten = \"{http}\"\n"),
        ..suite.plan(&format!("{brokers} brokers"))
    };
    let plans: Vec<Plan> = counts.iter().map(plan).collect();
    suite.measure_in_rounds(&plans, |plan, column| measure_round(suite, plan, &http, column));
    Ok(())
}

fn measure_round(suite: &Suite, plan: &Plan, http: &str, column: &Column) -> Result {
    let cluster = plan.start()?;
    column.record("With empty stores", START_TIME, cluster.start_seconds.get());

    send_to_each(suite, &cluster, column)?;
    cluster.brokers.await_idle()?;
    let memory_mib = cluster.brokers.memory_mib()?;
    let scraped_at = Instant::now();
    http_get(http, "/metrics")?;
    let scrape_seconds = scraped_at.elapsed().as_secs_f64();

    // The kill directly follows a load, so that every broker has something to recover.
    send_to_each(suite, &cluster, column)?;
    let last_broker_offset = || cluster.connect(plan.brokers - 1)?.max_offset(TOPIC);
    let offset_before = last_broker_offset()?;
    let restart = |situation: &str| -> Result {
        cluster.start_brokers()?;
        if last_broker_offset()? < offset_before {
            return Err(format!("{situation}: the last broker has lost messages").into());
        }
        column.record(situation, START_TIME, cluster.start_seconds.get());
        Ok(())
    };
    cluster.brokers.kill();
    restart("After `kill -9`")?;
    stop_cleanly(&cluster)?;
    restart("After a shutdown")?;

    // These come last, so that the starts are adjacent in the table.
    column.record(IDLE, "one scrape of `/metrics`, s", scrape_seconds);
    column.record(IDLE, MEMORY, memory_mib);
    // Removing hundreds of stores now would slow down the fsyncs of the next start.
    suite.retire(cluster)
}

fn send_to_each(suite: &Suite, cluster: &Cluster, column: &Column) -> Result {
    let messages = suite.scaled(MESSAGES_PER_LOAD) as usize * cluster.plan.brokers;
    let arguments = format!("send --topic {TOPIC} --queues 4 --connections 1 --messages {messages} {UNTIL_DONE}");
    column.record_load("Storing the messages", &[], &cluster.run_generator(&arguments)?);
    Ok(())
}

/// Fails if a store was not closed, because the next start would then measure a recovery.
fn stop_cleanly(cluster: &Cluster) -> Result {
    cluster.brokers.await_idle()?;
    cluster.brokers.stop()?;
    match (0..cluster.plan.brokers).find(|broker| cluster.store(*broker).join("abort").exists()) {
        Some(broker) => Err(format!("the shutdown did not close the store of broker {broker}").into()),
        None => Ok(()),
    }
}
