//! Simulation of POP consumption in a DLedger group. The consumers in `pops/consumers.rs` send most requests to a
//! member that considers itself leader.

use super::scenario::Fault;
use super::{World, new_world, run_world};
use crate::brokers::pops::consumers::{Consumers, PopBug};
use crate::brokers::pops::{assert_bug_is_caught, run_seeds};

/// Number of seeds that run by default.
const SEEDS: u64 = 6;

impl World {
    /// Sends the next request of the producers or consumers, and schedules the following step.
    pub(super) fn step_pop_consumers(&mut self) {
        let (pause, is_send, any_member) =
            (self.load_rng.signed_below(20), self.load_rng.percent(20), self.load_rng.index(self.members.len()));
        self.schedule(pause, World::step_pop_consumers);
        let (now, is_load_finished, picks_any_member) =
            (self.wall(), self.is_load_finished(), self.is_fault_phase && self.load_rng.percent(5));
        let member = if picks_any_member { Some(any_member) } else { self.leader() };
        let (Some(member), Some(consumers)) = (member, &mut self.mode.pops) else { return };
        if is_load_finished && consumers.check_done().is_ok() {
            return;
        }
        let (command, purpose) =
            if is_send && !is_load_finished { consumers.send() } else { consumers.consume(now, !self.is_fault_phase) };
        self.trace(|| format!("n{member} receives a request for {purpose:?}"));
        self.request(member, command, move |world, response| {
            world.trace(|| format!("n{member} responds to {purpose:?} with {} {:?}", response.code, response.ext));
            let now = world.wall();
            world.mode.pops.as_mut().unwrap().on_response(purpose, &response, now)
        });
    }
}

fn run(seed: u64, bug: Option<PopBug>) -> Result<Consumers, String> {
    let mut world = new_world(seed, None);
    // Exclude clock jumps, because invisibility deadlines pass between leaders as wall clock times. Exclude corruption
    // and retention, because they can destroy a message before it is popped.
    world
        .mode
        .scenario
        .faults
        .retain(|fault| ![Fault::StepWallClock, Fault::FlipBit, Fault::RunRetention].contains(fault));
    world.mode.pops = Some(Consumers::new(seed, bug));
    world.schedule(500, World::step_pop_consumers);
    let outcome = run_world(&mut world);
    let consumers = world.mode.pops.unwrap();
    match (outcome, consumers.check_done()) {
        // An error that does not start with "at TIME" means that the run never finished. Add what the consumers were
        // still waiting for.
        (Err(violation), Err(unfinished)) if !violation.starts_with("at ") => Err(format!("{unfinished}; {violation}")),
        (outcome, _) => outcome.map(|()| consumers),
    }
}

#[test]
fn pop_seeds_of_a_group() {
    run_seeds(SEEDS, |seed| run(seed, None));
}

#[test]
fn injected_pop_bugs_of_a_group_are_caught() {
    for bug in [PopBug::RespondBeforeDurable, PopBug::NeverBlock] {
        assert_bug_is_caught(bug, run);
    }
}
