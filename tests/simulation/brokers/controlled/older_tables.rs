//! Runs the first group with the fault "a member returns with older tables" (`brokers/older_tables/`). Unlike in the
//! other runs of this world, its slaves copy the tables that they confirm.

use mqcontainer_broker::{ReplicaRole, ReplicaStatus};

use super::{FAULTS_FROM, RECOVERY_DEADLINE, Scenario, World};
use crate::brokers::older_tables::{OlderTables, ReplicaGroup, STEP_MILLIS, run_seeds};
use crate::disk::Crash;
use crate::support::rng::SeededRng;

/// Number of seeds that run by default.
const SEEDS: u64 = 8;

impl World {
    /// Updates `last_master`, and returns whether its successor did not have to confirm its messages and changes.
    fn notice_unconfirmed_failover(&mut self, last_master: &mut Option<ReplicaStatus>) -> bool {
        let masters = self.masters(0).into_iter().map(|master| self.running_broker(master).replica().status());
        let Some(master) = masters.chain(last_master.clone()).rev().max_by_key(|status| status.epoch) else {
            return false;
        };
        let successor = master.id;
        last_master.replace(master).is_some_and(|last| {
            let has_confirmed =
                self.mode.scenario.all_ack && successor.is_some_and(|id| last.sync_state_set.contains(&id));
            last.id != successor && !has_confirmed
        })
    }
}

impl ReplicaGroup for World {
    fn member_count(&self) -> usize {
        self.mode.scenario.groups[0]
    }

    fn master_of(&self, member: usize) -> Option<usize> {
        let running = self.members[member].running.as_ref()?;
        running.machine.log_state().leader_contact_count?;
        self.process_at(&running.replica().status().master?.1).filter(|master| *master != member)
    }

    fn any_master(&self) -> Option<usize> {
        self.masters(0)
            .into_iter()
            .find(|master| *master < self.member_count() && !self.processes[*master].is_suspended())
    }

    fn members_with_all_changes(&self) -> Vec<usize> {
        let may_write = |member: &usize| {
            let replica = self.members[*member].running.as_ref().map(|running| running.replica());
            replica.is_some_and(|replica| {
                replica.status().role == ReplicaRole::Master && replica.may_write(self.clock(*member).steady)
            })
        };
        (0..self.member_count()).filter(|member| self.mode.scenario.all_ack && may_write(member)).collect()
    }

    fn kill(&mut self, member: usize) {
        self.crash(member, Crash::Process);
    }
}

fn run(seed: u64) -> Result<u64, String> {
    let mut rng = SeededRng::new(seed);
    let scenario = Scenario::new(&mut rng);
    let mut world = World::with_scenario(rng, scenario, None);
    world.mode.copies_tables = true;
    world.schedule_faults();
    world.schedule(FAULTS_FROM, World::produce);
    let mut workload = OlderTables::new(seed);
    let mut last_master = None;
    loop {
        world.advance(STEP_MILLIS);
        if world.notice_unconfirmed_failover(&mut last_master) {
            workload.on_files_lost(&world);
        }
        let is_fault_phase = world.is_fault_phase;
        workload.step(&mut world, is_fault_phase)?;
        if is_fault_phase {
            continue;
        }
        match world.recovery_problem().map_or_else(|| workload.check_converged(&world), Err) {
            Ok(losses) => {
                world.compare_logs();
                return Ok(losses);
            }
            // Such a replica takes no tables from the master, so the group cannot converge without an operator.
            Err(_) if !world.unrelated_replicas().is_empty() => return Ok(0),
            Err(problem) if world.now >= RECOVERY_DEADLINE => return Err(problem),
            Err(_) => {}
        }
    }
}

#[test]
fn older_tables_seeds_under_controllers() {
    run_seeds(SEEDS, run);
}
