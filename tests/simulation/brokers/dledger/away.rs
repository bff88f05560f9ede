//! A member that was away longer than retention, in a world without other faults.

use mqcontainer::protocol::ids::{PhysicalOffset, QueueId};

use super::{Happening, World, world};
use crate::disk::Crash;

/// When it goes, when the others begin to delete, and when it is back at the latest.
const GOES: i64 = 5_000;
const DELETE_FROM: i64 = 7_500;
const BACK: i64 = 11_000;

impl World {
    fn until(&mut self, end: i64) -> Result<(), String> {
        while let Some(((at, _), happening)) = self.queue.pop_first() {
            self.now = at;
            self.happen(happening).map_err(|violation| format!("at {at}: {violation}"))?;
            if at >= end {
                return Ok(());
            }
        }
        Err("nothing happens any more".to_owned())
    }

    fn first(&self, member: usize) -> PhysicalOffset {
        self.nodes[member].life.as_ref().map_or(PhysicalOffset(0), |living| living.machine.store.view().log_range().0)
    }
}

/// It begins its log anew where that of the others begins, and its queues go on with the same numbers.
#[test]
fn dledger_member_away_longer_than_retention() {
    // What is not synced or not dispatched is not deleted.
    let is_fit = |world: &World| world.draws.is_sync && (world.draws.voters, world.draws.machines) == (3, 3);
    let mut world = (0..).map(|seed| world(seed, None)).find(is_fit).unwrap();
    (world.draws.faults, world.draws.operate_pause, world.draws.replaces) = (Vec::new(), None, false);
    world.faulty = false;
    let (away, others) = (2, [0, 1]);
    // All that is full is old enough to go.
    world.nodes.iter().for_each(|node| node.disk.set_now(0));
    world.begin();
    world.until(GOES).unwrap();
    let end = world.nodes[away].life.as_ref().unwrap().machine.store.written();
    world.crash(away, Crash::Process);
    world.queue.retain(|_, happening| !matches!(happening, Happening::Start { member } if *member == away));
    world.until(DELETE_FROM).unwrap();
    while others.iter().any(|member| world.first(*member) <= end) {
        assert!(world.now < BACK, "the others delete what comes next: {}", world.ends());
        for member in others {
            world.nodes[member].life.as_mut().unwrap().machine.store.delete_expired();
            world.turn(member).unwrap();
        }
        world.until(world.now + 200).unwrap();
    }
    world.happens(0, Happening::Start { member: away });
    while !(world.is_quiet() && world.is_converged() && world.is_dispatched()) {
        assert!(world.now < 60_000, "it does not catch up: {}", world.ends());
        world.until(world.now + 100).unwrap();
    }
    let [own, other] = [away, 0].map(|member| world.nodes[member].life.as_ref().unwrap());
    assert!(world.first(away) > end);
    assert_eq!(own.machine.core.leadership.in_group().unwrap().raft().doubt(), None, "it is whole");
    for queue in [0, 1].map(QueueId) {
        let [own, other] = [own, other].map(|living| living.machine.store.view().queue_range("T", queue).max);
        assert!(own == other && own.0 > 0, "queue {queue} goes on with the same numbers: {own} and {other}");
    }
}
