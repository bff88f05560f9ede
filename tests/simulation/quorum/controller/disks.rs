//! Tests of Controllers with slow or wiped disks.

use super::world::World;

#[test]
fn leader_is_elected_and_stable_with_slow_disks() {
    for millis in [[400, 400], [1_500, 1_500], [0, 1_500], [3_000, 700]] {
        for seed in 0..10 {
            let mut world = World::new(3, seed);
            let old_leader = world.leader().unwrap();
            for (distance, millis) in (1..).zip(millis) {
                world.nodes[(old_leader + distance) % 3].write_millis = millis;
            }
            world.kill(old_leader);
            let elapsed = world.run_until("a new leader is elected", |world| world.leader().is_some());
            assert!(elapsed < 8 * millis[0].max(millis[1]), "{millis:?}, seed {seed}: {elapsed} ms");
            let response = world.call_leader(1013, "appliedBrokerId=1 registerCheckCode=x", "");
            assert_eq!(response.remark, None, "{millis:?}, seed {seed}");
        }
    }
}

#[test]
fn wiped_node_does_not_elect_a_lagging_node() {
    for seed in 0..5 {
        let mut world = World::new(3, seed);
        let [leader, wiped, lagging] = [0, 1, 2].map(|distance| (world.leader().unwrap() + distance) % 3);
        world.kill(lagging);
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
