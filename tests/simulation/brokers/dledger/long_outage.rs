//! Test of a DLedger group member that is offline for longer than the retention period, with no other faults.

use mqcontainer_protocol::ids::QueueId;

use super::adjusted_world;
use super::scenario::Scenario;

/// Simulated time in milliseconds at which the member crashes.
const CRASH_AT: i64 = 5_000;
/// Time at which the other members start deleting commit log files.
const DELETE_FROM: i64 = 7_500;
/// Time by which they must have deleted the data that the offline member needs next. The member is restarted as soon as
/// they have.
const RESTART_BY: i64 = 11_000;

/// The member discards its log and continues at the min offset of the other members' logs, and its queues continue with
/// the same offsets as theirs.
#[test]
fn dledger_member_offline_longer_than_retention_catches_up() {
    // Require SYNC_FLUSH, because retention does not delete data that is not yet flushed or dispatched.
    let mut world = adjusted_world(0, None, |scenario| *scenario = Scenario::calm());
    world.is_fault_phase = false;
    let (offline, others) = (2, [0, 1]);
    // Backdate all files, so that every full file is old enough to be deleted.
    world.members.iter().for_each(|node| node.disk.set_now(0));
    world.schedule_initial_events();
    world.run_until(CRASH_AT);
    let end = world.store(offline).written().0;
    world.stop([offline]);
    world.run_until(DELETE_FROM);
    while others.iter().any(|member| world.log_start(*member) <= end) {
        assert!(
            world.now < RESTART_BY,
            "the other members did not delete the data that the offline member needs next: {}",
            world.describe_members()
        );
        for member in others {
            world.members[member].running.as_mut().unwrap().machine.store.request_expired_deletion();
            world.turn(member);
        }
        world.run_until(world.now + 200);
    }
    world.release(offline);
    world.wait_until("the member has caught up", |it| it.is_load_finished() && it.is_converged() && it.is_dispatched());
    assert!(world.now < 60_000, "the member has caught up only at {}", world.now);
    let [restarted, other] = [offline, 0].map(|member| world.members[member].running.as_ref().unwrap());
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
