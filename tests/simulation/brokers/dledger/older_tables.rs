//! Runs the group with the fault "a member returns with older tables" (`brokers/older_tables/`). A member replays the
//! changes that its files lack, so the fault matters only after retention has deleted their records.
//!
//! These runs replace the workload of `metadata.rs`, whose checks allow no leader to lack a change even for a moment.

use mqcontainer::broker::engine::machine::{Input, Machine};
use mqcontainer::broker::messages::event::Event;
use mqcontainer::protocol::command::Command;
use mqcontainer::raft::SuspectedLogLoss;

use super::clients::RequestKind;
use super::scenario::Fault;
use super::{FAULTS_MILLIS, HEAL_MILLIS, SimEvent, World, new_world};
use crate::brokers::older_tables::{
    ConfigDir, OlderTables, ReplicaGroup, ResponseSlot, STEP_MILLIS, Winner, run_seeds,
};
use crate::disk::Crash;

/// Number of seeds that run by default.
const SEEDS: u64 = 8;

impl ReplicaGroup for World {
    fn now(&self) -> i64 {
        self.now
    }

    fn member_count(&self) -> usize {
        self.scenario.voters
    }

    fn config_dir(&self, member: usize) -> Option<ConfigDir> {
        let node = &self.nodes[member];
        Some(ConfigDir { disk: node.disk.clone(), path: node.config.store.config_dir() })
    }

    fn running(&self, member: usize) -> Option<(u64, &Machine)> {
        let running = self.nodes[member].running.as_ref().filter(|_| self.nodes[member].suspended_until <= self.now)?;
        Some((running.incarnation, &running.machine))
    }

    fn master_of(&self, member: usize) -> Option<usize> {
        self.nodes[member].running.as_ref()?.source.filter(|source| *source != member)
    }

    fn any_master(&self) -> Option<usize> {
        self.leader()
    }

    fn members_with_all_changes(&self) -> Vec<usize> {
        // An acknowledged change is in the log, and reaches the files later.
        Vec::new()
    }

    fn call_member(&mut self, from: usize, to: usize, command: Command, slot: ResponseSlot) {
        if !self.partitioned.contains(&(from, to)) && !self.partitioned.contains(&(to, from)) {
            self.schedule(1, SimEvent::MemberCall { to, command, kind: RequestKind::ForSlot(slot) });
        }
    }

    fn deliver(&mut self, member: usize, event: Event) -> Result<(), String> {
        self.push_input(member, Input::Event(event));
        Ok(())
    }

    fn kill(&mut self, member: usize) {
        self.trace(|| format!("n{member} is killed"));
        self.crash(member, Crash::Process);
    }
}

fn run(seed: u64) -> Result<u64, String> {
    let mut world = new_world(seed, None);
    world.metadata.is_disabled = true;
    // The membership stays fixed, so that no member leaves with the last copy of a change.
    world.scenario.reconfiguration_pause = None;
    world.scenario.replaces_disks = false;
    world.scenario.faults.retain(|fault| *fault != Fault::FlipBit);
    world.scenario.faults.extend([Fault::RunRetention; 4]);
    world.schedule_initial_events();
    let mut workload = OlderTables::new(seed);
    workload.winner = Winner::FirstOffer;
    let mut outcome = Err("the logs did not converge".to_owned());
    for step_at in (1..=(FAULTS_MILLIS + HEAL_MILLIS) / STEP_MILLIS).map(|step| step * STEP_MILLIS) {
        while let Some(next) = world.event_queue.first_entry().filter(|next| next.key().0 <= step_at) {
            world.now = next.key().0;
            let event = next.remove();
            world.handle_event(event).map_err(|violation| format!("at {}: {violation}", world.now))?;
            for (member, node) in world.nodes.iter().enumerate() {
                if node.saved_state.suspected_log_loss == Some(SuspectedLogLoss::DiscardPending) {
                    workload.on_log_discarded(&world, member);
                }
            }
        }
        world.now = step_at;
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
