//! Runs the services of our compose files.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use serde_json::Value;

use super::clients::{ClientSettings, RemotingClient, assert_grpc_round_trip};
use super::container::{Container, ContainerSpec};
use super::image::Image;
use super::sandbox::{Sandbox, run_in_sandbox};
use super::{items, master_addresses, repository_path, run, text};
use crate::grpc::deployment::eventually;
use crate::run::KillOnDrop;
use crate::toolchain::is_installed;

const SINGLE_NODE: &str = "deploy/docker/compose.yaml";
const FAILOVER: &str = "deploy/docker/failover/compose.yaml";

/// A compose file, with the named volumes that its services have used so far.
struct Project {
    directory: PathBuf,
    services: Value,
    volumes: BTreeMap<String, PathBuf>,
}

impl Project {
    fn read(file: &str) -> Project {
        let path = repository_path(file);
        let mut contents: Value = serde_saphyr::from_str(&fs::read_to_string(&path).unwrap()).unwrap();
        let directory = path.parent().unwrap().to_owned();
        Project { directory, services: contents["services"].take(), volumes: BTreeMap::new() }
    }

    /// Returns the source and the target of each mount of a service.
    fn mounts(&self, service: &str) -> Vec<(String, String)> {
        let split = |mount| text(mount).trim_end_matches(":ro").split_once(':').unwrap();
        items(&self.services[service]["volumes"]).iter().map(split).map(|(from, to)| (from.into(), to.into())).collect()
    }

    /// Starts a service that is built from our Dockerfile, without publishing its ports.
    fn start(&mut self, sandbox: &Sandbox, image: &Image, name: &str) -> Container {
        let service = &self.services[name];
        let build = self.directory.join(text(&service["build"]["context"])).join(text(&service["build"]["dockerfile"]));
        assert_eq!(build.canonicalize().unwrap(), repository_path("deploy/docker/Dockerfile").canonicalize().unwrap());
        let mut spec = ContainerSpec::new(name, &items(&service["command"]).iter().map(text).collect::<Vec<_>>());
        spec.has_read_only_root = service["read_only"] == true;
        for target in items(&service["tmpfs"]) {
            let directory = sandbox.new_directory("tmpfs");
            fs::set_permissions(&directory, Permissions::from_mode(0o1777)).unwrap();
            spec = spec.mount(&directory, text(target));
        }
        for (source, target) in self.mounts(name) {
            spec = if source.starts_with('.') {
                spec.mount_read_only(&self.directory.join(source), &target)
            } else {
                spec.mount(self.volumes.entry(source).or_insert_with(|| image.new_volume(sandbox, &target)), &target)
            };
        }
        Container::start(sandbox, image, spec)
    }

    fn publish_ports(&self, name: &str, container: &Container) {
        for mapping in items(&self.services[name]["ports"]) {
            let ports = text(mapping).strip_prefix("127.0.0.1:").expect("an open port is published beyond loopback");
            let (host_port, container_port) = ports.split_once(':').unwrap();
            container.endpoint.publish_port(host_port.parse().unwrap(), container_port.parse().unwrap());
        }
    }
}

#[test]
fn the_compose_files_are_valid() {
    if !is_installed("docker-compose", "version") {
        return;
    }
    for file in [SINGLE_NODE, FAILOVER] {
        run(Command::new("docker-compose").arg("-f").arg(repository_path(file)).args(["config", "--quiet"]));
        // Check that the source of each bind mount exists, because Docker would silently create a missing one as an
        // empty directory.
        let project = Project::read(file);
        for service in project.services.as_object().unwrap().keys() {
            for (source, _) in project.mounts(service).iter().filter(|(source, _)| source.starts_with('.')) {
                assert!(project.directory.join(source).exists(), "{file}: {source}");
            }
        }
    }
}

#[test]
fn a_single_node_serves_the_host_and_other_containers_at_once() {
    run_in_sandbox(|sandbox| {
        let (image, mut project) = (Image::build(sandbox), Project::read(SINGLE_NODE));
        let mut node = project.start(sandbox, &image, "rocketmq");
        project.publish_ports("rocketmq", &node);
        node.await_healthy();
        node.endpoint.block_direct_access_from_host();

        let mut outside = RemotingClient::start(sandbox, ClientSettings::on_host("127.0.0.1:9876"), "orders");
        let mut inside = RemotingClient::start(sandbox, ClientSettings::in_container("rocketmq:9876"), "orders");
        outside.await_acknowledgements(1);
        inside.await_acknowledgements(1);
        outside.assert_nothing_is_lost();
        inside.assert_nothing_is_lost();
        assert_grpc_round_trip(sandbox, ClientSettings::on_host("127.0.0.1:8081"), "greetings", "readers");

        node.stop();
        project.start(sandbox, &image, "rocketmq").await_exec("mqcontainer read greetings", "hello");
    });
}

#[test]
fn three_nodes_fail_over_and_are_monitored() {
    if !is_installed("prometheus", "--version") {
        return;
    }
    run_in_sandbox(|sandbox| {
        let (image, mut project) = (Image::build(sandbox), Project::read(FAILOVER));
        let names = ["node0", "node1", "node2"];
        let mut nodes = names.map(|name| project.start(sandbox, &image, name));
        let _prometheus = start_prometheus(sandbox, &project);
        for (name, node) in names.iter().zip(&nodes) {
            project.publish_ports(name, node);
            node.await_healthy();
            node.endpoint.block_direct_access_from_host();
        }
        nodes[0].exec("mqcontainer status --wait 5m && mqcontainer topic create orders --timeout 1m").ok();
        await_query_result("count(mqcontainer_broker_up == 1)", "3");

        let namesrv = "127.0.0.1:9876;127.0.0.1:9877;127.0.0.1:9878";
        let mut client = RemotingClient::start(sandbox, ClientSettings::on_host(namesrv), "orders");
        client.await_acknowledgements(1);
        let master = names.iter().position(|name| master_addresses(&nodes[0]) == [format!("{name}:10911")]).unwrap();
        nodes[master].crash();
        client.await_acknowledgements(1);
        client.assert_nothing_is_lost();
        await_query_result("count(up == 0)", "1");
    });
}

/// Starts this machine's Prometheus with the files that the compose file mounts into Prometheus's image.
fn start_prometheus(sandbox: &Sandbox, project: &Project) -> KillOnDrop {
    let directory = sandbox.new_directory("prometheus");
    for (source, target) in project.mounts("prometheus") {
        if let Some(name) = target.strip_prefix("/etc/prometheus/") {
            fs::copy(project.directory.join(source), directory.join(name)).unwrap();
        }
    }
    let mut prometheus = sandbox.network.connect("prometheus").command("prometheus");
    prometheus.args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"]);
    KillOnDrop(prometheus.current_dir(directory).stderr(Stdio::null()).spawn().unwrap())
}

#[track_caller]
fn await_query_result(query: &str, expected: &str) {
    eventually(&format!("{query} to be {expected}"), || {
        let mut curl = Command::new("curl");
        curl.args([
            "--noproxy",
            "*",
            "--data-urlencode",
            &format!("query={query}"),
            "http://prometheus:9090/api/v1/query",
        ]);
        let response: Value = serde_json::from_slice(&curl.output().unwrap().stdout).ok()?;
        (response["data"]["result"][0]["value"][1] == expected).then_some(())
    });
}
