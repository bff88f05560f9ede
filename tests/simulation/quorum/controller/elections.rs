//! Tests of when the Controller replaces a master and which replica it elects.
//!
//! A replica is a broker of the group, and replica 1 starts as master. `World::with_group` takes the number of
//! Controllers, a seed, and each replica's extra heartbeat fields as `name=value` pairs. The following fields are sent
//! only by mqcontainer brokers:
//!
//! - `life` identifies one run of the broker and changes at each start.
//! - `knownEpoch` is the newest master epoch that the broker has accepted.
//! - `spentEpoch` is the newest epoch in which it will never again write as master.
//! - `inDoubt` means that it may have lost acknowledged data.
//! - `unfit` means that its disk is full or stalled.

use mqcontainer_protocol::codes::request::{
    CONTROLLER_ALTER_SYNC_STATE_SET, CONTROLLER_ELECT_MASTER, CONTROLLER_GET_REPLICA_INFO, CONTROLLER_REGISTER_BROKER,
    UPDATE_CONTROLLER_CONFIG,
};
use mqcontainer_protocol::codes::response::{CONTROLLER_ELECT_MASTER_FAILED, CONTROLLER_MASTER_NOT_AVAILABLE};

use super::world::{Replica, TIMEOUT_MILLIS, World, command, numeric_field};

/// Extra heartbeat fields of an mqcontainer broker. The Java broker sends none of them.
pub const NATIVE_HEARTBEAT: &str = "life=1 knownEpoch=1 spentEpoch=0";

/// Runs until the replica `id` is master, and returns the elapsed simulated milliseconds.
fn wait_until_elected(world: &mut World, id: i64) -> i64 {
    world.run_until("the expected replica is elected", |world| world.master() == Some(id))
}

#[test]
fn refused_connection_triggers_immediate_failover_but_closed_one_does_not() {
    let mut world = World::with_group(3, 1, &[NATIVE_HEARTBEAT; 3]);
    world.block_heartbeats(1);
    world.close_connection(1);
    let elapsed = wait_until_elected(&mut world, 2);
    assert!(
        (TIMEOUT_MILLIS - 250..=TIMEOUT_MILLIS).contains(&elapsed),
        "failover must happen at the heartbeat deadline, not at a periodic scan: {elapsed}"
    );
    world.advance(500);
    world.kill_replica(2);
    assert!(wait_until_elected(&mut world, 3) <= 30);
}

#[test]
fn failover_works_when_leader_and_master_fail_together() {
    for seed in 0..10 {
        let mut world = World::with_group(3, seed, &[NATIVE_HEARTBEAT; 2]);
        world.kill(world.leader().unwrap());
        world.kill_replica(1);
        assert!(wait_until_elected(&mut world, 2) < 1_000, "killed processes, seed {seed}");
        let mut world = World::with_group(3, seed, &[NATIVE_HEARTBEAT; 2]);
        world.isolate(world.leader().unwrap());
        world.block_heartbeats(1);
        assert!(wait_until_elected(&mut world, 2) < 3_000, "unreachable host, seed {seed}");
    }
}

/// A lease is the time for which the Controller promises a master not to elect another one. The new Controller leader
/// does not know which leases its predecessor has granted.
#[test]
fn new_leader_waits_for_unknown_lease_to_expire() {
    let mut world = World::with_group(3, 1, &[NATIVE_HEARTBEAT; 2]);
    let leader = world.leader().unwrap();
    world.replica(1).unreachable_controllers = (0..3).filter(|node| *node != leader).collect();
    world.advance(3 * TIMEOUT_MILLIS);
    world.kill(leader);
    assert!(world.replica(1).leased_until > world.now + 1_000);
    wait_until_elected(&mut world, 2);
    assert!(world.replica(1).leased_until <= world.now);
}

#[test]
fn candidates_are_ranked_by_epoch_then_offset_then_priority() {
    let check = |second_fields: &str, third_fields: &str, expected: i64| {
        let mut world = World::with_group(1, 1, &["", second_fields, third_fields]);
        world.notifications.clear();
        world.kill_replica(1);
        world.advance(100);
        assert_eq!(world.groups()[0].in_sync, [expected], "{second_fields} against {third_fields}");
        let notified: Vec<_> = world
            .notifications
            .iter()
            .map(|(to, notice)| (to.as_str(), numeric_field(notice, "masterBrokerId")))
            .collect();
        assert_eq!(notified, [("replica2:1", Some(expected)), ("replica3:1", Some(expected))]);
    };
    check("epoch=1 maxOffset=10", "epoch=1 maxOffset=3221225482", 3);
    check("epoch=1 maxOffset=10", "epoch=0 maxOffset=20", 2);
    check("electionPriority=5", "electionPriority=-2147483648", 3);
}

#[test]
fn slaves_are_ranked_by_heartbeats_sent_after_the_kill() {
    let mut world = World::with_group(
        1,
        1,
        &[NATIVE_HEARTBEAT, &format!("{NATIVE_HEARTBEAT} maxOffset=20"), &format!("{NATIVE_HEARTBEAT} maxOffset=10")],
    );
    world.run_until("the next heartbeats are almost due", |world| world.now % 250 == 200);
    world.notifications.clear();
    world.kill_replica(1);
    world.run_until("the Controller asks both slaves for a heartbeat", |world| world.notifications.len() == 2);
    world.replica(3).heartbeat_fields += " maxOffset=30";
    assert!(wait_until_elected(&mut world, 3) < 50);
}

#[test]
fn out_of_sync_replica_is_elected_only_with_unclean_election() {
    let mut world = World::with_group(1, 1, &["", ""]);
    world.add_replica(&format!("{NATIVE_HEARTBEAT} asyncLearner=true maxOffset=9"));
    world.add_replica("");
    world.kill_replica(1);
    world.kill_replica(2);
    world.advance(20_000);
    let group = world.groups().remove(0);
    assert_eq!((group.master, group.master_epoch, group.in_sync), (None, 2, vec![1, 2]));
    assert_eq!(
        ["brokerId=-1", "brokerId=4", "brokerId=4 designateElect=true"]
            .map(|fields| world.call_leader(CONTROLLER_ELECT_MASTER, fields, "").code),
        [CONTROLLER_MASTER_NOT_AVAILABLE, CONTROLLER_ELECT_MASTER_FAILED, CONTROLLER_ELECT_MASTER_FAILED]
    );
    assert_eq!(world.call_leader(UPDATE_CONTROLLER_CONFIG, "", "enableElectUncleanMaster=true").code, 0);
    assert_eq!(world.master(), Some(4));
}

/// A replica that may not found its group yet also reports itself as a learner.
#[test]
fn an_operator_cannot_make_a_learner_the_first_master() {
    let mut world = World::new(1, 1);
    world.add_replica("life=1 knownEpoch=0 spentEpoch=0 asyncLearner=true");
    let response = world.call_leader(CONTROLLER_ELECT_MASTER, "brokerId=1 designateElect=true", "");
    assert_eq!((response.code, world.master()), (CONTROLLER_ELECT_MASTER_FAILED, None));

    world.add_replica("");
    assert_eq!(world.call_leader(CONTROLLER_ELECT_MASTER, "brokerId=2 designateElect=true", "").code, 0);
    assert_eq!(world.master(), Some(2));
}

#[test]
fn a_late_heartbeat_from_before_a_member_joined_does_not_show_that_its_log_is_short() {
    let mut world = World::with_group(1, 1, &[NATIVE_HEARTBEAT; 2]);
    world.kill_replica(2);
    world.replica(1).heartbeat_fields =
        "life=2 knownEpoch=2 spentEpoch=1 inDoubt=true epoch=1 maxOffset=100".to_owned();
    world.advance(20_000);
    *world.replica(2) = Default::default();
    world.replica(2).heartbeat_fields = "life=1 knownEpoch=0 spentEpoch=0 asyncLearner=true".to_owned();
    world.advance(10_000);
    assert_eq!(world.master(), None);
    world.replica(2).heartbeat_fields = "life=1 knownEpoch=2 spentEpoch=1 epoch=1 maxOffset=200".to_owned();
    wait_until_elected(&mut world, 2);
}

#[test]
fn suspected_log_loss_makes_election_wait_for_all_replicas() {
    let mut world = World::with_group(1, 1, &[NATIVE_HEARTBEAT; 2]);
    world.kill_replica(2);
    world.replica(1).heartbeat_fields =
        "life=2 knownEpoch=2 spentEpoch=1 inDoubt=true epoch=1 maxOffset=100".to_owned();
    world.advance(20_000);
    assert_eq!(world.master(), None);
    *world.replica(2) = Default::default();
    world.replica(2).heartbeat_fields =
        "life=2 knownEpoch=1 spentEpoch=1 inDoubt=true epoch=1 maxOffset=200".to_owned();
    world.advance(1_000);
    assert_eq!(world.master(), None, "the log of replica 2 may still grow");
    world.replica(2).heartbeat_fields += " knownEpoch=2";
    wait_until_elected(&mut world, 2);
}

#[test]
fn a_member_with_the_longest_log_is_awaited_while_it_reports_itself_as_a_learner() {
    let in_doubt = "life=2 knownEpoch=2 spentEpoch=1 inDoubt=true epoch=1";
    let mut world = World::with_group(1, 1, &[NATIVE_HEARTBEAT; 2]);
    world.kill_replica(2);
    world.replica(1).heartbeat_fields = format!("{in_doubt} maxOffset=100");
    world.advance(20_000);
    *world.replica(2) = Default::default();
    world.replica(2).heartbeat_fields = format!("{in_doubt} maxOffset=200 asyncLearner=true");
    world.advance(10_000);
    assert_eq!(world.master(), None);
    world.replica(2).heartbeat_fields = format!("{in_doubt} maxOffset=200");
    wait_until_elected(&mut world, 2);
}

#[test]
fn master_with_failed_disk_is_replaced_by_a_healthy_replica() {
    let unfit = format!("{NATIVE_HEARTBEAT} unfit=true");
    let mut world = World::with_group(1, 1, &[&unfit, &unfit]);
    assert_eq!(world.groups()[0].master_epoch, 1);
    world.replica(2).heartbeat_fields = NATIVE_HEARTBEAT.to_owned();
    assert!(wait_until_elected(&mut world, 2) <= TIMEOUT_MILLIS);
    assert!(world.replica(1).leased_until <= world.now);
}

#[test]
fn a_master_that_lacks_data_hands_over_only_to_a_complete_replica_even_in_maintenance() {
    let incomplete = format!("{NATIVE_HEARTBEAT} lacksData=true");
    let mut world = World::with_group(1, 1, &[incomplete.as_str(); 3]);
    assert_eq!(world.groups()[0].master_epoch, 1);
    world.replica(3).heartbeat_fields = format!("{NATIVE_HEARTBEAT} maintenance=true");
    wait_until_elected(&mut world, 3);
}

#[test]
fn designated_election_responds_after_the_master_steps_down() {
    let mut world = World::with_group(1, 1, &[NATIVE_HEARTBEAT; 3]);
    let call = world.submit(0, command(CONTROLLER_ELECT_MASTER, "brokerId=3 designateElect=true", ""));
    world.advance(500);
    assert_eq!((world.master(), world.responses[call].is_some()), (Some(1), false));
    assert_eq!(world.replica(1).last_response.ext.get("handOver"), Some("true"));
    world.replica(1).heartbeat_fields += " spentEpoch=1";
    world.replica(1).leased_until = 0;
    assert!(wait_until_elected(&mut world, 3) <= 250);
    let response = world.wait_for_response(call);
    assert_eq!((response.code, numeric_field(&response, "masterEpoch")), (0, Some(2)));
}

/// The body of an UPDATE_CONTROLLER_CONFIG (1009) request that turns on rebalancing. The Controller then moves the
/// master role to the preferred replica, the one with the smallest `electionPriority`, after that replica has been
/// preferred for 10 seconds.
const REBALANCE_AFTER_10_SECONDS: &str = "election.rebalance_delay=10000";

#[test]
fn master_hands_over_to_the_preferred_replica_after_the_rebalance_delay() {
    let mut world = World::with_group(1, 1, &[NATIVE_HEARTBEAT; 3]);
    // The preferred replica reports the shortest log, as it may while messages are being written.
    world.replica(1).heartbeat_fields += " electionPriority=2 maxOffset=30";
    world.replica(2).heartbeat_fields += " electionPriority=1 maxOffset=20";
    world.replica(3).heartbeat_fields += " electionPriority=0 maxOffset=10";
    world.advance(20_000);
    assert_eq!(world.groups()[0].master_epoch, 1, "rebalancing is off by default");

    assert_eq!(world.call_leader(1009, "", REBALANCE_AFTER_10_SECONDS).code, 0);
    let elapsed = world.run_until("the master is told to hand over", |world| {
        world.replicas[&1].last_response.ext.get("handOver") == Some("true")
    });
    assert!((9_900..=10_500).contains(&elapsed), "{elapsed}");
    assert_eq!(world.master(), Some(1), "the master still has its lease");
    world.replica(1).heartbeat_fields += " spentEpoch=1";
    world.replica(1).leased_until = 0;
    assert!(wait_until_elected(&mut world, 3) <= 250);
    world.advance(30_000);
    assert_eq!(world.groups()[0].master_epoch, 2);
}

#[test]
fn maintenance_decides_only_among_equally_long_logs() {
    for (offset, expected) in [(10, 3), (20, 2)] {
        let mut world = World::with_group(1, 1, &[NATIVE_HEARTBEAT; 3]);
        world.replica(2).heartbeat_fields += &format!(" maintenance=true maxOffset={offset}");
        world.replica(3).heartbeat_fields += " maxOffset=10";
        world.block_heartbeats(1);
        world.run_until("the master is replaced", |world| world.master().is_some_and(|id| id != 1));
        assert_eq!(world.master(), Some(expected));
    }
}

#[test]
fn a_master_in_maintenance_stays_if_no_other_replica_can_lead() {
    let in_maintenance = format!("{NATIVE_HEARTBEAT} maintenance=true");
    let mut world = World::with_group(1, 1, &[in_maintenance.as_str(); 2]);
    world.advance(30_000);
    assert_eq!(world.groups()[0].master_epoch, 1);
}

#[test]
fn rebalancing_skips_replicas_that_cannot_safely_take_over() {
    let preferred = format!("{NATIVE_HEARTBEAT} electionPriority=0");
    let assert_master_stays = |mut world: World, case: &str| {
        assert_eq!(world.call_leader(1009, "", REBALANCE_AFTER_10_SECONDS).code, 0);
        world.advance(30_000);
        assert_eq!(world.groups()[0].master_epoch, 1, "{case}");
    };
    for slave in [
        NATIVE_HEARTBEAT,
        "electionPriority=0",
        &format!("{preferred} unfit=true"),
        &format!("{preferred} inDoubt=true"),
    ] {
        assert_master_stays(World::with_group(1, 1, &[NATIVE_HEARTBEAT, slave]), slave);
    }
    assert_master_stays(World::with_group(1, 1, &["", &preferred]), "a Java master");
    let mut world = World::with_group(1, 1, &[NATIVE_HEARTBEAT; 2]);
    world.add_replica(&preferred);
    assert_master_stays(world, "a replica outside the SyncStateSet");
}

#[test]
fn rebalance_delay_starts_again_when_the_preferred_replica_fails() {
    let mut world = World::with_group(1, 1, &[NATIVE_HEARTBEAT, &format!("{NATIVE_HEARTBEAT} electionPriority=0")]);
    assert_eq!(world.call_leader(1009, "", REBALANCE_AFTER_10_SECONDS).code, 0);
    world.advance(5_000);
    world.block_heartbeats(2);
    world.advance(TIMEOUT_MILLIS + 1_000);
    world.replica(2).unreachable_controllers.clear();
    assert!(wait_until_elected(&mut world, 2) >= 10_000);
}

#[test]
fn longest_existing_log_is_elected_above_all_previous_epochs() {
    let mut world = World::new(1, 1);
    world.add_replica("life=1 knownEpoch=0 spentEpoch=200000000 epoch=200000000 maxOffset=100");
    world.add_replica("life=1 knownEpoch=0 spentEpoch=200000000 epoch=200000000 maxOffset=200");
    wait_until_elected(&mut world, 2);
    assert!(world.groups()[0].master_epoch > 200_000_000);
}

#[test]
fn controller_downtime_does_not_cause_failover() {
    let mut world = World::with_group(1, 1, &[NATIVE_HEARTBEAT; 2]);
    for restarts in [false, true] {
        world.block_heartbeats(1);
        world.now += 60_000;
        if restarts {
            world.start(0);
        }
        world.advance(1_000);
        world.replica(1).unreachable_controllers.clear();
        world.advance(15_000);
        assert_eq!(world.groups()[0].master_epoch, 1);
    }
}

#[test]
fn slaves_find_a_master_whose_former_address_was_registered_last() {
    let mut world = World::with_group(1, 1, &[NATIVE_HEARTBEAT; 2]);
    assert_eq!(world.call_leader(CONTROLLER_REGISTER_BROKER, "brokerId=1 brokerAddress=replica1:2", "").code, 0);
    world.advance(TIMEOUT_MILLIS);
    assert_eq!(world.call_leader(CONTROLLER_GET_REPLICA_INFO, "", "").ext.get("masterAddress"), Some("replica1:1"));
}

/// Replica 2 is master in epoch 2 and never reports a confirmed offset. Its successor is restored to a log of epoch 1.
#[test]
fn an_election_waits_for_a_former_master_whose_log_has_a_later_epoch() {
    for (log_epoch, expected_master) in [(1, Some(1)), (2, None)] {
        let mut world = World::with_group(1, 1, &[NATIVE_HEARTBEAT; 2]);
        world.block_heartbeats(1);
        wait_until_elected(&mut world, 2);
        world.replica(1).unreachable_controllers.clear();
        for id in [1, 2] {
            world.replica(id).heartbeat_fields =
                format!("life=1 knownEpoch=2 spentEpoch=1 epoch={log_epoch} maxOffset=9");
        }
        world.advance(TIMEOUT_MILLIS);
        world.block_heartbeats(2);
        wait_until_elected(&mut world, 1);
        let set = r#"{"syncStateSet":[1],"syncStateSetEpoch":4}"#;
        let response = world.call_leader(CONTROLLER_ALTER_SYNC_STATE_SET, "masterBrokerId=1 masterEpoch=3", set);
        assert_eq!(response.remark, None);

        world.kill_replica(1);
        world.run_until("the group has no master", |world| world.master().is_none());
        let epoch = world.groups()[0].master_epoch;
        let heartbeat_fields = format!("life=2 knownEpoch={epoch} spentEpoch=1 epoch=1 maxOffset=9 inDoubt=true");
        *world.replica(1) = Replica { heartbeat_fields, ..Replica::default() };
        world.advance(15_000);
        assert_eq!(world.master(), expected_master, "the log of replica 2 ends in epoch {log_epoch}");
    }
}
