//! Tests of the defaults that decide what an acknowledgement means.

use super::{fake_host, load};
use crate::{Broker, FlushDiskType, Role};

const SYNC_MASTER: &str = "brokerRole = 'SYNC_MASTER'\n";
const CONTROLLED: &str = "enableControllerMode = true\ncontrollerAddr = 'x:1'\n";

fn broker(keys: &str) -> Broker {
    load(&format!("[[broker]]\nbrokerName = 'a'\n{keys}"), &fake_host(&[], &[])).unwrap().0.brokers.remove(0)
}

#[test]
fn a_file_that_says_nothing_gets_the_settings_that_lose_nothing() {
    let host_env = fake_host(&[("a.conf", "brokerName=a")], &[]);
    let from_java_file = load("[[broker]]\ninclude = 'a.conf'", &host_env).unwrap().0.brokers.remove(0);
    for broker in [broker(""), from_java_file] {
        assert_eq!((broker.store.flush.disk, broker.writes_checksums()), (FlushDiskType::Sync, true));
    }
    assert!(broker(CONTROLLED).controller_mode.unwrap().all_ack);
}

#[test]
fn a_sync_master_waits_for_a_slave_unless_a_key_says_otherwise() {
    let member = "enableDLegerCommitLog = true\ndLegerPeers = 'n0-x:1'\ndLegerSelfId = 'n0'";
    for (keys, expected) in [
        ("", (2, 2)),
        ("totalReplicas = 3", (2, 3)),
        ("totalReplicas = 1", (1, 1)),
        ("inSyncReplicas = 1", (1, 2)),
        (CONTROLLED, (1, 1)),
        (member, (1, 1)),
    ] {
        let replication = broker(&format!("{SYNC_MASTER}{keys}")).replication;
        assert_eq!((replication.in_sync, replication.total), expected, "{keys}");
    }
}

#[test]
fn a_sync_master_that_gains_a_slave_at_run_time_waits_for_it() {
    let in_sync_after = |keys: &str, request: &str| {
        broker(&format!("{SYNC_MASTER}totalReplicas = 1\n{keys}")).update(request).unwrap().0.replication.in_sync
    };
    assert_eq!(in_sync_after("", "totalReplicas=3"), 2);
    assert_eq!(in_sync_after("", "totalReplicas=3\ninSyncReplicas=3"), 3);
    assert_eq!(in_sync_after("inSyncReplicas = 1", "totalReplicas=3"), 1);
}

#[test]
fn the_minimum_sync_state_set_follows_the_number_of_electable_replicas() {
    // The keys, the known replicas, the learners among them, and the minimum.
    for (keys, replicas, learners, expected) in [
        ("", 1, 0, 1),
        ("", 2, 0, 1),
        ("", 3, 0, 2),
        ("", 5, 0, 2),
        ("", 3, 1, 1),
        ("totalReplicas = 3", 1, 0, 2),
        ("minInSyncReplicas = 1", 3, 0, 1),
        ("minInSyncReplicas = 3", 3, 0, 3),
        ("inSyncReplicas = 2", 2, 0, 2),
        ("inSyncReplicas = 2\nallAckInSyncStateSet = true", 2, 0, 1),
    ] {
        let minimum = broker(&format!("{CONTROLLED}{keys}")).min_sync_state_set(replicas, learners);
        assert_eq!(minimum, expected, "{keys:?} with {replicas} replicas and {learners} learners");
    }
}

#[test]
fn a_reload_notices_a_minimum_that_replaces_the_derived_one() {
    let is_risky = |minimum: u32| {
        let changes = broker(CONTROLLED).changes_to(&broker(&format!("{CONTROLLED}minInSyncReplicas = {minimum}")));
        changes[0].risk.is_some()
    };
    assert_eq!([1, 2].map(is_risky), [true, false]);
}

#[test]
fn a_master_without_a_role_waits_for_the_slave_that_its_file_counts() {
    for (keys, role, in_sync) in [
        ("", Role::AsyncMaster, 1),
        ("totalReplicas = 1", Role::AsyncMaster, 1),
        ("totalReplicas = 3", Role::SyncMaster, 2),
        ("totalReplicas = 3\nbrokerRole = 'ASYNC_MASTER'", Role::AsyncMaster, 1),
        (&format!("totalReplicas = 3\n{CONTROLLED}"), Role::Slave, 1),
    ] {
        let master = broker(keys);
        assert_eq!((master.role, master.replication.in_sync), (role, in_sync), "{keys}");
    }
}
