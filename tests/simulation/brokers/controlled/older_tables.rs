//! Runs the first group with the fault "a member returns with older tables" (`brokers/older_tables/`). Unlike in the
//! other runs of this world, its slaves copy the tables that they confirm.

use mqcontainer::broker::engine::machine::{Input, Machine};
use mqcontainer::broker::messages::event::Event;
use mqcontainer::broker::{ReplicaRole, ReplicaStatus};
use mqcontainer::protocol::command::Command;

use super::{FAULTS_FROM, FAULTS_UNTIL, RECOVERY_DEADLINE, Scenario, World};
use crate::brokers::older_tables::{
    CALL_TIMEOUT_MILLIS, ConfigDir, OlderTables, ReplicaGroup, ResponseSlot, STEP_MILLIS, run_seeds,
};
use crate::disk::Crash;
use crate::support::rng::SeededRng;

/// Number of seeds that run by default.
const SEEDS: u64 = 8;

impl World {
    /// Sends a slave's request to its master and ignores the response.
    pub fn call_master(&mut self, broker: usize, command: Command) {
        if let Some(master) = self.master_of(broker) {
            self.call_member(broker, master, command, ResponseSlot::default());
        }
    }

    /// Updates `last_master`, and returns whether its successor did not have to confirm its messages and changes.
    fn notice_unconfirmed_failover(&mut self, last_master: &mut Option<ReplicaStatus>) -> bool {
        let masters = self.masters(0).into_iter().map(|master| self.running_broker(master).replica().status());
        let Some(master) = masters.chain(last_master.clone()).rev().max_by_key(|status| status.epoch) else {
            return false;
        };
        let successor = master.id;
        last_master.replace(master).is_some_and(|last| {
            let has_confirmed = self.scenario.all_ack && successor.is_some_and(|id| last.sync_state_set.contains(&id));
            last.id != successor && !has_confirmed
        })
    }
}

impl ReplicaGroup for World {
    fn now(&self) -> i64 {
        self.now
    }

    fn member_count(&self) -> usize {
        self.scenario.groups[0]
    }

    fn config_dir(&self, member: usize) -> Option<ConfigDir> {
        let broker = &self.brokers[member];
        Some(ConfigDir { disk: broker.disk.clone(), path: broker.config.store.config_dir() })
    }

    fn running(&self, member: usize) -> Option<(u64, &Machine)> {
        let running = self.brokers[member].running.as_ref().filter(|_| self.processes[member].suspended.is_none())?;
        Some((self.processes[member].incarnation, &running.machine))
    }

    fn master_of(&self, member: usize) -> Option<usize> {
        let running = self.brokers[member].running.as_ref()?;
        running.machine.log_state().leader_contact_count?;
        self.process_at(&running.replica().status().master?.1).filter(|master| *master != member)
    }

    fn any_master(&self) -> Option<usize> {
        self.masters(0).into_iter().find(|master| *master < self.member_count() && self.running(*master).is_some())
    }

    fn members_with_all_changes(&self) -> Vec<usize> {
        let may_write = |member: &usize| {
            let replica = self.brokers[*member].running.as_ref().map(|running| running.replica());
            replica.is_some_and(|replica| {
                replica.status().role == ReplicaRole::Master && replica.may_write(self.clock(*member).steady)
            })
        };
        (0..self.member_count()).filter(|member| self.scenario.all_ack && may_write(member)).collect()
    }

    fn call_member(&mut self, from: usize, to: usize, command: Command, slot: ResponseSlot) {
        let address = self.processes[to].address.clone();
        self.call(from, (&address, command, CALL_TIMEOUT_MILLIS), move |_, response| drop(slot.replace(response)));
    }

    fn deliver(&mut self, member: usize, event: Event) -> Result<(), String> {
        self.push_broker_input(member, Input::Event(event));
        Ok(())
    }

    fn kill(&mut self, member: usize) {
        self.trace(|| format!("broker {member} is killed"));
        self.crash_process(member, Crash::Process);
    }
}

fn run(seed: u64) -> Result<u64, String> {
    let mut rng = SeededRng::new(seed);
    let scenario = Scenario::new(&mut rng);
    let mut world = World::with_scenario(rng, scenario, None, crate::runner::is_replay());
    world.copies_tables = true;
    world.schedule(FAULTS_FROM, World::inject_faults);
    world.schedule(FAULTS_FROM, World::produce);
    world.schedule(FAULTS_UNTIL, World::heal);
    let mut workload = OlderTables::new(seed);
    // This world cannot fail the write that precedes the saving of a topic deletion.
    workload.deletes_topics = !world.scenario.has_disk_errors();
    let mut last_master = None;
    loop {
        world.run_until(world.now + STEP_MILLIS);
        if world.notice_unconfirmed_failover(&mut last_master) {
            workload.on_files_lost(&world);
        }
        let is_fault_phase = world.is_fault_phase();
        workload.step(&mut world, is_fault_phase)?;
        if is_fault_phase {
            continue;
        }
        match world.recovery_problem().map_or_else(|| workload.check_converged(&world), Err) {
            Ok(losses) => {
                world.compare_logs();
                return Ok(losses);
            }
            Err(problem) if world.now >= RECOVERY_DEADLINE => return Err(problem),
            Err(_) => {}
        }
    }
}

#[test]
fn older_tables_seeds_under_controllers() {
    run_seeds(SEEDS, run);
}
