//! Tests of the rules, and of how their findings are attributed to broker names and machines.

use mqcontainer_protocol::body::controller::ReplicaIdentity;
use mqcontainer_protocol::body::disk::DiskLevel;
use mqcontainer_protocol::body::hosts::ListedHost;
use mqcontainer_protocol::body::stats::HaConnectionRuntimeInfo;
use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::command::ExtFields;
use mqcontainer_protocol::headers::operations::{HeldExpiryFields, runtime_key};
use mqcontainer_protocol::ids::Millis;
use mqcontainer_remoting::CallError;

use super::FindingKind::{NotChecked, Problem, Warning};
use super::*;
use crate::WritePermissions;

pub(super) fn table(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

/// Builds the report of the broker with id `id` in replica group `a`.
pub(super) fn report(id: i64, disk_used_ratio: &str) -> BrokerReport {
    let broker = Broker { cluster: "c".into(), name: "a".into(), id, address: format!("host:{id}") };
    let runtime = Ok(RuntimeInfo(table(&[("commitLogDiskRatio", disk_used_ratio)])));
    BrokerReport {
        broker,
        runtime,
        replication: None,
        config: table(&[("brokerPermission", "6")]),
        process: None,
        container: ContainerFields::default(),
        usage: UsageFields::default(),
        sharing: None,
        pending_changes: None,
        security: None,
        cluster_host: None,
        release: None,
        maintenance: Default::default(),
        reachability: None,
    }
}

/// Builds a master's report. `in_sync` has one flag for each connected slave.
pub(super) fn master_report(in_sync: &[bool], config: &[(&str, &str)]) -> BrokerReport {
    let slave = |in_sync: &bool| HaConnectionRuntimeInfo { in_sync: *in_sync, ..Default::default() };
    let ha_connection_info = in_sync.iter().map(slave).collect();
    let replication = Some(HaRuntimeInfo { master: true, ha_connection_info, ..Default::default() });
    BrokerReport { replication, config: table(&[&[("brokerPermission", "6")], config].concat()), ..report(0, "0.5") }
}

pub(super) fn reporting(key: &str, value: &str, report: BrokerReport) -> BrokerReport {
    BrokerReport { runtime: Ok(RuntimeInfo(table(&[(key, value)]))), ..report }
}

fn health_of_group(reports: &[BrokerReport], replicas: Option<&ReplicasInfo>) -> Health {
    let mut health = Health::default();
    health.add_findings(rules::check_group(reports, replicas, &[], &WritePermissions::default()));
    health.add_findings(capacity::disk_warnings(reports));
    health
}

fn problems_of_group(reports: &[BrokerReport]) -> Vec<String> {
    problem_descriptions(&health_of_group(reports, None))
}

fn problem_descriptions(health: &Health) -> Vec<String> {
    health.findings_of(Problem).map(|finding| finding.description.clone()).collect()
}

#[test]
fn a_master_with_its_slave_in_sync_is_healthy() {
    assert!(problems_of_group(&[master_report(&[true], &[("totalReplicas", "2")]), report(1, "0.89")]).is_empty());
}

#[test]
fn a_disk_that_neighbors_have_filled_is_a_warning_while_the_broker_accepts_sends() {
    let health = |refusal| {
        let keys = [
            ("commitLogDiskRatio", "0.92"),
            (runtime_key::IS_WITHIN_DISK_SHARE, "true"),
            (runtime_key::SEND_REFUSAL, refusal),
        ];
        health_of_group(&[BrokerReport { runtime: Ok(RuntimeInfo(table(&keys))), ..report(0, "0") }], None)
    };
    assert!(health("").problems.is_empty());
    assert_eq!(health("").warnings, ["the disk of a (host:0) is 92% full, although this broker is within its share"]);
    assert_eq!(
        problem_descriptions(&health("its disk is full")),
        ["a (host:0) acknowledges no messages, because its disk is full"]
    );
    let problem = health("its store has reached limits.max_store_size").problems.remove(0);
    assert!(problem.contains("raise limits.max_store_size"), "{problem}");
}

#[test]
fn each_fault_is_reported_as_exactly_one_problem() {
    let dledger = [("enableDLegerCommitLog", "true"), ("dLegerPeers", "n0-a:1;n1-a:2;n2-a:3")];
    for (reports, problem) in [
        (vec![report(1, "0.5")], "a has no master, so it accepts no messages"),
        (vec![report(0, "0.95")], "the disk of a (host:0) is 95% full, so it accepts no messages"),
        (vec![master_report(&[false], &[]), report(1, "0.5")], "only 0 of the 1 slaves of a are in sync"),
        (vec![master_report(&[], &[]), report(1, "0.5")], "only 0 of the 1 slaves of a are in sync"),
        (vec![master_report(&[], &[("totalReplicas", "2")])], "only 1 of the 2 replicas of a are registered"),
        (vec![master_report(&[true], &dledger), report(2, "0.5")], "only 2 of the 3 replicas of a are registered"),
        (
            vec![reporting(runtime_key::SEND_REFUSAL, "its store has failed", report(0, "0"))],
            "a (host:0) acknowledges no messages, because its store has failed",
        ),
        (
            vec![reporting(runtime_key::SLAVES_EXPECTED, "2", master_report(&[], &[("enableControllerMode", "true")]))],
            "only 1 of the 3 replicas of a are registered",
        ),
    ] {
        assert_eq!(problems_of_group(&reports), [problem]);
    }
}

#[test]
fn a_slave_that_is_catching_up_is_a_problem_although_its_master_counts_it_as_in_sync() {
    let problems = |is_catching_up| {
        let slave = reporting(runtime_key::IS_CATCHING_UP, is_catching_up, report(1, "0"));
        problems_of_group(&[master_report(&[true], &[]), slave])
    };
    assert_eq!(problems("true"), ["a (host:1) has not caught up with its master"]);
    assert!(problems("false").is_empty());
}

#[test]
fn a_slave_is_not_expected_to_catch_up_with_an_unreachable_master() {
    let master = BrokerReport { runtime: Err(unreachable("host:0")), ..report(0, "0") };
    let slave = reporting(runtime_key::IS_CATCHING_UP, "true", report(1, "0"));
    assert_eq!(problems_of_group(&[master, slave]), [unreachable("host:0").to_string()]);
}

#[test]
fn a_learner_is_healthy_while_it_is_connected_and_has_caught_up() {
    let problems = |lags: &[i64], is_catching_up| {
        let mut master = master_report(&[true], &[("haMaxGapNotInSync", "100")]);
        let links = lags.iter().map(|lag| HaConnectionRuntimeInfo { diff: *lag, ..Default::default() });
        master.replication.as_mut().unwrap().ha_connection_info.extend(links);
        let learner = BrokerReport { config: table(&[("asyncLearner", "true")]), ..report(2, "0") };
        problems_of_group(&[master, report(1, "0"), reporting(runtime_key::IS_CATCHING_UP, is_catching_up, learner)])
    };
    assert_eq!(problems(&[99], "false"), [""; 0]);
    assert_eq!(problems(&[99], "true"), ["a (host:2) has not caught up with its master"]);
    assert_eq!(problems(&[100], "false"), ["only 1 of the 2 slaves of a are in sync"]);
    assert_eq!(problems(&[], "false"), ["only 1 of the 2 slaves of a are in sync"]);
}

#[test]
fn without_a_master_a_slave_is_compared_with_the_longest_log() {
    let lags = |log_ends: &[(i64, &str)]| {
        let reports = log_ends.iter().map(|(id, end)| reporting("commitLogMaxOffset", end, report(*id, "0")));
        let mut health = Health::default();
        health.add_brokers(&Vec::from_iter(reports), None);
        Vec::from_iter(health.brokers.iter().map(|state| state.replication_lag_bytes))
    };
    assert_eq!(lags(&[(0, "90"), (1, "70"), (2, "95")]), [None, Some(20), Some(0)]);
    assert_eq!(lags(&[(1, "70"), (2, "95")]), [Some(25), Some(0)]);
    assert_eq!(lags(&[(1, "70"), (2, "unknown")]), [None, None]);
    assert_eq!(lags(&[(1, "70")]), [None]);
}

#[test]
fn a_replica_that_the_controller_misses_is_named() {
    let dead = ReplicaIdentity { broker_id: 2, broker_address: "host:2".into(), ..Default::default() };
    let replicas = ReplicasInfo { not_in_sync_replicas: vec![dead], ..Default::default() };
    let [problem] = health_of_group(&[master_report(&[], &[])], Some(&replicas)).problems.try_into().unwrap();
    assert!(problem.starts_with("replica 2 of a (host:2) is down") && problem.contains("forget a --id 2"));
}

#[test]
fn a_slave_that_no_setting_requires_is_missed_with_a_warning() {
    let health = health_of_group(&[reporting(runtime_key::SLAVES_EXPECTED, "1", master_report(&[], &[]))], None);
    assert_eq!((health.problems.len(), health.warnings.len()), (0, 1));
}

#[test]
fn a_refused_query_is_a_check_that_was_not_made() {
    let refusal =
        Error::Rejected { server: "a".into(), request: 0, code: response::NO_PERMISSION, remark: "no".into() };
    let health = health_of_group(&[BrokerReport { runtime: Err(refusal), ..report(0, "0") }], None);
    assert_eq!((health.problems.len(), health.not_checked.len()), (0, 1));
}

#[test]
fn controllers_count_as_down_unless_only_this_machine_cannot_reach_them() {
    let counts = |unreachable: usize, reaches_controller| {
        let error = Error::invalid("no response");
        let replicas = if unreachable == 1 { Ok(BTreeMap::new()) } else { Err(error.clone()) };
        let broker = reporting(runtime_key::REACHES_CONTROLLER, reaches_controller, report(0, "0"));
        let mut health = Health::default();
        let unreachable = vec![("host:1".to_owned(), error); unreachable];
        health
            .add_findings(rules::check_controllers(&ControllersReport { count: 3, unreachable, replicas }, &[&broker]));
        (health.problems.len(), health.not_checked.len())
    };
    assert_eq!(counts(1, "true"), (1, 0));
    assert_eq!(counts(2, "false"), (3, 0));
    assert_eq!(counts(3, "false"), (1, 0));
    assert_eq!(counts(3, "true"), (0, 1));
}

#[test]
fn connections_near_the_limit_and_an_expiring_certificate_are_warnings() {
    let warnings = |connections, days_left: i64| {
        let certificate_expires_at = Some(days_left * 86_400);
        let process =
            ProcessStatus { connections, connection_limit: 100, certificate_expires_at, ..Default::default() };
        let mut health = Health::default();
        health.add_findings(rules::check_processes(
            &[BrokerReport { process: Some(process), ..report(0, "0") }],
            Millis(0),
        ));
        health.warnings.concat()
    };
    assert_eq!(warnings(89, 31), "");
    assert!(warnings(90, 31).contains("90 of its 100 connections"));
    assert!(warnings(0, 29).contains("expires within 30 days"));
    assert!(warnings(0, -1).contains("has expired"));
}

pub(super) fn unreachable(address: &str) -> Error {
    let source = CallError::Connect { address: address.into(), reason: "refused".into() };
    Error::Unreachable { server: address.into(), source }
}

pub(super) fn name_a() -> Subject {
    Subject::BrokerName("a".into())
}

/// Returns what a Controller knows about a name with this many live replicas.
fn controlled(replicas: usize, master_broker_id: Option<i64>) -> ReplicasInfo {
    let in_sync_replicas = vec![ReplicaIdentity { alive: true, ..Default::default() }; replicas];
    ReplicasInfo { in_sync_replicas, master_broker_id, ..Default::default() }
}

#[test]
fn each_rule_of_a_broker_name_gives_a_finding_its_kind_and_that_name() {
    let mut held = ExtFields::default();
    HeldExpiryFields { is_held_back: true, remaining_millis: Some(3_600_001) }.encode(&mut held);
    let held = RuntimeInfo(held.iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect());
    let acting_as_slave = Some(HaRuntimeInfo { master: false, ..Default::default() });
    for (report, kind, part) in [
        (BrokerReport { runtime: Err(unreachable("host:0")), ..report(0, "0") }, Problem, "cannot connect to host:0"),
        (BrokerReport { config: BTreeMap::new(), ..report(0, "0") }, NotChecked, "does not show its configuration"),
        (report(0, "0.901"), Problem, "is 90% full"),
        (master_report(&[], &[("diskSpaceWarningLevelRatio", "49")]), Problem, "is 50% full"),
        (reporting(runtime_key::WAITS_FOR, "waits for a slave", report(0, "0")), Problem, "(host:0) waits for a slave"),
        (BrokerReport { runtime: Ok(held), ..report(0, "0") }, Warning, "expiry resumes within 2h"),
        (report(1, "0"), Problem, "has no master"),
        (reporting(runtime_key::SLAVES_EXPECTED, "1", report(0, "0")), Warning, "has had 2 replicas"),
        (BrokerReport { replication: acting_as_slave, ..report(0, "0") }, Problem, "acts as a slave"),
    ] {
        let [finding] = rules::check_group(&[report], None, &[], &WritePermissions::default()).try_into().unwrap();
        assert!(finding.description.contains(part), "{finding}");
        assert_eq!((finding.kind, finding.subject), (kind, name_a()), "{part}");
    }
}

#[test]
fn findings_with_the_same_sentence_keep_their_own_subjects() {
    let findings = [
        Finding::problem(name_a(), "same"),
        Finding::problem(Subject::Cluster, "same"),
        Finding::warning(name_a(), "warning"),
        Finding::not_checked(name_a(), "unknown"),
    ];
    let mut health = Health::default();
    health.add_findings(findings.clone());
    assert_eq!(health.findings(), findings);
    let expected = concat!(
        r#"{"problems":["same","same"],"warnings":["warning"],"not_checked":["unknown"],"#,
        r#""namesrvs":[],"brokers":[],"missing_brokers":[]}"#
    );
    assert_eq!(serde_json::to_string(&health).unwrap(), expected);
}

#[test]
fn only_a_server_that_does_not_respond_points_to_its_machine() {
    let reference = Membership::from(ExtendedClusterInfo::default());
    for (error, host) in [(unreachable("one:9876"), Some("one")), (Error::invalid("garbled"), None)] {
        let finding = rules::check_namesrv("one:9876", &Err(error), &reference).unwrap();
        assert_eq!((finding.kind, finding.failed_host.as_deref()), (Problem, host));
    }
    for (leader, host) in [("one:9878", Some("one")), ("internal:9878", None)] {
        let failed = vec![("one:9878".to_owned(), unreachable("one:9878"))];
        let controllers = ControllersReport { count: 3, unreachable: failed, replicas: Err(unreachable(leader)) };
        let findings = rules::check_controllers(&controllers, &[]);
        assert_eq!(Vec::from_iter(findings.iter().map(|finding| finding.failed_host.as_deref())), [Some("one"), host]);
    }
}

#[test]
fn a_missing_name_points_to_a_machine_only_if_all_its_replicas_were_there() {
    for (addresses, host) in [(["one:1", "one:2"], Some("one")), (["one:1", "two:1"], None)] {
        let missing = addresses.map(|address| Broker { address: address.into(), ..report(0, "0").broker });
        let mut health = Health::default();
        health.add_missing_name("a", &missing, None);
        let [finding] = health.findings() else { panic!("{health:?}") };
        assert_eq!((&finding.subject, finding.failed_host.as_deref()), (&name_a(), host));
    }
}

/// Returns the merged problems after a NameServer, `b` and the slave of `a` have failed on `host`. The master of `a` has
/// a full disk.
fn problems_after_failures_on(host: &str) -> Vec<String> {
    let address = format!("{host}:1");
    let broker = Broker { address: address.clone(), ..report(1, "0").broker };
    let master = reporting("commitLogDiskRatio", "0.95", master_report(&[], &[]));
    let reports =
        [master, BrokerReport { broker: broker.clone(), runtime: Err(unreachable(&address)), ..report(1, "0") }];
    let mut health = Health::default();
    let reference = Membership::from(ExtendedClusterInfo::default());
    health.add_findings(rules::check_namesrv(&address, &Err(unreachable(&address)), &reference));
    health.add_brokers(&reports, None);
    health.add_findings_of_name("a", rules::check_group(&reports, None, &[], &WritePermissions::default()));
    health.add_missing_name("b", &[Broker { name: "b".into(), ..broker }], None);
    health.merge_dead_hosts();
    health.problems
}

#[test]
fn a_dead_host_is_one_problem_that_hides_no_other() {
    let dead_host = "the servers on host dead are down or unreachable; messages are unavailable on b; one or more \
                     replicas are missing from a. Start or replace the host (docs/operations/disasters.md). \
                     \"mqcontainer doctor\" lists each of its servers.";
    let full_disk =
        "the disk of a (host:0) is 95% full, so it accepts no messages. Add space, or lower fileReservedTime.";
    assert_eq!(problems_after_failures_on("dead"), [dead_host, full_disk]);
    assert_eq!(problems_after_failures_on("host").len(), 5, "the master responds on this host");
}

#[test]
fn a_name_that_only_a_controller_knows_is_a_problem_if_it_has_no_master() {
    for (master, kind, missing_replicas) in [(None, Problem, 2), (Some(1), Warning, 0)] {
        let mut health = Health::default();
        health.add_unregistered_name("a", &controlled(2, master));
        let [finding] = health.findings() else { panic!("{health:?}") };
        assert_eq!(
            (finding.kind, &finding.subject, health.missing_replicas),
            (kind, &Subject::Cluster, missing_replicas)
        );
    }
}

#[test]
fn remembered_replicas_are_listed_only_as_far_as_their_name_lacks_them() {
    let remembered = [report(2, "0").broker, report(3, "0").broker];
    // The only registered replica, what its Controller knows, and how many replicas are counted and listed.
    for (primary, controlled, counted, listed) in [
        (master_report(&[], &[]), None, 0, 0),
        (master_report(&[], &[("totalReplicas", "2")]), None, 1, 1),
        (master_report(&[], &[("totalReplicas", "4")]), None, 3, 2),
        (master_report(&[], &[]), Some(controlled(2, Some(1))), 1, 1),
        (reporting(runtime_key::SLAVES_EXPECTED, "3", report(0, "0")), None, 2, 2),
        (report(1, "0"), None, 2, 2),
    ] {
        let mut health = Health::default();
        health.add_missing_replicas(&[primary], &remembered, controlled.as_ref());
        assert_eq!((health.missing_replicas, health.missing_brokers.len()), (counted, listed));
    }
}

#[test]
fn a_replica_that_has_left_the_configuration_is_not_missed_in_an_outage() {
    // Only the slave on `host` is registered. The retired replica has left after one of those that are down.
    let missed = |config: &[(&str, &str)], listed_hosts: &[&str]| {
        let at = |host: &str| Broker { address: format!("{host}:1"), ..report(1, "0").broker };
        let slave = BrokerReport { config: table(config), ..report(1, "0") };
        let master = Broker { id: 0, ..at("b") };
        let mut membership = Membership {
            groups: vec![crate::ReplicaGroup { primary: slave.broker.clone(), others: Vec::new() }],
            missing_replicas: [("a".to_owned(), vec![master, at("retired"), at("d")])].into(),
            ..Membership::default()
        };
        let listing = |host: &&str| {
            let replicas = table(&[("a", at(host).address.as_str())]);
            let host =
                ListedHost { name: (*host).to_owned(), address: (*host).to_owned(), replicas, ..ListedHost::default() };
            hosts::Listing { cluster: "c".into(), host }
        };
        retired::drop_retired_replicas(&mut membership, &[&slave], &Vec::from_iter(listed_hosts.iter().map(listing)));
        Vec::from_iter(membership.missing_replicas["a"].iter().map(Broker::host)).join(" ")
    };
    let dledger = |peers| [("enableDLegerCommitLog", "true"), ("dLegerPeers", peers)];
    assert_eq!(missed(&dledger("n0-host:7;n1-b:7;n3-d:7"), &[]), "b d");
    assert_eq!(missed(&[("enableControllerMode", "true")], &["host", "b", "d"]), "b d");
    assert_eq!(missed(&dledger("n0-p:7;n1-q:7;n2-r:7;n3-s:7"), &[]), "b retired d", "other addresses prove nothing");
    assert_eq!(missed(&dledger("n1-b:7;n3-d:7"), &[]), "b d", "the running one is no longer listed");
    assert_eq!(missed(&[], &["host", "b", "d"]), "b d");
    assert_eq!(missed(&[], &["host"]), "b retired d", "the master runs outside the cluster file");
    assert_eq!(missed(&[], &[]), "b retired d");
}

#[test]
fn a_disk_is_judged_by_the_verdict_or_else_the_thresholds_of_its_own_replica() {
    let level = |runtime: &[(&str, &str)], config: &[(&str, &str)]| {
        let runtime = Ok(RuntimeInfo(table(&[&[("commitLogDiskRatio", "0.74")], runtime].concat())));
        BrokerReport { runtime, config: table(config), ..report(1, "0") }.disk().unwrap().level
    };
    let queues = [("consumeQueueDiskRatio", "0.86")];
    assert_eq!(level(&[], &[]), DiskLevel::Normal);
    assert_eq!(level(&queues, &[]), DiskLevel::NearlyFull);
    assert_eq!(level(&queues, &[("cleanFileForciblyEnable", "false")]), DiskLevel::Filling);
    assert_eq!(level(&[], &[("diskSpaceWarningLevelRatio", "70")]), DiskLevel::Full);
    let verdict = r#"{"level":"full","usedRatio":0.74,"isWithinShare":false}"#;
    assert_eq!(level(&[(runtime_key::DISK_STATE, verdict)], &[]), DiskLevel::Full);
    assert_eq!(level(&[(runtime_key::DISK_STATE, "garbled")], &[]), DiskLevel::Normal);
    let strict_master = master_report(&[true], &[("diskSpaceWarningLevelRatio", "60")]);
    assert!(problems_of_group(&[strict_master, report(1, "0.7")]).is_empty());
}

#[test]
fn replicas_on_one_disk_share_a_warning() {
    let [warning] =
        capacity::disk_warnings(&[report(0, "0.8"), report(1, "0.8"), report(2, "0.1")]).try_into().unwrap();
    assert!(warning.description.starts_with("the disk of a (host:0) and 1 other replica is 80% full"), "{warning}");
}

#[test]
fn one_warning_names_the_holder_of_the_space_and_a_command_that_applies() {
    let rows = [
        (r#"{"topic":"t","group":"g","mayPurge":true}"#, "the group g has unread", "group reset g --topic t --to last"),
        (
            r#"{"topic":"t","group":"g","mayPurge":true,"isBroadcasting":true}"#,
            "broadcasting",
            "topic purge t --before",
        ),
        (r#"{"topic":"t","mayPurge":true}"#, "no group has read t", "topic purge t --before"),
        (r#"{"topic":"%DLQ%g","mayPurge":true}"#, "the group g has dead letters", "dlq resend g"),
        (r#"{"topic":"rmq_sys_wheel_timer"}"#, "delayed messages are waiting", "add space"),
        (r#"{"topic":"%LMQ%q","group":"g"}"#, "the group g has unread", "lower fileReservedTime"),
    ];
    for (holder, cause, remedy) in rows {
        let runtime = || Ok(RuntimeInfo(table(&[(runtime_key::SPACE_HOLDER, holder)])));
        let reports = [0, 1].map(|id| BrokerReport { runtime: runtime(), ..report(id, "0.1") });
        let [warning] = capacity::disk_warnings(&reports).try_into().unwrap();
        assert!(warning.description.contains(cause) && warning.to_string().contains(remedy), "{warning}");
    }
}

#[test]
fn the_commands_that_free_space_select_one_of_several_clusters() {
    for (other_cluster, options) in [("c", 0), ("d", 2)] {
        let runtime = Ok(RuntimeInfo(table(&[(runtime_key::SPACE_HOLDER, r#"{"topic":"t","group":"g"}"#)])));
        let broker = Broker { cluster: other_cluster.into(), name: "b".into(), ..report(0, "0").broker };
        let reports = [BrokerReport { runtime, ..report(0, "0") }, BrokerReport { broker, ..report(0, "0") }];
        let [warning] = capacity::disk_warnings(&reports).try_into().unwrap();
        assert_eq!(warning.to_string().matches("--cluster=c").count(), options, "{warning}");
    }
}

#[test]
fn the_impact_on_clients_names_the_brokers_that_fail() {
    let summary = |a: BrokerReport, b_is_drained| {
        let namesrv = NameServerHealth { address: "host:9876".into(), brokers: Some(2) };
        let mut health = Health { namesrvs: vec![namesrv], ..Health::default() };
        let b = BrokerReport { broker: Broker { name: "b".into(), ..report(0, "0").broker }, ..report(0, "0") };
        health.add_brokers(&[a], Some(false));
        health.add_brokers(&[b], Some(b_is_drained));
        health.client_impact().summary
    };
    let failing = |error| BrokerReport { runtime: Err(error), ..report(0, "0") };
    let denial = Error::Rejected { server: "a".into(), request: 0, code: response::NO_PERMISSION, remark: "no".into() };
    assert_eq!(summary(report(0, "0"), true), "Clients can send and receive");
    assert_eq!(summary(report(0, "0.95"), false), "Clients cannot send to the broker a");
    assert_eq!(summary(report(1, "0"), true), "Clients cannot send");
    assert_eq!(summary(failing(unreachable("host:0")), false), "Clients cannot use the broker a");
    assert_eq!(summary(failing(denial), false), "The effect on clients is unknown");
    assert_eq!(Health::default().client_impact().summary, "Clients cannot send or receive");
}

#[test]
fn listed_hosts_appear_whatever_they_run() {
    let listed = |name: &str, replicas| ListedHost {
        name: name.into(),
        address: format!("{name}.test"),
        replicas,
        ..ListedHost::default()
    };
    let mut health = Health { controllers: [("voter.test:9878".to_owned(), true)].into(), ..Health::default() };
    health.fall_back_on_hosts(vec![
        listed("h10", table(&[("a", "host:0")])),
        listed("h9", table(&[("a", "advertised:1")])),
        listed("proxy", table(&[])),
        listed("voter", table(&[])),
    ]);
    health.add_brokers(&[report(0, "0")], None);
    health.add_unseen_replicas(&[], &BTreeMap::new());
    let hosts = health.hosts();
    let rows = Vec::from_iter(hosts.iter().map(|host| (host.name.unwrap(), host.state.as_str(), host.replicas.len())));
    assert_eq!(rows, [("h9", "down", 1), ("h10", "up", 1), ("proxy", "unknown", 0), ("voter", "up", 0)]);
    assert_eq!(health.name_of_host("advertised"), Some("h9"));
}

#[test]
fn the_warning_about_a_shared_disk_names_its_largest_user() {
    let store = |id, bytes| {
        let runtime = table(&[("commitLogDiskRatio", "0.8"), (runtime_key::STORE_USED_BYTES, bytes)]);
        BrokerReport { runtime: Ok(RuntimeInfo(runtime)), ..report(id, "0.8") }
    };
    let warnings = capacity::disk_warnings(&[store(0, "9"), store(1, "10"), store(2, "8")]);
    assert!(matches!(&warnings[..], [only] if only.to_string().contains("largest user is a (host:1)")), "{warnings:?}");
}

#[test]
fn the_other_replicas_and_the_cluster_file_name_a_replica_that_is_down() {
    // n0 leads, n1 is registered but does not respond, and n2 was the leader before.
    let names = |mode: &[(&str, &str)], hosts| {
        let at = |id, address: &str| Broker { address: address.to_owned(), ..report(id, "0").broker };
        let mut health = Health { missing_brokers: vec![at(0, "public:1")], ..Health::default() };
        health.fall_back_on_hosts(hosts);
        let reports = [master_report(&[], mode), BrokerReport::new(&at(2, "host:2"), Err(unreachable("host:2")))];
        health.add_brokers(&reports, None);
        health.add_stopped_replicas(&reports, &[]);
        let text = |name: &Option<String>| name.as_deref().unwrap_or("-").to_owned();
        Vec::from_iter(health.expected_brokers().map(|it| format!("{} {}", text(&it.replica), text(&it.host_name))))
    };
    let file = || {
        vec![ListedHost {
            name: "c".into(),
            address: "private".into(),
            replicas: table(&[("a", "public:1")]),
            ..ListedHost::default()
        }]
    };
    let dledger = |peers| [("enableDLegerCommitLog", "true"), ("dLegerSelfId", "n0"), ("dLegerPeers", peers)];
    assert_eq!(names(&dledger("n0-host:7;n1-host:8;n2-private:9"), file()), ["n0 -", "n1 -", "n2 c"]);
    assert_eq!(names(&dledger("n0-host:7;n1-host:8;n2-host:9"), Vec::new()), ["n0 -", "- -", "- -"]);
    assert_eq!(names(&[("enableControllerMode", "true")], file()), ["- -", "- -", "c c"]);
}
