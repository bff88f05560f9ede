//! Controllers whose disks are slow, or lost.

use super::world::World;

#[test]
fn slow_disks_elect_a_leader_and_keep_it() {
    for millis in [[400, 400], [1_500, 1_500], [0, 1_500], [3_000, 700]] {
        for seed in 0..10 {
            let mut world = World::new(3, seed);
            let old = world.leader().unwrap();
            for (after, millis) in (1..).zip(millis) {
                world.nodes[(old + after) % 3].write_millis = millis;
            }
            world.kill(old);
            let took = world.until("another one leads", |world| world.leader().is_some());
            assert!(took < 8 * millis[0].max(millis[1]), "{millis:?}, seed {seed}: {took} ms");
            let answer = world.ask(1013, "appliedBrokerId=1 registerCheckCode=x", "");
            assert_eq!(answer.remark, None, "{millis:?}, seed {seed}");
        }
    }
}

#[test]
fn one_that_lost_its_disk_elects_nobody_who_lacks_what_it_had() {
    for seed in 0..5 {
        let mut world = World::new(3, seed);
        let [leader, lost, behind] = [0, 1, 2].map(|after| (world.leader().unwrap() + after) % 3);
        world.kill(behind);
        world.add_replica("");
        world.kill(leader);
        world.kill(lost);
        world.nodes[lost].file = None;
        world.start(lost);
        world.start(behind);
        world.pass(30_000);
        assert_eq!(world.leader(), None, "seed {seed}");
        world.start(leader);
        world.until("all have the same", World::is_settled);
        assert_eq!(world.groups().len(), 1, "seed {seed}");
    }
}

#[test]
fn two_that_lost_their_disks_copy_the_one_that_runs() {
    for (seed, pause) in (0..).zip([0, 100, 5_000, 9_900, 10_000, 20_000]) {
        let mut world = World::with_group(3, seed, &["", ""]);
        for lost in [0, 1] {
            world.kill(lost);
            world.nodes[lost].file = None;
        }
        world.start(0);
        world.pass(pause);
        world.start(1);
        world.until("all have the same", World::is_settled);
        assert_eq!(world.groups()[0].in_sync, [1, 2], "{pause} ms apart");
    }
}
