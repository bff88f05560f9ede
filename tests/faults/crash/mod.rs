//! kill -9 of the real program under load: what it acknowledged is there afterwards, at its place, byte for byte.
//!
//! ```text
//! start -> producers write down every acknowledgement -> after a number of them drawn from the seed: kill -9
//!   -> start -> check everything ever acknowledged -> ... -> at the end once more
//! ```
//!
//! The moment of a kill is a number of acknowledgements, not a time: it means the same on a slow and on a fast machine.
//! `CRASH_SEED=n` repeats a run's draws; a failure prints the seed.

mod contents;
mod program;

use std::sync::Arc;

use program::Program;

use crate::journal::Journal;
use crate::load::{self, Load};
use crate::rng::SeededRng;
use crate::support::{Outcome, Peer};

/// Kills of one run.
const KILLS: usize = 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sync_flush_keeps_acknowledged_messages() -> Outcome<()> {
    kill_under_load("SYNC_FLUSH", KILLS).await
}

/// The page cache outlives the process.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn async_flush_survives_process_kill() -> Outcome<()> {
    kill_under_load("ASYNC_FLUSH", KILLS).await
}

async fn kill_under_load(flush: &str, kills: usize) -> Outcome<()> {
    let mut rng = SeededRng::from_environment();
    let mut program = Program::new(flush)?;
    let journal = Arc::new(Journal::default());
    let mut acknowledged = 0;
    for _ in 0..kills {
        program.start()?;
        acknowledged = journal.check(&program.brokers).await?;
        let load = Load::start(&program.brokers, &journal, rng.next());
        journal.wait_for(acknowledged + rng.between(1, 400)).await;
        program.kill()?;
        load.stop().await;
    }
    program.start()?;
    let final_count = journal.check(&program.brokers).await?;
    assert!(final_count > acknowledged, "the last round acknowledged something");
    assert!(final_count >= kills, "every round acknowledged something");
    assert_eq!(journal.unconfirmed(), 0, "a master without slaves waits for none");
    program.stop()
}

/// A topic that an administrator was told exists, and a delayed message that a producer was told is stored, outlive a kill
/// that follows at once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topics_and_delayed_messages_survive_kill() -> Outcome<()> {
    let mut program = Program::new("SYNC_FLUSH")?;
    for round in 0..3 {
        program.start()?;
        let topic = format!("created-{round}");
        load::create_topic(&Peer::new(), &program.brokers[0], &topic, 3).await?;
        load::send_delayed(&Peer::new(), &program.brokers[0], &topic, &format!("late-{round}")).await?;
        program.kill()?;
        program.start()?;
        let client = Peer::new();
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
