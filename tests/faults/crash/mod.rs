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
mod program;

use std::sync::Arc;

use program::Program;

use crate::journal::Journal;
use crate::load::{self, Load};
use crate::support::rng::SeededRng;
use crate::support::{TestClient, TestResult};

/// Number of kills in one test run.
const KILLS: usize = 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sync_flush_keeps_acknowledged_messages() -> TestResult<()> {
    kill_under_load("SYNC_FLUSH", KILLS).await
}

/// No fsync is needed here, because the page cache survives the death of a process.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn async_flush_survives_process_kill() -> TestResult<()> {
    kill_under_load("ASYNC_FLUSH", KILLS).await
}

async fn kill_under_load(flush_disk_type: &str, kills: usize) -> TestResult<()> {
    let mut rng = SeededRng::from_environment();
    let mut program = Program::new(flush_disk_type)?;
    let journal = Arc::new(Journal::default());
    let mut acknowledged = 0;
    for _ in 0..kills {
        program.start()?;
        acknowledged = journal.check(&program.brokers).await?;
        let load = Load::start(&program.brokers, &journal, rng.next());
        journal.wait_for(acknowledged + rng.within(1..=400)).await;
        program.kill()?;
        load.join().await;
    }
    program.start()?;
    let final_count = journal.check(&program.brokers).await?;
    assert!(final_count > acknowledged, "the last round must acknowledge a message");
    assert!(final_count >= kills, "every round must acknowledge a message");
    assert_eq!(journal.unconfirmed(), 0, "a master without slaves must never return FLUSH_SLAVE_TIMEOUT");
    program.stop()
}

/// An acknowledged topic creation and an acknowledged delayed message survive a kill that follows immediately.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topics_and_delayed_messages_survive_kill() -> TestResult<()> {
    let mut program = Program::new("SYNC_FLUSH")?;
    for round in 0..3 {
        program.start()?;
        let topic = format!("created-{round}");
        load::create_topic(&TestClient::new(), &program.brokers[0], &topic, 3).await?;
        load::send_delayed(&TestClient::new(), &program.brokers[0], &topic, &format!("late-{round}")).await?;
        program.kill()?;
        program.start()?;
        let client = TestClient::new();
        for earlier in 0..=round {
            let topic = format!("created-{earlier}");
            assert_eq!(load::queue_count(&client, &program.brokers[0], &topic).await?, 3, "{topic}");
            let bodies = client.pull_all(&program.brokers[0], &topic, 1).await?;
            assert!(bodies.iter().all(|body| *body == format!("late-{earlier}")), "{topic}: {bodies:?}");
        }
        program.kill()?;
    }
    Ok(())
}
