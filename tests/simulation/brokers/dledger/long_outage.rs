//! Test of a DLedger group member that is offline for longer than the retention period, with no other faults.

use mqcontainer::protocol::ids::{PhysicalOffset, QueueId};

use super::{SimEvent, World, new_world};
use crate::disk::Crash;

/// Simulated time in milliseconds at which the member crashes.
const CRASH_AT: i64 = 5_000;
/// Time at which the other members start deleting commit log files.
const DELETE_FROM: i64 = 7_500;
/// Time by which they must have deleted the data that the offline member needs next. The member is restarted as soon as
/// they have.
const RESTART_BY: i64 = 11_000;

impl World {
    fn run_until(&mut self, end: i64) -> Result<(), String> {
        while let Some(((at, _), event)) = self.event_queue.pop_first() {
            self.now = at;
            self.handle_event(event).map_err(|violation| format!("at {at}: {violation}"))?;
            if at >= end {
                return Ok(());
            }
        }
        Err("the event queue is empty".to_owned())
    }

    /// Returns the min offset of the member's commit log, or 0 if the member is not running.
    fn log_start(&self, member: usize) -> PhysicalOffset {
        self.nodes[member]
            .running
            .as_ref()
            .map_or(PhysicalOffset(0), |running| running.machine.store.view().log_range().0)
    }
}

/// The member discards its log and continues at the min offset of the other members' logs, and its queues continue with
/// the same offsets as theirs.
#[test]
fn dledger_member_offline_longer_than_retention_catches_up() {
    // Require SYNC_FLUSH, because retention does not delete data that is not yet flushed or dispatched.
    let is_suitable =
        |world: &World| world.scenario.is_sync_flush && (world.scenario.voters, world.scenario.machines) == (3, 3);
    let mut world = (0..).map(|seed| new_world(seed, None)).find(is_suitable).unwrap();
    (world.scenario.faults, world.scenario.reconfiguration_pause, world.scenario.replaces_disks) =
        (Vec::new(), None, false);
    world.is_fault_phase = false;
    let (offline, others) = (2, [0, 1]);
    // Backdate all files, so that every full file is old enough to be deleted.
    world.nodes.iter().for_each(|node| node.disk.set_now(0));
    world.schedule_initial_events();
    world.run_until(CRASH_AT).unwrap();
    let end = world.nodes[offline].running.as_ref().unwrap().machine.store.written();
    world.crash(offline, Crash::Process);
    world.event_queue.retain(|_, event| !matches!(event, SimEvent::Start { member } if *member == offline));
    world.run_until(DELETE_FROM).unwrap();
    while others.iter().any(|member| world.log_start(*member) <= end) {
        assert!(
            world.now < RESTART_BY,
            "the other members did not delete the data that the offline member needs next: {}",
            world.describe_members()
        );
        for member in others {
            world.nodes[member].running.as_mut().unwrap().machine.store.request_expired_deletion();
            world.turn(member).unwrap();
        }
        world.run_until(world.now + 200).unwrap();
    }
    world.schedule(0, SimEvent::Start { member: offline });
    while !(world.is_load_finished() && world.is_converged() && world.is_dispatched()) {
        assert!(world.now < 60_000, "the restarted member did not catch up: {}", world.describe_members());
        world.run_until(world.now + 100).unwrap();
    }
    let [restarted, other] = [offline, 0].map(|member| world.nodes[member].running.as_ref().unwrap());
    assert!(world.log_start(offline) > end);
    assert_eq!(
        restarted.machine.core.ha.dledger_member().unwrap().raft().suspected_log_loss(),
        None,
        "the restarted member must not suspect log loss"
    );
    for queue in [0, 1].map(QueueId) {
        let [restarted, other] =
            [restarted, other].map(|running| running.machine.store.view().queue_range("T", queue).max);
        assert!(
            restarted == other && restarted.0 > 0,
            "queue {queue} must have the same nonzero max offset on both members: {restarted} and {other}"
        );
    }
}
