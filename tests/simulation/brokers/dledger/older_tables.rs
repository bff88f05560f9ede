//! Runs the group with the fault "a member returns with older tables" (`brokers/older_tables/`). A member replays the
//! changes that its files lack, so the fault matters only after retention has deleted their records.
//!
//! These runs replace the workload of `metadata.rs`, whose checks allow no leader to lack a change even for a moment.

use mqcontainer_raft::SuspectedLogLoss;

use super::scenario::Fault;
use super::{FAULTS_MILLIS, HEAL_MILLIS, World, new_world};
use crate::brokers::older_tables::{OlderTables, ReplicaGroup, STEP_MILLIS, Winner, run_seeds};
use crate::disk::Crash;

/// Number of seeds that run by default.
const SEEDS: u64 = 8;

impl ReplicaGroup for World {
    fn member_count(&self) -> usize {
        self.mode.scenario.voters
    }

    fn master_of(&self, member: usize) -> Option<usize> {
        self.upstream_of(member).filter(|source| *source != member)
    }

    fn any_master(&self) -> Option<usize> {
        self.leader()
    }

    fn members_with_all_changes(&self) -> Vec<usize> {
        // An acknowledged change is in the log, and reaches the files later.
        Vec::new()
    }

    fn kill(&mut self, member: usize) {
        self.crash(member, Crash::Process);
    }
}

fn run(seed: u64) -> Result<u64, String> {
    let mut world = new_world(seed, None);
    world.mode.metadata.is_disabled = true;
    // The membership stays fixed, so that no member leaves with the last copy of a change.
    world.mode.scenario.reconfiguration_pause = None;
    world.mode.scenario.replaces_disks = false;
    world.mode.scenario.faults.retain(|fault| *fault != Fault::FlipBit);
    world.mode.scenario.faults.extend([Fault::RunRetention; 4]);
    world.schedule_initial_events();
    let mut workload = OlderTables::new(seed);
    workload.winner = Winner::FirstOffer;
    let mut outcome = Err("the logs did not converge".to_owned());
    for step_at in (1..=(FAULTS_MILLIS + HEAL_MILLIS) / STEP_MILLIS).map(|step| step * STEP_MILLIS) {
        while world.step(step_at) {
            for (member, node) in world.members.iter().enumerate() {
                if node.state.saved_state.suspected_log_loss == Some(SuspectedLogLoss::DiscardPending) {
                    workload.on_log_discarded(&world, member);
                }
            }
        }
        workload.step(&mut world, step_at < FAULTS_MILLIS)?;
        if world.is_load_finished() && world.is_dispatched() {
            outcome = workload.check_converged(&world);
            if outcome.is_ok() && world.leader().is_some() {
                break;
            }
        }
    }
    outcome
}

#[test]
fn older_tables_seeds_of_a_dledger_group() {
    run_seeds(SEEDS, run);
}
