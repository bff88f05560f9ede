//! Runs the first group with damage to one replica's log (`brokers/damage/`).

use mqcontainer_protocol::ids::PhysicalOffset;

use super::{FAULTS_FROM, FAULTS_UNTIL, Scenario, World};
use crate::brokers::damage::{DamagedGroup, Reference, Roles, run_seeds};
use crate::support::rng::SeededRng;

impl DamagedGroup for World {
    const FAULTS_MILLIS: i64 = FAULTS_UNTIL;

    fn unprotected_from(&self, keeper: usize) -> Option<PhysicalOffset> {
        self.first_acknowledged_without(keeper)
    }

    fn check_recovered(&self) -> Result<(), String> {
        self.recovery_problem().map_or(Ok(()), Err)
    }

    fn check_end(&mut self) -> Result<(), String> {
        self.compare_logs();
        Ok(())
    }
}

#[test]
fn damage_seeds_under_controllers() {
    run_seeds(|seed, damage_rng| {
        let mut rng = SeededRng::new(seed);
        let drawn = Scenario::new(&mut rng);
        let scenario = Scenario {
            has_record_checksums: true,
            groups: &drawn.groups[..1],
            // With other settings, a failover may discard confirmed records.
            is_sync_flush: true,
            all_ack: true,
            max_send_interval_millis: 100,
            ..drawn
        };
        let mut world = World::with_scenario(rng, scenario, None);
        world.reference = Some(Reference::new(Roles::choose(world.members.len(), damage_rng)));
        world.uses_light_queues = crate::light_queues::are_used(seed);
        world.schedule_faults();
        world.schedule(FAULTS_FROM, World::produce);
        world
    });
}
