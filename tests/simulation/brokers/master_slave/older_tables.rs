//! Runs the master and its slaves with the fault "a member returns with older tables" (`brokers/older_tables/`).

use super::*;
use crate::brokers::older_tables::{OlderTables, ReplicaGroup, STEP_MILLIS, run_seeds};

/// Number of seeds that run by default.
const SEEDS: u64 = 12;
const FAULTS_MILLIS: i64 = 15_000;

impl ReplicaGroup for World {
    fn member_count(&self) -> usize {
        self.members.len()
    }

    fn has_own_store(&self, member: usize) -> bool {
        !self.mode.foreign_store.is_mounted_at(member)
    }

    fn master_of(&self, member: usize) -> Option<usize> {
        (member != LEADER && self.is_replicating(member)).then_some(LEADER)
    }

    fn any_master(&self) -> Option<usize> {
        // A master with an empty log that has never had a slave acknowledges changes alone.
        (self.view(LEADER)?.flushed().0 > 0 && self.coverage.count("messages acknowledged") > 0).then_some(LEADER)
    }

    fn members_with_all_changes(&self) -> Vec<usize> {
        let count = if self.mode.required_followers + 1 == self.members.len() { self.members.len() } else { 1 };
        (0..count).filter(|member| self.has_own_store(*member)).collect()
    }

    fn kill(&mut self, member: usize) {
        self.exit(member, Crash::Process);
        self.start_after(member, 100);
    }
}

fn run(seed: u64) -> Result<u64, String> {
    let mut world = World::from_seed(seed, None, |_| {});
    // A master that starts on another disk acknowledges changes that its slaves never get.
    world.mode.changes_disks = false;
    world.mode.disk_replacement.is_enabled = false;
    world.schedule_initial_events();
    let mut workload = OlderTables::new(seed);
    world.schedule(FAULTS_MILLIS, World::end_faults);
    while world.now < FAULTS_MILLIS + HEAL_MILLIS {
        world.advance(STEP_MILLIS);
        let is_fault_phase = world.is_fault_phase;
        workload.step(&mut world, is_fault_phase)?;
    }
    world.check_final_state()?;
    workload.check_converged(&world)
}

#[test]
fn older_tables_seeds_of_a_master_and_its_slaves() {
    run_seeds(SEEDS, run);
}
