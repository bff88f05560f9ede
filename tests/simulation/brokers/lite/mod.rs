//! Simulation of lite topics on one master that suffers crashes and power failures. The wall clock jumps forward, so
//! that lite topics expire during a run. `dledger/lite.rs` and `controlled/lite.rs` run the same clients with
//! failovers.

pub mod clients;

use std::collections::BTreeMap;

use mqcontainer_store::Store;

use crate::brokers::timers::broker::Broker;
use crate::disk::Crash;
use crate::runner;
use crate::support::rng::SeededRng;
use clients::{Clients, EXPIRATION_MILLIS, LiteBug};

/// Configuration that lets lite topics expire within a run.
pub const CONFIG_LINES: &str = "minLiteTTl = 0\nliteTtlCheckInterval = 250";
/// Size of a forward jump of the wall clock, enough to expire a lite topic.
pub const JUMP_MILLIS: i64 = EXPIRATION_MILLIS + 1_000;

/// Number of seeds within which each injected bug must be caught.
const BUG_SEEDS: u64 = 60;
/// Number of requests during which faults are injected.
const FAULT_PHASE_STEPS: usize = 800;
/// Maximum number of further requests in which the clients must consume the remaining messages.
const DRAIN_STEPS_MAX: usize = 5_000;

/// A simulation that runs one seed, optionally with an injected bug, and returns its clients or a violation.
pub type RunSeed = fn(u64, Option<LiteBug>) -> Result<Clients, String>;

/// Runs the selected seeds, and checks that a full set had the situations of interest.
pub fn run_seeds(full_count: u64, run: RunSeed) {
    let mut consumed = 0;
    let mut expiries = 0;
    let mut late_acks = 0;
    let count = runner::run_seeds(full_count, |seed| {
        let clients = run(seed, None)?;
        consumed += clients.consumed();
        expiries += clients.expiries();
        late_acks += clients.late_acks;
        Ok(())
    });
    println!("{consumed} messages consumed, {expiries} lite topics expired, {late_acks} acks of evicted clients");
    assert!(consumed > 0 && expiries > 0 || count < full_count);
}

/// Asserts that at least one seed violates the invariant that `bug` is meant to break.
pub fn assert_bug_is_caught(bug: LiteBug, run: RunSeed) {
    let expected_violation = if bug == LiteBug::ListTakesOver { "evicted" } else { "skipped" };
    let is_caught = |seed: &u64| run(*seed, Some(bug)).is_err_and(|violation| violation.contains(expected_violation));
    let seed = (0..BUG_SEEDS).find(is_caught);
    println!("{bug:?} is caught with seed {}", seed.unwrap_or_else(|| panic!("{bug:?} is not caught")));
}

/// Injects `LiteBug::ReplicaExpires` by deleting all lite topics in the store of a replica that is not the leader.
pub fn expire_at_replica(store: &mut Store) {
    for queue in store.view().lite_queues(None) {
        store.delete_topic(&queue);
    }
}

fn run(seed: u64, bug: Option<LiteBug>) -> Result<Clients, String> {
    let (flush, crash) = [("ASYNC_FLUSH", Crash::Process), ("SYNC_FLUSH", Crash::Power)][seed as usize % 2];
    let config_lines = format!("flushDiskType = \"{flush}\"\nflushConsumerOffsetInterval = 1000\n{CONFIG_LINES}");
    let (mut broker, mut rng, mut incarnation) = (Broker::new(seed, &config_lines), SeededRng::new(seed), 0);
    let (mut clients, mut pending) = (Clients::new(seed, bug), BTreeMap::new());
    clients.deletes = rng.percent(30);
    clients.evictions_are_durable = matches!(crash, Crash::Process) && !clients.deletes;
    for step in 0..FAULT_PHASE_STEPS + DRAIN_STEPS_MAX {
        let is_healed = step >= FAULT_PHASE_STEPS;
        let (command, purpose) = clients.next_request(broker.now.wall, is_healed);
        pending.insert(broker.push_command(command), purpose);
        match rng.below(200) {
            0..3 if !is_healed => {
                broker.crash(crash, 1 + rng.below(300) as i64);
                incarnation += 1;
            }
            3 | 4 if !is_healed => broker.now.wall = broker.now.wall.plus(JUMP_MILLIS),
            // Leave the request queued, so that the broker handles several in one batch (a turn).
            0..60 => {}
            60..120 => broker.turn(),
            _ => broker.advance(rng.below(60) as i64),
        }
        for (id, response) in broker.replies.drain(..) {
            // The only broker has the index 0.
            clients.on_response((0, incarnation), pending.remove(&id).unwrap(), &response)?;
        }
        if is_healed {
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
fn injected_lite_bugs_of_one_master_are_caught() {
    for bug in [LiteBug::AckByOffset, LiteBug::ListTakesOver] {
        assert_bug_is_caught(bug, run);
    }
}
