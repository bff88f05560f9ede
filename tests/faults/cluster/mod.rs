//! A master and its slave under load, killed and parted: what was acknowledged by both is on both afterwards, and their logs are
//! equal. Here kill -9; [`faults`] of the network between them are a page of their own.
//!
//! ```text
//! names (never killed)    master, SYNC_MASTER, inSyncReplicas=2 <--producers    slave, slaveReadEnable
//!
//! slave killed:  until producers are told FLUSH_SLAVE_TIMEOUT; started again
//! master killed: everything ever acknowledged is read from the slave; started again
//! both killed:   the slave comes back first and is read
//! ```
//!
//! The moment of a kill is a number of acknowledgements, not a time. `CRASH_SEED=n` repeats a run's draws; a failure prints the
//! seed.

mod controlled;
mod dledger;
mod faults;
mod member;
mod network;
mod pair;

use std::sync::Arc;

use pair::{Pair, PairHosts};

use crate::journal::Journal;
use crate::load::Load;
use crate::rng::SeededRng;
use crate::support::Outcome;

#[derive(Clone, Copy, Debug)]
enum Victim {
    Slave,
    Master,
    Both,
}

/// How often each is killed before the last master of a run.
const VICTIMS: [(Victim, usize); 3] = [(Victim::Slave, 2), (Victim::Master, 2), (Victim::Both, 2)];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sync_flush_keeps_what_both_acknowledged() -> Outcome<()> {
    kill_under_load("SYNC_FLUSH").await
}

/// The page cache outlives the process.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn async_flush_survives_process_kills() -> Outcome<()> {
    kill_under_load("ASYNC_FLUSH").await
}

async fn kill_under_load(flush: &str) -> Outcome<()> {
    let mut rng = SeededRng::from_environment();
    let mut pair = Pair::start(flush, PairHosts::LOOPBACK, "").await?;
    let journal = Arc::new(Journal::default());
    let mut load = Load::start(&pair.master.address, &journal, rng.next());
    for victim in victims(&mut rng) {
        journal.wait_for(journal.count() + rng.between(1, 300)).await;
        println!("{flush}: {victim:?} dies after {} acknowledgements, {} late", journal.count(), journal.unconfirmed());
        match victim {
            Victim::Slave => {
                pair.slave.kill()?;
                journal.wait_for_unconfirmed(journal.unconfirmed() + rng.between(1, 12)).await;
                pair.slave.start()?;
                continue;
            }
            Victim::Master => pair.master.kill()?,
            Victim::Both => {
                let slave_first = rng.between(0, 1) == 0;
                let (first, second) = pair.members(slave_first);
                first.kill()?;
                second.kill()?;
                pair.slave.start()?;
            }
        }
        load.stop().await;
        journal.check(&pair.slave.address).await?;
        pair.start_master().await?;
        load = Load::start(&pair.master.address, &journal, rng.next());
    }
    let before = journal.count();
    journal.wait_for(before + 1).await;
    pair.master.kill()?;
    load.stop().await;
    journal.check(&pair.slave.address).await?;
    pair.start_master().await?;
    let acknowledged = journal.check(&pair.master.address).await?;
    assert!(acknowledged > before, "the last round acknowledged something");
    pair.wait_for_equal_logs().await;
    journal.check(&pair.slave.address).await?;
    pair.stop()
}

/// All of [`VICTIMS`] in an order of their own.
fn victims(rng: &mut SeededRng) -> Vec<Victim> {
    let mut victims: Vec<Victim> =
        VICTIMS.into_iter().flat_map(|(victim, times)| std::iter::repeat_n(victim, times)).collect();
    for last in (1..victims.len()).rev() {
        victims.swap(last, rng.between(0, last));
    }
    victims
}
