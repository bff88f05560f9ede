//! Tests of the Helm chart that need no cluster.

use std::process::Command;

use serde_json::Value;

use super::{items, repository_path, run, text};
use crate::support::shell::Exited;
use crate::toolchain::is_installed;

pub const CHART: &str = "deploy/helm/mqcontainer";

/// The resources that `helm template` renders for the release `mq`.
struct Release(Vec<Value>);

impl Release {
    /// `values` has the format of `--set`.
    fn render(values: &str) -> Release {
        let mut helm = Command::new("helm");
        helm.args(["template", "mq", "--set", values]).arg(repository_path(CHART));
        let manifest = run(&mut helm);
        let documents = manifest.split("\n---\n").map(|document| serde_saphyr::from_str(document).unwrap());
        Release(documents.collect())
    }

    fn all<'a>(&'a self, kind: &'a str) -> impl Iterator<Item = &'a Value> {
        self.0.iter().filter(move |resource| resource["kind"] == kind)
    }

    #[track_caller]
    fn named<'a>(&'a self, kind: &'a str, name: &str) -> &'a Value {
        self.all(kind).find(|resource| resource["metadata"]["name"] == name).expect(name)
    }

    fn config_of_second_pod(&self) -> toml::Table {
        text(&self.named("ConfigMap", "mq-mqcontainer-colocated")["data"]["mq-mqcontainer-1.toml"]).parse().unwrap()
    }
}

/// Returns whether `resource` has all the labels of `selector`.
fn selects(selector: &Value, resource: &Value) -> bool {
    selector.as_object().unwrap().iter().all(|(name, value)| resource["metadata"]["labels"][name] == *value)
}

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
fn the_service_monitor_selects_the_pods() {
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
fn config_values_override_the_keys_of_the_chart() {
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
fn a_removed_broker_leaves_the_ports_and_priorities_of_the_others_unchanged() {
    if !is_installed("helm", "version") {
        return;
    }
    let brokers = |values| Release::render(values).config_of_second_pod()["broker"].as_array().unwrap().clone();
    assert_eq!(brokers("topology=colocated,brokerRemoval.names={broker-a}"), brokers("topology=colocated")[1..]);
}

#[test]
fn no_service_or_disruption_budget_selects_the_pod_of_a_hook() {
    if !is_installed("helm", "version") {
        return;
    }
    let release = Release::render("topology=colocated,definitions.document.topic[0].name=orders");
    let budget = &release.named("PodDisruptionBudget", "mq-mqcontainer")["spec"]["selector"]["matchLabels"];
    for selector in release.all("Service").map(|service| &service["spec"]["selector"]).chain([budget]) {
        let selects_pods_of = |kind, name| selects(selector, &release.named(kind, name)["spec"]["template"]);
        assert!(selects_pods_of("StatefulSet", "mq-mqcontainer"));
        assert!(!selects_pods_of("Job", "mq-mqcontainer-check") && !selects_pods_of("Job", "mq-mqcontainer-apply"));
    }
}
