//! Upgrades, evictions and the loss of a pod under load, without access control and with DNS answers cached for 30
//! seconds. `--nocapture` shows the producers' pauses.
//!
//! `UPGRADE_FROM` names a binary of the last release, which is otherwise built from git. `UPGRADE_TO` replaces the
//! binary under test.

use std::path::PathBuf;

use serde_json::json;

use super::cluster::{Cluster, SERVERS};
use super::load::Load;
use super::readiness::ReadinessWatch;
use crate::deploy::host::PROGRAM;
use crate::support::shell::Exited;

#[test]
fn slow_two_pods_stay_ready_and_nothing_is_lost_during_upgrades_and_disruptions() {
    let program = std::env::var_os("UPGRADE_TO").map_or(PROGRAM.into(), PathBuf::from);
    let Some(cluster) = Cluster::start(&program, 30) else { return };
    cluster.install_last_release("");
    let mut load = Load::start(&cluster);
    let mut readiness = ReadinessWatch::start(&cluster);
    let mut survive = |name: &str, disruption: &dyn Fn()| {
        load.measure(name, || {
            disruption();
            cluster.await_rollout();
            cluster.await_one_master_in_each_pod();
        });
        readiness.assert_one_pod_was_down_at_a_time();
    };

    let container_ids = cluster.container_ids();
    cluster.upgrade("").expect(1, "set security.trustedNetworks");
    assert_eq!(cluster.container_ids(), container_ids);
    // These are the clients' addresses. The pods are not trusted, so they must find each other by name.
    let only_the_host = "--set 'security.trustedNetworks={10.244.0.1,192.0.2.2}'";
    survive("upgrade from the last release", &|| drop(cluster.upgrade(only_the_host).ok()));
    let images = cluster.exec(&format!("kubectl get pods {SERVERS} -o jsonpath='{{..containers[0].image}}'")).ok();
    assert_eq!(images, [concat!("mqcontainer:", env!("CARGO_PKG_VERSION")); 3].join(" "));

    survive("change of a value", &|| drop(cluster.upgrade("--set config.defaults.fileReservedTime=168h").ok()));
    survive("eviction", &|| {
        cluster.host.await_exec("kubectl get pdb mq-mqcontainer -o jsonpath='{.status.disruptionsAllowed}'", "1");
        evict(&cluster, "mq-mqcontainer-1").ok();
        evict(&cluster, "mq-mqcontainer-2").expect(1, "disruption budget");
        cluster.host.await_exec("kubectl get sts mq-mqcontainer -o jsonpath='{.status.readyReplicas}'", "2");
    });
    survive("killed pod", &|| {
        cluster.kill_pod(0);
        assert_name_resolves_when_server_starts(&cluster, "mq-mqcontainer-0");
    });
    load.assert_nothing_is_lost(&cluster);
}

/// An outdated answer costs the other pods their readiness only if it outlasts three probes, which depends on timing.
/// This checks the cause itself.
fn assert_name_resolves_when_server_starts(cluster: &Cluster, pod: &str) {
    let query = format!("kubectl get pod {pod} -o jsonpath='{{.status.phase}} {{.status.podIP}}'");
    let status = cluster.host.await_exec(&query, "Running");
    let answer = cluster.exec(&format!("getent hosts {pod}.mq-mqcontainer-pods.default.svc.cluster.local")).ok();
    assert_eq!(answer.split(' ').next(), status.strip_prefix("Running "));
}

/// Makes the request with which `kubectl drain` removes a pod.
fn evict(cluster: &Cluster, pod: &str) -> Exited {
    let eviction = json!({ "apiVersion": "policy/v1", "kind": "Eviction", "metadata": { "name": pod } });
    cluster.exec(&format!("kubectl create --raw /api/v1/namespaces/default/pods/{pod}/eviction -f - <<<'{eviction}'"))
}
