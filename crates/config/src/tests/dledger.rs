//! Tests of DLedger configuration.
//!
//! A member id such as `n4` has the member number 4. The `Dledger` struct identifies members by these numbers, and its
//! field `me` is the broker's own number.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::{diagnostic_lines, fake_host, load};
use crate::{Broker, Config, Dledger, Peer, Ports, Role, summary};

/// Java's stock DLedger file, with additions that are typical of real deployments.
const STOCK_JAVA_CONF: &str = "\
brokerClusterName = RaftCluster
brokerName=RaftNode00
listenPort=30911
storePathRootDir=/tmp/rmqstore/node00
storePathCommitLog=/tmp/rmqstore/node00/commitlog
enableDLegerCommitLog=true
dLegerGroup=RaftNode00
dLegerPeers=n0-127.0.0.1:40911;n1-my-host:40912;n2-[::1]:40913
## must be unique
dLegerSelfId=n0
";

/// Two DLedger members in one process.
const TWO_MEMBERS: &str = "\
[defaults]
brokerName = \"g\"
enableDLegerCommitLog = true
dLegerPeers = [\"n1-h:2\", \"n0-h:1\"]
storePathRootDir = \"d/${brokerName}-${brokerId}\"
[[broker]]
dLegerSelfId = \"n0\"
listenPort = 10911
[[broker]]
dLegerSelfId = \"n1\"
listenPort = 20911
";

fn load_config(text: &str) -> Config {
    match load(text, &fake_host(&[("n0.conf", STOCK_JAVA_CONF)], &[])) {
        Ok((config, _)) => config,
        Err(errors) => panic!("{errors}"),
    }
}

/// Loads one DLedger broker with `broker_keys` and asserts that its errors or warnings are `expected`.
fn check(broker_keys: &str, expected: &[&str]) {
    let text = format!("[[broker]]\nbrokerName = \"g\"\nenableDLegerCommitLog = true\n{broker_keys}");
    assert_eq!(diagnostic_lines(load(&text, &fake_host(&[], &[]))), expected, "{text}");
}

fn peer(member: u32, address: &str) -> Peer {
    Peer { member, address: address.to_owned() }
}

#[test]
fn a_stock_java_dledger_file_is_loaded() {
    let broker: Broker = load_config("[[broker]]\ninclude = \"n0.conf\"").brokers.remove(0);
    assert_eq!(broker.identity.to_string(), "RaftCluster_RaftNode00_0");
    assert_eq!(broker.role, Role::Dledger);
    assert_eq!(broker.ports, Ports { main: 30911, fast: 30909, ha: 40911 });
    assert_eq!(broker.store.root, PathBuf::from("/tmp/rmqstore/node00"));
    let expected = Dledger {
        group: "RaftNode00".into(),
        me: 0,
        peers: vec![peer(0, "127.0.0.1:40911"), peer(1, "my-host:40912"), peer(2, "[::1]:40913")],
        preferred: vec![],
        learners: vec![],
        heartbeat: Duration::from_millis(200),
        election_min: Duration::from_secs(1),
        election_max: Duration::from_secs(2),
    };
    assert_eq!(broker.dledger, Some(expected));
}

#[test]
fn members_of_one_process_get_distinct_directories_and_ids() {
    let config = load_config(TWO_MEMBERS);
    let expected = "\
container   0.0.0.0:10811 and 10809
registers   nowhere

BROKER  CLUSTER         ROLE     ADDRESS         FAST   HA  FLUSH  STORE
g-0     DefaultCluster  DLEDGER  10.0.0.7:10911  10909  1   sync   d/g-0
g-1     DefaultCluster  DLEDGER  10.0.0.7:20911  20909  2   sync   d/g-1
";
    assert_eq!(summary(&config), expected);
    let member = config.brokers[1].dledger.as_ref().expect("the broker is a DLedger member");
    assert_eq!((member.local_peer(), member.peer(7)), (Some(&peer(1, "h:2")), None));
}

#[test]
fn all_keys_are_read() {
    let text = "\
[[broker]]
brokerName = \"g\"
enableDLegerCommitLog = true
dLegerGroup = \"other\"
dLegerPeers = \"n7-h:1; b3-h:2;n4-h:3;\"
dLegerSelfId = \"n4\"
preferredLeaderId = \"n7;n4\"
[broker.raft]
heartbeat_millis = 20
election_timeout_millis = [100, \"1s\"]
learners = [\"n3\"]
";
    let member = load_config(text).brokers.remove(0).dledger.expect("the broker is a DLedger member");
    assert_eq!(member.voters().collect::<Vec<_>>(), [4, 7]);
    let expected = Dledger {
        group: "other".into(),
        me: 4,
        peers: vec![peer(3, "h:2"), peer(4, "h:3"), peer(7, "h:1")],
        preferred: vec![7, 4],
        learners: vec![3],
        heartbeat: Duration::from_millis(20),
        election_min: Duration::from_millis(100),
        election_max: Duration::from_secs(1),
    };
    assert_eq!(member, expected);
}

#[test]
fn peers_and_member_ids_are_validated() {
    check("dLegerPeers = \"n0-h:1\"\ndLegerSelfId = \"n0\"", &[]);
    check("", &["container.toml:1: dLegerPeers has 0 members: a DLedger group has 1 to 15"]);
    check(
        "dLegerPeers = \"n0-h:1\"",
        &["container.toml:1: enableDLegerCommitLog without dLegerSelfId: set it to this broker's id in dLegerPeers"],
    );
    check(
        "dLegerPeers = \"n0-h:1\"\ndLegerSelfId = \"n1\"",
        &["container.toml:5: dLegerSelfId = n1 is not among dLegerPeers"],
    );
    check(
        "dLegerPeers = \"n0-h:1\"\ndLegerSelfId = 0",
        &["container.toml:5: dLegerSelfId = 0: expected id such as n0"],
    );
    for invalid in ["n0-h", "n0-h:0", "n0-:1", "0-h:1", "n-h:1", "nx-h:1", "n0:1", "n4294967296-h:1"] {
        let message = format!(
            "container.toml:4: dLegerPeers = {invalid:?}: expected list of n0-host:port, or one text separated by ;"
        );
        check(&format!("dLegerPeers = {invalid:?}\ndLegerSelfId = \"n0\""), &[&message]);
    }
    check(
        "dLegerPeers = \"n0-h:1;n0-h:2;b0-h:1\"\ndLegerSelfId = \"n0\"",
        &[
            "container.toml:4: dLegerPeers has two members with the number 0",
            "container.toml:4: dLegerPeers has two members at h:1",
        ],
    );
    check(
        "dLegerPeers = \"n0-h:1;n1-h:2\"\ndLegerSelfId = \"n0\"\npreferredLeaderId = \"n2;n1\"\nraft.learners = \
         \"n1;n3\"",
        &[
            "container.toml:6: preferredLeaderId = n2 is not among dLegerPeers",
            "container.toml:6: preferredLeaderId = n1 is one of raft.learners: it never leads",
            "container.toml:7: raft.learners = n3 is not among dLegerPeers",
        ],
    );
    check(
        "dLegerPeers = \"n0-h:1\"\ndLegerSelfId = \"n0\"\nraft.learners = \"n0\"",
        &["container.toml:6: raft.learners lists all of dLegerPeers, so no member can become leader"],
    );
}

#[test]
fn peers_cause_a_warning_unless_dledger_is_switched_on_or_off_explicitly() {
    let warnings = |line: &str| {
        let text = format!("[[broker]]\nbrokerName = \"g\"\ndLegerPeers = \"n0-h:1\"\n{line}");
        diagnostic_lines(load(&text, &fake_host(&[], &[]))).join("\n")
    };
    assert!(warnings("").contains("container.toml:3: dLegerPeers: ignored without enableDLegerCommitLog = true"));
    assert_eq!(warnings("enableDLegerCommitLog = false"), "");
}

#[test]
fn controllers_cause_a_warning_unless_controller_mode_is_switched_on_or_off_explicitly() {
    let warnings = |line: &str| {
        let text = format!("[[broker]]\nbrokerName = \"g\"\ncontrollerAddr = \"h:1\"\n{line}");
        diagnostic_lines(load(&text, &fake_host(&[], &[]))).join("\n")
    };
    assert!(warnings("").contains("container.toml:3: controllerAddr: ignored without enableControllerMode = true"));
    assert_eq!(warnings("enableControllerMode = false"), "");
}

#[test]
fn role_keys_are_ignored_and_conflicting_settings_rejected() {
    check(
        "dLegerPeers = \"n0-h:1\"\ndLegerSelfId = \"n0\"\nbrokerRole = \"SLAVE\"\nbrokerId = 3\nhaListenPort = \
         9\ndLegerGroup = \"x\"",
        &[
            "warning: container.toml:6: brokerRole: ignored with enableDLegerCommitLog: the group elects its leader",
            "warning: container.toml:7: brokerId: ignored with enableDLegerCommitLog: the id is derived from \
             dLegerSelfId",
            "warning: container.toml:8: haListenPort: ignored with enableDLegerCommitLog: replication uses the port \
             in dLegerPeers",
            "warning: container.toml:9: dLegerGroup: differs from brokerName, by which clients know the group",
        ],
    );
    check(
        "dLegerPeers = \"n0-h:1\"\ndLegerSelfId = \"n0\"\nenableSlaveActingMaster = true",
        &["container.toml:6: enableSlaveActingMaster with enableDLegerCommitLog: a DLedger group elects its leader"],
    );
    check(
        "dLegerPeers = \"n0-h:1\"\ndLegerSelfId = \"n0\"\nraft.heartbeat_millis = 600",
        &["container.toml:1: raft.election_timeout_millis starts below two heartbeat intervals of 600 ms: one \
             lost heartbeat would trigger an election"],
    );
    for invalid in ["[2000, 1000]", "1000", "[1, 2]", "\"1000\""] {
        let message = format!(
            "container.toml:6: raft.election_timeout_millis = {invalid}: expected two times in ms, the shorter \
             first, 50ms to 600000ms, as a list or one text separated by ;"
        );
        // The error message prints the elements of a list as quoted strings.
        let message = message.replace("[2000, 1000]", "[\"2000\", \"1000\"]").replace("[1, 2]", "[\"1\", \"2\"]");
        check(
            &format!("dLegerPeers = \"n0-h:1\"\ndLegerSelfId = \"n0\"\nraft.election_timeout_millis = {invalid}"),
            &[&message],
        );
    }
}

#[test]
fn broker_names_and_dledger_groups_map_one_to_one() {
    let host_env = fake_host(&[], &[]);
    let check = |text: &str, expected: &[&str]| assert_eq!(diagnostic_lines(load(text, &host_env)), expected, "{text}");
    check(TWO_MEMBERS, &[]);
    check(
        &TWO_MEMBERS.replace("dLegerSelfId = \"n1\"", "dLegerSelfId = \"n1\"\nbrokerName = \"x\"\ndLegerGroup = \"g\""),
        &["container.toml:12: dLegerGroup = g is already used by brokerName = g"],
    );
    check(
        &TWO_MEMBERS
            .replace("dLegerSelfId = \"n1\"", "brokerId = 1\nbrokerRole = \"SLAVE\"\nenableDLegerCommitLog = false"),
        &["container.toml:2: brokerName = g is in no DLedger group here and in DLedger group g too"],
    );
    check(
        &TWO_MEMBERS.replace("n1-h:2", "n1-h:10911"),
        &["container.toml:4: port 10911 is the port in dLegerPeers of g-1 and already listenPort of g-0 at \
             container.toml:8"],
    );
}

#[test]
fn an_added_member_is_checked_for_port_collisions() {
    let text = "[[broker]]\nbrokerName = \"a\"\nlistenPort = 40910";
    let host_env = fake_host(&[("n0.conf", STOCK_JAVA_CONF)], &[]);
    let config = load_config(text);
    let (new, _) = config.broker_from_conf(Path::new("n0.conf"), &host_env).expect("a valid configuration");
    let clashes = config.check_neighbours(&config.brokers, &new).expect_err("both brokers use port 40911");
    let expected = "n0.conf:8: port 40911 is the port in dLegerPeers of RaftNode00-0 and already haListenPort of a-0 at \
         container.toml:3";
    assert_eq!(clashes.to_string(), expected);
}

#[test]
fn peers_can_be_added_and_removed_at_run_time() {
    let config = load_config(TWO_MEMBERS);
    let broker = &config.brokers[0];
    let peer_count_after = |text: &str| match broker.update(text) {
        Ok((new, _)) => Ok(new.dledger.expect("the broker is a DLedger member").peers.len()),
        Err(errors) => Err(errors.to_string()),
    };
    assert_eq!(peer_count_after("dLegerPeers=n0-h:1;n1-h:2;n2-h:3"), Ok(3));
    assert_eq!(peer_count_after("dLegerPeers=n0-h:1"), Ok(1));
    let address_error = "container.toml:4: the address of this broker in dLegerPeers cannot be changed while it runs";
    assert_eq!(peer_count_after("dLegerPeers=n0-h:9;n1-h:2"), Err(address_error.into()));
    let self_removed_errors = format!("container.toml:8: dLegerSelfId = n0 is not among dLegerPeers\n{address_error}");
    assert_eq!(
        peer_count_after("dLegerPeers=n1-h:2").map_err(|text| text.lines().count()),
        Err(self_removed_errors.lines().count())
    );
}
