//! Simulation of POP administration in a DLedger group. The client in `pops/admin.rs` sends its requests to the leader.

use super::scenario::Fault;
use super::{World, new_world, run_world};
use crate::brokers::pops::admin::{AdminClient, run_seeds};

/// Number of seeds that run by default.
const SEEDS: u64 = 3;

impl World {
    /// Sends the admin client's next request to the leader and schedules the following step.
    pub(super) fn administer_pops(&mut self) {
        let pause = 1 + self.load_rng.signed_below(8);
        self.schedule(pause, World::administer_pops);
        let (now, is_finishing) = (self.wall(), !self.is_fault_phase);
        let (Some(member), Some(client)) = (self.leader(), &mut self.mode.pop_admin) else { return };
        if is_finishing && client.check_done().is_ok() {
            return;
        }
        if let Some((request, command)) = client.next_request(now, is_finishing) {
            self.trace(|| format!("n{member} receives request {} {:?}", command.code, command.ext));
            self.request(member, command, move |world, response| {
                world.mode.pop_admin.as_mut().unwrap().on_response(request, &response)
            });
        }
    }
}

fn run(seed: u64, client: AdminClient) -> Result<AdminClient, String> {
    let mut world = new_world(seed, None);
    // Exclude clock jumps, because invisibility deadlines pass between leaders as wall clock times. Exclude corruption
    // and retention, because they can destroy a message before it is popped.
    world
        .mode
        .scenario
        .faults
        .retain(|fault| ![Fault::StepWallClock, Fault::FlipBit, Fault::RunRetention].contains(fault));
    world.mode.pop_admin = Some(client);
    world.schedule(500, World::administer_pops);
    let outcome = run_world(&mut world);
    let client = world.mode.pop_admin.unwrap();
    match (outcome, client.check_done()) {
        // An error that does not start with "at TIME" means that the run never finished. Add what the client was still
        // waiting for.
        (Err(violation), Err(unfinished)) if !violation.starts_with("at ") => Err(format!("{unfinished}; {violation}")),
        (outcome, _) => outcome.map(|()| client),
    }
}

#[test]
fn pop_admin_seeds_of_a_group() {
    run_seeds(SEEDS, |seed| run(seed, AdminClient::new(seed, None)));
}

#[test]
fn purge_seeds_of_a_group() {
    run_seeds(SEEDS, |seed| run(seed, AdminClient::that_purges(seed)));
}
