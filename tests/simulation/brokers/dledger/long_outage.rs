//! A member that was away longer than retention, in a world without other faults.

use mqcontainer::protocol::ids::{PhysicalOffset, QueueId};

use super::{SimEvent, World, new_world};
use crate::disk::Crash;

/// When it goes, when the others begin to delete, and when it is back at the latest.
const CRASH_AT: i64 = 5_000;
const DELETE_FROM: i64 = 7_500;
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
        Err("nothing happens any more".to_owned())
    }

    fn log_start(&self, member: usize) -> PhysicalOffset {
        self.nodes[member]
            .running
            .as_ref()
            .map_or(PhysicalOffset(0), |running| running.machine.store.view().log_range().0)
    }
}

/// It begins its log anew where that of the others begins, and its queues go on with the same numbers.
#[test]
fn dledger_member_offline_longer_than_retention_catches_up() {
    // What is not synced or not dispatched is not deleted.
    let is_suitable =
        |world: &World| world.scenario.is_sync_flush && (world.scenario.voters, world.scenario.machines) == (3, 3);
    let mut world = (0..).map(|seed| new_world(seed, None)).find(is_suitable).unwrap();
    (world.scenario.faults, world.scenario.reconfiguration_pause, world.scenario.replaces_disks) =
        (Vec::new(), None, false);
    world.is_fault_phase = false;
    let (offline, others) = (2, [0, 1]);
    // All that is full is old enough to go.
    world.nodes.iter().for_each(|node| node.disk.set_now(0));
    world.schedule_initial_events();
    world.run_until(CRASH_AT).unwrap();
    let end = world.nodes[offline].running.as_ref().unwrap().machine.store.written();
    world.crash(offline, Crash::Process);
    world.event_queue.retain(|_, event| !matches!(event, SimEvent::Start { member } if *member == offline));
    world.run_until(DELETE_FROM).unwrap();
    while others.iter().any(|member| world.log_start(*member) <= end) {
        assert!(world.now < RESTART_BY, "the others delete what comes next: {}", world.describe_members());
        for member in others {
            world.nodes[member].running.as_mut().unwrap().machine.store.delete_expired();
            world.turn(member).unwrap();
        }
        world.run_until(world.now + 200).unwrap();
    }
    world.schedule(0, SimEvent::Start { member: offline });
    while !(world.is_load_finished() && world.is_converged() && world.is_dispatched()) {
        assert!(world.now < 60_000, "it does not catch up: {}", world.describe_members());
        world.run_until(world.now + 100).unwrap();
    }
    let [restarted, other] = [offline, 0].map(|member| world.nodes[member].running.as_ref().unwrap());
    assert!(world.log_start(offline) > end);
    assert_eq!(restarted.machine.core.ha.dledger_member().unwrap().raft().suspected_log_loss(), None, "it is whole");
    for queue in [0, 1].map(QueueId) {
        let [restarted, other] =
            [restarted, other].map(|running| running.machine.store.view().queue_range("T", queue).max);
        assert!(
            restarted == other && restarted.0 > 0,
            "queue {queue} goes on with the same numbers: {restarted} and {other}"
        );
    }
}
