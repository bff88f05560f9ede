//! A secured cluster of three nodes and a load on it, for the tests of the manual's procedures. Each node runs a
//! NameServer, a Controller, a DLedger member and a replica in Controller mode. The first two nodes also run a master
//! and its slave.
//!
//! The nodes are secured as in "Secure a new installation" in `docs/security/README.md`. The site's directory
//! stands for the administrator's machine.

mod changes;
mod recovery;
mod trace;

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

use mqcontainer_remoting::{Limits, TlsClient, TlsClientOptions, Transport};
use serde_json::Value;

use crate::support::cluster::{Cluster, Host, Mode};
pub use crate::support::load::{Load, writable_master};
use crate::support::shell::{Exited, Shell};
use crate::support::{DEADLINE, TestClient, TestResult, broker_table, free_port, until};

pub const BROKER_NAMES: [&str; 3] = ["controlled", "group", "pair"];
const BROKER_COUNT: usize = 8;
const WITHOUT_TLS: &str =
    "[tls]\nenable = false\nha.enable = false\nserver.mode = \"permissive\"\nha.mode = \"permissive\"\n";

/// Each broker sets its own HA mode. The master of `pair` acknowledges only what its slave has, so that no message
/// depends on one disk.
fn broker_tables() -> String {
    let [controlled, group, pair] = BROKER_NAMES.map(|name| broker_table(name, free_port()));
    format!(
        "[defaults]\nenableControllerMode = false\nallAckInSyncStateSet = false\n\
         {controlled}enableControllerMode = true\nallAckInSyncStateSet = true\n\
         {group}enableDLegerCommitLog = true\n\
         {pair}hosts = ['a', 'b']\nmaster = 'a'\nbrokerRole = 'SYNC_MASTER'\ninSyncReplicas = 2\nslaveTimeout = 20000\n"
    )
}

pub struct Site {
    uses_tls: bool,
    pub namesrvs: Vec<String>,
    pub cluster: Cluster,
}

impl Site {
    /// Creates a site that requires credentials but not TLS. On a busy machine, the handshakes of a debug build make
    /// connections time out.
    pub fn new() -> TestResult<Site> {
        Site::create(/* uses_tls */ false)
    }

    /// Creates a site with exactly the manual's settings.
    pub fn with_tls() -> TestResult<Site> {
        Site::create(/* uses_tls */ true)
    }

    fn create(uses_tls: bool) -> TestResult<Site> {
        let cluster = Cluster::builder(Mode::Controller).settings(&broker_tables()).ordinary_files().build();
        let site = Site { uses_tls, namesrvs: cluster.hosts.iter().map(Host::namesrv).collect(), cluster };
        let ips = Vec::from_iter(site.cluster.hosts.iter().map(Host::ip)).join(",");
        let mut secure = Command::new(env!("CARGO_BIN_EXE_mqcontainer"));
        secure.args(["secure", "--host", &ips, "--ca-key", "ca.key"]).current_dir(site.cluster.dir());
        Exited::run(&mut secure, b"").ok();
        for (node, host) in site.cluster.hosts.iter().enumerate() {
            host.file.edit(&format!("security.directory = {:?}", site.copy_secrets_to(node)?));
        }
        if !uses_tls {
            site.cluster.edit(WITHOUT_TLS);
        }
        Ok(site)
    }

    /// Sets keys in the `[defaults]` of each node, and adds further tables.
    pub fn add_settings(&self, defaults: &str, tables: &str) {
        self.cluster.edit(&format!("[defaults]\n{defaults}{tables}"));
    }

    /// Returns the administrator's copy of the directory that `mqcontainer secure` wrote.
    pub fn secrets(&self) -> PathBuf {
        self.cluster.secrets()
    }

    /// Replaces a node's copy of the secrets, and returns its path.
    pub fn copy_secrets_to(&self, node: usize) -> TestResult<PathBuf> {
        let copy = self.cluster.dir().join(format!("secrets{node}"));
        if copy.exists() {
            fs::remove_dir_all(&copy)?;
        }
        fs::create_dir(&copy)?;
        for entry in fs::read_dir(self.secrets())? {
            let entry = entry?;
            fs::copy(entry.path(), copy.join(entry.file_name()))?;
        }
        assert!(!copy.join("ca.key").exists());
        Ok(copy)
    }

    /// Returns a client that does not sign.
    pub fn anonymous_client(&self) -> TestClient {
        let mut options = TlsClientOptions::default();
        options.trusted = Some(self.secrets().join("ca.crt"));
        TestClient::over(&Transport::with_tls(
            Limits::default(),
            self.uses_tls.then(|| TlsClient::new(&options).unwrap()),
        ))
    }

    /// Creates a user who may use the topic `t`, and returns its password.
    pub fn create_application_user(&self, name: &str) -> String {
        let created = self.json(&format!("user create {name}"));
        self.change(&format!("acl create {name} Topic:t Pub,Sub"));
        created["password"].as_str().unwrap().to_owned()
    }

    /// Returns the directory that holds all data of a node.
    pub fn disk(&self, node: usize) -> PathBuf {
        self.cluster.hosts[node].data_dir.clone()
    }

    /// Returns a client that signs as the super user.
    pub fn client(&self) -> TestClient {
        self.anonymous_client().signing_as("container", &self.container_secret())
    }

    pub fn container_secret(&self) -> String {
        fs::read_to_string(self.secrets().join("container.secret")).unwrap().trim().to_owned()
    }

    /// Returns the options with which a command connects as the super user.
    fn connection_options(&self) -> String {
        match self.uses_tls {
            true => format!("--connection {}", self.secrets().display()),
            false => format!("--access-key container --secret-key {}", self.container_secret()),
        }
    }

    /// Runs a shell command as the super user.
    pub fn shell(&self, line: &str) -> Exited {
        Shell::new(&self.namesrvs.join(";")).run(&format!("{line} {}", self.connection_options()))
    }

    /// Makes a change, and repeats it while its result is incomplete. A busy machine can cause an election at any time.
    #[track_caller]
    pub fn change(&self, line: &str) {
        const INCOMPLETE: i32 = 4;
        let started = Instant::now();
        let mut exited = self.shell(line);
        while exited.code == INCOMPLETE && started.elapsed() < DEADLINE {
            self.await_health();
            exited = self.shell(line);
        }
        exited.ok();
    }

    /// Runs a shell command with `--json`, which must succeed.
    #[track_caller]
    pub fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.shell(&format!("{line} --json")).ok()).unwrap()
    }

    #[track_caller]
    pub fn back_up(&self, node: usize) {
        self.run(node, &format!("backup saved --timeout 60s --wait 60s {}", self.connection_options()));
    }

    #[track_caller]
    pub fn run(&self, node: usize, line: &str) {
        self.cluster.hosts[node].run(line).ok();
    }

    /// Starts the nodes that are not running, and waits until all brokers are healthy.
    pub fn start(&mut self) {
        self.cluster.start();
        self.await_health();
    }

    pub fn await_health(&self) {
        self.shell(&format!("status --wait 90s --brokers {BROKER_COUNT}")).ok();
    }

    /// Waits until the replica on a new disk has joined under a new id, and removes its old id.
    pub async fn forget_lost_replica(&self) {
        until("the lost replica is forgotten", || async {
            let shown =
                serde_json::from_str(&self.shell("broker show controlled --json").stdout).unwrap_or(Value::Null);
            let Some(replicas) = shown["replicas"].as_array().filter(|replicas| replicas.len() == 4) else {
                return false;
            };
            let lost: Vec<&Value> = replicas.iter().filter(|replica| replica["is_alive"] == false).collect();
            lost.len() == 1 && self.shell(&format!("broker forget controlled --id {} --yes", lost[0]["id"])).code == 0
        })
        .await;
    }

    /// Stops a node gracefully, starts it again, and waits until all brokers are healthy.
    pub fn restart(&mut self, node: usize) {
        self.cluster.hosts[node].stop();
        self.start();
    }

    pub fn lose_disk(&mut self, node: usize) -> TestResult<()> {
        self.cluster.hosts[node].kill();
        Ok(fs::remove_dir_all(self.disk(node))?)
    }

    /// Waits until `bodies` are all in the topic. A message becomes readable shortly after its send has returned.
    #[track_caller]
    pub fn assert_readable(&self, bodies: &BTreeSet<String>) {
        let started = Instant::now();
        loop {
            let read = self.shell("read t");
            let found: BTreeSet<&str> = read.stdout.lines().collect();
            let missing: Vec<&String> = bodies.iter().filter(|body| !found.contains(body.as_str())).collect();
            if missing.is_empty() {
                return;
            }
            assert!(started.elapsed() < DEADLINE, "acknowledged messages are missing: {missing:?} {}", read.stderr);
        }
    }

    /// Sends to the topic `t`, with the routes of the NameServer of `node`. `phase` makes the bodies differ from those
    /// of an earlier load.
    pub fn start_load(&self, node: usize, phase: &'static str) -> Load {
        Load::start_with(&self.namesrvs[node], phase, &BROKER_NAMES, || self.client())
    }
}
