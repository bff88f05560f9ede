//! Nodes are containers that each host at most one replica of the broker name `a`. These are the steps that an operator
//! takes on them.

use std::net::SocketAddr;

use serde_json::Value;

use crate::support::cluster::{Cluster, Host};
use crate::support::free_port;
use crate::support::shell::Exited;

/// `doctor` without the checks that depend on the machine that runs the test.
pub const DOCTOR: &str = "doctor --skip file-limit,disk,inodes,clock,authentication";

/// The last host, which has the Controller and the only NameServer in use.
const SERVERS: &str = "servers";

/// Starts a NameServer and a Controller, and prepares a node without brokers at each of `ips`. Replication is limited
/// to `bytes_per_second`.
pub fn prepare_nodes(ips: &[&str], bytes_per_second: usize) -> Cluster {
    let mut cluster = Cluster::empty();
    for (number, ip) in ips.iter().enumerate() {
        // With its port in the defaults, a replica has an address before it has a table.
        cluster.add_container(&format!("n{number}"), ip).file.edit(&format!(
            "container.masters.route_wait = 0\n\
             [defaults]\nlistenPort = {}\nhaFlowControlEnable = true\nmaxHaTransferByteInSecond = {bytes_per_second}",
            free_port()
        ));
    }
    let servers = cluster.add_container(SERVERS, ips[0]);
    servers.file.edit(&format!(
        "[controller]\ncontrollerDLegerPeers = 'n0-{}:{}'\ncontrollerDLegerSelfId = 'n0'\ncontrollerStorePath = {:?}",
        ips[0],
        free_port(),
        servers.data_dir.join("controller")
    ));
    servers.start();
    cluster.edit(&format!("container.namesrvAddr = {:?}", cluster.host(SERVERS).namesrv()));
    cluster
}

pub fn nodes(cluster: &Cluster) -> impl Iterator<Item = &Host> {
    cluster.hosts.iter().filter(|host| host.name != SERVERS)
}

pub fn controller(cluster: &Cluster) -> String {
    cluster.host(SERVERS).file.get_text("controller.controllerDLegerPeers").unwrap().replace("n0-", "")
}

/// Asserts that exactly the containers `nodes` have a replica, and that nothing recalls the former ones.
#[track_caller]
pub fn assert_replicas_on(cluster: &Cluster, nodes: &[usize]) {
    cluster.await_health(nodes.len());
    let status = cluster.shell().json_when("status", |status| status["warnings"] == Value::Array(Vec::new()));
    let brokers = status["brokers"].as_array().unwrap();
    let mut actual = Vec::from_iter(brokers.iter().map(|broker| broker["container"].as_str().unwrap()));
    let mut expected = Vec::from_iter(nodes.iter().map(|node| cluster.hosts[*node].container()));
    actual.sort_unstable();
    expected.sort_unstable();
    assert_eq!(actual, expected);
    cluster.shell().ok(DOCTOR);
}

/// Returns the replica's entry in `dLegerPeers`.
pub fn peer(node: &Host) -> String {
    let broker: SocketAddr = node.broker("a").parse().unwrap();
    format!("{}-{}:{}", node.name, broker.ip(), broker.port() + 1)
}

/// Replaces the node's brokers with a replica of `a`. Further `[[broker]]` tables may follow its `settings`.
pub fn write_replica(node: &Host, settings: &str) {
    node.file.edit(&format!("[[broker]]\nbrokerName = 'a'\n{settings}"));
}

/// Runs a `reload` command with a timeout that suits a busy machine.
pub fn run_once(node: &Host, line: &str) -> Exited {
    node.run(&format!("{line} --timeout 60s"))
}

/// Runs a `reload` command twice, as an operator does who cannot tell whether the first has finished.
#[track_caller]
pub fn run_twice(node: &Host, line: &str) {
    for _ in 0..2 {
        run_once(node, line).ok();
    }
}
