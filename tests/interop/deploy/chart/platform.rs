//! The values that fit the chart into an existing cluster, its use as a subchart, and the values of older releases.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::CHART;
use super::pod::{FIRST_POD_HOST, Pod};
use super::release::{Release, entry, selects};
use crate::deploy::{items, repository_path, run, text};
use crate::support::TestResult;
use crate::support::namespaces::run_isolated;
use crate::support::shell::Shell;
use crate::toolchain::is_installed;

/// The revisions of the releases 0.1.0 to 0.1.5.
const OLDER_CHARTS: [&str; 6] = ["bf0b6357", "39963ca5", "a0e417b3", "cf6bc774", "bf940f9c", "3b15a70b"];

/// Returns values with which the chart renders every kind of resource, and the further values `extra`.
fn with_all_resources(extra: &Value) -> Value {
    let mut values = json!({
        "topology": "colocated",
        "security": { "secretName": "keys" },
        "serviceMonitor": { "enabled": true },
        "networkPolicy": { "enabled": true },
        "definitions": { "document": { "topic": [{ "name": "orders" }] } },
    });
    values.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
    values
}

/// Returns the pod templates of the servers and of both Jobs.
fn pods(release: &Release) -> [&Value; 3] {
    [release.server_pod(), &release.job("check")["spec"]["template"], &release.job("apply")["spec"]["template"]]
}

fn copy_chart(target: &Path) {
    run(Command::new("cp").arg("-r").arg(repository_path(CHART)).arg(target));
}

#[test]
fn slow_a_pod_with_only_ipv6_answers_probes_and_clients() -> TestResult<()> {
    if !is_installed("helm", "version") {
        return Ok(());
    }
    run_isolated(|| {
        let pod = Pod::new();
        let release = Release::render("ipv6=true,config.defaults.mappedFileSizeCommitLog=16MiB");
        let _server = pod.start_server(&release, "2001:db8::2")?;
        for port in items(&release.server_pod()["spec"]["containers"][0]["ports"]) {
            TcpStream::connect(format!("[2001:db8::2]:{}", port["containerPort"]))?;
        }
        let mut probe = TcpStream::connect("[2001:db8::2]:5557")?;
        probe.write_all(b"GET /livez HTTP/1.1\r\nHost: pod\r\n\r\n")?;
        let mut status_line = String::new();
        BufReader::new(probe).read_line(&mut status_line)?;
        assert!(status_line.contains(" 200 "), "{status_line}");

        let shell = Shell::new(&format!("{FIRST_POD_HOST}:9876"));
        shell.ok("status --wait 1m --brokers 1");
        shell.ok("send greetings Hello");
        shell.await_messages("greetings", 1);
        Ok(())
    })
}

#[test]
fn slow_the_certificate_can_come_from_other_secrets() {
    if !is_installed("helm", "version") {
        return;
    }
    let source_of = |release: &Release, file: &str| {
        let volume = entry(&release.server_pod()["spec"]["volumes"], "secrets");
        let mut secrets = items(&volume["projected"]["sources"]).iter().map(|source| &source["secret"]);
        let found = secrets.find_map(|secret| {
            let item = items(&secret["items"]).iter().find(|item| item["path"] == file)?;
            Some(format!("{}/{}", text(&secret["name"]), text(&item["key"])))
        });
        found.unwrap()
    };
    for (values, expected) in [
        ("security.tls=true", ["keys/server.crt", "keys/server.key", "keys/ca.crt"]),
        ("security.tlsSecretName=issued", ["issued/tls.crt", "issued/tls.key", "issued/ca.crt"]),
        ("security.tlsSecretName=issued,security.caSecretName=ca", ["issued/tls.crt", "issued/tls.key", "ca/ca.crt"]),
    ] {
        let release = Release::render(&format!("security.secretName=keys,serviceMonitor.enabled=true,{values}"));
        assert_eq!(["server.crt", "server.key", "ca.crt"].map(|file| source_of(&release, file)), expected);
        assert_eq!(source_of(&release, "container.secret"), "keys/container.secret");
        let tls = &release.named("ServiceMonitor", "mq-mqcontainer")["spec"]["endpoints"][0]["tlsConfig"];
        assert_eq!(format!("{}/ca.crt", text(&tls["ca"]["secret"]["name"])), expected[2]);
        assert_eq!(tls["serverName"] == "localhost", !values.contains("tlsSecretName"));
    }
}

#[test]
fn slow_affinity_adds_to_the_rule_that_separates_the_pods() {
    if !is_installed("helm", "version") {
        return;
    }
    let required = "requiredDuringSchedulingIgnoredDuringExecution";
    let term = json!({ "matchExpressions": [{ "key": "disk", "operator": "Exists" }] });
    let nodes = json!({ required: { "nodeSelectorTerms": [term] } });
    let affinity = json!({ "nodeAffinity": nodes, "podAntiAffinity": { required: [{ "topologyKey": "zone" }] } });
    let release = Release::with_values(&with_all_resources(&json!({ "affinity": affinity })));
    let [servers, check, apply] = pods(&release).map(|pod| &pod["spec"]["affinity"]);
    let rules = items(&servers["podAntiAffinity"][required]);
    let keys: Vec<&str> = rules.iter().map(|rule| text(&rule["topologyKey"])).collect();
    assert_eq!(keys, ["zone", "kubernetes.io/hostname"]);
    assert_eq!(servers["nodeAffinity"], nodes);
    for job in [check, apply] {
        assert_eq!(*job, json!({ "nodeAffinity": nodes }));
    }
}

#[test]
fn slow_the_jobs_request_no_more_than_the_limits() {
    if !is_installed("helm", "version") {
        return;
    }
    for (limits, requests) in [
        (json!({ "cpu": "50m", "memory": "96Mi" }), json!({ "cpu": "50m", "memory": "96Mi" })),
        (json!({ "cpu": "0.05", "memory": "1G" }), json!({ "cpu": "0.05", "memory": "128Mi" })),
        (json!({ "cpu": 2 }), json!({ "cpu": "100m", "memory": "128Mi" })),
    ] {
        let values = json!({ "resources": { "requests": limits, "limits": limits } });
        let release = Release::with_values(&with_all_resources(&values));
        for job in &pods(&release)[1..] {
            assert_eq!(job["spec"]["containers"][0]["resources"]["requests"], requests);
        }
    }
}

#[test]
fn slow_all_pods_get_the_extra_volumes() {
    if !is_installed("helm", "version") {
        return;
    }
    let volume = json!({ "name": "rules", "configMap": { "name": "rules" } });
    let mount = json!({ "name": "rules", "mountPath": "/etc/rules" });
    let values = with_all_resources(&json!({ "extraVolumes": [volume], "extraVolumeMounts": [mount] }));
    let release = Release::with_values(&values);
    for pod in pods(&release) {
        assert_eq!(*entry(&pod["spec"]["volumes"], "rules"), volume);
        assert_eq!(*entry(&pod["spec"]["containers"][0]["volumeMounts"], "rules"), mount);
    }
}

#[test]
fn slow_common_labels_reach_everything_but_the_immutable_fields() {
    if !is_installed("helm", "version") {
        return;
    }
    let labels = json!({ "team": "payments" });
    let release = Release::with_values(&with_all_resources(&json!({ "commonLabels": labels })));
    for resource in release.0.iter().chain(pods(&release)) {
        assert!(selects(&labels, resource), "{resource}");
    }
    assert_eq!(immutable_fields(&release), immutable_fields(&Release::render("topology=colocated")));
}

/// Returns the fields of the StatefulSet that Kubernetes does not let an upgrade change.
fn immutable_fields(release: &Release) -> [Value; 4] {
    let spec = &release.named("StatefulSet", "mq-mqcontainer")["spec"];
    ["selector", "serviceName", "podManagementPolicy", "volumeClaimTemplates"].map(|field| spec[field].clone())
}

#[test]
fn slow_the_longest_name_gives_valid_and_distinct_names() {
    if !is_installed("helm", "version") {
        return;
    }
    let name = "q".repeat(52);
    let release = Release::with_values(&with_all_resources(&json!({ "fullnameOverride": name })));
    // The record of the name must not depend on it.
    let record = "mq-mqcontainer-name";
    for resource in release.0.iter().filter(|resource| resource["metadata"]["name"] != record) {
        let kind = text(&resource["kind"]);
        let own_name = text(&resource["metadata"]["name"]);
        let has_default_name = resource.to_string().replace(record, "").contains("mq-mqcontainer");
        assert!(own_name.starts_with(&name[..48]) && !has_default_name, "{resource}");
        assert!(own_name.len() <= 63 || ["ConfigMap", "Secret"].contains(&kind), "{own_name}");
        assert_eq!(release.all(kind).filter(|other| other["metadata"]["name"] == own_name).count(), 1);
    }
}

#[test]
fn slow_the_network_policy_admits_clients_only_to_their_ports() {
    if !is_installed("helm", "version") {
        return;
    }
    assert_eq!(Release::render("topology=colocated").all("NetworkPolicy").count(), 0);
    let clients = json!([{ "namespaceSelector": { "matchLabels": { "team": "shop" } } }]);
    let values = with_all_resources(&json!({ "networkPolicy": { "enabled": true, "clients": clients } }));
    let release = Release::with_values(&values);
    let policy = &release.named("NetworkPolicy", "mq-mqcontainer")["spec"];
    assert!(selects(&policy["podSelector"]["matchLabels"], release.server_pod()));
    let [own_pods, from_clients, from_monitoring] = [0, 1, 2].map(|index| &policy["ingress"][index]);
    for pod in pods(&release) {
        assert!(items(&own_pods["from"]).iter().any(|peer| selects(&peer["podSelector"]["matchLabels"], pod)));
    }
    let ports = |rule: &Value| -> Vec<u64> {
        items(&rule["ports"]).iter().map(|port| port["port"].as_u64().unwrap()).collect()
    };
    assert!(ports(own_pods).is_empty());
    assert_eq!(from_clients["from"], clients);
    assert_eq!(ports(from_clients), [9876, 8080, 8081, 10911, 10909, 10921, 10919, 10931, 10929]);
    assert_eq!(from_monitoring["from"], json!([{ "podSelector": {} }]));
    assert_eq!(ports(from_monitoring), [5557]);
}

#[test]
fn slow_a_parent_chart_can_include_the_chart_under_several_aliases() {
    if !is_installed("helm", "version") {
        return;
    }
    let parent = tempfile::tempdir().unwrap();
    fs::create_dir(parent.path().join("charts")).unwrap();
    copy_chart(&parent.path().join("charts/mqcontainer"));
    let dependencies = ["orders", "auditLog", "unused"].map(|alias| {
        let condition = format!("{alias}.enabled");
        json!({ "name": "mqcontainer", "version": ">=0.0.0-0", "alias": alias, "condition": condition })
    });
    let chart = json!({ "apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": dependencies });
    fs::write(parent.path().join("Chart.yaml"), chart.to_string()).unwrap();
    let enabled = with_all_resources(&json!({ "enabled": true }));
    let values =
        json!({ "global": { "region": "eu" }, "orders": enabled, "auditLog": enabled, "unused": { "enabled": false } });
    let release = Release::of_chart(parent.path(), &values);
    assert_eq!(release.all("StatefulSet").count(), 2);
    let [orders, audit_log] = ["mq-orders", "mq-auditlog"].map(|name| &release.named("StatefulSet", name)["spec"]);
    assert!(selects(&orders["selector"]["matchLabels"], &orders["template"]));
    assert!(!selects(&orders["selector"]["matchLabels"], &audit_log["template"]));
}

/// `--reuse-values` replaces the chart's defaults with those of the installed chart.
#[test]
fn slow_the_values_of_older_charts_render_the_same_stateful_set() {
    if !is_installed("helm", "version") {
        return;
    }
    for revision in OLDER_CHARTS {
        let dir = tempfile::tempdir().unwrap();
        let archive = dir.path().join("old.tar");
        run(Command::new("git")
            .args(["archive", revision, CHART, "-o"])
            .arg(&archive)
            .current_dir(repository_path("")));
        run(Command::new("tar").arg("-xf").arg(&archive).current_dir(&dir));
        let old = dir.path().join(CHART);
        let new = dir.path().join("new");
        copy_chart(&new);
        fs::copy(old.join("values.yaml"), new.join("values.yaml")).unwrap();
        for topology in ["single", "colocated"] {
            let values = json!({ "topology": topology, "security": { "secretName": "keys" } });
            let upgraded = Release::of_chart(&new, &values);
            assert_eq!(immutable_fields(&upgraded), immutable_fields(&Release::of_chart(&old, &values)));
            assert_eq!(upgraded.0, Release::of_chart(&repository_path(CHART), &values).0, "{revision}");
        }
    }
}

#[test]
fn slow_a_pod_in_recovery_has_the_files_of_the_bucket_and_runs_no_server() {
    if !is_installed("helm", "version") {
        return;
    }
    let values = "topology=colocated,config.archive.url=s3://b,archive.secretName=keys,serviceAccountName=role,\
                  definitions.document.topic[0].name=orders";
    let normal = Release::render(values);
    let recovery = Release::render(&format!("{values},recovery=true"));
    let [normal_pod, recovery_pod] = [&normal, &recovery].map(|release| &release.server_pod()["spec"]);
    for field in ["/volumes", "/serviceAccountName", "/affinity", "/containers/0/volumeMounts", "/containers/0/env"] {
        assert_eq!(recovery_pod.pointer(field).unwrap(), normal_pod.pointer(field).unwrap());
    }
    let container = &recovery_pod["containers"][0];
    assert_eq!(container["command"][0], "sleep");
    assert!(container["livenessProbe"].is_null() && container["startupProbe"].is_null());
    assert_eq!(recovery.all("Job").count(), 1);
    assert_eq!(immutable_fields(&recovery), immutable_fields(&normal));
}
