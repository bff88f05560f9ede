//! Tests of the Helm chart that need no cluster.

use std::fs;
use std::process::Command;

use serde_json::Value;

use super::{items, repository_path, run, text};
use crate::support::minio;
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
    for values in ["topology=three", "replicas=5", "security.secret=keys", "archive.url=s3://b"] {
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

#[test]
fn the_servers_and_the_check_hook_get_the_files_of_the_bucket() {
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
    for resource in [release.named("StatefulSet", "mq-mqcontainer"), release.named("Job", "mq-mqcontainer-check")] {
        let pod = &resource["spec"]["template"]["spec"];
        assert_eq!(pod["serviceAccountName"], "role");
        let archive_entry = |list| items(list).iter().find(|entry| entry["name"] == "archive").unwrap();
        let dir = text(&archive_entry(&pod["containers"][0]["volumeMounts"])["mountPath"]);
        let sources = items(&archive_entry(&pod["volumes"])["projected"]["sources"]);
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
fn the_check_hook_passes_while_the_bucket_is_down() {
    if !is_installed("helm", "version") {
        return;
    }
    let endpoint = format!("http://127.0.0.1:{}", crate::support::free_port());
    let release = Release::render(&format!("config.archive.url=s3://b,config.archive.endpoint={endpoint}"));
    let dir = tempfile::tempdir().unwrap();
    for (name, content) in release.named("Secret", "mq-mqcontainer-check")["stringData"].as_object().unwrap() {
        fs::write(dir.path().join(name), text(content).replace("/home/rocketmq", dir.path().to_str().unwrap()))
            .unwrap();
    }
    let program_dir = std::path::Path::new(env!("CARGO_BIN_EXE_mqcontainer")).parent().unwrap();
    let mut hook = Command::new("/bin/sh");
    hook.arg("check.sh").current_dir(&dir).env_clear().env("PATH", program_dir);
    hook.env("AWS_ACCESS_KEY_ID", minio::ACCESS_KEY).env("AWS_SECRET_ACCESS_KEY", minio::SECRET_KEY);
    let container = &release.named("Job", "mq-mqcontainer-check")["spec"]["template"]["spec"]["containers"][0];
    for variable in items(&container["env"]).iter().filter(|variable| variable["value"].is_string()) {
        hook.env(text(&variable["name"]), text(&variable["value"]));
    }
    run(&mut hook);
    Exited::run(hook.env("HAS_BUCKET", ""), b"").expect(1, "cannot reach");
}
