//! Fault tests of replicated brokers under load. After kills and partitions, a master and its slave must both have
//! every message that both acknowledged, and their commit logs must be equal. This file tests kill -9, and [`faults`]
//! tests network faults.
//!
//! ```text
//! NameServer (never killed)    master, SYNC_MASTER, inSyncReplicas=2 <--producers    slave, slaveReadEnable
//!
//! slave killed:  wait until producers receive FLUSH_SLAVE_TIMEOUT, then restart it
//! master killed: read every acknowledged message from the slave, then restart the master
//! both killed:   restart the slave first and read from it
//! ```
//!
//! The journal records every acknowledged message. A send is unconfirmed if it got FLUSH_SLAVE_TIMEOUT.
//!
//! A kill is triggered by a number of acknowledgements, not by elapsed time. A failure prints the seed, and
//! `CRASH_SEED=n` repeats the random choices of that run.

mod controlled;
mod dledger;
mod faults;
mod member;
mod pair;

use std::sync::Arc;

use pair::{Pair, PairHosts};

use crate::journal::Journal;
use crate::load::Load;
use crate::support::TestResult;
use crate::support::rng::SeededRng;

#[derive(Clone, Copy, Debug)]
enum Victim {
    Slave,
    Master,
    Both,
}

/// Number of times that each victim is killed before the final kill of the master.
const VICTIMS: [(Victim, usize); 3] = [(Victim::Slave, 2), (Victim::Master, 2), (Victim::Both, 2)];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sync_flush_keeps_what_both_acknowledged() -> TestResult<()> {
    kill_under_load("SYNC_FLUSH").await
}

/// No fsync is needed here, because the page cache survives the death of a process.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_async_flush_survives_process_kills() -> TestResult<()> {
    kill_under_load("ASYNC_FLUSH").await
}

async fn kill_under_load(flush_disk_type: &str) -> TestResult<()> {
    let mut rng = SeededRng::from_environment();
    let mut pair = Pair::start(flush_disk_type, PairHosts::LOOPBACK, "").await?;
    let journal = Arc::new(Journal::default());
    let mut load = Load::start(&pair.master.address, &journal, rng.next());
    for victim in victims(&mut rng) {
        journal.wait_for(journal.count() + rng.within(1..=300)).await;
        println!(
            "{flush_disk_type}: killing {victim:?} after {} acknowledged and {} unconfirmed sends",
            journal.count(),
            journal.unconfirmed()
        );
        match victim {
            Victim::Slave => {
                pair.slave.kill()?;
                journal.wait_for_unconfirmed(journal.unconfirmed() + rng.within(1..=12)).await;
                pair.slave.start()?;
                continue;
            }
            Victim::Master => pair.master.kill()?,
            Victim::Both => {
                let slave_first = rng.within(0..=1) == 0;
                let (first, second) = pair.members(slave_first);
                first.kill()?;
                second.kill()?;
                pair.slave.start()?;
            }
        }
        load.join().await;
        journal.check(&pair.slave.address).await?;
        pair.start_master().await?;
        load = Load::start(&pair.master.address, &journal, rng.next());
    }
    let before = journal.count();
    journal.wait_for(before + 1).await;
    pair.master.kill()?;
    load.join().await;
    journal.check(&pair.slave.address).await?;
    pair.start_master().await?;
    let acknowledged = journal.check(&pair.master.address).await?;
    assert!(acknowledged > before, "the last round must acknowledge a message");
    pair.wait_for_equal_logs().await;
    journal.check(&pair.slave.address).await?;
    pair.stop()
}

/// Returns the kills listed in [`VICTIMS`] in random order.
fn victims(rng: &mut SeededRng) -> Vec<Victim> {
    let mut victims: Vec<Victim> =
        VICTIMS.into_iter().flat_map(|(victim, times)| std::iter::repeat_n(victim, times)).collect();
    for last in (1..victims.len()).rev() {
        victims.swap(last, rng.within(0..=last));
    }
    victims
}
