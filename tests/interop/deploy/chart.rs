//! Tests of the Helm chart.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use super::clients::{ClientSettings, RemotingClient, assert_grpc_round_trip};
use super::container::Container;
use super::kubernetes::{CHART, Cluster, Release, selects};
use super::sandbox::{Sandbox, run_in_sandbox};
use super::{items, master_addresses, repository_path, run, text};
use crate::grpc::deployment::eventually;
use crate::support::shell::Exited;
use crate::toolchain::is_installed;

const NAMESRV_SERVICE: &str = "mq-mqcontainer-namesrv";
const PROXY_SERVICE: &str = "mq-mqcontainer-proxy";

fn lint(values: &str) -> Exited {
    Exited::run(Command::new("helm").args(["lint", "--strict", "--set", values]).arg(repository_path(CHART)), b"")
}

#[test]
fn the_chart_passes_lint_and_rejects_unknown_values() {
    if !is_installed("helm", "version") {
        return;
    }
    lint("topology=single,persistence.enabled=false,security.secretName=keys,security.tls=false").ok();
    lint("topology=colocated,serviceMonitor.enabled=true,security.secretName=keys,antiAffinity=preferred").ok();
    for values in ["topology=three", "replicas=5", "security.secret=keys"] {
        assert_ne!(lint(values).code, 0, "{values}");
    }
}

#[test]
fn the_disruption_budget_and_the_service_monitor_select_the_pods() {
    if !is_installed("helm", "version") {
        return;
    }
    let single = Release::render("topology=single");
    assert_eq!(single.all("PodDisruptionBudget").chain(single.all("ServiceMonitor")).count(), 0);

    let release = Release::render("topology=colocated,serviceMonitor.enabled=true,security.secretName=keys");
    let budget = &release.named("PodDisruptionBudget", "mq-mqcontainer")["spec"];
    assert!(budget["maxUnavailable"] == 1 && selects(&budget["selector"]["matchLabels"], release.pod_template()));

    let monitor = &release.named("ServiceMonitor", "mq-mqcontainer")["spec"];
    let is_selected = |service: &&Value| selects(&monitor["selector"]["matchLabels"], service);
    let [service] = release.all("Service").filter(is_selected).collect::<Vec<_>>().try_into().unwrap();
    let endpoint = &monitor["endpoints"][0];
    assert!(items(&service["spec"]["ports"]).iter().any(|port| port["name"] == endpoint["port"]));
    assert_eq!(service["metadata"]["labels"][text(&monitor["jobLabel"])], "mqcontainer");
    let user = &endpoint["basicAuth"]["username"];
    assert_eq!(release.named("Secret", text(&user["name"]))["stringData"][text(&user["key"])], "monitor");
    assert_eq!(endpoint["scheme"], "https");
}

#[test]
fn config_values_override_the_keys_of_the_chart() {
    if !is_installed("helm", "version") {
        return;
    }
    let release = Release::render(
        "topology=colocated,config.defaults.allAckInSyncStateSet=false,\
         config.container.limits.inbound_bytes=2147483648,\
         config.defaults.regionId=a \"quoted\" region",
    );
    let file = &release.named("ConfigMap", "mq-mqcontainer-colocated")["data"]["mq-mqcontainer-1.toml"];
    let config: toml::Table = text(file).parse().unwrap();
    assert_eq!(config["defaults"]["allAckInSyncStateSet"].as_bool(), Some(false));
    assert_eq!(config["defaults"]["enableControllerMode"].as_bool(), Some(true));
    assert_eq!(config["defaults"]["regionId"].as_str(), Some("a \"quoted\" region"));
    assert_eq!(config["container"]["limits"]["inbound_bytes"].as_integer(), Some(1 << 31));
}

#[test]
fn the_single_pod_keeps_its_messages_when_it_is_replaced() {
    if !is_installed("helm", "version") {
        return;
    }
    run_in_sandbox(|sandbox| {
        let cluster = Cluster::new(sandbox, Release::render("topology=single"), Path::new("unused"));
        let mut pod = cluster.start_pod(0);
        await_ready(&cluster, &pod);
        pod.exec("mqcontainer status --wait 5m && mqcontainer topic create orders").ok();
        let (namesrv, namesrv_service) = cluster.open_service(NAMESRV_SERVICE, "namesrv", &pod);
        let mut client = RemotingClient::start(sandbox, ClientSettings::in_container(&namesrv), "orders");
        client.await_acknowledgements(1);

        pod.stop();
        let pod = cluster.start_pod(0);
        await_ready(&cluster, &pod);
        namesrv_service.redirect_to(&pod.endpoint);
        client.await_acknowledgements(1);
        client.assert_nothing_is_lost();
        let (proxy, _) = cluster.open_service(PROXY_SERVICE, "grpc", &pod);
        assert_grpc_round_trip(sandbox, ClientSettings::in_container(&proxy), "orders", "billing");
    });
}

#[test]
fn three_colocated_pods_lose_nothing_when_one_is_killed() {
    if !is_installed("helm", "version") {
        return;
    }
    run_in_sandbox(|sandbox| {
        let cluster = Cluster::new(sandbox, Release::render("topology=colocated"), Path::new("unused"));
        let pods = start_three_pods(&cluster);
        assert_failover_loses_nothing(sandbox, &cluster, pods, None);
    });
}

#[test]
fn three_pods_with_access_control_and_tls_lose_nothing_when_one_is_killed() {
    if !is_installed("helm", "version") {
        return;
    }
    run_in_sandbox(|sandbox| {
        let secret_dir = sandbox.new_directory("secrets");
        run(Command::new(env!("CARGO_BIN_EXE_mqcontainer")).args(["secure", "--dir"]).arg(&secret_dir));
        let release = Release::render("topology=colocated,security.secretName=keys");
        let cluster = Cluster::new(sandbox, release, &secret_dir);
        let pods = start_three_pods(&cluster);

        let pod = &pods[0];
        assert_ne!(pod.exec("test -e /etc/mqcontainer/secrets/ca.key").code, 0);
        assert!(!pod.exec("mqcontainer check -c /etc/mqcontainer/config/$POD_NAME.toml 2>&1").ok().contains("warning"));
        for missing in ["MQCONTAINER_ACCESS_KEY MQCONTAINER_SECRET_KEY", "MQCONTAINER_TLS_CA"] {
            assert_ne!(pod.exec(&format!("unset {missing}; mqcontainer send orders refused")).code, 0, "{missing}");
        }
        pod.exec("echo shipping-password | mqcontainer user create shipping --password-file - --timeout 1m").ok();
        pod.exec("mqcontainer acl create shipping 'Topic:*' Pub,Sub --timeout 1m").ok();
        pod.exec("mqcontainer acl create shipping 'Group:*' Sub --timeout 1m").ok();
        assert_failover_loses_nothing(sandbox, &cluster, pods, Some(("shipping", "shipping-password")));
    });
}

#[track_caller]
fn await_ready(cluster: &Cluster, pod: &Container) {
    for probe in ["startupProbe", "readinessProbe", "livenessProbe"] {
        cluster.await_probe(pod, probe);
    }
}

/// Starts the pods of the co-located topology, and creates the topic `orders`.
fn start_three_pods(cluster: &Cluster) -> Vec<Container> {
    // A pod that waits for the others, whose names do not resolve yet, must be neither restarted nor given traffic.
    let first = cluster.start_pod(0);
    cluster.await_probe(&first, "startupProbe");
    assert!(cluster.passes_probe(&first, "livenessProbe") && !cluster.passes_probe(&first, "readinessProbe"));

    let pods = vec![first, cluster.start_pod(1), cluster.start_pod(2)];
    pods.iter().for_each(|pod| await_ready(cluster, pod));
    // Shortly after the start, each broker group moves its master to a different pod. Wait for that before creating the
    // topic, because a master rejects the topic while it hands over its role.
    await_one_master_in_each_pod(&pods[0]);
    pods[0].exec("mqcontainer status --wait 5m --brokers 9 && mqcontainer topic create orders --timeout 1m").ok();
    pods
}

#[track_caller]
fn await_one_master_in_each_pod(pod: &Container) {
    eventually("one master in each pod", || {
        let addresses = master_addresses(pod);
        let hosts: BTreeSet<_> = addresses.iter().map(|address| address.split(':').next()).collect();
        (hosts.len() == 3).then_some(())
    });
}

/// Kills a pod while a producer is sending, and later starts it again at a new address.
fn assert_failover_loses_nothing(
    sandbox: &Sandbox,
    cluster: &Cluster,
    mut pods: Vec<Container>,
    credentials: Option<(&str, &str)>,
) {
    let [victim, survivor, other_survivor] = [0, 1, 2];
    let (namesrv, _) = cluster.open_service(NAMESRV_SERVICE, "namesrv", &pods[survivor]);
    let settings = ClientSettings { credentials, ..ClientSettings::in_container(&namesrv) };
    let mut client = RemotingClient::start(sandbox, settings, "orders");
    client.await_acknowledgements(3);

    pods[victim].crash();
    client.await_acknowledgements(3);
    await_ready(cluster, &pods[survivor]);
    await_ready(cluster, &pods[other_survivor]);

    pods[victim] = cluster.start_pod(victim);
    await_ready(cluster, &pods[victim]);
    await_one_master_in_each_pod(&pods[survivor]);
    client.await_acknowledgements(3);

    // A send needs two running pods. After another pod stops, sends succeed only if the restarted victim has rejoined.
    pods[other_survivor].stop();
    client.await_acknowledgements(3);
    client.assert_nothing_is_lost();

    let (proxy, _) = cluster.open_service(PROXY_SERVICE, "grpc", &pods[victim]);
    assert_grpc_round_trip(sandbox, ClientSettings { address: &proxy, ..settings }, "orders", "billing");
}
