//! Changes that go wrong or that the operator takes back: rollbacks, failed Jobs, and `helm template | kubectl apply`.
//!
//! The scenarios share a cluster, but each has its own release, and a failed one does not stop the others.
//! `CHART_REVISION` names a git revision whose chart replaces that of the work tree, and `CHART_SCENARIO` selects the
//! scenarios whose names contain it.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use serde_json::{Value, json};

use super::cluster::{COLOCATED, Cluster, TIMEOUT, TRUSTED};
use super::readiness::ReadinessWatch;
use crate::deploy::host::PROGRAM;
use crate::grpc::deployment::eventually;

/// The default tag of an older chart names an image that the cluster does not have.
const IMAGE: &str = concat!("--set-string image.tag=", env!("CARGO_PKG_VERSION"));

struct Scenario {
    name: &'static str,
    run: fn(&Cluster),
}

const SCENARIOS: [Scenario; 7] = [
    Scenario { name: "change during a rollout", run: change_during_a_rollout },
    Scenario { name: "failed definitions", run: fail_to_apply_definitions },
    Scenario { name: "bucket outage", run: upgrade_during_a_bucket_outage },
    Scenario { name: "rollback to an open revision", run: roll_back_to_an_open_revision },
    Scenario { name: "kubectl apply of definitions", run: change_definitions_with_kubectl },
    Scenario { name: "kubectl apply of open values", run: open_a_store_with_kubectl },
    Scenario { name: "takeover and restore with kubectl", run: take_over_and_restore_with_kubectl },
];

#[test]
fn slow_changes_keep_the_cluster_available_configured_and_closed() {
    let Some(mut cluster) = Cluster::start(Path::new(PROGRAM), 1) else { return };
    if let Ok(revision) = std::env::var("CHART_REVISION") {
        cluster.chart = cluster.extract_chart(&revision);
    }
    cluster.store_secret("keys", "mq.example.com");
    let filter = std::env::var("CHART_SCENARIO").unwrap_or_default();
    let selected: Vec<&Scenario> = SCENARIOS.iter().filter(|scenario| scenario.name.contains(&filter)).collect();
    assert!(!selected.is_empty(), "the name of no scenario contains {filter:?}");
    let mut failed = Vec::new();
    for scenario in selected {
        println!("SCENARIO {}", scenario.name);
        if catch_unwind(AssertUnwindSafe(|| (scenario.run)(&cluster))).is_err() {
            cluster.print_state();
            failed.push(scenario.name);
        }
        remove_release(&cluster);
    }
    assert!(failed.is_empty(), "these scenarios failed: {failed:?}");
}

fn remove_release(cluster: &Cluster) {
    cluster.exec(&format!("helm uninstall mq --ignore-not-found {TIMEOUT}")).ok();
    for kinds in ["services,statefulsets,jobs,configmaps,secrets", "pods", "pvc"] {
        cluster.exec(&format!("kubectl delete {kinds} --selector app.kubernetes.io/instance=mq {TIMEOUT}")).ok();
    }
}

fn change_during_a_rollout(cluster: &Cluster) {
    cluster.install(&format!("{IMAGE} {COLOCATED} --set dnsCacheSeconds=1")).ok();
    cluster.await_rollout();
    cluster.await_one_master_in_each_pod();
    let mut readiness = ReadinessWatch::start(cluster);

    cluster.upgrade("--set config.defaults.fileReservedTime=100h").ok();
    await_replacement(cluster, 1, &pod_identity(cluster, 1));
    let upgraded_pod = pod_identity(cluster, 2);
    cluster.roll_back(1).ok();
    await_replacement(cluster, 2, &upgraded_pod);
    readiness.assert_one_pod_was_down_at_a_time();
    await_replacement(cluster, 1, &pod_identity(cluster, 1));

    // No node has room for the first pod of this rollout. The Jobs have their own requests.
    cluster.upgrade("--set resources.requests.cpu=1000").ok();
    cluster.host.await_exec("kubectl get pod mq-mqcontainer-2 -o jsonpath='{..reason}'", "Unschedulable");
    cluster.roll_back(1).ok();
    cluster.await_rollout();
    readiness.assert_one_pod_was_down_at_a_time();
}

/// Returns a text that changes as soon as a pod is deleted.
fn pod_identity(cluster: &Cluster, ordinal: usize) -> String {
    let fields = "{.metadata.uid}{.metadata.deletionTimestamp}";
    let command = format!("kubectl get pod mq-mqcontainer-{ordinal} --ignore-not-found -o jsonpath='{fields}'");
    cluster.host.await_exec(&command, "")
}

/// Waits until the replacement of a pod has begun.
#[track_caller]
fn await_replacement(cluster: &Cluster, ordinal: usize, identity: &str) {
    eventually("the replacement of a pod", || (pod_identity(cluster, ordinal) != identity).then_some(()));
}

/// Returns the option that defines these topics.
fn define_topics(topics: &Value) -> String {
    format!("--set-json definitions.document='{}'", json!({ "topic": topics }))
}

#[track_caller]
fn await_topic(cluster: &Cluster, name: &str) {
    cluster.host.await_exec("kubectl exec mq-mqcontainer-0 -- mqcontainer topic list", name);
}

fn fail_to_apply_definitions(cluster: &Cluster) {
    cluster.install(IMAGE).ok();
    cluster.await_rollout();
    // No check without a cluster can tell that this broker does not exist.
    let impossible = define_topics(&json!([{ "name": "audit", "brokers": ["broker-x"] }]));
    let upgrade = cluster.upgrade(&format!("--wait --set config.defaults.fileReservedTime=720h {impossible}"));
    let assert_retention_is_in_effect = || {
        cluster.await_rollout();
        let config =
            cluster.exec("kubectl exec mq-mqcontainer-0 -- cat /etc/mqcontainer/config/mq-mqcontainer-0.toml").ok();
        assert!(config.contains("720h"), "the retention is not in effect:\n{config}\n{upgrade:#?}");
    };
    assert_retention_is_in_effect();
    cluster.host.await_exec("kubectl logs --selector job-name --tail -1", "broker-x");

    cluster.upgrade(&define_topics(&json!([{ "name": "audit" }]))).ok();
    await_topic(cluster, "audit");
    assert_retention_is_in_effect();
}

fn upgrade_during_a_bucket_outage(cluster: &Cluster) {
    cluster.host.write("/shared/credentials", "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=secret\n");
    cluster.exec("kubectl create secret generic bucket --from-file /shared/credentials").ok();
    // Nothing listens on this port of the pod.
    let bucket = "config.archive.url=s3://archive,config.archive.endpoint=http://127.0.0.1:9000";
    // The first message is archived at once, so that the broker notices the outage.
    let retention = "config.archive.retention=90d,config.archive.upload_within=1s";
    cluster.install(&format!("{IMAGE} --set archive.secretName=bucket,{bucket},{retention}")).ok();
    cluster.await_rollout();
    cluster.host.await_exec("kubectl exec mq-mqcontainer-0 -- mqcontainer send greetings Hello", "");
    cluster.host.await_exec("! kubectl exec mq-mqcontainer-0 -- mqcontainer status", "the archive of");

    let definitions = define_topics(&json!([{ "name": "audit" }]));
    cluster.upgrade(&format!("--timeout 3m {definitions}")).ok();
    await_topic(cluster, "audit");
    cluster.upgrade("--wait --set config.defaults.fileReservedTime=720h").ok();
    cluster.await_rollout();
    cluster.await_apply_job();
}

/// Lists the topics without credentials and TLS.
const ANONYMOUS_REQUEST: &str = "kubectl exec mq-mqcontainer-0 -- env -u MQCONTAINER_ACCESS_KEY \
                                 -u MQCONTAINER_SECRET_KEY -u MQCONTAINER_TLS_CA mqcontainer topic list";

fn roll_back_to_an_open_revision(cluster: &Cluster) {
    cluster.install(IMAGE).ok();
    cluster.await_rollout();
    cluster.upgrade("--set security.secretName=keys").ok();
    cluster.await_rollout();
    let container_ids = cluster.container_ids();

    cluster.roll_back(1).expect(1, "would turn off access control");
    cluster.roll_back(2).ok();
    assert_eq!(cluster.container_ids(), container_ids);
    assert_ne!(cluster.exec(ANONYMOUS_REQUEST).code, 0);

    cluster.upgrade("--set security.secretName=,security.allowTurningOff=true").ok();
    cluster.await_rollout();
    cluster.host.await_exec(ANONYMOUS_REQUEST, "");
}

/// Deploys the chart without Helm's releases, with the command of the manual.
#[track_caller]
fn apply_with_kubectl(cluster: &Cluster, options: &str) {
    let render = format!("helm template mq {} {IMAGE} {TRUSTED} {options}", cluster.chart);
    let prune = "--prune --selector app.kubernetes.io/instance=mq \
                 --prune-allowlist batch/v1/Job --prune-allowlist core/v1/Secret";
    cluster.exec(&format!("set -o pipefail; {render} | kubectl apply -f - {prune}")).ok();
}

fn change_definitions_with_kubectl(cluster: &Cluster) {
    let first = define_topics(&json!([{ "name": "audit" }]));
    apply_with_kubectl(cluster, &first);
    await_topic(cluster, "audit");
    cluster.exec(&format!("kubectl wait jobs --all --for condition=Complete {TIMEOUT}")).ok();
    apply_with_kubectl(cluster, &define_topics(&json!([{ "name": "billing" }])));
    await_topic(cluster, "billing");

    // The first Job has been pruned, so that it runs again.
    cluster.mqcontainer("topic delete audit --yes").ok();
    apply_with_kubectl(cluster, &first);
    await_topic(cluster, "audit");
}

fn open_a_store_with_kubectl(cluster: &Cluster) {
    apply_with_kubectl(cluster, "--set security.secretName=keys");
    cluster.await_rollout();
    assert_ne!(cluster.exec(ANONYMOUS_REQUEST).code, 0);

    // An older chart's Job cannot be changed, which is not the subject here.
    cluster.exec("kubectl delete jobs --all").ok();
    apply_with_kubectl(cluster, "");
    eventually("the pod to refuse its start", || {
        assert_ne!(cluster.host.exec(ANONYMOUS_REQUEST).code, 0, "the pod has started without access control");
        let messages = cluster.host.exec("kubectl get pod mq-mqcontainer-0 -o jsonpath='{..terminated.message}'");
        messages.stdout.contains("security.allowTurningOff").then_some(())
    });

    apply_with_kubectl(cluster, "--set security.allowTurningOff=true");
    cluster.await_rollout();
    cluster.host.await_exec(ANONYMOUS_REQUEST, "");
}

fn take_over_and_restore_with_kubectl(cluster: &Cluster) {
    let in_pod = "kubectl exec mq-mqcontainer-0 --";
    let config = "-c /etc/mqcontainer/config/mq-mqcontainer-0.toml";
    cluster.install(IMAGE).ok();
    // The release must be past revision 1, which is what `helm template` renders.
    cluster.upgrade("").ok();
    cluster.await_rollout();
    cluster.host.await_exec(&format!("{in_pod} mqcontainer send greetings before"), "");
    cluster.exec(&format!("{in_pod} mqcontainer backup /tmp/monday {config}")).ok();
    cluster.exec("kubectl cp mq-mqcontainer-0:/tmp/monday /shared/monday").ok();
    cluster.mqcontainer("send greetings after").ok();

    let definitions = define_topics(&json!([{ "name": "audit" }]));
    cluster.exec("kubectl delete configmap mq-mqcontainer-last-upgrade").ok();
    apply_with_kubectl(cluster, &definitions);
    await_topic(cluster, "audit");
    cluster.await_apply_job();

    let set_recovery = |recovery: bool| {
        cluster.exec("kubectl delete statefulset mq-mqcontainer --cascade=foreground").ok();
        apply_with_kubectl(cluster, &format!("{definitions} --set recovery={recovery}"));
    };
    set_recovery(true);
    cluster.host.await_exec(&format!("{in_pod} true"), "");
    cluster.exec("kubectl cp /shared/monday mq-mqcontainer-0:/tmp/monday").ok();
    cluster.exec(&format!("{in_pod} mqcontainer restore /tmp/monday --yes {config}")).ok();
    set_recovery(false);

    // The backup lacks this topic, so the unchanged definitions must be applied again.
    await_topic(cluster, "audit");
    let messages = cluster.host.await_exec(&format!("{in_pod} mqcontainer read greetings"), "before");
    assert!(!messages.contains("after"), "the backup has not replaced the store:\n{messages}");
}
