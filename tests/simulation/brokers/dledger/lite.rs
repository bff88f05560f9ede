//! Simulation of lite topics in a DLedger group. The clients in `lite/clients.rs` send their requests to a member
//! that considers itself leader.

use super::scenario::Fault;
use super::{World, new_world, run_world};
use crate::brokers::lite::clients::{Clients, LiteBug};
use crate::brokers::lite::{JUMP_MILLIS, assert_bug_is_caught, expire_at_replica, run_seeds};

/// Number of seeds that run by default.
const SEEDS: u64 = 4;

impl World {
    /// Sends the clients' next request and schedules the following step. Occasionally sets all wall clocks forward, so
    /// that lite topics expire.
    pub(super) fn step_lite_clients(&mut self) {
        let pause = self.load_rng.signed_below(20);
        self.schedule(pause, World::step_lite_clients);
        if self.is_fault_phase && self.load_rng.signed_below(250) == 0 {
            self.set_all_wall_clocks_forward(JUMP_MILLIS);
        }
        let (is_healed, triggers_bug, any_member) = (
            !self.is_fault_phase,
            self.is_fault_phase && self.load_rng.percent(10),
            self.load_rng.index(self.members.len()),
        );
        let Some(member) = self.leader() else { return };
        let (now, incarnation) = (self.clock(member).wall, self.processes[member].incarnation);
        let Some(clients) = &mut self.mode.lite else { return };
        if triggers_bug
            && clients.bug == Some(LiteBug::ReplicaExpires)
            && let Some(replica) = self.members[any_member].running.as_mut().filter(|running| !running.is_leader())
        {
            expire_at_replica(&mut replica.machine.store);
        }
        if is_healed && let Some(leader) = &self.members[member].running {
            // The journal is the system topic in which the leader records which lite topics have expired.
            clients.read_journal(&leader.machine.store.view());
            if clients.is_done() {
                return;
            }
        }
        let (command, purpose) = clients.next_request(now, is_healed);
        self.trace(|| format!("n{member} receives request {} for {purpose:?}", command.code));
        self.request(member, command, move |world, response| {
            world.mode.lite.as_mut().unwrap().on_response((member, incarnation), purpose, &response)
        });
    }

    /// Checks that the members, which have dispatched the whole log by now, have the same lite topics.
    ///
    /// A removed member is left out. If it loses its checkpoint, nobody tells it the commit point again, so its consume
    /// queues stay ahead of its dispatch offset.
    fn check_lite_topics(&self) -> Result<(), String> {
        let mut first_ends = None;
        for running in self.current_members().into_iter().flat_map(|member| &self.members[member].running) {
            let view = running.machine.store.view();
            let queues = view.lite_queues(None).into_iter();
            let ends = queues.map(|queue| (view.queue_range(&queue, mqcontainer_store::LMQ_QUEUE_ID).max.0, queue));
            let ends: Vec<_> = ends.filter(|(end, _)| *end > 0).collect();
            let other = first_ends.get_or_insert_with(|| ends.clone());
            if *other != ends {
                return Err(format!("one member has the lite topics {other:?}, another {ends:?}"));
            }
        }
        Ok(())
    }
}

fn run(seed: u64, bug: Option<LiteBug>) -> Result<Clients, String> {
    let mut world = new_world(seed, None);
    // The clients' checks assume that messages disappear only when a leader expires them, and that a message's age is
    // known. Exclude the faults that break these assumptions.
    world
        .mode
        .scenario
        .faults
        .retain(|fault| ![Fault::StepWallClock, Fault::FlipBit, Fault::RunRetention].contains(fault));
    let mut clients = Clients::new(seed, bug);
    // In every third seed, the clients also delete the parent topic and the consumer group.
    clients.deletes = seed % 3 == 2;
    world.mode.lite = Some(clients);
    world.schedule(500, World::step_lite_clients);
    let outcome = run_world(&mut world).and_then(|()| world.check_lite_topics());
    let clients = world.mode.lite.unwrap();
    match outcome {
        // An error of the form "at TIME: ..." means that a violation aborted the run, so skip the clients' final check:
        // some messages are still undelivered.
        Err(violation) if violation.starts_with("at ") => Err(violation),
        outcome => clients.check().and(outcome).map(|()| clients),
    }
}

#[test]
fn lite_seeds_of_a_group() {
    run_seeds(SEEDS, run);
}

#[test]
fn injected_lite_bugs_of_a_group_are_caught() {
    assert_bug_is_caught(LiteBug::ReplicaExpires, run);
}
