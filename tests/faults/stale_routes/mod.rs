//! What clients with outdated routes see while the master of an elected group moves.

mod application;
mod mixed_faults;
mod relay;

use std::time::Duration;

use mqcontainer_protocol::codes::{own, request};
use mqcontainer_protocol::command::Command;
use serde_json::json;

use crate::support::cluster::{Cluster, ClusterBuilder, Mode};
use crate::support::requests::{command, command_with_body};
use crate::support::{TestClient, until};

const BROKER: &str = "a";
const REPLICAS: usize = 3;
/// The group of `pull_command`.
const CONSUMER_GROUP: &str = "examples";

/// Returns a builder whose timeouts are so long that a busy machine causes no election. A killed master is still
/// replaced at once.
fn builder(mode: Mode) -> ClusterBuilder {
    let settings = match mode {
        Mode::Controller => "controllerHeartBeatTimeoutMills = 30000\nslaveTimeout = 30000",
        _ => "",
    };
    Cluster::builder(mode).settings(&format!("[defaults]\n{settings}"))
}

#[derive(Debug)]
struct Failure {
    error: String,
    /// How long the client waited for the error.
    after: Duration,
}

/// Requires that planned moves have failed no request.
///
/// A master waits only a fixed time for its replicas, which an overloaded machine can exceed. Unless `FAULTS_STRICT` is
/// set, the failures are therefore only printed if a request has waited that long.
#[track_caller]
fn assert_no_failures(mode: Mode, failures: &[Failure]) {
    let Some(slowest) = failures.iter().max_by_key(|failure| failure.after) else { return };
    let handover_timeout = Duration::from_millis(if mode == Mode::Controller { 1_500 } else { 600 });
    assert!(slowest.after >= handover_timeout && std::env::var_os("FAULTS_STRICT").is_none(), "{failures:#?}");
    println!("a handover has timed out, and failed a request after {:?}: {}", slowest.after, slowest.error);
}

/// The replicas on the first three hosts of a cluster. Its methods need neither DNS nor a NameServer.
struct Group {
    cluster: Cluster,
    mode: Mode,
    operator: TestClient,
}

impl Group {
    fn start(mut cluster: Cluster, mode: Mode) -> Group {
        cluster.start();
        cluster.await_ready(REPLICAS);
        Group { cluster, mode, operator: TestClient::new() }
    }

    fn address(&self, replica: usize) -> String {
        self.cluster.hosts[replica].broker(BROKER)
    }

    async fn is_master(&self, replica: usize) -> bool {
        self.operator.ha_status(&self.address(replica)).await.is_ok_and(|status| status.master)
    }

    /// Waits until a replica has the master role, and returns it.
    async fn master(&self) -> usize {
        let candidate = std::cell::Cell::new(0);
        until("a replica is the master", || {
            candidate.set((candidate.get() + 1) % REPLICAS);
            self.is_master(candidate.get())
        })
        .await;
        candidate.get()
    }

    /// Returns as soon as `successor` has the role, which is before its slaves follow it.
    async fn hand_over_to(&self, successor: usize) {
        let handover = self.handover_request(successor);
        until("the successor is the master", || async {
            // Only the leader accepts the request.
            for host in &self.cluster.hosts[..REPLICAS] {
                let server = match self.mode {
                    Mode::Controller => host.address("controller.listenPort"),
                    _ => host.broker(BROKER),
                };
                if self.operator.call(&server, handover.clone()).await.is_ok() {
                    break;
                }
            }
            self.is_master(successor).await
        })
        .await;
    }

    fn handover_request(&self, successor: usize) -> Command {
        if self.mode == Mode::Dledger {
            return command(own::TRANSFER_LEADERSHIP, &[("member", &successor.to_string())]);
        }
        let store = self.cluster.hosts[successor].store(BROKER);
        let identity = std::fs::read_to_string(store.join("brokerIdentity")).unwrap();
        let id = identity.split('#').nth(2).unwrap().trim();
        let fields =
            [("clusterName", "DefaultCluster"), ("brokerName", BROKER), ("brokerId", id), ("designateElect", "true")];
        command(request::CONTROLLER_ELECT_MASTER, &fields)
    }
}

/// Builds the request with which an orderly consumer locks queue 0.
fn lock_command(topic: &str) -> Command {
    let queue = json!({"brokerName": BROKER, "queueId": 0, "topic": topic});
    let body = json!({"consumerGroup": CONSUMER_GROUP, "clientId": "owner", "mqSet": [queue]});
    command_with_body(request::LOCK_BATCH_MQ, &[], &body)
}

fn grants_lock(response: &Command) -> bool {
    String::from_utf8_lossy(&response.body.to_bytes()).contains("queueId")
}
