//! Simulation of POP consumption under Controller failovers, using the consumers in `pops/consumers.rs`.
//!
//! It uses only scenarios in which acknowledged writes are never lost.

use std::cell::RefCell;
use std::rc::Rc;

use super::{RECOVERY_DEADLINE, World};
use crate::brokers::pops::consumers::Consumers;
use crate::brokers::pops::run_seeds;

/// Number of seeds that run by default.
const SEEDS: u64 = 4;

/// Runs one seed and checks the consumers' invariants. Returns the consumers for their statistics.
fn run(seed: u64) -> Result<Consumers, String> {
    let mut world = World::durable(seed);
    world.schedule_faults();
    let mut consumers = Consumers::new(seed, None);
    let responses = Rc::new(RefCell::new(Vec::new()));
    while world.now < RECOVERY_DEADLINE && (world.is_fault_phase || consumers.check_done().is_err()) {
        for master in world.masters(0) {
            // Metadata is not replicated here, so keep sending: the sends create the topics on a new master.
            let is_send = world.load_rng.percent(if world.is_fault_phase { 20 } else { 2 });
            let (command, purpose) =
                if is_send { consumers.send() } else { consumers.consume(world.clock(0).wall, !world.is_fault_phase) };
            world.trace(|| format!("broker {master} receives {purpose:?}"));
            let (responses, was_short) = (Rc::clone(&responses), is_short_of_replicas(&world, master));
            let on_response = move |world: &mut World, response| {
                responses.borrow_mut().push((purpose, response, was_short || is_short_of_replicas(world, master)));
            };
            world.request(master, command, on_response);
        }
        let pause = world.load_rng.between(0, 30);
        world.advance(pause);
        for (purpose, response, is_short) in responses.take() {
            world.trace(|| format!("{purpose:?} gets response {} {:?}", response.code, response.ext));
            consumers.is_master_short_of_replicas = is_short;
            consumers.on_response(purpose, &response, world.clock(0).wall)?;
        }
    }
    consumers.check_done().map(|()| consumers)
}

/// Returns whether the broker's SyncStateSet has fewer than `minInSyncReplicas` members.
fn is_short_of_replicas(world: &World, broker: usize) -> bool {
    let set_size =
        world.members[broker].running.as_ref().map(|running| running.replica().status().sync_state_set.len());
    set_size.is_some_and(|size| size < world.mode.scenario.min_in_sync as usize)
}

#[test]
fn pop_seeds_under_controllers() {
    run_seeds(SEEDS, run);
}
