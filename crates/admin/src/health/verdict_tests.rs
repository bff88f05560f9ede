//! Tests of the verdict and the next steps during outages.

use mqcontainer_protocol::body::hosts::ListedHost;
use mqcontainer_protocol::command::ExtFields;
use mqcontainer_protocol::headers::placement::ReplicaFields;
use mqcontainer_remoting::CallError;

use super::tests::{master_report, name_a, report, reporting, table, unreachable};
use super::*;
use crate::WritePermissions;

fn health_with_namesrv() -> Health {
    Health { namesrvs: vec![NameServerHealth { address: "host:9876".into(), brokers: Some(1) }], ..Health::default() }
}

fn health_of(reports: &[BrokerReport]) -> Health {
    let mut health = health_with_namesrv();
    health.add_brokers(reports, Some(false));
    health.add_findings_of_name("a", rules::check_group(reports, None, &[], &WritePermissions::default()));
    health.add_steps_for_outages();
    health
}

fn with_replica_fields(fields: ReplicaFields, report: BrokerReport) -> BrokerReport {
    let mut ext = ExtFields::default();
    fields.encode(&mut ext);
    let runtime = RuntimeInfo(ext.iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect());
    BrokerReport { runtime: Ok(runtime), ..report }
}

fn silent_slave() -> BrokerReport {
    BrokerReport::new(&report(1, "0").broker, Err(unreachable("host:1")))
}

/// Lists the host `name`, which has a replica of each broker in `brokers`.
fn listed(name: &str, brokers: &[&str]) -> ListedHost {
    let replicas = brokers.iter().map(|broker| ((*broker).to_owned(), format!("{name}.test:{broker}"))).collect();
    ListedHost { name: name.to_owned(), address: format!("{name}.test"), replicas, ..ListedHost::default() }
}

/// Returns the report of a replica of `a` on the listed host `b`.
fn on_host_b(id: i64) -> BrokerReport {
    let broker = Broker::new("c".into(), "a".into(), id, "b.test:a".into());
    let container = ContainerFields { admin_port: Some(7), ..ContainerFields::default() };
    BrokerReport { broker, container, ..report(id, "0") }
}

#[test]
fn each_problem_of_a_broker_name_has_a_next_step() {
    let slave_with = |key, value| reporting(key, value, report(1, "0"));
    for reports in [
        vec![report(1, "0")],
        vec![report(0, "0.95")],
        vec![master_report(&[false], &[]), report(1, "0")],
        vec![master_report(&[], &[]), silent_slave()],
        vec![master_report(&[], &[("totalReplicas", "2")])],
        vec![reporting(runtime_key::SEND_REFUSAL, "its store has failed", report(0, "0"))],
        vec![BrokerReport { replication: Some(HaRuntimeInfo::default()), ..report(0, "0") }],
        vec![BrokerReport { runtime: Err(Error::invalid("garbled")), ..report(0, "0") }],
        vec![master_report(&[true], &[]), slave_with(runtime_key::IS_CATCHING_UP, "true")],
        vec![master_report(&[true], &[]), slave_with(runtime_key::TABLE_SYNC_FAILURE, "code 16")],
    ] {
        let health = health_of(&reports);
        assert!(!health.problems.is_empty(), "{health:?}");
        assert!(health.findings_of(FindingKind::Problem).all(|it| it.next_step.is_some()), "{:?}", health.problems);
    }
}

#[test]
fn a_name_that_only_the_file_lists_is_counted_and_unhealthy_and_its_host_is_reloaded() {
    let mut health = health_with_namesrv();
    health.fall_back_on_hosts(vec![listed("b", &["a", "removed"])]);
    health.add_brokers(&[on_host_b(0)], Some(false));
    health.add_unseen_replicas(&[], &BTreeMap::new());
    health.add_unseen_names(&BTreeMap::new());
    health.add_steps_for_outages();
    assert_eq!(health.expected_replica_count(), 2);
    assert_eq!(health.client_impact().summary, "Clients cannot use the broker removed");
    let [problem] = &health.problems[..] else { panic!("{health:?}") };
    assert!(problem.contains("on host b (") && problem.contains("reload --host b --container b.test:7"), "{problem}");
}

#[test]
fn a_cluster_whose_clients_fail_is_unhealthy_without_a_problem() {
    let write_only = BrokerReport { config: table(&[("brokerPermission", "2")]), ..report(0, "0") };
    let mut drained = health_with_namesrv();
    drained.add_brokers(&[report(0, "0")], Some(true));
    for (health, summary) in
        [(drained, "Clients cannot send"), (health_of(&[write_only]), "Clients cannot receive from the broker a")]
    {
        assert!(health.problems.is_empty() && health.is_unhealthy(), "{health:?}");
        assert_eq!(health.client_impact().summary, summary);
    }
    assert!(!health_of(&[report(0, "0")]).is_unhealthy());
}

#[test]
fn a_slave_counts_for_consumers_only_if_it_serves_reads() {
    for (setting, summary) in [("true", "Clients cannot send"), ("false", "Clients cannot send or receive")] {
        let slave = BrokerReport { config: table(&[("slaveReadEnable", setting)]), ..report(1, "0") };
        assert_eq!(health_of(&[slave]).client_impact().summary, summary);
    }
}

#[test]
fn sends_are_not_promised_while_a_needed_slave_is_silent() {
    for (needed, availability) in [(1, Availability::Available), (2, Availability::Unknown)] {
        let fields = ReplicaFields { replicas_needed: Some(needed), ..ReplicaFields::default() };
        let master = with_replica_fields(fields, master_report(&[true], &[]));
        assert_eq!(health_of(&[master, silent_slave()]).client_impact().availability, availability);
    }
}

#[test]
fn the_only_survivor_blames_the_network_only_if_the_others_may_run() {
    let findings = |reason: &str| {
        let mut health = health_with_namesrv();
        health.fall_back_on_hosts(["a", "b", "c"].map(|name| listed(name, &["a"])).into());
        health.add_brokers(&[on_host_b(1)], None);
        health.add_unseen_replicas(&[], &BTreeMap::new());
        for address in ["a.test:a", "c.test:a"] {
            let source = CallError::Connect { address: address.to_owned(), reason: reason.to_owned() };
            health.note_refusal(address, Some(&Error::Unreachable { server: address.to_owned(), source }));
        }
        health.add_findings([Finding::outage(name_a(), "no master")]);
        let unreachable_hosts = ["a", "c"].map(str::to_owned).into();
        let own = ReachabilityReport { host: "b".into(), is_cut_off: true, unreachable_hosts, ..Default::default() };
        health.add_own_reachability(&own);
        Vec::from_iter(health.findings_by_dead_host().iter().map(Finding::to_string))
    };
    let [down] = findings("Connection refused (os error 111)").try_into().unwrap();
    assert!(down.starts_with("hosts a and c are down; no master accepts messages for a. Start one"), "{down}");
    assert!(findings("Network is unreachable (os error 101)")[0].starts_with("host b is cut off"));
}

#[test]
fn only_a_name_whose_replicas_all_run_is_checked_again_after_an_election() {
    let is_checked_again = |age, missing_brokers| {
        let fields = ReplicaFields { millis_since_promotion: Some(age), ..ReplicaFields::default() };
        let reports = [with_replica_fields(fields, master_report(&[], &[("totalReplicas", "2")]))];
        let moving_names = moves::moving_names(&reports);
        Health { moving_names, missing_brokers, ..health_of(&reports) }.has_problem_of_move()
    };
    assert!(is_checked_again(100, Vec::new()));
    assert!(!is_checked_again(60_000, Vec::new()));
    assert!(!is_checked_again(100, vec![report(1, "0").broker]));
}
