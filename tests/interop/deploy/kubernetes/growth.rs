//! A release of the previous chart and program grows under load.

use std::path::Path;

use super::cluster::{COLOCATED, Cluster, NAMESRV, TIMEOUT, TRUSTED};
use super::load::Load;
use super::readiness::ReadinessWatch;
use crate::deploy::clients::{ClientSettings, RemotingClient};
use crate::deploy::host::PROGRAM;

/// Until pod 1 is replaced, broker-f has only its replica in pod 4, which must become ready for the rollout to begin.
const GROWTH: &str =
    "--set 'pods=5,extraBrokers.broker-d={3,4,0},extraBrokers.broker-e={4,3,2},extraBrokers.broker-f={1,0,4}'";

/// The revision of 0.1.3, the last release whose chart has no `extraBrokers`.
const WITHOUT_GROWTH: &str = "cf6bc774";

#[test]
fn slow_the_last_release_grows_to_five_pods_and_six_brokers_without_losing_a_message() {
    let Some(cluster) = Cluster::start(Path::new(PROGRAM), 1) else { return };
    // The only node may have just two cores.
    cluster.install_last_release("--set dnsCacheSeconds=1,resources.requests.cpu=100m");
    let mut load = Load::start(&cluster);
    let mut readiness = ReadinessWatch::start(&cluster);

    load.measure("growth", || {
        cluster.upgrade(&format!("{GROWTH} {TRUSTED}")).ok();
        assert_ready_namesrv_has_all_routes(&cluster, "mq-mqcontainer-4");
        cluster.await_rollout();
        cluster.mqcontainer("status --wait 5m --brokers 18").ok();
    });
    readiness.assert_one_pod_was_down_at_a_time();

    let copy = "definitions copy --to broker-d --to broker-e --to broker-f";
    cluster.host.await_exec(&format!("kubectl exec mq-mqcontainer-0 -- mqcontainer {copy}"), "");
    let mut client = RemotingClient::start(&cluster.host, ClientSettings::on_host(NAMESRV), "orders");
    client.await_acknowledgements(6);
    cluster.kill_pod(4);
    client.await_acknowledgements(6);
    cluster.mqcontainer("status --wait 5m --brokers 18").ok();
    client.assert_nothing_is_lost();
    load.assert_nothing_is_lost(&cluster);

    cluster
        .host
        .await_exec("kubectl exec mq-mqcontainer-0 -- mqcontainer broker elect broker-d mq-mqcontainer-0 -y", "");
    refuse_to_abandon_data(&cluster);
}

/// The Service sends clients to an added pod as soon as it is ready, which is before the old pods are replaced.
fn assert_ready_namesrv_has_all_routes(cluster: &Cluster, pod: &str) {
    cluster.host.await_exec(&format!("kubectl get pod {pod} -o jsonpath='{{..containerStatuses[0].ready}}'"), "true");
    let query = "mqadmin topicRoute -n 127.0.0.1:9876 -t orders";
    let route = cluster.exec(&format!("kubectl exec {pod} -- mqcontainer {query}")).ok();
    assert!(["broker-a", "broker-b", "broker-c"].iter().all(|name| route.contains(name)), "{route}");
}

fn refuse_to_abandon_data(cluster: &Cluster) {
    let container_ids = cluster.container_ids();
    cluster.upgrade("--set pods=4").expect(1, "has a replica in pod 4");
    cluster.upgrade("--set 'extraBrokers.broker-d={0,1,2}'").expect(1, "would abandon the messages of broker-d");
    // The image of that release is not loaded, so the chart's check runs in the current one.
    let older = format!("{} --set image.tag={}", cluster.extract_chart(WITHOUT_GROWTH), env!("CARGO_PKG_VERSION"));
    let downgrade = cluster.exec(&format!("helm upgrade mq {older} {COLOCATED} {TIMEOUT}"));
    downgrade.expect(1, "this chart is too old, and would abandon the messages of broker-d");
    cluster.roll_back(1).expect(1, "would abandon the messages of broker-d");
    assert_eq!(cluster.container_ids(), container_ids);
}
