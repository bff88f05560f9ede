//! Runs the group with damage to one member's log (`brokers/damage/`).

use super::scenario::Fault;
use super::{FAULTS_MILLIS, Node, World, new_world};
use crate::brokers::damage::{DamagedGroup, Reference, Roles, StoreDir, run_seeds};
use crate::light_queues;

impl DamagedGroup for World {
    const FAULTS_MILLIS: i64 = FAULTS_MILLIS;

    fn reference(&mut self) -> &mut Reference {
        self.reference.as_mut().unwrap()
    }

    fn store_dir(&self, member: usize) -> StoreDir {
        StoreDir { disk: self.nodes[member].disk.clone(), options: self.nodes[member].config.store.clone() }
    }

    fn is_stopped(&self, member: usize) -> bool {
        self.nodes[member].running.is_none()
    }

    fn crash_host(&mut self, member: usize) {
        self.lose_power(member);
    }

    fn advance(&mut self, millis: i64) -> Result<(), String> {
        let until = self.now + millis;
        while let Some(next) = self.event_queue.first_entry().filter(|next| next.key().0 <= until) {
            self.now = next.key().0;
            let event = next.remove();
            self.handle_event(event).map_err(|violation| format!("at {}: {violation}", self.now))?;
        }
        self.now = until;
        self.check_overdue()
    }

    fn check_recovered(&self) -> Result<(), String> {
        match self.is_load_finished() && self.are_workloads_done() && self.is_converged() && self.is_dispatched() {
            true => Ok(()),
            false => Err(format!("the logs did not converge: {}", self.describe_members())),
        }
    }

    fn check_end(&mut self) -> Result<(), String> {
        self.check_log()?;
        self.check_metadata()?;
        self.check_light_queues()
    }

    fn note(&self, line: String) {
        self.trace(|| line);
    }
}

#[test]
fn damage_seeds_of_a_dledger_group() {
    run_seeds(|seed, rng| {
        let mut world = new_world(seed, None);
        let scenario = &mut world.scenario;
        scenario.has_record_checksums = true;
        scenario.voters = scenario.voters.max(3);
        scenario.machines = scenario.voters;
        // These faults could take the keeper's copy.
        scenario.reconfiguration_pause = None;
        scenario.replaces_disks = false;
        scenario.faults.retain(|fault| *fault != Fault::FlipBit);
        world.nodes = (0..scenario.machines).map(|member| Node::new(member, scenario, rng)).collect();
        world.reference = Some(Reference::new(Roles::choose(scenario.voters, rng)));
        world.uses_light_queues = light_queues::are_used(seed);
        world.trace(|| format!("{:?}", world.scenario));
        world.schedule_initial_events();
        world
    });
}
