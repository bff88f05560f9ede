//! Simulation of POP administration in a DLedger group. The client in `pops/admin.rs` sends its requests to the leader.

use super::clients::RequestKind;
use super::scenario::Fault;
use super::{SimEvent, World, new_world, run_world};
use crate::brokers::pops::admin::{AdminClient, run_seeds};

/// Number of seeds that run by default.
const SEEDS: u64 = 3;

impl World {
    /// Sends the admin client's next request to the leader and schedules the following step.
    pub(super) fn administer_pops(&mut self) {
        let pause = 1 + self.random_below(8);
        self.schedule(pause, SimEvent::AdministerPops);
        let (now, is_finishing) = (self.wall(), !self.is_fault_phase);
        let (Some(member), Some(client)) = (self.leader(), &mut self.pop_admin) else { return };
        if is_finishing && client.check_done().is_ok() {
            return;
        }
        if let Some((request, command)) = client.next_request(now, is_finishing) {
            self.trace(|| format!("n{member} receives request {} {:?}", command.code, command.ext));
            self.send_request(member, command, RequestKind::PopAdmin(request));
        }
    }
}

fn run(seed: u64) -> Result<AdminClient, String> {
    run_with(seed, AdminClient::new(seed, None))
}

fn run_with(seed: u64, client: AdminClient) -> Result<AdminClient, String> {
    let mut world = new_world(seed, None);
    // Exclude clock jumps, because invisibility deadlines pass between leaders as wall clock times. Exclude corruption
    // and retention, because they can destroy a message before it is popped.
    world.scenario.faults.retain(|fault| ![Fault::StepWallClock, Fault::FlipBit, Fault::RunRetention].contains(fault));
    world.pop_admin = Some(client);
    world.schedule(500, SimEvent::AdministerPops);
    let outcome = run_world(&mut world);
    let client = world.pop_admin.unwrap();
    match (outcome, client.check_done()) {
        // An error that does not start with "at TIME" means that the run never finished. Add what the client was still
        // waiting for.
        (Err(violation), Err(unfinished)) if !violation.starts_with("at ") => Err(format!("{unfinished}; {violation}")),
        (outcome, _) => outcome.map(|_| client),
    }
}

#[test]
fn pop_admin_seeds_of_a_group() {
    run_seeds(SEEDS, run);
}

/// The operator skips the backlog (resets the consumer offsets to the end of the queues) on a new leader that has not
/// yet dispatched its predecessor's log.
#[test]
fn an_offset_skip_covers_messages_acknowledged_by_an_earlier_leader() {
    assert_eq!(run(8).err(), None);
}

/// A member loses its store checkpoint file and is elected, so it dispatches the old deletion of a recreated topic as
/// leader.
#[test]
fn an_old_topic_deletion_keeps_the_in_flight_messages_of_the_recreated_topic() {
    assert_eq!(run(100_486).err(), None);
}

/// The operator skips the backlog right after a send that is committed and acknowledged, but not dispatched yet.
#[test]
fn an_offset_skip_covers_messages_that_are_not_dispatched_yet() {
    assert_eq!(run(100_580).err(), None);
}

/// An offset reset to the start of the queues is slow to look up its offsets. The operator gives up on it and skips the
/// backlog before it completes.
#[test]
fn a_slow_offset_reset_does_not_undo_a_later_one() {
    assert_eq!(run(101_441).err(), None);
}

/// A member that has lost its store checkpoint file is elected. Its log holds a topic deletion, followed by consumer
/// offsets of the recreated topic.
#[test]
fn an_old_topic_deletion_keeps_the_consumer_offsets_of_the_recreated_topic() {
    assert_eq!(run(101_525).err(), None);
}

#[test]
fn purge_seeds_of_a_group() {
    run_seeds(SEEDS, |seed| run_with(seed, AdminClient::that_purges(seed)));
}

/// The followers commit a purge before the leader can dispatch it, and a pop follows the response at once.
#[test]
fn a_purge_is_in_effect_when_it_is_acknowledged() {
    assert_eq!(run_with(244, AdminClient::that_purges(244)).err(), None);
}
