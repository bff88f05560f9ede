//! Crash tests that kill the mqcontainer binary with SIGKILL under load. After a restart, every acknowledged message
//! must be at its queue offset, byte for byte.
//!
//! ```text
//! start -> producers record every acknowledgement -> kill -9 after a random number of acknowledgements
//!   -> start -> check every message acknowledged so far -> ... -> final check
//! ```
//!
//! The journal holds the acknowledged messages. A kill is triggered by a number of acknowledgements, not by elapsed
//! time, so slow and fast machines behave alike. A failure prints the seed, and `CRASH_SEED=n` repeats the random
//! choices of that run.

mod contents;

use std::sync::Arc;

use crate::journal::Journal;
use crate::load::{self, Load};
use crate::support::cluster::{Cluster, Mode};
use crate::support::rng::SeededRng;
use crate::support::{TestClient, TestResult};

/// Number of kills in one test run.
const KILLS: usize = 20;

const BROKERS: [&str; 2] = ["b0", "b1"];

/// Configures one host with small commit log files, so that files roll over and recovery has to read several.
fn one_host(flush_disk_type: &str) -> Cluster {
    let settings = format!(
        "[defaults]\nflushDiskType = '{flush_disk_type}'\nmappedFileSizeCommitLog = '2MiB'\n\
         messageDelayLevel = '1s 2s'\nsyncFlushTimeout = '1h'"
    );
    Cluster::builder(Mode::MasterSlave).hosts(1).brokers(&BROKERS).settings(&settings).build()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sync_flush_keeps_acknowledged_messages() -> TestResult<()> {
    kill_under_load("SYNC_FLUSH", KILLS).await
}

/// No fsync is needed here, because the page cache survives the death of a process.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_async_flush_survives_process_kill() -> TestResult<()> {
    kill_under_load("ASYNC_FLUSH", KILLS).await
}

async fn kill_under_load(flush_disk_type: &str, kills: usize) -> TestResult<()> {
    let mut rng = SeededRng::from_environment();
    let mut cluster = one_host(flush_disk_type);
    let host = cluster.host_mut("a");
    let brokers = BROKERS.map(|name| host.broker(name));
    let journal = Arc::new(Journal::default());
    let mut acknowledged = 0;
    for _ in 0..kills {
        host.start_serving();
        acknowledged = journal.check(&brokers).await?;
        let load = Load::start(&brokers, &journal, rng.next());
        journal.wait_for(acknowledged + rng.within(1..=400)).await;
        host.kill();
        load.join().await;
    }
    host.start_serving();
    let final_count = journal.check(&brokers).await?;
    assert!(final_count > acknowledged, "the last round must acknowledge a message");
    assert!(final_count >= kills, "every round must acknowledge a message");
    assert_eq!(journal.unconfirmed(), 0, "a master without slaves must never return FLUSH_SLAVE_TIMEOUT");
    host.stop();
    Ok(())
}

/// An acknowledged topic creation and an acknowledged delayed message survive a kill that follows immediately.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topics_and_delayed_messages_survive_kill() -> TestResult<()> {
    let mut cluster = one_host("SYNC_FLUSH");
    let host = cluster.host_mut("a");
    let broker = host.broker(BROKERS[0]);
    for round in 0..3 {
        host.start_serving();
        let topic = format!("created-{round}");
        load::create_topic(&TestClient::new(), &broker, &topic, 3).await?;
        load::send_delayed(&TestClient::new(), &broker, &topic, &format!("late-{round}")).await?;
        host.kill();
        host.start_serving();
        let client = TestClient::new();
        for earlier in 0..=round {
            let topic = format!("created-{earlier}");
            assert_eq!(load::queue_count(&client, &broker, &topic).await?, 3, "{topic}");
            let bodies = client.pull_all(&broker, &topic, 1).await?;
            assert!(bodies.iter().all(|body| *body == format!("late-{earlier}")), "{topic}: {bodies:?}");
        }
        host.kill();
    }
    Ok(())
}
