//! Runs our compose files with Docker Compose.

use std::fs;
use std::process::Command;

use serde_json::Value;

use super::clients::{ClientSettings, RemotingClient, assert_grpc_round_trip};
use super::docker::{await_started, block_direct_access, client_in, start_host, state};
use super::host::{Host, Kind, PROGRAM};
use super::{items, run, text};
use crate::support::{minio, skip};
use crate::toolchain::is_installed;

const SINGLE_NODE: &str = "docker compose -f /repo/deploy/docker/compose.yaml";
const FAILOVER: &str = "docker compose -f /repo/deploy/docker/failover/compose.yaml";
const ARCHIVE: &str = "docker compose -f /repo/deploy/docker/archive/compose.yaml";

/// Returns the services of a compose file, after checking the ports and mounts of each.
fn checked_services(host: &Host, compose: &str) -> Value {
    let mut config: Value = serde_json::from_str(&host.exec(&format!("{compose} config --format json")).ok()).unwrap();
    for service in config["services"].as_object().unwrap().values() {
        assert!(items(&service["ports"]).iter().all(|port| port["host_ip"] == "127.0.0.1"), "{service}");
        // Docker would silently create a missing source as an empty directory.
        for mount in items(&service["volumes"]).iter().filter(|mount| mount["type"] == "bind") {
            host.exec(&format!("ls {}", text(&mount["source"]))).ok();
        }
    }
    config["services"].take()
}

#[test]
fn slow_a_single_node_serves_the_host_and_other_containers_at_once() {
    let Some(host) = &start_host() else { return };
    checked_services(host, SINGLE_NODE);
    block_direct_access(host);
    host.exec(&format!("{SINGLE_NODE} up --build --wait")).ok();
    host.exec(&format!("{SINGLE_NODE} exec rocketmq mqcontainer send greetings Hello --timeout 1m")).ok();
    host.exec("curl --fail --location http://127.0.0.1:5557/ui").ok();
    host.exec(&format!("curl $({SINGLE_NODE} exec rocketmq hostname -i):5557")).expect(7, "Failed to connect");

    let mut outside = RemotingClient::start(host, ClientSettings::on_host("127.0.0.1:9876"), "orders");
    let mut inside = RemotingClient::start(host, client_in(host, "mqcontainer_default", "rocketmq:9876"), "orders");
    outside.await_acknowledgements(1);
    inside.await_acknowledgements(1);
    outside.assert_nothing_is_lost();
    inside.assert_nothing_is_lost();
    assert_grpc_round_trip(host, ClientSettings::on_host("127.0.0.1:8081"), "events", "readers");

    host.exec(&format!("{SINGLE_NODE} stop")).ok();
    assert_eq!(state(host, "mqcontainer-rocketmq-1", "ExitCode"), "0");
    host.exec(&format!("{SINGLE_NODE} rm --force; {SINGLE_NODE} up --wait")).ok();
    host.await_exec(&format!("{SINGLE_NODE} exec rocketmq mqcontainer read greetings"), "Hello");
}

#[test]
fn slow_three_nodes_fail_over_and_are_monitored() {
    if !is_installed("prometheus", "--version") {
        return;
    }
    let Some(host) = &start_host() else { return };
    build_prometheus_image(host, text(&checked_services(host, FAILOVER)["prometheus"]["image"]));
    block_direct_access(host);
    // Grafana is left out, because the host reaches no registry and Debian has no package of it.
    host.exec(&format!("{FAILOVER} up --build --wait node0 node1 node2 prometheus")).ok();
    let master = master_of_healthy_cluster(host);
    host.exec(&format!("{FAILOVER} exec node0 mqcontainer topic create orders --timeout 1m")).ok();
    await_query(host, "count(mqcontainer_broker_up == 1) == 3");
    host.await_exec("curl http://127.0.0.1:9090/api/v1/rules", "ReplicaBehind");

    let namesrv = "127.0.0.1:9876;127.0.0.1:9877;127.0.0.1:9878";
    let mut client = RemotingClient::start(host, ClientSettings::on_host(namesrv), "orders");
    client.await_acknowledgements(1);
    host.exec(&format!("{FAILOVER} kill {master}")).ok();
    client.await_acknowledgements(1);
    client.assert_nothing_is_lost();
    await_query(host, "count(up == 0) == 1");

    host.exec(&format!("{FAILOVER} start {master}")).ok();
    await_started(host, &format!("mqcontainer-failover-{master}-1"), "");
    stop_and_start_safely(host, &master_of_healthy_cluster(host));
    let proxies = "127.0.0.1:8081;127.0.0.1:8082;127.0.0.1:8083";
    assert_grpc_round_trip(host, ClientSettings::on_host(proxies), "events", "readers");
}

#[test]
fn slow_a_node_reaches_its_bucket_and_restarts_without_it() {
    let Some(weed) = minio::find_seaweedfs() else { return skip("weed is not installed") };
    let Some(host) = &Host::start(Kind::Docker) else { return };
    run(host.script("base-images").arg(PROGRAM));
    // The host reaches no registry, so the image is built from this machine's SeaweedFS.
    let image = text(&checked_services(host, ARCHIVE)["seaweedfs"]["image"]).to_owned();
    host.write("/shared/seaweedfs/Dockerfile", "FROM debian:bookworm-slim\nCOPY weed /usr/bin/\n");
    fs::copy(weed, host.shared().join("seaweedfs/weed")).unwrap();
    host.exec(&format!("docker build --tag {image} /shared/seaweedfs")).ok();

    host.exec(&format!("{ARCHIVE} up --build --wait")).ok();
    host.exec(&format!("{ARCHIVE} exec rocketmq test -s /etc/ssl/certs/ca-certificates.crt")).ok();
    let check = format!("{ARCHIVE} exec rocketmq mqcontainer check -c /etc/mqcontainer/container.toml");
    host.await_exec(&check, "s3://archive at http://seaweedfs:8333");

    host.exec(&format!("{ARCHIVE} stop; {ARCHIVE} up --wait rocketmq")).ok();
    host.exec(&format!("{ARCHIVE} exec rocketmq mqcontainer send greetings Hello --timeout 1m")).ok();
    host.exec(&check).expect(1, "cannot write a test object");
}

/// Follows the manual's steps for a planned stop of the node that has the master.
fn stop_and_start_safely(host: &Host, node: &str) {
    let maintenance = format!("{FAILOVER} exec {node} mqcontainer maintenance");
    host.exec(&format!("{maintenance} on -c /etc/mqcontainer/container.toml")).ok();
    assert_ne!(master_of_healthy_cluster(host), node);
    host.exec(&format!("{FAILOVER} stop {node}; {FAILOVER} up --wait {node}")).ok();
    host.exec(&format!("{maintenance} off -c /etc/mqcontainer/container.toml")).ok();
    master_of_healthy_cluster(host);
}

/// Waits until the three nodes are healthy, and returns the service that has the master.
fn master_of_healthy_cluster(host: &Host) -> String {
    let status = host.exec(&format!("{FAILOVER} exec node0 mqcontainer status --wait 5m --json")).ok();
    let status: Value = serde_json::from_str(&status).unwrap();
    let master = items(&status["brokers"]).iter().find(|broker| broker["id"] == 0).unwrap();
    text(&master["address"]).strip_suffix(":10911").unwrap().to_owned()
}

/// Builds an image of this machine's Prometheus that uses the paths of the official image.
fn build_prometheus_image(host: &Host, tag: &str) {
    let dockerfile = r#"
        FROM debian:bookworm-slim
        COPY prometheus /usr/bin/
        CMD ["prometheus", "--config.file=/etc/prometheus/prometheus.yml", "--storage.tsdb.path=/prometheus"]"#;
    host.write("/shared/prometheus/Dockerfile", dockerfile);
    run(Command::new("sh").args(["-c", "cp \"$(command -v prometheus)\" prometheus/"]).current_dir(host.shared()));
    host.exec(&format!("docker build --tag {tag} /shared/prometheus")).ok();
}

/// Waits until a Prometheus query has a result.
#[track_caller]
fn await_query(host: &Host, query: &str) {
    host.await_exec(&format!("curl --data-urlencode 'query={query}' http://127.0.0.1:9090/api/v1/query"), "\"value\"");
}
