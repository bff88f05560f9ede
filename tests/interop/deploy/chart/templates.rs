//! The resources that the chart renders.

use std::process::Command;

use serde_json::{Value, json};

use super::CHART;
use super::release::{Release, entry, selects};
use crate::deploy::{items, repository_path, text};
use crate::support::shell::Exited;
use crate::toolchain::is_installed;

fn lint(values: &str) -> Exited {
    Exited::run(Command::new("helm").args(["lint", "--strict", "--set", values]).arg(repository_path(CHART)), b"")
}

#[test]
fn slow_the_chart_passes_lint_and_rejects_unknown_values() {
    if !is_installed("helm", "version") {
        return;
    }
    lint("topology=single,persistence.enabled=false,security.secretName=keys,security.tls=false").ok();
    lint("topology=colocated,serviceMonitor.enabled=true,security.secretName=keys,antiAffinity=preferred").ok();
    lint("config.http.listen=[::]:5557").ok();
    for values in [
        "topology=three",
        "replicas=5",
        "security.secret=keys",
        "archive.url=s3://b",
        "config.http.listen=0.0.0.0:80",
        r"commonLabels.app\.kubernetes\.io/name=other",
    ] {
        assert_ne!(lint(values).code, 0, "{values}");
    }
}

#[test]
fn slow_the_service_monitor_selects_the_pods() {
    if !is_installed("helm", "version") {
        return;
    }
    let single = Release::render("topology=single");
    assert_eq!(single.all("PodDisruptionBudget").chain(single.all("ServiceMonitor")).count(), 0);

    let release = Release::render("topology=colocated,serviceMonitor.enabled=true,security.secretName=keys");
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
fn slow_config_values_override_the_keys_of_the_chart() {
    if !is_installed("helm", "version") {
        return;
    }
    let release = Release::render(
        "topology=colocated,config.defaults.allAckInSyncStateSet=false,\
         config.container.limits.inbound_bytes=2147483648,\
         config.defaults.regionId=a \"quoted\" region",
    );
    let config = release.config_of_second_pod();
    assert_eq!(config["defaults"]["allAckInSyncStateSet"].as_bool(), Some(false));
    assert_eq!(config["defaults"]["enableControllerMode"].as_bool(), Some(true));
    assert_eq!(config["defaults"]["regionId"].as_str(), Some("a \"quoted\" region"));
    assert_eq!(config["container"]["limits"]["inbound_bytes"].as_integer(), Some(1 << 31));
}

#[test]
fn slow_a_removed_broker_leaves_the_ports_and_priorities_of_the_others_unchanged() {
    if !is_installed("helm", "version") {
        return;
    }
    let brokers = |values| Release::render(values).config_of_second_pod()["broker"].as_array().unwrap().clone();
    assert_eq!(brokers("topology=colocated,brokerRemoval.names={broker-a}"), brokers("topology=colocated")[1..]);
}

#[test]
fn slow_no_service_or_disruption_budget_selects_the_pod_of_a_job() {
    if !is_installed("helm", "version") {
        return;
    }
    let release = Release::render("topology=colocated,definitions.document.topic[0].name=orders");
    let servers = [0, 1, 2].map(|ordinal| {
        let mut pod = release.server_pod().clone();
        pod["metadata"]["labels"]["statefulset.kubernetes.io/pod-name"] = json!(format!("mq-mqcontainer-{ordinal}"));
        pod
    });
    let budget = &release.named("PodDisruptionBudget", "mq-mqcontainer")["spec"]["selector"]["matchLabels"];
    for selector in release.all("Service").map(|service| &service["spec"]["selector"]).chain([budget]) {
        assert!(servers.iter().any(|pod| selects(selector, pod)));
        assert!(!["check", "apply"].iter().any(|job| selects(selector, &release.job(job)["spec"]["template"])));
    }
}

#[test]
fn slow_other_definitions_give_new_jobs_and_the_same_pods() {
    if !is_installed("helm", "version") {
        return;
    }
    let render =
        |topic: &str| Release::render(&format!("topology=colocated,definitions.document.topic[0].name={topic}"));
    let [first, same, second] = ["orders", "orders", "audit"].map(render);
    assert_eq!(first.0, same.0);
    for job in ["check", "apply"] {
        assert_ne!(first.job(job)["metadata"]["name"], second.job(job)["metadata"]["name"]);
    }
    assert_eq!(first.server_pod(), second.server_pod());
    assert_eq!(first.server_files(), second.server_files());
}

#[test]
fn slow_the_servers_and_the_check_hook_get_the_files_of_the_bucket() {
    if !is_installed("helm", "version") {
        return;
    }
    assert!(!Release::render("topology=colocated").config_of_second_pod().contains_key("archive"));
    let release = Release::render(
        "topology=colocated,config.archive.url=s3://b/p,archive.secretName=keys,archive.caSecretName=issuer,\
         serviceAccountName=role",
    );
    let archive = &release.config_of_second_pod()["archive"];
    assert_eq!(archive["url"].as_str(), Some("s3://b/p"));
    for resource in [release.named("StatefulSet", "mq-mqcontainer"), release.job("check")] {
        let pod = &resource["spec"]["template"]["spec"];
        assert_eq!(pod["serviceAccountName"], "role");
        let dir = text(&entry(&pod["containers"][0]["volumeMounts"], "archive")["mountPath"]);
        let sources = items(&entry(&pod["volumes"], "archive")["projected"]["sources"]);
        for (key, secret) in [("credentials_file", "keys"), ("ca_file", "issuer")] {
            let source = sources.iter().find(|source| source["secret"]["name"] == secret).unwrap();
            assert_eq!(
                archive[key].as_str().unwrap(),
                format!("{dir}/{}", text(&source["secret"]["items"][0]["path"]))
            );
        }
    }
}

#[test]
fn slow_added_pods_and_brokers_move_no_broker_or_controller() {
    if !is_installed("helm", "version") {
        return;
    }
    let before = Release::render("topology=colocated,pods=4,extraBrokers.broker-e={3,1,0}").config_of_second_pod();
    let grown = Release::render(
        "topology=colocated,pods=5,extraBrokers.broker-e={3,1,0},extraBrokers.broker-d={4,3,2},\
         config.controller.election.rebalance_delay=1m",
    );
    let after = grown.config_of_second_pod();
    assert_eq!([&before["broker"], &before["defaults"]], [&after["broker"], &after["defaults"]]);
    assert_eq!(after["controller"]["controllerDLegerPeers"].as_array().unwrap().len(), 3);

    let added: toml::Table = text(&grown.server_files()["mq-mqcontainer-4.toml"]).parse().unwrap();
    assert!(!added.contains_key("controller"));
    let [broker] = &added["broker"].as_array().unwrap()[..] else { panic!("{added}") };
    assert_eq!(broker["brokerName"].as_str(), Some("broker-d"));
    assert_eq!(broker["brokerElectionPriority"].as_integer(), Some(0));
}

#[test]
fn slow_an_impossible_placement_is_rejected() {
    if !is_installed("helm", "version") {
        return;
    }
    for (values, reason) in [
        ("pods=2", "pods"),
        ("pods=4,topology=single", "need topology=colocated"),
        ("extraBrokers.broker-d={0,1,3}", "has a replica in pod 3"),
        ("extraBrokers.broker-d={0,1,1}", "broker-d"),
        ("extraBrokers.broker-d={0,1}", "broker-d"),
        ("extraBrokers.broker-a={0,1,2}", "broker-a"),
        ("brokerRemoval.names={broker-a,broker-b,broker-c}", "Keep at least one"),
    ] {
        let mut helm = Command::new("helm");
        helm.args(["template", "mq", "--set", "topology=colocated", "--set", values]).arg(repository_path(CHART));
        Exited::run(&mut helm, b"").expect(1, reason);
    }
}
