//! Table tests of the plan.

use std::path::Path;
use std::sync::Arc;

use mqcontainer_admin::placement::Replica;
use mqcontainer_broker::Duty;
use mqcontainer_config::{Broker, Config};
use mqcontainer_protocol::body::condition::{Condition as Report, Participation};
use mqcontainer_protocol::raft::MemberId;

use super::RouteVerdict::{Refused, Risky, Safe};
use super::plan::{Condition, RunningBroker, plan};

const REPLICA: Condition = Condition::Serving(Duty::Replica);
const MASTER: Condition = Condition::Serving(Duty::MasterWithSuccessor);
const LONE_MASTER: Condition = Condition::Serving(Duty::MasterWithoutSuccessor);

fn load(text: &str) -> Config {
    let text = format!("[defaults]\nbrokerIP1 = \"127.0.0.1\"\nstorePathRootDir = \"/s/${{brokerName}}\"\n{text}");
    Config::load(Path::new("container.toml"), text.as_bytes(), &crate::container::host_env()).unwrap().0
}

fn broker(name: &str, port: u16, lines: &str) -> String {
    format!("[[broker]]\nbrokerName = \"{name}\"\nlistenPort = {port}\n{lines}\n")
}

fn running(config: &Config, conditions: &[Condition]) -> Vec<RunningBroker> {
    assert_eq!(config.brokers.len(), conditions.len());
    let brokers = config.brokers.iter().cloned().map(Arc::new).zip(conditions);
    let running = |(config, condition): (Arc<Broker>, &Condition)| RunningBroker {
        replicas_needed: mqcontainer_broker::replicas_needed(&config),
        config,
        condition: *condition,
        report: Report::default(),
        voters: None,
        is_ready: matches!(condition, Condition::Serving(_)),
        replicas_elsewhere: Some(Vec::new()),
    };
    brokers.map(running).collect()
}

/// Returns a replica in another container that is in sync.
fn remote(id: i64) -> Replica {
    let mut broker = mqcontainer_admin::Broker::from_address("10.0.0.1:7000");
    broker.cluster = "DefaultCluster".to_owned();
    broker.id = id;
    Replica {
        broker,
        id: None,
        priority: i32::MAX,
        failed_link: None,
        is_running: true,
        container: None,
        condition: Some(Report::default()),
        replicas_needed: None,
        peers: Vec::new(),
    }
}

/// Returns the lines of the plan or of its refusal, in which a broker has only its name.
fn lines(process: &Config, running: &[RunningBroker], file: &str) -> Vec<String> {
    let lines = match plan(process, running, &load(file)) {
        Ok(plan) => {
            let pending = plan.pending.iter().map(|change| format!("pending {change}"));
            plan.steps.iter().map(|step| step.describe().to_string()).chain(pending).collect()
        }
        Err(reason) => vec![format!("refused: {reason}")],
    };
    let shorten = |line: &String| {
        running
            .iter()
            .map(|it| &*it.config)
            .chain(&load(file).brokers)
            .fold(line.clone(), |line, broker| line.replace(&broker.log_label(), &broker.identity.name))
    };
    lines.iter().map(shorten).collect()
}

fn plan_lines(old: &str, conditions: &[Condition], new: &str) -> Vec<String> {
    let process = load(old);
    lines(&process, &running(&process, conditions), new)
}

/// Asserts that each line of the plan begins with the corresponding one of `expected`.
#[track_caller]
fn assert_begins(lines: &[String], expected: &[&str]) {
    let matches = lines.len() == expected.len() && lines.iter().zip(expected).all(|(it, start)| it.starts_with(start));
    assert!(matches, "{lines:#?}");
}

#[test]
fn each_key_is_applied_at_once_or_by_a_restart_or_has_no_effect() {
    let cases: [(&str, &[&str]); 8] = [
        ("", &[]),
        ("traceOn = true", &[]),
        ("sendHeartbeatTimeoutMillis = 77", &[]),
        ("traceOn = false", &["update a: traceOn true -> false"]),
        ("quota.topic.send_messages_per_second = 5", &["update a: quota.topic.send_messages_per_second 0 -> 5"]),
        (
            "limits.cpu_weight = 2\nlimits.io_weight = 3",
            &["update a: limits.cpu_weight 1 -> 2, limits.io_weight 1 -> 3"],
        ),
        ("haListenPort = 7005", &["restart a: haListenPort 7001 -> 7005"]),
        (
            "traceOn = false\nenableLmq = true",
            &["update a: traceOn true -> false", "restart a: enableLmq false -> true"],
        ),
    ];
    for (keys, expected) in cases {
        let [old, new] = ["", keys].map(|keys| broker("a", 7000, keys) + &broker("b", 7010, ""));
        assert_eq!(plan_lines(&old, &[MASTER, MASTER], &new), expected, "{keys}");
    }
}

#[test]
fn a_change_needs_a_confirmation_only_in_its_risky_direction() {
    const USER: &str = "initAuthenticationUser = '{\"username\":\"ann\",\"password\":\"sesame-1\"}'";
    // The first value is the safer one.
    let cases = [
        ("fileReservedTime = 73", ""),
        ("diskMaxUsedSpaceRatio = 80", ""),
        ("", "diskSpaceCleanForciblyRatio = 80"),
        ("", "diskSpaceWarningLevelRatio = 88"),
        ("cleanFileForciblyEnable = false", ""),
        ("", "cleanFileForciblyEnable = true"),
        ("", "limits.max_store_size = \"9GiB\""),
        ("limits.max_store_size = \"9GiB\"", "limits.max_store_size = \"8GiB\""),
        ("", "replicasPerDiskPartition = 2"),
        ("", "minLiteTTl = 1"),
        ("", "maxMessageSize = 2048"),
        ("", "transactionCheckMax = 1"),
        ("", "transactionCheckInterval = 1000"),
        ("", "transactionTimeOut = 1000"),
        ("enableRetryTopicV2 = true", ""),
        ("", "retrieveMessageFromPopRetryTopicV1 = false"),
        ("enableLmq = true\nenableMultiDispatch = true", "enableLmq = true"),
        ("", "flushDiskType = \"ASYNC_FLUSH\""),
        ("brokerRole = \"SYNC_MASTER\"\ntotalReplicas = 1", ""),
        ("", "allAckInSyncStateSet = false"),
        (
            "brokerRole = 'ASYNC_MASTER'\ntotalReplicas = 2\ninSyncReplicas = 2",
            "brokerRole = 'ASYNC_MASTER'\ntotalReplicas = 2",
        ),
        (
            "brokerRole = 'ASYNC_MASTER'\ntotalReplicas = 2\ninSyncReplicas = 2\nminInSyncReplicas = 2",
            "brokerRole = 'ASYNC_MASTER'\ntotalReplicas = 2\ninSyncReplicas = 2",
        ),
        ("", "enableAutoInSyncReplicas = true"),
        ("", "asyncLearner = true"),
        ("brokerPermission = 4", ""),
        ("", "timerWheelEnable = false"),
        ("authenticationEnabled = true\nauthorizationEnabled = false", ""),
        (
            "authenticationEnabled = true\nauthorizationEnabled = true",
            "authenticationEnabled = true\nauthorizationEnabled = false",
        ),
        ("aclEnable = true", ""),
        ("", "authenticationWhitelist = \"10\""),
        ("authorizationWhitelist = \"10\"", "authorizationWhitelist = \"10,11\""),
        ("", USER),
        ("", "configBlackList = \"configBlackList\""),
    ];
    for (safer, riskier) in cases {
        let [safer, riskier] = [safer, riskier].map(|keys| broker("a", 7000, keys));
        let [there, back] = [(&safer, &riskier), (&riskier, &safer)].map(|(old, new)| plan_lines(old, &[MASTER], new));
        assert!(there.len() == 1 && there[0].contains("[risk: "), "{there:?}");
        assert!(back.len() == 1 && !back[0].contains("[risk: "), "{back:?}");
        assert!(!format!("{there:?}{back:?}").contains("sesame"));
    }
    let moved = plan_lines(&broker("a", 7000, ""), &[REPLICA], &broker("a", 7000, "storePathRootDir = \"/t\""));
    assert!(moved[0].contains("[risk: storePathRootDir leaves the data behind"), "{moved:?}");
}

#[test]
fn brokers_are_matched_by_identity_and_not_by_position() {
    let [a, b, c] = [("a", 7000), ("b", 7010), ("c", 7020)].map(|(name, port)| broker(name, port, ""));
    let old = [&*a, &b, &c].concat();
    assert_eq!(plan_lines(&old, &[LONE_MASTER; 3], &[&*c, &a, &b].concat()), [""; 0]);
    assert_begins(
        &plan_lines(&old, &[LONE_MASTER; 3], &[&*a, &broker("d", 7010, ""), &c].concat()),
        &["remove b [risk: the file does not have this broker; its store stays in /s/b", "add d"],
    );
}

#[test]
fn a_removal_says_if_it_takes_the_last_replica_or_one_that_sends_need() {
    let other = broker("other", 7020, "");
    let slave = broker("a", 7010, "brokerId = 1\nbrokerRole = 'SLAVE'\nstorePathRootDir = '/s/slave'");
    let removal_of_slave = |keys: &str| {
        let master = broker("a", 7000, &format!("brokerRole = 'SYNC_MASTER'\ntotalReplicas = 2\n{keys}"));
        plan_lines(&(master.clone() + &slave), &[LONE_MASTER, REPLICA], &master).concat()
    };
    assert!(removal_of_slave("inSyncReplicas = 1").ends_with("its store stays in /s/slave]"));
    assert!(removal_of_slave("").contains("sends fail without this one"));

    let process = load(&(slave + &other));
    let mut brokers = running(&process, &[REPLICA, LONE_MASTER]);
    assert!(lines(&process, &brokers, &other).concat().contains("no other replica of a is running"));
    brokers[0].replicas_elsewhere = Some(vec![remote(0)]);
    assert!(!lines(&process, &brokers, &other).concat().contains("no other replica"));
}

#[test]
fn a_new_broker_must_not_displace_a_registered_one() {
    let check = |table: &str, other: Replica| super::routes::check(&load(table).brokers[0], Some(&[other]));
    let beside_master = |lines: &str| check(&broker("a", 7000, lines), remote(0));
    let slave = "brokerId = 1\nbrokerRole = 'SLAVE'";
    assert!(matches!(beside_master(""), Refused(reason) if reason.contains("already registered at 10.0.0.1:7000")));
    assert_eq!(beside_master(slave), Safe);
    assert_eq!(beside_master("enableControllerMode = true\ncontrollerAddr = 'h:2'"), Safe);
    for (key, value) in [("brokerClusterName", "Other"), ("brokerIP1", "10.0.0.1")] {
        assert!(
            matches!(beside_master(&format!("{slave}\n{key} = '{value}'")), Refused(reason) if reason.contains(key))
        );
    }
    let silent = Replica { is_running: false, ..remote(0) };
    assert!(matches!(check(&broker("a", 7000, ""), silent), Risky(risk) if risk.contains("does not respond")));
    let leader = |peers| Replica { peers, ..remote(0) };
    assert!(matches!(check(&members(1, 3), leader(vec![2])), Risky(risk) if risk.contains("a second group")));
    assert_eq!(check(&members(1, 3), leader(vec![1, 2])), Safe);
}

#[test]
fn only_replicas_that_are_known_to_be_in_sync_count() {
    let risk = |old: &str, condition: Condition, new: &str, elsewhere: Option<Vec<Replica>>| {
        let process = load(old);
        let mut brokers = running(&process, &[condition]);
        brokers[0].replicas_elsewhere = elsewhere;
        let plan = lines(&process, &brokers, new).concat();
        ["sends fail", "could not be checked"].into_iter().find(|text| plan.contains(text))
    };
    let other = broker("other", 7090, "");
    let raised = broker("a", 7000, SYNC_MASTER);
    let master = format!("{raised}inSyncReplicas = 1\n");
    let healthy = Report::default();
    for (condition, expected) in [
        (Some(healthy), None),
        (Some(Report { participation: Participation::CatchingUp, ..healthy }), Some("sends fail")),
        (Some(Report { is_in_maintenance: true, ..healthy }), Some("sends fail")),
        (Some(Report { is_disk_unhealthy: true, ..healthy }), Some("sends fail")),
        (None, Some("could not be checked")),
    ] {
        let second = Replica { condition, ..remote(2) };
        let both = vec![Replica { replicas_needed: Some(2), ..remote(0) }, second.clone()];
        assert_eq!(risk(&slave(1, ""), REPLICA, &other, Some(both.clone())), expected);
        assert_eq!(risk(&members(1, 3), REPLICA, &other, Some(both)), expected);
        assert_eq!(risk(&master, LONE_MASTER, &raised, Some(vec![second])), expected);
    }
    assert_eq!(risk(&master, LONE_MASTER, &other, Some(vec![remote(1)])), Some("sends fail"));
    assert_eq!(risk(&master, LONE_MASTER, &raised, None), Some("could not be checked"));
    assert_eq!(risk(&members(1, 3), MASTER, &other, None), Some("could not be checked"));
    assert_eq!(risk(&master, LONE_MASTER, &format!("{master}traceOn = false"), None), None);
}

#[test]
fn failed_brokers_restart_first_and_masters_last() {
    let brokers: String = (0..4).map(|number| broker(&format!("b{number}"), 7000 + 10 * number, "")).collect();
    let conditions = [LONE_MASTER, MASTER, REPLICA, Condition::Down];
    let lines = plan_lines(&brokers, &conditions, &format!("enableLmq = true\n{brokers}"));
    assert_begins(&lines, &["restart b3", "restart b2", "restart b0", "restart b1", "update [defaults]"]);
    let is_risky: Vec<bool> = lines.iter().map(|line| line.contains("no other replica can take over")).collect();
    assert_eq!(is_risky, [false, false, true, false, false]);
}

#[test]
fn the_condition_of_a_broker_decides_how_it_gets_a_live_key() {
    let [old, new] = ["", "traceOn = false"].map(|keys| broker("a", 7000, keys));
    assert_eq!(plan_lines(&old, &[Condition::Down], &new), ["restart a: traceOn true -> false"]);
    assert_eq!(plan_lines(&old, &[Condition::Down], &old), [""; 0]);
    assert_eq!(plan_lines(&old, &[Condition::Unproven], &old), ["restart a"]);
    assert_eq!(plan_lines(&old, &[Condition::Stopped], &old), ["restart a"]);
    assert_begins(&plan_lines(&old, &[Condition::Busy], &new), &["refused: a is starting"]);
    assert_eq!(plan_lines(&old, &[Condition::Busy], &old), [""; 0]);
}

#[test]
fn changes_at_run_time_are_undone_unless_the_file_has_them() {
    let old = broker("a", 7000, "");
    let process = load(&old);
    let mut brokers = running(&process, &[MASTER]);
    brokers[0].config = Arc::new(brokers[0].config.update("listenPort=7100").unwrap().0);
    assert_eq!(lines(&process, &brokers, &old), ["update a: listenPort 7100 -> 7000"]);
    let moved = broker("a", 7100, "haListenPort = 7001");
    assert_eq!(lines(&process, &brokers, &moved), ["restart a: listenPort 7000 -> 7100"]);
}

#[test]
fn a_start_waits_for_its_ports_or_stays_pending() {
    let file = |ports: [u16; 2]| broker("a", ports[0], "") + &broker("b", ports[1], "");
    let old = file([7000, 7010]);
    let chain = file([7010, 7020]) + &broker("c", 7000, "");
    assert_begins(&plan_lines(&old, &[MASTER; 2], &chain), &["restart b", "restart a", "add c"]);
    let swap = plan_lines(&old, &[MASTER; 2], &file([7010, 7000]));
    assert_begins(&swap, &["pending restart a, which conflicts", "pending restart b, which conflicts"]);
}

#[test]
fn settings_of_the_process_are_live_or_pending() {
    const CREDENTIALS: &str = "[security]\naccess_key = \"k\"\nsecret_key = \"sesame-1\"\n";
    let cases: [(&str, &str, &[&str]); 9] = [
        ("", "[container]\nlimits.io_threads = 2", &["pending limits.io_threads of [container]"]),
        ("", "[http]", &["pending [http]"]),
        ("", "[archive]\nretention = \"30d\"", &["pending retention of [archive]"]),
        ("", "[tls]\nha.mode = \"enforcing\"", &["pending ha.mode of [tls]"]),
        (CREDENTIALS, &CREDENTIALS.replace("-1", "-2"), &["pending secret_key of [security]"]),
        (
            "[container]\nnamesrvAddr = \"x:1\"",
            "[container]\nnamesrvAddr = \"y:1\"",
            &["update [container]: namesrvAddr x:1 -> y:1"],
        ),
        (
            "[container]\nnamesrvAddr = \"x:1\"\n[namesrv]\nlistenPort = 1",
            "[container]\nnamesrvAddr = \"x:2\"\n[namesrv]\nlistenPort = 2",
            &["pending namesrvAddr of [container]", "pending listenPort of [namesrv]"],
        ),
        (
            "[namesrv]\n[proxy]",
            "[namesrv]\n[proxy]\nquota.user.send_bytes_per_second = 9\nlimits.sessions = 5",
            &["update [proxy]: quota.user.send_bytes_per_second 0 -> 9", "pending limits.sessions of [proxy]"],
        ),
        (
            "[controller]",
            "[controller]\nnotifyBrokerRoleChanged = false",
            &["update [controller]: notifyBrokerRoleChanged true -> false"],
        ),
    ];
    for (old, new, expected) in cases {
        let [old, new] = [old, new].map(|tables| broker("a", 7000, "") + tables);
        assert_eq!(plan_lines(&old, &[MASTER], &new), expected, "{new}");
    }
    let closed = broker("a", 7000, "authenticationEnabled = true\nauthorizationEnabled = true") + CREDENTIALS;
    let lines = plan_lines(&broker("a", 7000, ""), &[MASTER], &closed);
    assert_begins(&lines, &["pending access_key", "pending secret_key", "pending restart a, whose access control"]);
}

#[test]
fn a_broker_starts_with_the_archive_of_the_running_process() {
    let process = load(&broker("a", 7000, ""));
    let file = load(&(broker("a", 7000, "enableLmq = true") + "[archive]\non_full_disk = \"drop\""));
    let plan = plan(&process, &running(&process, &[MASTER]), &file).unwrap();
    assert_eq!(plan.steps[0].work.new_settings().unwrap().archive, process.archive);
}

#[test]
fn an_open_broker_among_closed_ones_needs_a_confirmation() {
    let closed = broker("a", 7000, "authenticationEnabled = true\nauthorizationEnabled = true");
    let lines = plan_lines(&closed, &[MASTER], &(closed.clone() + &broker("b", 7010, "")));
    assert_begins(&lines, &["add b [risk: it has no access control"]);
}

#[test]
fn dledger_members_change_without_a_restart_and_only_a_loss_needs_a_confirmation() {
    let process = load(&members(1, 3));
    let mut brokers = running(&process, &[MASTER]);
    brokers[0].voters = Some((0..3).map(MemberId).collect());
    let cases = [
        (members(1, 5), "n4-127.0.0.1:7041"),
        (members(1, 2), "[risk: n2 leaves the group]"),
        (members(1, 3) + "raft.learners = 'n2'", "[risk: n2 loses its vote]"),
    ];
    for (file, end) in cases {
        let lines = lines(&process, &brokers, &file);
        assert!(lines.len() == 1 && lines[0].starts_with("update") && lines[0].ends_with(end), "{lines:?}");
    }
    brokers[0].voters = Some((0..4).map(MemberId).collect());
    assert_eq!(lines(&process, &brokers, &members(1, 3)), [""; 0], "an outdated file changes no voter");
}

const SYNC_MASTER: &str = "brokerRole = \"SYNC_MASTER\"\ntotalReplicas = 3\n";

fn slave(id: u16, lines: &str) -> String {
    let keys = format!("brokerRole = \"SLAVE\"\nbrokerId = {id}\nstorePathRootDir = \"/s/a{id}\"\n{lines}");
    broker("a", 7000 + 10 * id, &keys)
}

/// Returns the tables of the first `here` members of a DLedger group that has `peers` members.
fn members(here: u16, peers: u16) -> String {
    let peers: Vec<String> = (0..peers).map(|number| format!("n{number}-127.0.0.1:{}", 7001 + 10 * number)).collect();
    let peers = peers.join(";");
    let member = |number: u16| {
        let keys = format!(
            "enableDLegerCommitLog = true\ndLegerSelfId = \"n{number}\"\ndLegerPeers = \"{peers}\"\n\
             storePathRootDir = \"/s/d{number}\""
        );
        broker("d", 7000 + 10 * number, &keys)
    };
    (0..here).map(member).collect()
}

#[test]
fn a_change_that_may_rely_on_a_pending_one_is_pending_too() {
    const ARCHIVE: &str = "[archive]\nretention = \"30d\"";
    const BIND: &str = "[container]\nbindAddress = \"10.0.0.1\"";
    let cases: [(&str, &str, &[&str]); 9] = [
        (ARCHIVE, "fileReservedTime = 1", &["pending update a"]),
        (ARCHIVE, "limits.max_store_size = \"9GiB\"\nenableLmq = true", &["pending update a", "pending restart a"]),
        (ARCHIVE, "fileReservedTime = 99", &["update a"]),
        (ARCHIVE, &broker("b", 7010, ""), &["pending add b"]),
        (BIND, "brokerIP1 = \"10.0.0.1\"", &["pending update a", "pending restart a"]),
        (BIND, "networks.addresses = \"office=10.0.0.1\"", &["pending update a"]),
        (BIND, "authenticationWhitelist = \"10\"", &["pending restart a"]),
        (BIND, "fileReservedTime = 1", &["update a"]),
        (BIND, &broker("b", 7010, ""), &["pending add b"]),
    ];
    for (table, keys, expected) in cases {
        let mut lines = plan_lines(&broker("a", 7000, ""), &[MASTER], &(broker("a", 7000, keys) + table));
        lines.retain(|line| !line.ends_with(" of [archive]") && !line.ends_with(" of [container]"));
        assert_begins(&lines, expected);
    }
}

#[test]
fn a_broker_with_a_new_identity_is_compared_with_its_predecessor_and_never_just_removed() {
    let old = slave(1, "");
    let lines = plan_lines(&old, &[REPLICA], &slave(2, "fileReservedTime = 1"));
    assert_begins(&lines, &["remove a", "add a"]);
    assert!(["[risk: fileReservedTime", "[risk: storePathRootDir"].iter().all(|risk| lines[1].contains(risk)));

    let renamed =
        broker("b", 7050, "storePathRootDir = \"/s/a1\"\nauthenticationEnabled = true\nauthorizationEnabled = true");
    let lines = plan_lines(&old, &[REPLICA], &(renamed + "[security]\naccess_key = \"k\"\nsecret_key = \"sesame-1\""));
    assert_begins(&lines[2..], &["pending add b, whose access", "pending remove a, which needs"]);
}

#[test]
fn defaults_are_adopted_last_and_show_their_risks() {
    let old = broker("a", 7000, "fileReservedTime = 72\ntraceOn = true");
    let new = format!("fileReservedTime = 1\n{}", old.replace("true", "false"));
    let expected = "update [defaults]: fileReservedTime 72 -> 1 [risk: fileReservedTime can delete";
    assert_begins(&plan_lines(&old, &[MASTER], &new), &["update a", expected]);
    let closed = "authenticationEnabled = true\nauthorizationEnabled = false\n[namesrv]";
    assert_begins(
        &plan_lines(closed, &[], "[namesrv]"),
        &["update [defaults]: authenticationEnabled true -> false [risk: "],
    );
    let lines = plan_lines(&old, &[MASTER], &(new + "[archive]\nretention = \"30d\""));
    assert_begins(&lines, &["update a", "pending retention", "pending update [defaults]"]);
}

#[test]
fn a_master_requires_more_replicas_only_after_their_addition() {
    let old = broker("a", 7000, SYNC_MASTER) + "inSyncReplicas = 1\n";
    let new = broker("a", 7000, SYNC_MASTER) + &slave(1, "");
    let process = load(&old);
    let steps = plan(&process, &running(&process, &[LONE_MASTER]), &load(&new)).unwrap().steps;
    assert_eq!(steps.iter().map(|step| step.requires_replicas).collect::<Vec<_>>(), [false, true]);
    assert_begins(&plan_lines(&old, &[LONE_MASTER], &new), &["add a", "update a"]);
    let lines = plan_lines(&old, &[LONE_MASTER], &(new + "[archive]\nretention = \"30d\""));
    assert_begins(&lines, &["pending retention", "pending add a", "pending update a"]);
}

/// The old and the new file, the conditions, the ids in other containers, and whether sends would fail.
type QuorumCase = (String, String, &'static [Condition], &'static [i64], bool);

#[test]
fn restarting_a_replica_needs_a_confirmation_only_if_sends_depend_on_it() {
    const CHANGE: &str = "enableLmq = true\n";
    const CONTROLLED: &str = "enableControllerMode = true\ncontrollerAddr = \"x:1\"\nminInSyncReplicas = 2\n";
    let master = broker("a", 7000, SYNC_MASTER) + "inSyncReplicas = 2\n";
    let pair = master.clone() + &slave(1, "");
    let three = pair.clone() + &slave(2, "");
    let cases: [QuorumCase; 12] = [
        (pair.clone(), pair.clone(), &[LONE_MASTER, REPLICA], &[], true),
        (pair.clone(), pair.clone(), &[LONE_MASTER, REPLICA], &[2], false),
        (three.clone(), three.clone(), &[LONE_MASTER, REPLICA, REPLICA], &[], false),
        (three.clone(), three.clone(), &[LONE_MASTER, Condition::Down, REPLICA], &[], true),
        (three, pair, &[LONE_MASTER, REPLICA, REPLICA], &[], true),
        (slave(1, CONTROLLED), slave(1, CONTROLLED), &[REPLICA], &[0], true),
        (slave(1, CONTROLLED), slave(1, CONTROLLED), &[REPLICA], &[0, 3], false),
        (members(3, 3), members(3, 3), &[MASTER, REPLICA, REPLICA], &[], false),
        (members(3, 3), members(3, 3), &[LONE_MASTER, Condition::Down, REPLICA], &[], true),
        (members(3, 3), members(2, 2), &[MASTER, REPLICA, REPLICA], &[], true),
        (members(1, 3), members(1, 3), &[REPLICA], &[0, 3], false),
        (members(1, 3), members(1, 3), &[REPLICA], &[0], true),
    ];
    for (old, new, conditions, elsewhere, expected) in cases {
        let process = load(&old);
        let mut brokers = running(&process, conditions);
        for broker in &mut brokers {
            broker.replicas_elsewhere = Some(elsewhere.iter().copied().map(remote).collect());
        }
        // The change goes into the last table.
        let lines = lines(&process, &brokers, &(new + CHANGE));
        let restart = lines.iter().find(|line| line.starts_with("restart")).unwrap();
        assert_eq!(restart.contains("too few other replicas"), expected, "{old}{lines:#?}");
    }
}

#[test]
fn a_broker_saves_later_changes_in_the_file_that_it_includes_now() {
    let old = broker("a", 7000, "");
    let process = load(&old);
    let mut file = load(&old);
    file.brokers[0].origin = Some("a.conf".into());
    let plan = plan(&process, &running(&process, &[MASTER]), &file).unwrap();
    assert!(plan.steps[0].describe().to_string().ends_with("include unset -> a.conf"));
    let updated = process.brokers[0].with_live_values_of(&file.brokers[0]).unwrap();
    assert_eq!(updated.update("traceOn=false").unwrap().1[0].file, file.brokers[0].origin);
}
