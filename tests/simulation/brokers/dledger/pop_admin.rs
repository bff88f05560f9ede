//! Simulation of POP administration in a DLedger group. The client in `pops/admin.rs` sends its requests to the leader.

use super::clients::RequestKind;
use super::scenario::Fault;
use super::{SimEvent, World, new_world, run_world};
use crate::brokers::pops::admin::{AdminClient, run_seeds};

/// Number of seeds that run by default.
const SEEDS: u64 = 3;

impl World {
    /// Sends the admin client's next request to the leader and schedules the following step.
    pub(super) fn administer_pops(&mut self) {
        let pause = 1 + self.load_rng.signed_below(8);
        self.schedule(pause, SimEvent::AdministerPops);
        let (now, is_finishing) = (self.wall(), !self.is_fault_phase);
        let (Some(member), Some(client)) = (self.leader(), &mut self.pop_admin) else { return };
        if is_finishing && client.check_done().is_ok() {
            return;
        }
        if let Some((request, command)) = client.next_request(now, is_finishing) {
            self.trace(|| format!("n{member} receives request {} {:?}", command.code, command.ext));
            self.send_request(member, command, RequestKind::PopAdmin(request));
        }
    }
}

fn run(seed: u64) -> Result<AdminClient, String> {
    run_with(seed, AdminClient::new(seed, None))
}

fn run_with(seed: u64, client: AdminClient) -> Result<AdminClient, String> {
    let mut world = new_world(seed, None);
    // Exclude clock jumps, because invisibility deadlines pass between leaders as wall clock times. Exclude corruption
    // and retention, because they can destroy a message before it is popped.
    world.scenario.faults.retain(|fault| ![Fault::StepWallClock, Fault::FlipBit, Fault::RunRetention].contains(fault));
    world.pop_admin = Some(client);
    world.schedule(500, SimEvent::AdministerPops);
    let outcome = run_world(&mut world);
    let client = world.pop_admin.unwrap();
    match (outcome, client.check_done()) {
        // An error that does not start with "at TIME" means that the run never finished. Add what the client was still
        // waiting for.
        (Err(violation), Err(unfinished)) if !violation.starts_with("at ") => Err(format!("{unfinished}; {violation}")),
        (outcome, _) => outcome.map(|_| client),
    }
}

#[test]
fn pop_admin_seeds_of_a_group() {
    run_seeds(SEEDS, run);
}

#[test]
fn purge_seeds_of_a_group() {
    run_seeds(SEEDS, |seed| run_with(seed, AdminClient::that_purges(seed)));
}
