//! Tests of loading `container.toml` and the files that it refers to.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use mqcontainer_env::testing::repository_file;

use super::{diagnostic_lines, fake_host, load};
use crate::{Broker, Config, FlushDiskType, Ports, Replication, Role, summary};

/// A file in the style of Java's stock files, with typical user additions.
const STOCK_JAVA_CONF: &str = "\
# A broker of the default cluster
brokerClusterName = DefaultCluster
brokerName = broker-b
brokerId = 0
deleteWhen = 04
fileReservedTime = 48
brokerRole = ASYNC_MASTER
flushDiskType = SYNC_FLUSH
listenPort=20911
storePathRootDir=/data/b
storePathConsumeQueue=/data/b/consumequeue
namesrvAddr=10.0.0.1:9876;10.0.0.2:9876
sendMessageThreadPoolNums=16
";

/// Loads `text` with `broker-b.conf` available and asserts that its errors or warnings are `expected`.
fn assert_diagnostics(text: &str, expected: &[&str]) {
    let host_env = fake_host(&[("broker-b.conf", STOCK_JAVA_CONF)], &[("HOME", "/home/mq")]);
    assert_eq!(diagnostic_lines(load(text, &host_env)), expected, "{text}");
}

fn load_config(text: &str) -> Config {
    let host_env = fake_host(&[("broker-b.conf", STOCK_JAVA_CONF)], &[("HOME", "/home/mq")]);
    match load(text, &host_env) {
        Ok((config, _)) => config,
        Err(errors) => panic!("{errors}"),
    }
}

fn load_broker(keys: &str) -> Broker {
    load_config(&format!("[[broker]]\nbrokerName = \"a\"\n{keys}")).brokers.remove(0)
}

#[test]
fn the_built_in_configuration_is_valid() {
    let expected = "\
container   127.0.0.1:10811 and 10809
namesrv     127.0.0.1:9876
http        127.0.0.1:5557
proxy       127.0.0.1:8081 (gRPC)
registers   at 127.0.0.1:9876

BROKER      CLUSTER         ROLE         ADDRESS          FAST   HA     FLUSH  STORE
broker-a-0  DefaultCluster  SYNC_MASTER  127.0.0.1:10911  10909  10912  sync   data/broker-a-0
broker-a-1  DefaultCluster  SLAVE        127.0.0.1:10921  10919  10922  sync   data/broker-a-1
broker-d-0  DefaultCluster  DLEDGER      127.0.0.1:20911  20909  20912  sync   data/broker-d-0
broker-d-1  DefaultCluster  DLEDGER      127.0.0.1:20921  20919  20922  sync   data/broker-d-1
broker-d-2  DefaultCluster  DLEDGER      127.0.0.1:20931  20929  20932  sync   data/broker-d-2
";
    assert_eq!(summary(&load_config(&repository_file("container.toml"))), expected);
    assert_diagnostics(&repository_file("container.toml"), &[]);
}

#[test]
fn a_broker_name_may_name_its_machine_room_but_a_cluster_name_may_not() {
    let table = "[[broker]]\nbrokerName = \"east@orders\"\n";
    assert_eq!(load_config(table).brokers[0].identity.name, "east@orders");
    assert_diagnostics(
        &format!("{table}brokerClusterName = \"east@c\"\n"),
        &["container.toml:3: brokerClusterName may not contain @, because it becomes part of topic names"],
    );
}

#[test]
fn a_stock_java_file_loads_unchanged() {
    let text = "[[broker]]\ninclude = \"broker-b.conf\"\nfileReservedTime = \"3d\"";
    assert_diagnostics(
        text,
        &[
            "warning: broker-b.conf:11: storePathConsumeQueue: Java ignores this key: consume queues are always in \
             consumequeue under storePathRootDir",
            "warning: broker-b.conf:13: sendMessageThreadPoolNums: known to Java, not implemented here",
        ],
    );
    let broker = load_config(text).brokers.remove(0);
    assert_eq!(broker.identity.to_string(), "DefaultCluster_broker-b_0");
    assert_eq!(broker.role, Role::AsyncMaster);
    assert_eq!(broker.ports, Ports { main: 20911, fast: 20909, ha: 20912 });
    assert_eq!(broker.store.flush.disk, FlushDiskType::Sync);
    assert_eq!(broker.store.commit_log, PathBuf::from("/data/b/commitlog"));
    assert_eq!(broker.store.retention.delete_when, [4]);
    assert_eq!(broker.store.retention.file_reserved, Duration::from_hours(72));
    let conf_file = broker.origin;
    assert_eq!(conf_file, Some(PathBuf::from("broker-b.conf")));
}

#[test]
fn inline_keys_override_the_included_file_which_overrides_defaults() {
    let values = |text: &str, names: [&str; 2]| {
        let effective = load_config(text).brokers.remove(0).effective();
        names.map(|name| effective[name].clone())
    };
    let names = ["fileReservedTime", "regionId"];
    assert_eq!(values("[[broker]]\nbrokerName = \"a\"", names), ["72", "DefaultRegion"]);
    let defaults = "[defaults]\nfileReservedTime = 1\nregionId = \"r\"\n[[broker]]\n";
    assert_eq!(values(&format!("{defaults}brokerName = \"a\""), names), ["1", "r"]);
    assert_eq!(values(&format!("{defaults}include = \"broker-b.conf\""), names), ["48", "r"]);
    let with_inline_key = format!("{defaults}include = \"broker-b.conf\"\nfileReservedTime = 2");
    assert_eq!(values(&with_inline_key, names), ["2", "r"]);
}

#[test]
fn placeholders_are_substituted() {
    let text = "\
[defaults]
brokerClusterName = \"c\"
storePathRootDir = \"/d/${brokerClusterName}/${brokerName}-${brokerId}\"
[[broker]]
brokerName = \"a\"
[[broker]]
brokerName = \"b\"
listenPort = 20911
";
    let roots: Vec<_> = load_config(text).brokers.into_iter().map(|broker| broker.store.root).collect();
    assert_eq!(roots, [PathBuf::from("/d/c/a-0"), PathBuf::from("/d/c/b-0")]);
    assert_diagnostics(
        "[[broker]]\nbrokerName = \"a\"\nstorePathRootDir = \"${user.home}/store\"",
        &["container.toml:3: storePathRootDir = \"${user.home}/store\": only ${env:NAME}, ${brokerName}, \
           ${brokerId} and ${brokerClusterName} are filled in, and ${host} in a cluster file"],
    );
}

#[test]
fn computed_defaults_derive_from_other_keys() {
    let broker = load_broker("brokerIP1 = \"10.1.1.1\"\nmappedFileSizeConsumeQueue = 21");
    assert_eq!(broker.addresses.ha.to_string(), "10.1.1.1");
    assert_eq!(broker.store.root, PathBuf::from("/home/mq/store"));
    assert_eq!(broker.store.consume_queue_file_bytes, 40, "rounded up to whole entries of 20 bytes");
    let config = load_config("[[broker]]\nbrokerName = \"a\"");
    assert_eq!(config.container.worker_threads, 2);
    assert_eq!(config.brokers[0].addresses.client.to_string(), "10.0.0.7");
    assert_eq!(config.brokers[0].ports.main, 6888, "Java's default in a container");
}

#[test]
fn namesrv_addr_falls_back_to_the_environment_then_the_embedded_name_server() {
    let namesrv_addrs_or_error = |text: &str, vars: &[(&str, &str)]| match load(text, &fake_host(&[], vars)) {
        Ok((config, _)) => config.container.namesrv_addrs.join(" "),
        Err(errors) => errors.to_string(),
    };
    let env = [("NAMESRV_ADDR", "e:1;f:2")];
    assert_eq!(namesrv_addrs_or_error("[container]\nnamesrvAddr = [\"a:1\", \"b:2\"]\n[namesrv]", &env), "a:1 b:2");
    assert_eq!(namesrv_addrs_or_error("[container]\nnamesrvAddr = \"a:1; b:2;\"\n[namesrv]", &env), "a:1 b:2");
    assert_eq!(namesrv_addrs_or_error("[container]\nnamesrvAddr = \"\"\n[namesrv]", &env), "");
    assert_eq!(namesrv_addrs_or_error("[namesrv]", &env), "e:1 f:2");
    assert_eq!(namesrv_addrs_or_error("[namesrv]\nbindAddress = \"10.0.0.9\"", &[]), "10.0.0.9:9876");
    assert_eq!(namesrv_addrs_or_error("[namesrv]\nlistenPort = 9000", &[]), "127.0.0.1:9000");
    assert_eq!(namesrv_addrs_or_error("[[broker]]\nbrokerName = \"a\"", &[]), "");
    assert_eq!(
        namesrv_addrs_or_error("[namesrv]", &[("NAMESRV_ADDR", "nowhere")]),
        "environment variable NAMESRV_ADDR = nowhere: expected list of host:port, or one text separated by ;"
    );
}

#[test]
fn a_java_container_file_is_loaded_and_its_brokers_are_checked_for_conflicts() {
    let text = "listenPort=10000\nnamesrvAddr=n:9876\nbrokerConfigPaths=b.conf:c.conf\nserverSelectorThreads=3\n";
    let files = [("/etc/mq/b.conf", "brokerName=b"), ("/etc/mq/c.conf", "brokerName=c\nlistenPort=7000")];
    let host_env = fake_host(&files, &[]);
    let result = Config::load(Path::new("/etc/mq/container.conf"), text.as_bytes(), &host_env);
    let expected = ["/etc/mq/c.conf:1: /work/store is storePathRootDir of c-0 and the same as /work/store, which is \
         storePathRootDir of b-0 at /etc/mq/b.conf:1"];
    assert_eq!(diagnostic_lines(result), expected, "a shared store directory is an error, although Java allows it");
}

#[test]
fn unknown_keys_are_errors_that_suggest_the_most_similar_key() {
    assert_diagnostics(
        "[container]\nlistenport = 1\n[brokers]\n[http]\n[[broker]]\nbrokerName = \"a\"\nbrokerIp1 = \"::1\"\n\
         limits.inflight_byte = 1\nkvConfigPath = 1\nwhatever = 1\nmaxMessagesSize = 1\n",
        &[
            "container.toml:2: unknown key listenport in [container], did you mean listenPort?",
            "container.toml:3: unknown table or key brokers, did you mean broker?",
            "container.toml:7: unknown key brokerIp1 in [[broker]], did you mean brokerIP1?",
            "container.toml:8: unknown key limits.inflight_byte in [[broker]], did you mean limits.inflight_bytes?",
            "container.toml:9: unknown key kvConfigPath in [[broker]], it belongs in [namesrv]",
            "container.toml:10: unknown key whatever in [[broker]]",
            "container.toml:11: unknown key maxMessagesSize in [[broker]], did you mean maxMessageSize?",
        ],
    );
}

#[test]
fn errors_for_invalid_values_say_what_is_expected() {
    assert_diagnostics(
        "[[broker]]\nbrokerName = \"a b\"\nbrokerRole = \"MASTER\"\nlistenPort = 2\nbrokerIP1 = \"10.0.1\"\n\
         deleteWhen = \"24\"\nmappedFileSizeCommitLog = \"3GiB\"\nfileReservedTime = \"90m\"\nautoCreateTopicEnable = \"yes\"\n\
         messageDelayLevel = \"1s 2x\"\ntraceOn = 1.5\n",
        &[
            "container.toml:2: brokerName = \"a b\": expected name of letters, digits and _-.|%@, at most 127 \
             characters",
            "container.toml:3: brokerRole = \"MASTER\": expected one of ASYNC_MASTER, SYNC_MASTER, SLAVE",
            "container.toml:4: listenPort = 2: expected number, 3 to 65534",
            "container.toml:5: brokerIP1 = \"10.0.1\": expected IP address or host name",
            "container.toml:6: deleteWhen = \"24\": expected hours of the day, 00 to 23, separated by ;",
            "container.toml:7: mappedFileSizeCommitLog = \"3GiB\": expected bytes, 4KiB to 2147483647",
            "container.toml:8: fileReservedTime = \"90m\": expected time in h, 0h to 1000000h, in whole hours, written like \"72h\" or \"7 days\"",
            "container.toml:9: autoCreateTopicEnable = \"yes\": expected true or false",
            "container.toml:10: messageDelayLevel = \"1s 2x\": expected delays such as \"1s 5m 2h\", separated by \
             spaces",
            "container.toml:11: traceOn = 1.5: expected true or false",
        ],
    );
}

#[test]
fn malformed_file_structure_is_reported() {
    assert_diagnostics(
        "",
        &["container.toml: nothing to run: add a [[broker]], [namesrv], [controller] or [proxy] table"],
    );
    assert_diagnostics(
        "[namesrv]\n[broker]\nbrokerName = \"a\"",
        &["container.toml:2: broker must be written as [[broker]], once for each broker"],
    );
    assert_diagnostics(
        "namesrv = 9876\n[[broker]]",
        &[
            "container.toml:1: namesrv must be written as a table in square brackets",
            "container.toml:2: brokerName is missing in [[broker]]",
        ],
    );
    assert_diagnostics(
        "[namesrv]\n[defaults]\ndeleteWhen = 24\ninclude = \"x.conf\"",
        &[
            "container.toml:3: deleteWhen = 24: expected hours of the day, 00 to 23, separated by ;",
            "container.toml:4: include must be written as a key of a [[broker]] table",
        ],
    );
    assert_diagnostics(
        "[container]\nbrokerConfigPaths = \"none.conf\"\n[[broker]]\ninclude = \"x.conf\"\n[[broker]]\ninclude = 1",
        &[
            "container.toml:2: none.conf: no such file",
            "container.toml:4: x.conf: no such file",
            "container.toml:6: include = 1: expected path",
        ],
    );
    assert_diagnostics(
        "[[broker]]\nbrokerName = \n",
        &["container.toml:2: string values must be quoted, expected literal string; write a value like 10, true, \
           \"72h\" or \"text\""],
    );
}

#[test]
fn roles_ids_and_replica_counts_must_be_consistent() {
    let check = |broker_keys: &str, expected: &[&str]| {
        assert_diagnostics(&format!("[[broker]]\nbrokerName = \"a\"\n{broker_keys}"), expected);
    };
    check("brokerRole = \"SYNC_MASTER\"", &[]);
    check("brokerId = 1", &["container.toml:3: brokerRole = ASYNC_MASTER with brokerId = 1: the id of a master is 0"]);
    check(
        "brokerRole = \"SLAVE\"",
        &["container.toml:1: brokerRole = SLAVE with brokerId = 0: the id of a slave is greater than 0"],
    );
    check("brokerRole = \"SLAVE\"\nbrokerId = 1\nhaMasterAddress = \"10.0.0.8:10912\"", &[]);
    check(
        "brokerRole = \"SYNC_MASTER\"\nbrokerId = 2",
        &["container.toml:4: brokerRole = SYNC_MASTER with brokerId = 2: the id of a master is 0"],
    );
    check("haMasterAddress = \"master\"", &["container.toml:3: haMasterAddress = \"master\": expected host:port"]);
    check(
        "brokerRole = \"SLAVE\"\nbrokerId = 1\nenableSlaveActingMaster = true\ntotalReplicas = 2",
        &["warning: container.toml:5: enableSlaveActingMaster: without slaveReadEnable an acting slave refuses \
             the consumers sent to it"],
    );
    check(
        "enableSlaveActingMaster = true",
        &["warning: container.toml:3: enableSlaveActingMaster: gives no protection with totalReplicas = 1: a \
             restarted broker does not catch up with the others; set totalReplicas to the size of the group"],
    );
    check("inSyncReplicas = 2", &["container.toml:3: inSyncReplicas = 2 is more than totalReplicas = 1"]);
    check("totalReplicas = 3\ninSyncReplicas = 2\nminInSyncReplicas = 2", &[]);
    check(
        "totalReplicas = 3\ninSyncReplicas = 2\nminInSyncReplicas = 3",
        &["container.toml:5: minInSyncReplicas = 3 is more than inSyncReplicas = 2"],
    );
    check("enableDLegerCommitLog = false\nstoreType = \"default\"", &[]);
    check(
        "storePathRootDir = \"/s\"\nstorePathCommitLog = \"/s/config/log\"",
        &["container.toml:4: storePathCommitLog = /s/config/log holds other files of storePathRootDir = /s"],
    );
    check(
        "storePathCommitLog = \"/d1/log,/d2/log\"",
        &["container.toml:3: storePathCommitLog = /d1/log,/d2/log: several directories for one commit log are not \
             supported; stop the Java broker, move the files of all of them into one, and name only that one; if they \
             do not fit on one disk, see docs/migration/from-java.md"],
    );
}

#[test]
fn ports_must_not_collide() {
    assert_diagnostics(
        "[container]\nlistenPort = 10911\n[http]\nlisten = \"127.0.0.1:9876\"\n[namesrv]\nlistenPort = 9876\n\
         [defaults]\nstorePathRootDir = \"/d/${brokerName}\"\n\
         [[broker]]\nbrokerName = \"a\"\nlistenPort = 10913\n\
         [[broker]]\nbrokerName = \"b\"\nlistenPort = 20911\nhaListenPort = 20909\n",
        &[
            "container.toml:4: port 9876 is listen of [http] and already listenPort of [namesrv] at container.toml:6",
            "container.toml:11: port 10911 is listenPort - 2 of a-0 and already listenPort of [container] at \
             container.toml:2",
            "container.toml:15: port 20909 is haListenPort of b-0 and already listenPort - 2 of b-0 at \
             container.toml:14",
        ],
    );
    assert_diagnostics(
        "[container]\nbindAddress = \"127.0.0.1\"\n[namesrv]\nbindAddress = \"127.0.0.2\"\nlistenPort = 10811",
        &[],
    );
    // A master and its slave collide if both inherit `listenPort` from `[defaults]`.
    assert_diagnostics(
        "[defaults]\nbrokerName = \"a\"\nlistenPort = 20911\nstorePathRootDir = \"/d/${brokerId}\"\n\
         [[broker]]\nhaListenPort = 1\n[[broker]]\nbrokerId = 1\nbrokerRole = \"SLAVE\"\nhaListenPort = 2\n",
        &[
            "container.toml:3: port 20911 is listenPort of a-1 and already listenPort of a-0 at container.toml:3",
            "container.toml:3: port 20909 is listenPort - 2 of a-1 and already listenPort - 2 of a-0 at \
             container.toml:3",
        ],
    );
}

#[test]
fn brokers_must_not_share_identity_or_directories() {
    assert_diagnostics(
        "[[broker]]\nbrokerName = \"a\"\nstorePathRootDir = \"d/a\"\n\
         [[broker]]\nbrokerName = \"a\"\nlistenPort = 20911\nstorePathRootDir = \"d/b\"\n\
         [[broker]]\nbrokerName = \"c\"\nlistenPort = 30911\nstorePathRootDir = \"/work/d/./x/../a/c\"\n\
         [[broker]]\nbrokerName = \"d\"\nlistenPort = 40911\nstorePathRootDir = \"/d\"\nstorePathCommitLog = \"/work/d/b\"\n",
        &[
            "container.toml:5: broker DefaultCluster_a_0 is already defined at container.toml:2",
            "container.toml:11: /work/d/a/c is storePathRootDir of c-0 and inside /work/d/a, which is \
             storePathRootDir of a-0 at container.toml:3",
            "container.toml:16: /work/d/b is storePathCommitLog of d-0 and the same as /work/d/b, which is \
             storePathRootDir of a-0 at container.toml:7",
        ],
    );
}

#[test]
fn a_broker_name_belongs_to_one_cluster() {
    assert_diagnostics(
        "[defaults]\nbrokerName = \"a\"\nstorePathRootDir = \"/d/${brokerClusterName}\"\n\
         [[broker]]\nbrokerClusterName = \"x\"\n[[broker]]\nbrokerClusterName = \"y\"\nlistenPort = 7000",
        &["container.toml:2: brokerName = a is taken in x too: NameServers know brokers by name and id only"],
    );
}

#[test]
fn unreachable_addresses_are_reported() {
    assert_diagnostics(
        "[[broker]]\nbrokerName = \"a\"\nbrokerIP1 = \"0.0.0.0\"\nbrokerIP2 = \"::1\"",
        &["container.toml:3: brokerIP1 = 0.0.0.0: clients and slaves cannot connect to this address; to choose \
             where to listen, set bindAddress"],
    );
    assert_diagnostics(
        "[container]\nbindAddress = \"127.0.0.1\"\n[[broker]]\nbrokerName = \"a\"",
        &["warning: container.toml:3: brokerIP1: this address is advertised to remote clients, but bindAddress of \
             [container] is loopback"],
    );
}

#[test]
fn an_unknown_key_does_not_hide_a_port_collision() {
    assert_diagnostics(
        "[container]\nlistenPort = 7000\n[[broker]]\nbrokerName = \"a\"\nbrokerID = 1\nlistenPort = 7000",
        &[
            "container.toml:5: unknown key brokerID in [[broker]], did you mean brokerId?",
            "container.toml:6: port 7000 is listenPort of a-0 and already listenPort of [container] at \
             container.toml:2",
            "container.toml:6: port 6998 is listenPort - 2 of a-0 and already listenPort - 2 of [container] at \
             container.toml:2",
        ],
    );
}

#[test]
fn invalid_utf_8_is_an_error() {
    let errors = Config::load(Path::new("container.toml"), b"[http]\n# \xd6\n", &fake_host(&[], &[]));
    assert_eq!(diagnostic_lines(errors), ["container.toml:2: not UTF-8; save the file as UTF-8"]);
}

#[test]
fn a_key_set_in_several_tables_gets_one_warning() {
    assert_diagnostics(
        "[defaults]\ntimerStopEnqueue = false\nstorePathRootDir = \"/d/${brokerName}\"\n\
         [[broker]]\nbrokerName = \"a\"\n[[broker]]\nbrokerName = \"b\"\nlistenPort = 7000\ntimerStopEnqueue = true",
        &["warning: container.toml:2: timerStopEnqueue: known to Java, not implemented here (and 1 more)"],
    );
}

#[test]
fn a_broker_is_added_from_a_file_and_checked_against_the_running_ones() {
    let text = "[defaults]\nregionId = \"r\"\n[[broker]]\nbrokerName = \"a\"\nlistenPort = 20910\nstorePathRootDir = \
         \"/data\"";
    let host_env = fake_host(&[("broker-b.conf", STOCK_JAVA_CONF), ("bad.conf", "brokerId=x")], &[]);
    let (config, _) = load(text, &host_env).expect("a valid configuration");
    let (new, warnings) =
        config.broker_from_conf(Path::new("broker-b.conf"), &host_env).expect("a valid configuration");
    assert_eq!((new.requests.region_id.as_str(), warnings.0.len()), ("r", 3));
    // A broker's neighbours are the other brokers in its container.
    let clashes = config.check_neighbours(&config.brokers, &new).expect_err("a port and a directory collide");
    assert_eq!(
        clashes.to_string().lines().collect::<Vec<_>>(),
        [
            "broker-b.conf:9: port 20911 is listenPort of broker-b-0 and already haListenPort of a-0 at \
             container.toml:5",
            "broker-b.conf:10: /data/b is storePathRootDir of broker-b-0 and inside /data, which is \
             storePathRootDir of a-0 at container.toml:6",
        ]
    );
    assert_eq!(config.check_neighbours([], &new), Ok(()));
    let load_error = |path| config.broker_from_conf(Path::new(path), &host_env).map(|_| ()).map_err(|e| e.to_string());
    assert_eq!(load_error("none.conf"), Err("none.conf: no such file".into()));
    assert_eq!(
        load_error("bad.conf"),
        Err("bad.conf:1: brokerName is missing in [[broker]]\n\
             bad.conf:1: brokerId = \"x\": expected number, -9223372036854775807 to 9223372036854775807"
            .into())
    );
}

#[test]
fn delay_levels_are_parsed_and_capped() {
    let levels = load_broker("messageDelayLevel = \"1s 5m  2h\"").delay_levels;
    let delay = |level| levels.delay(level).map(|delay| delay.as_secs());
    let actual: BTreeMap<i32, Option<u64>> = [-1, 0, 1, 2, 3, 4].map(|level| (level, delay(level))).into();
    let expected = [(-1, None), (0, None), (1, Some(1)), (2, Some(300)), (3, Some(7200)), (4, Some(7200))];
    assert_eq!(actual, expected.into());
    assert_eq!(levels.max(), 3);
}

#[test]
fn replication_keys_are_read() {
    let java_defaults = Replication {
        master_ha_address: None,
        heartbeat: Duration::from_secs(5),
        // `haHousekeepingInterval`: the idle time after which a replication connection is closed.
        housekeeping: Duration::from_secs(20),
        batch_bytes: 32 << 10,
        max_gap_not_in_sync: 256 << 20,
        // The replication rate limit in bytes per second, set only with `haFlowControlEnable`.
        flow_limit: None,
        slave_timeout: Duration::from_secs(3),
        // `inSyncReplicas`, `minInSyncReplicas` and `totalReplicas`.
        in_sync: 1,
        min_in_sync: 1,
        total: 1,
        auto_in_sync: false,
    };
    assert_eq!(load_broker("").replication, java_defaults);
    let slave = load_broker(
        "brokerRole = \"SLAVE\"\nbrokerId = 2\ntotalReplicas = 3\ninSyncReplicas = 2\nhaMasterAddress = \"m:10912\"\n\
         haFlowControlEnable = true\nenableAutoInSyncReplicas = true",
    );
    assert_eq!(slave.role, Role::Slave);
    let expected = Replication {
        master_ha_address: Some("m:10912".into()),
        flow_limit: Some(100 << 20),
        in_sync: 2,
        total: 3,
        auto_in_sync: true,
        ..java_defaults
    };
    assert_eq!(slave.replication, expected);
}

#[test]
fn an_invalid_value_of_a_java_key_is_refused() {
    let broker = "[[broker]]\nbrokerName = 'a'";
    for (table, key, value) in [
        (broker, "logicalDiskSpaceCleanForciblyThreshold", "0.7"),
        (broker, "replicasPerDiskPartition", "-1"),
        (broker, "rmqAddressServerDomain", "'${DOMAIN}'"),
        (broker, "rmqAddressServerSubGroup", "1"),
        ("[container]", "fetchNamesrvAddrByAddressServer", "''"),
        ("[proxy]", "namesrvDomain", "false"),
        ("[proxy]", "namesrvDomainSubgroup", "1"),
    ] {
        let lines = diagnostic_lines(load(&format!("[namesrv]\n{table}\n{key} = {value}"), &fake_host(&[], &[])));
        assert!(matches!(&lines[..], [line, ..] if !line.starts_with("warning: ") && line.contains(key)), "{lines:?}");
    }
}

#[test]
fn a_time_that_is_out_of_range_gets_examples_with_units() {
    let text = "[[broker]]\nbrokerName = 'a'\ngroups.idle_timeout = 10\n";
    let error = load(text, &fake_host(&[], &[])).map(drop).unwrap_err().to_string();
    assert!(error.contains(r#"31536000000ms, written like "30s", "10m" or "7 days""#), "{error}");
}

#[test]
fn the_prefixes_of_expiring_groups_are_plain_names() {
    let load_prefixes = |prefixes: &str| {
        let text = format!("[[broker]]\nbrokerName = 'a'\ngroups.expiring_prefixes = {prefixes}\n");
        load(&text, &fake_host(&[], &[])).map(|(config, _)| config.brokers[0].expiring_groups.prefixes.clone())
    };
    assert_eq!(load_prefixes("['live-', '', ' ns%cache_']").unwrap(), ["live-", "ns%cache_"]);
    assert_eq!(load_prefixes("'a-,b-;c-'").unwrap(), ["a-", "b-", "c-"]);
    assert!(load_prefixes("'live-*'").unwrap_err().to_string().contains("without wildcards"));
}
