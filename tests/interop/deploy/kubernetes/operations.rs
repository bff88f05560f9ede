//! The procedures of the manual, first on a single open pod, and then on three pods with access control and TLS.

use std::path::Path;

use serde_json::json;

use super::cluster::{COLOCATED, Cluster, NAMESRV, PROXY_GRPC, PROXY_REMOTING, TIMEOUT};
use crate::deploy::clients::{
    ClientSettings, RemotingClient, RouteRefresh, assert_grpc_round_trip, assert_remoting_round_trip,
};
use crate::deploy::host::PROGRAM;

/// Shortens the many rollouts. The test in `availability` has the usual cache time.
const DNS_CACHE_SECONDS: u32 = 1;

const DEFINITIONS: &str = r#"
topic = [{ name = "orders", queues = 2 }]
user = [{ name = "shipping", password_secret = "shipping/password" }]
policy = [
    { user = "shipping", resource = "Topic:*", entries = [{ actions = ["Pub", "Sub"] }] },
    { user = "shipping", resource = "Group:*", entries = [{ actions = ["Sub"] }] },
]
"#;

#[test]
fn slow_the_procedures_of_the_manual_work() {
    let Some(cluster) = Cluster::start(Path::new(PROGRAM), DNS_CACHE_SECONDS) else { return };
    cluster.exec("kubectl run unrestricted --image mqcontainer").expect(1, "violates PodSecurity");

    run_printed_commands(&cluster, &cluster.install("").ok());
    let container_ids = cluster.container_ids();
    reject_bad_values(&cluster);
    change_definitions(&cluster);
    enlarge_volume(&cluster);
    assert_eq!(cluster.container_ids(), container_ids);
    cluster.kill_pod(0);
    cluster.host.await_exec("kubectl exec mq-mqcontainer-0 -- mqcontainer read greetings", "Hello");
    restore_backup(&cluster);
    cluster.exec(&format!("helm uninstall mq --wait --cascade foreground {TIMEOUT}")).ok();

    install_with_access_control(&cluster);
    cluster.upgrade("--set security.secretName=").expect(1, "would turn off access control");
    renew_certificate(&cluster);
    // This client outlives every pod without fetching a route, which works only if its routes name the Service.
    let settings = ClientSettings { route_refresh: RouteRefresh::Never, ..as_shipping(PROXY_REMOTING) };
    let mut client = RemotingClient::start(&cluster.host, settings, "orders");
    client.await_acknowledgements(3);
    rotate_credentials(&cluster);
    cluster.kill_pod(1);
    client.await_acknowledgements(3);
    cluster.await_one_master_in_each_pod();
    client.assert_nothing_is_lost();

    repair_stuck_pod(&cluster);
    remove_broker(&cluster);
    cluster.mqcontainer("topic create refunds").ok();
    assert_remoting_round_trip(&cluster.host, as_shipping(NAMESRV), "refunds");
    assert_grpc_round_trip(&cluster.host, as_shipping(PROXY_GRPC), "refunds", "billing");
}

fn as_shipping(address: &str) -> ClientSettings<'_> {
    ClientSettings { credentials: Some(("shipping", "shipping-password")), ..ClientSettings::on_host(address) }
}

/// Runs the kubectl commands in Helm's output, without a pause.
#[track_caller]
fn run_printed_commands(cluster: &Cluster, output: &str) {
    let commands = output.lines().filter(|line| line.starts_with("  kubectl "));
    let commands: Vec<_> = commands.map(|command| format!("timeout 15m {command}")).collect();
    assert!(!commands.is_empty(), "{output}");
    cluster.exec(&commands.join("\n")).ok();
}

fn reject_bad_values(cluster: &Cluster) {
    let installed =
        || cluster.exec("kubectl get configmaps,statefulsets -o jsonpath='{..data}{..updateRevision}'").ok();
    let before = installed();
    cluster.upgrade("--set config.defaults.flushDiskType=SYNC").expect(1, "SYNC_FLUSH");
    // Helm keeps the rejected values as revision 2. After a failed rollback, it accepts only another rollback.
    cluster.roll_back(2).expect(1, "SYNC_FLUSH");
    cluster.roll_back(1).ok();
    cluster.upgrade("--set definitions.document.topics[0].name=orders").expect(1, "unknown key");
    cluster.upgrade("--set topology=colocated").expect(1, "cannot be changed");
    cluster.upgrade("--set persistence.size=59Gi").expect(1, "cannot shrink");
    cluster.upgrade("--set persistence.size=200GB").expect(1, "persistence/size");
    cluster.upgrade("--set persistence.storageClassName=fast").expect(1, "storageClassName cannot be changed");
    assert_eq!(installed(), before);
}

fn change_definitions(cluster: &Cluster) {
    let with_queues = |queues: u32| {
        format!("--set-json definitions.document='{}'", json!({ "topic": [{ "name": "audit", "queues": queues }] }))
    };
    let exported = || {
        cluster.await_apply_job();
        cluster.mqcontainer("definitions export").ok()
    };
    cluster.upgrade(&with_queues(5)).ok();
    assert!(exported().contains("queues = 5"));
    cluster.upgrade(&with_queues(3)).expect(1, "definitions.allowRisky");
    assert!(exported().contains("queues = 5"));
    cluster.upgrade(&format!("{} --set definitions.allowRisky=true", with_queues(3))).ok();
    assert!(exported().contains("queues = 3"));

    cluster.upgrade(&with_queues(7)).ok();
    assert!(exported().contains("queues = 7"));
    // The previous revision has three queues, and allows risky changes.
    cluster.exec(&format!("helm rollback mq {TIMEOUT}")).ok();
    assert!(exported().contains("queues = 7"));
}

fn restore_backup(cluster: &Cluster) {
    let in_pod = "kubectl exec mq-mqcontainer-0 -- mqcontainer";
    let config = "-c /etc/mqcontainer/config/mq-mqcontainer-0.toml";
    let set_recovery = |is_on: bool| {
        cluster.exec(&format!("kubectl delete statefulset mq-mqcontainer --cascade=foreground {TIMEOUT}")).ok();
        cluster.upgrade(&format!("--set recovery={is_on}")).ok();
    };
    cluster.exec(&format!("{in_pod} backup /tmp/monday {config}")).ok();
    cluster.exec("umask 077; kubectl cp mq-mqcontainer-0:/tmp/monday /shared/monday").ok();
    cluster.mqcontainer("topic delete greetings --yes").ok();

    set_recovery(true);
    cluster.host.await_exec(&format!("{in_pod} --version"), "");
    cluster.exec("kubectl cp /shared/monday mq-mqcontainer-0:/tmp/monday").ok();
    cluster.exec(&format!("{in_pod} restore /tmp/monday --yes {config}")).ok();
    set_recovery(false);
    cluster.host.await_exec(&format!("{in_pod} read greetings"), "Hello");
}

fn enlarge_volume(cluster: &Cluster) {
    let upgrade = || cluster.upgrade("--set persistence.size=1.5Ti");
    run_printed_commands(cluster, &upgrade().stderr);
    upgrade().ok();
    assert_eq!(cluster.exec("kubectl get pvc,statefulsets -o jsonpath='{..requests.storage}'").ok(), "1536Gi 1536Gi");
    // The other notation of the same size is no change.
    upgrade().ok();
    cluster.await_rollout();
}

fn install_with_access_control(cluster: &Cluster) {
    cluster.store_secret("keys", "mq.example.com");
    // The API server validates the NetworkPolicy, but this cluster's network does not enforce it.
    let platform = "networkPolicy.enabled=true,commonLabels.team=shop,security.trustedNetworks=";
    let values = format!("{COLOCATED} --set security.secretName=keys,dnsCacheSeconds={DNS_CACHE_SECONDS},{platform}");
    run_printed_commands(cluster, &cluster.install(&values).ok());
    cluster.host.write("/shared/definitions.toml", DEFINITIONS);
    cluster.exec("kubectl create secret generic shipping --from-literal password=shipping-password").ok();
    run_printed_commands(cluster, &cluster.upgrade("--set-file definitions.document=/shared/definitions.toml").ok());

    let in_pod = |commands: &str| cluster.exec(&format!("kubectl exec mq-mqcontainer-0 -- sh -c '{commands}'"));
    in_pod("test ! -e /etc/mqcontainer/secrets/ca.key").ok();
    assert!(!in_pod("mqcontainer check -c /etc/mqcontainer/config/$POD_NAME.toml 2>&1").ok().contains("warning"));
    for missing in ["MQCONTAINER_ACCESS_KEY MQCONTAINER_SECRET_KEY", "MQCONTAINER_TLS_CA"] {
        in_pod(&format!("unset {missing}; mqcontainer send orders refused")).expect(2, "");
    }
}

/// Changes the Secret in place. Only the new certificate names the pods.
fn renew_certificate(cluster: &Cluster) {
    let domain = "mq-mqcontainer-pods.default.svc.cluster.local";
    let probe = format!(
        "curl -sS --fail-early --cacert /shared/secrets/ca.crt https://mq-mqcontainer-[0-2].{domain}:5557/livez"
    );
    let container_ids = cluster.container_ids();
    cluster.exec(&probe).expect(60, "subject name");
    cluster.exec("rm /shared/secrets/server.{crt,key}").ok();
    cluster.store_secret("keys", &format!("'*.{domain}'"));
    cluster.host.await_exec(&probe, "");
    assert_eq!(cluster.container_ids(), container_ids);
}

/// Moves the pods to a Secret with other credentials, in three rollouts.
fn rotate_credentials(cluster: &Cluster) {
    cluster.exec("cd /shared; mv secrets/container.secret old.secret; rm secrets/tools.yml").ok();
    cluster.store_secret("keys2", "mq.example.com");
    let with_old_key = || cluster.mqcontainer("user list --access-key container --secret-key=$(</shared/old.secret)");
    with_old_key().ok();
    for values in [
        "security.alternateSecretName=keys2",
        "security.secretName=keys2,security.alternateSecretName=keys",
        "security.alternateSecretName=",
    ] {
        cluster.upgrade(&format!("--set {values}")).ok();
        cluster.await_rollout();
    }
    cluster.await_one_master_in_each_pod();
    cluster.mqcontainer("user list").ok();
    assert_ne!(with_old_key().code, 0);
}

/// Changes the release while pod 1 cannot start, which the check refuses, and then follows the manual.
fn repair_stuck_pod(cluster: &Cluster) {
    let set_strategy = |strategy: &str| {
        let patch = format!(r#"{{"spec":{{"updateStrategy":{strategy}}}}}"#);
        cluster.exec(&format!("kubectl patch statefulset mq-mqcontainer -p '{patch}'")).ok();
    };
    let replace_pod_1 = |cpu: &str| {
        cluster.upgrade(&format!("--no-hooks --set resources.requests.cpu={cpu}")).ok();
        cluster.exec(&format!("kubectl delete pod mq-mqcontainer-1 {TIMEOUT}")).ok();
    };
    set_strategy(r#"{"type":"OnDelete","rollingUpdate":null}"#);
    replace_pod_1("1000");
    cluster.host.await_exec("kubectl get pod mq-mqcontainer-1 -o jsonpath='{..reason}'", "Unschedulable");
    cluster.upgrade("--set resources.requests.cpu=500m,hooks.rolloutTimeoutSeconds=10").expect(1, "A pod is stuck");

    replace_pod_1("500m");
    cluster.host.await_exec("kubectl get sts mq-mqcontainer -o jsonpath='{.status.readyReplicas}'", "3");
    set_strategy(r#"{"type":"RollingUpdate","rollingUpdate":null}"#);
    cluster.await_rollout();
    // Helm 4 refuses to change a field that kubectl has set.
    for partition in [2, 0] {
        cluster.upgrade(&format!("--no-hooks --set rollout.partition={partition}")).ok();
    }
    cluster.await_one_master_in_each_pod();
}

fn remove_broker(cluster: &Cluster) {
    for topic in ["greetings", "orders"] {
        cluster.mqcontainer(&format!("topic delete {topic} --yes")).ok();
    }
    cluster.mqcontainer("topic create unread --queues 1").ok();
    cluster.mqcontainer("send unread x --count 3").ok();
    let container_ids = cluster.container_ids();
    let removal = "--set 'brokerRemoval.names={broker-b}'";
    cluster.upgrade(&format!("{removal} --set brokerRemoval.timeout=1s")).expect(1, "remaining messages (untracked");
    assert_eq!(cluster.container_ids(), container_ids);

    cluster.upgrade(&format!("{removal} --set 'brokerRemoval.ignore={{untracked}},brokerRemoval.timeout=10m'")).ok();
    cluster.await_rollout();
    cluster.await_apply_job();
    // A later upgrade finds nothing to drain or forget.
    cluster.upgrade("").ok();
    cluster.await_apply_job();
    let status = cluster.mqcontainer("status --wait 5m --brokers 6").ok();
    assert!(status.contains("Healthy: 6 brokers") && !status.contains("broker-b"), "{status}");
}
