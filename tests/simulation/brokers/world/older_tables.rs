//! Runs the master and its slaves with the fault "a member returns with older tables" (`brokers/older_tables/`).

use super::*;
use crate::brokers::older_tables::{ConfigDir, OlderTables, ReplicaGroup, ResponseSlot, STEP_MILLIS, run_seeds};
use mqcontainer::broker::engine::machine::Machine;

/// Number of seeds that run by default.
const SEEDS: u64 = 12;
const FAULTS_MILLIS: i64 = 15_000;

impl ReplicaGroup for World {
    fn now(&self) -> i64 {
        self.now
    }

    fn member_count(&self) -> usize {
        self.members.len()
    }

    fn config_dir(&self, member: usize) -> Option<ConfigDir> {
        let Member { config, node, .. } = &self.members[member];
        let dir = ConfigDir { disk: self.disks[*node].clone(), path: config.store.config_dir() };
        (!self.foreign_store.is_mounted_at(member)).then_some(dir)
    }

    fn running(&self, member: usize) -> Option<(u64, &Machine)> {
        self.members[member].running.as_ref().map(|running| (running.incarnation, &running.machine))
    }

    fn master_of(&self, member: usize) -> Option<usize> {
        (member != LEADER && self.is_replicating(member)).then_some(LEADER)
    }

    fn any_master(&self) -> Option<usize> {
        // A master with an empty log that has never had a slave acknowledges changes alone.
        self.running(LEADER).filter(|(_, machine)| machine.store.flushed().0 > 0 && self.coverage.acknowledged > 0)?;
        Some(LEADER)
    }

    fn members_with_all_changes(&self) -> Vec<usize> {
        let count = if self.required_followers + 1 == self.members.len() { self.members.len() } else { 1 };
        (0..count).filter(|member| self.config_dir(*member).is_some()).collect()
    }

    fn call_member(&mut self, from: usize, to: usize, command: Command, slot: ResponseSlot) {
        self.send_for_slot(from, to, command, slot);
    }

    fn deliver(&mut self, member: usize, event: Event) -> Result<(), String> {
        self.deliver_input(member, self.members[member].incarnations, Input::Event(event))
    }

    fn kill(&mut self, member: usize) {
        self.trace(|| format!("{member} is killed"));
        self.kill_broker(member);
        self.schedule(100, SimEvent::Start { member });
    }
}

fn run(seed: u64) -> Result<u64, String> {
    let mut world = World::new(seed, StartupMode::FromSeed, None);
    // A master that starts on another disk acknowledges changes that its slaves never get.
    world.changes_disks = false;
    world.disk_replacement.is_enabled = false;
    world.schedule_initial_events();
    let mut workload = OlderTables::new(seed);
    while world.now < START_MILLIS + FAULTS_MILLIS + HEAL_MILLIS {
        world.run_until(world.now + STEP_MILLIS)?;
        if !world.is_healing && world.now >= START_MILLIS + FAULTS_MILLIS {
            world.is_healing = true;
            world.schedule(0, SimEvent::Heal);
        }
        let is_fault_phase = !world.is_healing;
        workload.step(&mut world, is_fault_phase)?;
    }
    world.check_final_state()?;
    workload.check_converged(&world)
}

#[test]
fn older_tables_seeds_of_a_master_and_its_slaves() {
    run_seeds(SEEDS, run);
}
