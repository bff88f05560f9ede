//! Upgrades, evictions and the loss of a pod under load, without access control and with DNS answers cached for 30
//! seconds. `--nocapture` shows the producers' pauses.
//!
//! `UPGRADE_FROM` names a binary of the last release, which is otherwise built from git. `UPGRADE_TO` replaces the
//! binary under test.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::json;

use super::cluster::{COLOCATED, Cluster, SERVERS};
use super::load::Load;
use crate::deploy::chart::CHART;
use crate::deploy::host::PROGRAM;
use crate::deploy::{repository_path, run};
use crate::grpc::deployment::eventually;
use crate::run::KillOnDrop;
use crate::support::shell::Exited;

const LAST_RELEASE: &str = "39963ca5";
const LAST_RELEASE_VERSION: &str = "0.1.1";

#[test]
fn two_pods_stay_ready_and_nothing_is_lost_during_upgrades_and_disruptions() {
    let program = std::env::var_os("UPGRADE_TO").map_or(PROGRAM.into(), PathBuf::from);
    let Some(cluster) = Cluster::start(&program, 30) else { return };
    install_last_release(&cluster);
    let mut load = Load::start(&cluster);
    let mut readiness = ReadinessWatch::start(&cluster);
    let mut survive = |name: &str, disruption: &dyn Fn()| {
        load.measure(name, || {
            disruption();
            cluster.await_rollout();
            cluster.await_one_master_in_each_pod();
        });
        readiness.assert_two_pods_stayed_ready();
    };

    survive("upgrade from the last release", &|| drop(cluster.upgrade("").ok()));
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

/// Installs the chart and the program of the last release, and creates the topic `orders`.
fn install_last_release(cluster: &Cluster) {
    let source = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("release-{LAST_RELEASE}"));
    fs::create_dir_all(&source).unwrap();
    let archive = cluster.host.shared().join("last-release.tar");
    run(Command::new("git").args(["archive", LAST_RELEASE, "-o"]).arg(&archive).current_dir(repository_path("")));
    let build = || {
        run(Command::new("tar").arg("-xf").arg(&archive).current_dir(&source));
        run(Command::new("cargo").args(["build", "--locked", "--target-dir", "target"]).current_dir(&source));
        source.join("target/debug/mqcontainer")
    };
    cluster.load_image(&std::env::var_os("UPGRADE_FROM").map_or_else(build, PathBuf::from), LAST_RELEASE_VERSION);
    cluster.exec(&format!("cd /shared; tar -xf last-release.tar {CHART}; helm install mq {CHART} {COLOCATED}")).ok();
    cluster.await_rollout();
    cluster.await_one_master_in_each_pod();
    cluster.host.await_exec("kubectl exec mq-mqcontainer-0 -- mqcontainer topic create orders", "");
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

/// Records every change of the pods, so that it misses no short loss of readiness.
struct ReadinessWatch {
    kubectl: KillOnDrop,
    /// Each line has a pod's name, its readiness and, if it is terminating, the time of its deletion.
    log_file: PathBuf,
}

impl ReadinessWatch {
    fn start(cluster: &Cluster) -> ReadinessWatch {
        let log_file = cluster.host.shared().join("readiness");
        let line = r#"{.metadata.name} {.status.conditions[?(@.type=="Ready")].status}{..deletionTimestamp}{"\n"}"#;
        let mut command = cluster.host.script("exec");
        command.args(["sh", "-c", &format!("kubectl get pods {SERVERS} --watch -o jsonpath='{line}'")]);
        let kubectl = KillOnDrop(command.stdout(File::create(&log_file).unwrap()).spawn().unwrap());
        let watch = ReadinessWatch { kubectl, log_file };
        eventually("three ready pods", || ready_counts(&watch.log()).contains(&3).then_some(()));
        watch
    }

    fn log(&self) -> String {
        fs::read_to_string(&self.log_file).unwrap()
    }

    #[track_caller]
    fn assert_two_pods_stayed_ready(&mut self) {
        assert_eq!(self.kubectl.0.try_wait().unwrap(), None, "the watch has ended");
        let log = self.log();
        assert_eq!(ready_counts(&log).into_iter().skip_while(|count| *count < 3).min(), Some(2), "{log}");
    }
}

/// Returns the number of ready pods after each line of a watch. A terminating pod does not count.
fn ready_counts(log: &str) -> Vec<usize> {
    let mut ready = BTreeSet::new();
    let changes = log.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')?.split_once(' '));
    let counts = changes.map(|(pod, state)| {
        match state {
            "True" => ready.insert(pod),
            _ => ready.remove(pod),
        };
        ready.len()
    });
    counts.collect()
}
