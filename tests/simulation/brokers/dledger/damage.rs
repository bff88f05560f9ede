//! Runs the group with damage to one member's log (`brokers/damage/`).

use super::scenario::Fault;
use super::{FAULTS_MILLIS, World, adjusted_world};
use crate::brokers::damage::{DamagedGroup, Reference, Roles, run_seeds};
use crate::light_queues;

impl DamagedGroup for World {
    const FAULTS_MILLIS: i64 = FAULTS_MILLIS;

    fn check_recovered(&self) -> Result<(), String> {
        self.check_overdue()?;
        match self.is_finished() {
            true => Ok(()),
            false => Err(format!("the logs did not converge: {}", self.describe_members())),
        }
    }

    fn check_end(&mut self) -> Result<(), String> {
        self.check_log()?;
        self.check_metadata()?;
        self.check_light_queues()
    }
}

#[test]
fn damage_seeds_of_a_dledger_group() {
    run_seeds(|seed, rng| {
        let mut world = adjusted_world(seed, None, |scenario| {
            scenario.has_record_checksums = true;
            scenario.voters = scenario.voters.max(3);
            scenario.machines = scenario.voters;
            // These faults could take the keeper's copy.
            scenario.reconfiguration_pause = None;
            scenario.replaces_disks = false;
            scenario.faults.retain(|fault| *fault != Fault::FlipBit);
        });
        world.reference = Some(Reference::new(Roles::choose(world.members.len(), rng)));
        world.uses_light_queues = light_queues::are_used(seed);
        world.schedule_initial_events();
        world
    });
}
