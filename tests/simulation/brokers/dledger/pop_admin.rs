//! Worlds in which the client of `pops/admin.rs` asks whoever leads.

use super::clients::Asked;
use super::draws::Fault;
use super::{Happening, World, run_world, world};
use crate::brokers::pops::admin::{Client, run_seeds};

const SEEDS: u64 = 3;

impl World {
    pub(super) fn administer_pops(&mut self) {
        let pause = 1 + self.below(8);
        self.happens(pause, Happening::AdministerPops);
        let (now, is_finishing) = (self.wall(), !self.faulty);
        let (Some(member), Some(client)) = (self.leader(), &mut self.pop_admin) else { return };
        if is_finishing && client.check_done().is_ok() {
            return;
        }
        if let Some((request, command)) = client.next(now, is_finishing) {
            self.tell(|| format!("n{member} is asked for {} {:?}", command.code, command.ext));
            self.ask(member, command, Asked::PopAdmin(request));
        }
    }
}

fn run(seed: u64) -> Result<Client, String> {
    let mut world = world(seed, None);
    // As for the consumers of `pops.rs`.
    world.draws.faults.retain(|fault| ![Fault::SetClock, Fault::TurnBit, Fault::Clean].contains(fault));
    world.pop_admin = Some(Client::new(seed, None));
    world.happens(500, Happening::AdministerPops);
    let outcome = run_world(&mut world);
    let client = world.pop_admin.unwrap();
    match (outcome, client.check_done()) {
        (Err(violation), Err(lost)) if !violation.starts_with("at ") => Err(format!("{lost}; {violation}")),
        (outcome, _) => outcome.map(|_| client),
    }
}

#[test]
fn pop_admin_seeds_of_a_group() {
    run_seeds(SEEDS, run);
}

/// The operator skips at a new leader that has not dispatched the log of its predecessor yet.
#[test]
fn a_skip_covers_what_an_earlier_leader_has_acknowledged() {
    assert_eq!(run(8).err(), None);
}
