//! Lite topics at one master that crashes and loses its power; `dledger/lite.rs` and `controlled/lite.rs` have the same
//! clients under changing leaders. Wall clocks jump forward, so that lite topics expire while all that goes on.
//!
//! `SIM_SEEDS=n cargo test --test simulation lite_seeds` runs so many of each, from `SIM_FROM`; `SIM_SEED=n` runs one.

pub mod clients;

use std::collections::BTreeMap;

use mqcontainer::store::Store;

use crate::brokers::timers::broker::Broker;
use crate::disk::{Chance, Crash};
use clients::{Clients, LIFE_MILLIS, Mistake};

/// The keys that let lite topics expire within a run.
pub const KEYS: &str = "minLiteTTl = 0\nliteTtlCheckInterval = 250";
/// How far a wall clock jumps.
pub const JUMP_MILLIS: i64 = LIFE_MILLIS + 1_000;

const MISTAKE_SEEDS: u64 = 60;
const FAULTY_STEPS: usize = 800;
const CALM_STEPS_MAX: usize = 5_000;

pub type Run = fn(u64, Option<Mistake>) -> Result<Clients, String>;

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Runs the seeds that are asked for, or the `usual` number of them.
pub fn run_seeds(usual: u64, run: Run) {
    let from = number("SIM_FROM").unwrap_or(0);
    let seeds = number("SIM_SEED").map_or(from..from + number("SIM_SEEDS").unwrap_or(usual), |seed| seed..seed + 1);
    let (mut consumed, mut expiries, mut late_acks, mut failed) = (0, 0, 0, Vec::new());
    for seed in seeds {
        match run(seed, None) {
            Ok(met) => {
                consumed += met.consumed();
                expiries += met.expiries();
                late_acks += met.late_acks;
            }
            Err(violation) => failed.push(format!("SIM_SEED={seed}: {violation}")),
        }
    }
    println!("{consumed} messages consumed, {expiries} lite topics expired, {late_acks} acks of evicted clients");
    assert!(failed.is_empty() && consumed > 0 && expiries > 0, "{failed:#?}");
}

/// Some seed must break the rule that a mistake is against.
pub fn catch(mistake: Mistake, run: Run) {
    let rule = if mistake == Mistake::ListTakesOver { "evicted" } else { "skipped" };
    let is_caught = |seed: &u64| run(*seed, Some(mistake)).is_err_and(|violation| violation.contains(rule));
    let seed = (0..MISTAKE_SEEDS).find(is_caught);
    println!("{mistake:?} is caught with seed {}", seed.unwrap_or_else(|| panic!("{mistake:?} is not caught")));
}

/// [`Mistake::ReplicaExpires`], at a replica that does not lead.
pub fn expire_at_replica(store: &mut Store) {
    for queue in store.view().lite_queues(None) {
        store.delete_topic(&queue);
    }
}

fn run(seed: u64, mistake: Option<Mistake>) -> Result<Clients, String> {
    let (flush, crash) = [("ASYNC_FLUSH", Crash::Process), ("SYNC_FLUSH", Crash::Power)][seed as usize % 2];
    let lines = format!("flushDiskType = \"{flush}\"\nflushConsumerOffsetInterval = 1000\n{KEYS}");
    let (mut broker, mut chance, mut life) = (Broker::new(seed, &lines), Chance::new(seed), 0);
    let (mut clients, mut asked) = (Clients::new(seed, mistake), BTreeMap::new());
    clients.deletes = chance.percent(30);
    clients.evictions_hold = matches!(crash, Crash::Process) && !clients.deletes;
    for step in 0..FAULTY_STEPS + CALM_STEPS_MAX {
        let is_calm = step >= FAULTY_STEPS;
        let (command, purpose) = clients.next(broker.now.wall, is_calm);
        asked.insert(broker.hear(command), purpose);
        match chance.below(200) {
            0..3 if !is_calm => {
                broker.crash(crash, 1 + chance.below(300) as i64);
                life += 1;
            }
            3 | 4 if !is_calm => broker.now.wall = broker.now.wall.plus(JUMP_MILLIS),
            0..60 => {}
            60..120 => broker.turn(),
            _ => broker.pass(chance.below(60) as i64),
        }
        for (id, answer) in broker.replies.drain(..) {
            clients.answered((0, life), asked.remove(&id).unwrap(), &answer)?;
        }
        if is_calm {
            clients.read_journal(&broker.view());
            if clients.is_done() {
                break;
            }
        }
    }
    clients.check().map(|()| clients)
}

#[test]
fn lite_seeds_of_one_master() {
    run_seeds(10, run);
}

#[test]
fn lite_mistakes_of_one_master_are_caught() {
    for mistake in [Mistake::AckByOffset, Mistake::ListTakesOver] {
        catch(mistake, run);
    }
}
