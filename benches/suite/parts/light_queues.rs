//! How long does a broker with 100,000 light message queues take to start? Lite topics are stored in the same way.

use std::fs;

use crate::Result;
use crate::harness::cluster::Cluster;
use crate::harness::connection::send_command;
use crate::harness::wait_for;
use crate::results::{MEMORY, START_TIME, format_number};
use crate::suite::Suite;

const QUEUES: u32 = 100_000;
const QUEUES_PER_MESSAGE: usize = 4;
/// With this long `flushConsumeQueueThoroughInterval`, only a shutdown or a recovery saves a checkpoint, so each kill
/// leaves a known state.
const CONF: &str = "enableLmq=true\nenableMultiDispatch=true\nflushConsumeQueueThoroughInterval=3600000\n";

pub fn run(suite: &Suite) -> Result {
    let count = suite.scaled(QUEUES);
    let queues: Vec<String> = (0..count).map(|number| format!("%LMQ%devices%{number}%")).collect();
    let mut plan = suite.plan(&format!("{} queues", format_number(count.into())));
    plan.broker_conf = CONF.to_owned();
    let (cluster, last_queue) = (plan.start()?, &queues[queues.len() - 1]);
    let restart = |situation: &str, messages: u32| -> Result {
        cluster.start_brokers()?;
        suite.column(&plan.name).record(situation, START_TIME, cluster.start_seconds.get());
        if cluster.connect(0)?.max_offset(last_queue)? != messages {
            return Err(format!("{situation}: the last queue has lost messages").into());
        }
        Ok(())
    };

    let mut messages = send_to_each(&cluster, &queues)?;
    cluster.brokers.kill();
    restart("After `kill -9`, before the queues have files", messages)?;
    // Wait for the checkpoint that follows the recovery, because it can take longer than the time limit of a shutdown.
    wait_for("the queues' files", || Ok(cluster.store(0).join("consumequeue").join(last_queue).exists()))?;
    for _ in 0..suite.options.rounds {
        cluster.brokers.await_idle()?;
        cluster.brokers.stop()?;
        restart("After a shutdown", messages)?;
        suite.column(&plan.name).record("After a shutdown", MEMORY, cluster.brokers.memory_mib()?);
        cluster.brokers.kill();
        restart("After `kill -9`, all queues idle", messages)?;
    }

    // The worst case is a kill after all queue files are written, but before the checkpoint is saved. It is simulated
    // by a shutdown, after which the earlier `checkpoint` and `abort` files are restored.
    messages = send_to_each(&cluster, &queues)?;
    let [checkpoint, abort] = ["checkpoint", "abort"].map(|name| cluster.store(0).join(name));
    let saved = [(fs::read(&checkpoint)?, checkpoint), (fs::read(&abort)?, abort)];
    cluster.brokers.stop()?;
    saved.iter().try_for_each(|(content, path)| fs::write(path, content))?;
    restart("After `kill -9` during a checkpoint", messages)?;
    suite.retire(cluster)
}

/// Adds a message to each queue, and returns the number of messages that a queue then has.
fn send_to_each(cluster: &Cluster, queues: &[String]) -> Result<u32> {
    let mut broker = cluster.connect(0)?;
    let before = broker.max_offset(&queues[0])?;
    for names in queues.chunks(QUEUES_PER_MESSAGE) {
        broker.call(&send_command("devices", "INNER_MULTI_DISPATCH", &names.join(",")))?;
    }
    Ok(before + 1)
}
