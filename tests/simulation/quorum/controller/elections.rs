//! When a master is replaced, and by whom.

use super::world::{TIMEOUT_MILLIS, World, command, number};

/// The heartbeat of a broker of ours; Java's has none of these fields.
pub const OURS: &str = "life=1 knownEpoch=1 spentEpoch=0";

fn elected(world: &mut World, id: i64) -> i64 {
    world.until("that one is elected", |world| world.master() == Some(id))
}

#[test]
fn a_closed_connection_is_no_death_but_a_port_that_refuses_is() {
    let mut world = World::with_group(3, 1, &[OURS; 3]);
    world.silence(1);
    world.hang_up(1);
    let took = elected(&mut world, 2);
    assert!((TIMEOUT_MILLIS - 250..=TIMEOUT_MILLIS).contains(&took), "at its deadline, not at a scan: {took}");
    world.pass(500);
    world.kill_replica(2);
    assert!(elected(&mut world, 3) <= 30);
}

#[test]
fn the_leader_may_go_with_the_master() {
    for seed in 0..10 {
        let mut world = World::with_group(3, seed, &[OURS; 2]);
        world.kill(world.leader().unwrap());
        world.kill_replica(1);
        assert!(elected(&mut world, 2) < 1_000, "killed, seed {seed}");
        let mut world = World::with_group(3, seed, &[OURS; 2]);
        world.isolate(world.leader().unwrap());
        world.silence(1);
        assert!(elected(&mut world, 2) < 3_000, "a lost host, seed {seed}");
    }
}

#[test]
fn a_new_leader_waits_for_a_lease_that_it_knows_nothing_of() {
    let mut world = World::with_group(3, 1, &[OURS; 2]);
    let leader = world.leader().unwrap();
    world.replica(1).unheard_by = (0..3).filter(|node| *node != leader).collect();
    world.pass(3 * TIMEOUT_MILLIS);
    world.kill(leader);
    assert!(world.replica(1).leased_until > world.now + 1_000);
    elected(&mut world, 2);
    assert!(world.replica(1).leased_until <= world.now);
}

#[test]
fn the_newest_log_wins_whatever_its_length_then_the_priority() {
    let check = |second: &str, third: &str, expected: i64| {
        let mut world = World::with_group(1, 1, &["", second, third]);
        world.notices.clear();
        world.kill_replica(1);
        world.pass(100);
        assert_eq!(world.groups()[0].in_sync, [expected], "{second} against {third}");
        let told: Vec<_> =
            world.notices.iter().map(|(to, notice)| (to.as_str(), number(notice, "masterBrokerId"))).collect();
        assert_eq!(told, [("replica2:1", Some(expected)), ("replica3:1", Some(expected))]);
    };
    check("epoch=1 maxOffset=10", "epoch=1 maxOffset=3221225482", 3);
    check("epoch=1 maxOffset=10", "epoch=0 maxOffset=20", 2);
    check("electionPriority=5", "electionPriority=-2147483648", 3);
}

#[test]
fn slaves_are_compared_by_what_they_say_after_the_kill() {
    let mut world = World::with_group(1, 1, &[OURS, &format!("{OURS} maxOffset=20"), &format!("{OURS} maxOffset=10")]);
    world.until("the next heartbeats are near", |world| world.now % 250 == 200);
    world.notices.clear();
    world.kill_replica(1);
    world.until("the slaves are asked", |world| world.notices.len() == 2);
    world.replica(3).says += " maxOffset=30";
    assert!(elected(&mut world, 3) < 50);
}

#[test]
fn who_is_not_in_sync_is_elected_only_if_the_operator_allows_it() {
    let mut world = World::with_group(1, 1, &["", ""]);
    world.add_replica(&format!("{OURS} asyncLearner=true maxOffset=9"));
    world.add_replica("");
    world.kill_replica(1);
    world.kill_replica(2);
    world.pass(20_000);
    let group = world.groups().remove(0);
    assert_eq!((group.master, group.master_epoch, group.in_sync), (None, 2, vec![1, 2]));
    assert_eq!(
        ["brokerId=-1", "brokerId=4", "brokerId=4 designateElect=true"].map(|who| world.ask(1002, who, "").code),
        [2004, 2012, 2012]
    );
    assert_eq!(world.ask(1009, "", "enableElectUncleanMaster=true").code, 0);
    assert_eq!(world.master(), Some(4));
}

#[test]
fn replicas_that_may_have_lost_bytes_are_compared_with_all_others() {
    let mut world = World::with_group(1, 1, &[OURS; 2]);
    world.kill_replica(2);
    world.replica(1).says = "life=2 knownEpoch=2 spentEpoch=1 inDoubt=true epoch=1 maxOffset=100".to_owned();
    world.pass(20_000);
    assert_eq!(world.master(), None);
    *world.replica(2) = Default::default();
    world.replica(2).says = "life=2 knownEpoch=1 spentEpoch=1 inDoubt=true epoch=1 maxOffset=200".to_owned();
    world.pass(1_000);
    assert_eq!(world.master(), None, "its log may still grow");
    world.replica(2).says += " knownEpoch=2";
    elected(&mut world, 2);
}

#[test]
fn a_master_whose_disk_is_dead_is_replaced_if_there_is_a_better_one() {
    let unfit = format!("{OURS} unfit=true");
    let mut world = World::with_group(1, 1, &[&unfit, &unfit]);
    assert_eq!(world.groups()[0].master_epoch, 1);
    world.replica(2).says = OURS.to_owned();
    assert!(elected(&mut world, 2) <= TIMEOUT_MILLIS);
    assert!(world.replica(1).leased_until <= world.now);
}

#[test]
fn an_operator_is_answered_when_the_master_has_made_way() {
    let mut world = World::with_group(1, 1, &[OURS; 3]);
    let call = world.put(0, command(1002, "brokerId=3 designateElect=true", ""));
    world.pass(500);
    assert_eq!((world.master(), world.answers[call].is_some()), (Some(1), false));
    assert_eq!(world.replica(1).last_answer.ext.get("handOver"), Some("true"));
    world.replica(1).says += " spentEpoch=1";
    world.replica(1).leased_until = 0;
    assert!(elected(&mut world, 3) <= 250);
    let answer = world.answer(call);
    assert_eq!((answer.code, number(&answer, "masterEpoch")), (0, Some(2)));
}

#[test]
fn of_older_logs_the_longest_begins_above_all_their_epochs() {
    let mut world = World::new(1, 1);
    world.add_replica("life=1 knownEpoch=0 spentEpoch=200000000 epoch=200000000 maxOffset=100");
    world.add_replica("life=1 knownEpoch=0 spentEpoch=200000000 epoch=200000000 maxOffset=200");
    elected(&mut world, 2);
    assert!(world.groups()[0].master_epoch > 200_000_000);
}

#[test]
fn a_controller_that_was_away_deposes_nobody_for_that() {
    let mut world = World::with_group(1, 1, &[OURS; 2]);
    for restarts in [false, true] {
        world.silence(1);
        world.now += 60_000;
        if restarts {
            world.start(0);
        }
        world.pass(1_000);
        world.replica(1).unheard_by.clear();
        world.pass(15_000);
        assert_eq!(world.groups()[0].master_epoch, 1);
    }
}
