//! A Kubernetes cluster on a test host, with the release `mq`. `kubernetes.sh` starts it.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};

use serde_json::Value;

use crate::deploy::chart::CHART;
use crate::deploy::host::{self, Host, Kind, PROGRAM};
use crate::deploy::{clients, items, repository_path, run, text};
use crate::grpc::deployment::eventually;
use crate::support::last_release;
use crate::support::shell::Exited;
use crate::toolchain::is_installed;

pub const NAMESRV: &str = "mq-mqcontainer-namesrv.default.svc.cluster.local:9876";
pub const PROXY_REMOTING: &str = "mq-mqcontainer-proxy.default.svc.cluster.local:8080";
pub const PROXY_GRPC: &str = "mq-mqcontainer-proxy.default.svc.cluster.local:8081";

/// The values for three pods on the cluster's only node.
pub const COLOCATED: &str = "--set topology=colocated,antiAffinity=preferred";
/// Trusts the pods' network and the host, on which the clients run. `kubernetes.sh` and `host.sh` set these addresses.
pub const TRUSTED: &str = "--set 'security.trustedNetworks={10.244.0.0/16,192.0.2.2}'";
/// Selects the servers' pods, without those of the Jobs.
pub const SERVERS: &str = "--selector app.kubernetes.io/name=mqcontainer";
/// A generous limit for Helm and kubectl that only detects a hang.
pub const TIMEOUT: &str = "--timeout 15m";

pub struct Cluster {
    pub host: Host,
    /// The chart's directory on the host.
    pub chart: String,
    _only_cluster: MutexGuard<'static, ()>,
}

fn script(subcommand: &str, host: &Host) -> Command {
    let mut command = Command::new(repository_path("tests/interop/deploy/kubernetes.sh"));
    command.arg(subcommand).arg(host.directory());
    command
}

impl Cluster {
    /// Starts a cluster with `program` in the chart's default image. Returns `None` and reports the test as skipped if
    /// this machine cannot run one.
    pub fn start(program: &Path, dns_cache_seconds: u32) -> Option<Cluster> {
        // A second cluster would distort the pauses that are measured on the first.
        static ONLY_CLUSTER: Mutex<()> = Mutex::new(());
        let only_cluster = ONLY_CLUSTER.lock().unwrap_or_else(PoisonError::into_inner);
        if !(is_installed("kubeadm", "version") && clients::build()) {
            return None;
        }
        let cluster =
            Cluster { host: Host::start(Kind::Plain)?, chart: format!("/repo/{CHART}"), _only_cluster: only_cluster };
        run(script("start", &cluster.host).arg(dns_cache_seconds.to_string()));
        cluster.load_image(program, env!("CARGO_PKG_VERSION"));
        Some(cluster)
    }

    pub fn load_image(&self, program: &Path, version: &str) {
        let file = self.host.new_directory("image").join("image.tar");
        host::save_image(program, &format!("mqcontainer:{version}"), &file);
        run(script("load", &self.host).arg(file));
    }

    /// Copies the chart of a git revision to the host, and returns its directory there.
    pub fn extract_chart(&self, revision: &str) -> String {
        let archive = self.host.shared().join("chart.tar");
        run(Command::new("git").args(["archive", revision, CHART, "-o"]).arg(archive).current_dir(repository_path("")));
        let dir = format!("/shared/chart-{revision}");
        self.exec(&format!("mkdir -p {dir}; tar -xf /shared/chart.tar -C {dir}")).ok();
        format!("{dir}/{CHART}")
    }

    /// Runs `mqcontainer secure`, which creates the missing files in `/shared/secrets`, and stores all files in the
    /// Secret `name`.
    pub fn store_secret(&self, name: &str, hosts: &str) {
        fs::copy(PROGRAM, self.host.shared().join("mqcontainer")).unwrap();
        let create = format!("kubectl create secret generic {name} --from-file secrets --dry-run=client -o yaml");
        self.exec(&format!("cd /shared; ./mqcontainer secure --host {hosts}; {create} | kubectl apply -f -")).ok();
    }

    /// Runs shell commands on the host, and logs them to show how far a test has come.
    pub fn exec(&self, commands: &str) -> Exited {
        println!("$ {commands}");
        self.host.exec(commands)
    }

    /// Runs `mqcontainer` in the first pod.
    pub fn mqcontainer(&self, arguments: &str) -> Exited {
        self.exec(&format!("kubectl exec mq-mqcontainer-0 -- mqcontainer {arguments} --timeout 1m"))
    }

    pub fn install(&self, options: &str) -> Exited {
        self.exec(&format!("helm install mq {} {TIMEOUT} {TRUSTED} {options}", self.chart))
    }

    /// Installs three pods with the chart and the program of the last release, and creates the topic `orders`.
    pub fn install_last_release(&self, options: &str) {
        self.load_image(last_release::program(), last_release::VERSION);
        let chart = self.extract_chart(last_release::REVISION);
        self.exec(&format!("helm install mq {chart} {COLOCATED} {options}")).ok();
        self.await_rollout();
        self.await_one_master_in_each_pod();
        self.host.await_exec("kubectl exec mq-mqcontainer-0 -- mqcontainer topic create orders", "");
    }

    /// Changes some values of the release. It does not wait for the pods to be replaced.
    pub fn upgrade(&self, options: &str) -> Exited {
        self.exec(&format!("helm upgrade mq {} {TIMEOUT} --reuse-values {options}", self.chart))
    }

    pub fn roll_back(&self, revision: u32) -> Exited {
        self.exec(&format!("helm rollback mq {revision} {TIMEOUT}"))
    }

    /// Waits until the definitions are applied and the removed brokers are forgotten.
    #[track_caller]
    pub fn await_apply_job(&self) {
        let selector = "--selector app.kubernetes.io/instance=mq,app.kubernetes.io/component=apply";
        self.exec(&format!("kubectl wait job {selector} --for condition=Complete {TIMEOUT}")).ok();
    }

    /// Waits until all pods are up to date and ready.
    #[track_caller]
    pub fn await_rollout(&self) {
        self.exec(&format!("kubectl rollout status statefulset/mq-mqcontainer {TIMEOUT}")).ok();
    }

    /// Waits until all nine replicas are healthy, and the masters have moved to different pods.
    #[track_caller]
    pub fn await_one_master_in_each_pod(&self) {
        let command = "kubectl exec mq-mqcontainer-0 -- mqcontainer status --wait 1m --brokers 9 --json";
        eventually("one master in each pod", || {
            let status: Value = serde_json::from_str(&self.host.await_exec(command, "")).unwrap();
            let masters = items(&status["brokers"]).iter().filter(|broker| broker["id"] == 0);
            let hosts: BTreeSet<_> = masters.map(|master| text(&master["address"]).split(':').next()).collect();
            (hosts.len() == 3).then_some(())
        });
    }

    /// Returns the ids of the servers' containers, which change with every restart.
    pub fn container_ids(&self) -> String {
        let command = format!("kubectl get pods {SERVERS} -o jsonpath='{{..containerStatuses[0].containerID}}'");
        self.host.await_exec(&command, "containerd://")
    }

    /// Deletes a pod without a graceful shutdown, and returns once it is gone.
    pub fn kill_pod(&self, ordinal: usize) {
        // Kubernetes always sends SIGTERM first. A frozen process cannot react to it.
        self.exec(&format!(
            "id=$(kubectl get pod mq-mqcontainer-{ordinal} -o jsonpath='{{..containerStatuses[0].containerID}}')
             ctr --namespace k8s.io tasks kill --signal SIGSTOP ${{id#containerd://}}
             kubectl delete pod mq-mqcontainer-{ordinal} --now {TIMEOUT}"
        ))
        .ok();
    }

    pub fn print_state(&self) {
        let commands = "kubectl get pods -o wide; kubectl events | tail -n 40; tail -n 60 /var/log/pods/*/*/*.log";
        println!("{}", self.host.exec(commands).stdout);
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.print_state();
        }
    }
}
