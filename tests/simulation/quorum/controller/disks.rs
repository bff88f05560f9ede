//! Tests of Controllers with slow, wiped, restored or copied disks.
//!
//! A node is one Controller. `World::new` takes the number of nodes and a seed. Setting a node's `file` to `None` wipes
//! its disk.

use mqcontainer_protocol::codes::request::CONTROLLER_APPLY_BROKER_ID;

use super::world::{Node, World};

#[test]
fn leader_is_elected_and_stable_with_slow_disks() {
    // Each case has the duration of a disk write on the two nodes that survive the leader.
    for write_millis in [[400, 400], [1_500, 1_500], [0, 1_500], [3_000, 700]] {
        for seed in 0..10 {
            let mut world = World::new(3, seed);
            let old_leader = world.leader().unwrap();
            for (distance, write_millis) in (1..).zip(write_millis) {
                world.nodes[(old_leader + distance) % 3].write_millis = write_millis;
            }
            world.kill(old_leader);
            let elapsed = world.run_until("a new leader is elected", |world| world.leader().is_some());
            assert!(elapsed < 8 * write_millis[0].max(write_millis[1]), "{write_millis:?}, seed {seed}: {elapsed} ms");
            let response = world.call_leader(CONTROLLER_APPLY_BROKER_ID, "appliedBrokerId=1 registerCheckCode=x", "");
            assert_eq!(response.remark, None, "{write_millis:?}, seed {seed}");
        }
    }
}

#[test]
fn wiped_node_does_not_elect_a_lagging_node() {
    for seed in 0..5 {
        let mut world = World::new(3, seed);
        let [leader, wiped, lagging] = [0, 1, 2].map(|distance| (world.leader().unwrap() + distance) % 3);
        world.kill(lagging);
        // Register a broker, which is a change that the lagging node misses.
        world.add_replica("");
        world.kill(leader);
        world.kill(wiped);
        world.nodes[wiped].file = None;
        world.start(wiped);
        world.start(lagging);
        world.advance(30_000);
        assert_eq!(world.leader(), None, "seed {seed}");
        world.start(leader);
        world.run_until("all nodes converge", World::has_converged);
        assert_eq!(world.groups().len(), 1, "seed {seed}");
    }
}

#[test]
fn two_wiped_nodes_resync_from_the_survivor() {
    for (seed, pause) in (0..).zip([0, 100, 5_000, 9_900, 10_000, 20_000]) {
        // Three nodes, and a group of two brokers without extra heartbeat fields.
        let mut world = World::with_group(3, seed, &["", ""]);
        for wiped in [0, 1] {
            world.kill(wiped);
            world.nodes[wiped].file = None;
        }
        world.start(0);
        world.advance(pause);
        world.start(1);
        world.run_until("all nodes converge", World::has_converged);
        assert_eq!(world.groups()[0].in_sync, [1, 2], "{pause} ms apart");
    }
}

#[test]
fn a_node_of_an_earlier_group_with_the_same_term_takes_the_running_groups_state() {
    for seed in 0..5 {
        // With one seed, both groups elect the same leader in the same term. The earlier one has more entries.
        let mut earlier = World::with_group(3, seed, &["", ""]);
        earlier.run_until("all nodes converge", World::has_converged);
        let mut world = World::new(3, seed);
        let follower = (world.leader().unwrap() + 1) % 3;
        world.kill(follower);
        world.nodes[follower].file = earlier.nodes[follower].file.take();
        world.start(follower);
        world.run_until("all nodes converge", World::has_converged);
        assert!(world.groups().is_empty(), "seed {seed}");
    }
}

/// Lets the leader and one follower acknowledge a change while the third node is down, restores that follower or the
/// leader from a copy, and checks that it elects no leader with the third node. `after_copy` runs between the copy and
/// the failure of the third node, and gets the node that will be restored.
fn check_restored_node_waits_for_all(after_copy: impl Fn(&mut World, usize)) {
    for seed in 0..4 {
        let mut world = World::new(3, seed);
        world.advance(1_000);
        let [first, second, lagging] = [0, 1, 2].map(|distance| (world.leader().unwrap() + distance) % 3);
        let [restored, intact] = if seed % 2 == 0 { [first, second] } else { [second, first] };
        let copy = world.nodes[restored].file.clone();
        after_copy(&mut world, restored);
        world.advance(10_000);
        world.kill(lagging);
        world.advance(5_000);
        let fields = "brokerName=late appliedBrokerId=1 registerCheckCode=x";
        assert_eq!(world.call_leader(CONTROLLER_APPLY_BROKER_ID, fields, "").code, 0);
        world.kill(intact);
        world.restore(restored, copy);
        // Further starts without a leader must not hide the restore.
        for _ in 0..3 {
            world.kill(restored);
            world.start(restored);
            world.advance(3_000);
        }
        world.start(lagging);
        world.advance(50_000);
        assert_eq!(world.leader(), None, "seed {seed}");
        world.start(intact);
        world.run_until("all nodes converge", World::has_converged);
        assert!(world.groups().iter().any(|group| group.name == "late"), "seed {seed}");
        // The restored node is trusted again, also after a restart.
        world.advance(1_000);
        (0..3).for_each(|node| world.kill(node));
        [restored, lagging].into_iter().for_each(|node| world.start(node));
        world.run_until("two nodes elect a leader", |world| world.leader().is_some());
    }
}

#[test]
fn node_restored_from_before_its_last_start_does_not_elect_a_lagging_node() {
    check_restored_node_waits_for_all(|world, node| {
        world.kill(node);
        world.start(node);
    });
}

#[test]
fn node_restored_from_a_snapshot_of_its_last_run_does_not_elect_a_lagging_node() {
    check_restored_node_waits_for_all(|world, _| world.add_replica(""));
}

#[test]
fn restored_node_is_catching_up_until_it_has_the_committed_entry_of_the_same_term() {
    let mut world = World::new(3, 0);
    world.advance(1_000);
    let leader = world.leader().unwrap();
    let restored = (leader + 1) % 3;
    let copy = world.nodes[restored].file.clone();
    world.add_replica("");
    world.advance(1_000);
    world.restore(restored, copy);
    // The node receives heartbeats, but the leader does not learn that it must send the entry again.
    world.blocked_links.push((restored, leader));
    world.start(restored);
    world.advance(5_000);
    assert!(Node::hard_state_in(world.nodes[restored].file.as_deref()).suspected_log_loss.is_some());
    world.blocked_links.clear();
    world.run_until("all nodes converge", World::has_converged);
    assert_eq!(world.leader(), Some(leader));
}

#[test]
fn second_process_with_the_id_of_a_node_is_refused_and_disturbs_nothing() {
    for distance in [0, 1] {
        let mut world = World::with_group(3, 0, &["", ""]);
        let leader = world.leader().unwrap();
        world.start_copy((leader + distance) % 3);
        world.run_until("the copy is refused", |world| world.refused_copies > 0);
        world.add_replica("");
        world.run_until("all nodes converge", World::has_converged);
        assert_eq!((world.leader(), world.master()), (Some(leader), Some(1)));
    }
}

/// The world fails the test if a node's own message is refused.
#[test]
fn a_copy_that_is_heard_first_does_not_displace_its_original() {
    let mut world = World::with_group(3, 0, &["", ""]);
    (0..3).for_each(|node| world.kill(node));
    world.start_copy(2);
    world.start(0);
    world.advance(5_000);
    // The original has nothing to respond to, so it only requests votes, like its copy.
    world.blocked_links.push((0, 2));
    world.start(2);
    world.advance(10_000);
    world.blocked_links.clear();
    world.run_until("the copy is refused", |world| world.refused_copies > 0);
}
