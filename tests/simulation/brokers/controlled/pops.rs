//! Simulation of POP consumption under Controller failovers, using the consumers in `pops/consumers.rs`.
//!
//! It uses only scenarios in which acknowledged writes are never lost.

use std::cell::RefCell;
use std::rc::Rc;

use super::{RECOVERY_DEADLINE, World};
use crate::brokers::pops::consumers::Consumers;
use crate::brokers::pops::run_seeds;

const SEEDS: u64 = 4;

fn run(number: u64) -> Result<Consumers, String> {
    let (mut world, seed) = World::durable_with_faults(number);
    let mut consumers = Consumers::new(seed, None);
    let responses = Rc::new(RefCell::new(Vec::new()));
    while world.now < RECOVERY_DEADLINE && (world.is_fault_phase() || consumers.check_done().is_err()) {
        for master in world.masters(0) {
            // Metadata is not replicated here, so keep sending: the sends create the topics on a new master.
            let sends = world.rng.percent(if world.is_fault_phase() { 20 } else { 2 });
            let (command, purpose) =
                if sends { consumers.send() } else { consumers.consume(world.clock(0).wall, !world.is_fault_phase()) };
            let responses = Rc::clone(&responses);
            world.request_broker(
                master,
                command,
                Box::new(move |_, response| responses.borrow_mut().push((purpose, response))),
            );
        }
        let pause = world.random_below(30);
        world.run_until(world.now + pause);
        for (purpose, response) in responses.take() {
            consumers.on_response(purpose, &response, world.clock(0).wall)?;
        }
    }
    consumers.check_done().map(|()| consumers)
}

#[test]
fn pop_seeds_under_controllers() {
    run_seeds(SEEDS, run);
}
