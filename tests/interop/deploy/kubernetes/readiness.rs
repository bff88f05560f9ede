//! A record of the readiness of the servers' pods.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::PathBuf;

use super::cluster::{Cluster, SERVERS};
use crate::grpc::deployment::eventually;
use crate::run::KillOnDrop;

/// Records every change of the pods, so that it misses no short loss of readiness.
pub struct ReadinessWatch {
    kubectl: KillOnDrop,
    /// Each line has a pod's name, its readiness and, if it is terminating, the time of its deletion.
    log_file: PathBuf,
}

impl ReadinessWatch {
    pub fn start(cluster: &Cluster) -> ReadinessWatch {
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
    pub fn assert_one_pod_was_down_at_a_time(&mut self) {
        assert_eq!(self.kubectl.0.try_wait().unwrap(), None, "the watch has ended");
        let log = self.log();
        let mut pod_count = 0;
        let down_counts = ready_counts(&log).into_iter().map(|ready| {
            // An added pod counts once it has been ready.
            pod_count = ready.max(pod_count);
            pod_count - ready
        });
        assert_eq!(down_counts.max(), Some(1), "{log}");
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
