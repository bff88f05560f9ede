//! A secured cluster of three nodes and a load on it, for the tests of the manual's procedures. Each node runs a
//! NameServer, a Controller, a DLedger member and a replica in Controller mode. The first two nodes also run a master
//! and its slave.
//!
//! The nodes are secured as in "Secure a new installation" in `docs/security/README.md`, whose step numbers the comments
//! use. The site's directory stands for the administrator's machine.

mod changes;
mod recovery;
mod trace;

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

use mqcontainer::remoting::{Limits, TlsClient, TlsClientOptions, Transport};
use serde_json::Value;
use tempfile::TempDir;

pub use crate::support::load::{Load, writable_master};
use crate::support::process::Process;
use crate::support::shell::{Exited, Shell, run_with_config};
use crate::support::{DEADLINE, TestClient, TestResult, broker_table, configuration, free_port, member_tables, until};

pub const BROKER_NAMES: [&str; 3] = ["controlled", "group", "pair"];
const BROKER_COUNT: usize = 8;
/// The master acknowledges only what its slave has, so that no message depends on one disk.
const PAIR_ROLES: [&str; 2] = [
    "brokerRole = \"SYNC_MASTER\"\ntotalReplicas = 2\ninSyncReplicas = 2\nslaveTimeout = 20000\n",
    "brokerRole = \"SLAVE\"\nbrokerId = 1\n",
];
const WITHOUT_TLS: &str =
    "[tls]\nenable = false\nha.enable = false\nserver.mode = \"permissive\"\nha.mode = \"permissive\"\n";

pub struct Site {
    uses_tls: bool,
    pub namesrvs: Vec<String>,
    pub admin_ports: [u16; 3],
    processes: [Option<Process>; 3],
    /// Declared last, so that the processes end before their files are removed.
    dir: TempDir,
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
        let ports = || [(); 3].map(|()| free_port());
        let [namesrv_ports, controller_ports, member_ports] = [(); 3].map(|()| ports());
        let addresses = |ports: [u16; 3]| ports.map(|port| format!("127.0.0.1:{port}"));
        let site = Site {
            uses_tls,
            dir: tempfile::tempdir()?,
            namesrvs: addresses(namesrv_ports).into(),
            admin_ports: ports(),
            processes: Default::default(),
        };
        // Step 1.
        let mut secure = Command::new(env!("CARGO_BIN_EXE_mqcontainer"));
        secure.args(["secure", "--host", "127.0.0.1", "--ca-key", "ca.key"]).current_dir(site.dir.path());
        Exited::run(&mut secure, b"").ok();
        let controllers = addresses(controller_ports);
        let peers: Vec<String> = (0..3).map(|node| format!("n{node}-{}", controllers[node])).collect();
        for (node, namesrv_port) in namesrv_ports.into_iter().enumerate() {
            let disk = site.disk(node);
            let mut tables = format!(
                "[controller]\ncontrollerDLegerPeers = {peers:?}\ncontrollerDLegerSelfId = \"n{node}\"\n\
                 controllerStorePath = {:?}\n{}enableControllerMode = true\ncontrollerAddr = {:?}\n\
                 allAckInSyncStateSet = true\n{}",
                disk.join("controller"),
                broker_table("controlled", free_port()),
                controllers.join(";"),
                member_tables("group", &member_ports, &disk)[node]
            );
            if let Some(role) = PAIR_ROLES.get(node) {
                tables += &(broker_table("pair", free_port()) + role);
            }
            // Steps 2 to 7.
            tables += &format!("[security]\ndirectory = {:?}\n", site.copy_secrets_to(node)?);
            if !uses_tls {
                tables += WITHOUT_TLS;
            }
            let container = format!("[container]\nnamesrvAddr = {:?}", site.namesrvs.join(";"));
            let text = configuration(&disk, site.admin_ports[node], namesrv_port, &tables);
            fs::write(site.config(node), text.replacen("[container]", &container, 1))?;
        }
        Ok(site)
    }

    /// Adds lines to the `[defaults]` of each node, in place of the usual size of a commit log file, and further tables.
    pub fn add_settings(&self, defaults: &str, tables: &str) -> TestResult<()> {
        for config in [0, 1, 2].map(|node| self.config(node)) {
            let text = fs::read_to_string(&config)?.replacen("mappedFileSizeCommitLog = \"16MiB\"\n", defaults, 1);
            fs::write(config, text + tables)?;
        }
        Ok(())
    }

    /// Returns the administrator's copy of the directory that `mqcontainer secure` wrote.
    pub fn secrets(&self) -> PathBuf {
        self.dir.path().join("secrets")
    }

    /// Replaces a node's copy of the secrets, and returns its path.
    pub fn copy_secrets_to(&self, node: usize) -> TestResult<PathBuf> {
        let copy = self.dir.path().join(format!("secrets{node}"));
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

    /// Creates a user who may use the topic `t` (steps 9 and 10), and returns its password.
    pub fn create_application_user(&self, name: &str) -> String {
        let created = self.json(&format!("user create {name}"));
        self.change(&format!("acl create {name} Topic:t Pub,Sub"));
        created["password"].as_str().unwrap().to_owned()
    }

    /// Returns the directory that holds all data of a node.
    pub fn disk(&self, node: usize) -> PathBuf {
        self.dir.path().join(format!("disk{node}"))
    }

    pub fn pid(&self, node: usize) -> u32 {
        self.processes[node].as_ref().expect("the node is not running").pid()
    }

    pub fn config(&self, node: usize) -> PathBuf {
        self.dir.path().join(format!("node{node}.toml"))
    }

    /// Returns a client that signs as the super user.
    pub fn client(&self) -> TestClient {
        self.anonymous_client().signing_as("container", &self.container_secret())
    }

    pub fn container_secret(&self) -> String {
        fs::read_to_string(self.secrets().join("container.secret")).unwrap().trim().to_owned()
    }

    /// Returns the options with which a command connects as the super user (step 8).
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
        run_with_config(&self.config(node), line).ok();
    }

    /// Starts the nodes that are not running, and waits until all brokers are healthy.
    pub fn start(&mut self) {
        self.launch();
        self.await_health();
    }

    pub fn await_health(&self) {
        self.shell(&format!("status --wait 90s --brokers {BROKER_COUNT}")).ok();
    }

    pub fn launch(&mut self) {
        let configs = [0, 1, 2].map(|node| self.config(node));
        // A node prints its banner only when it has found the others, or has given up.
        std::thread::scope(|scope| {
            for (process, config) in self.processes.iter_mut().zip(&configs).filter(|(process, _)| process.is_none()) {
                scope.spawn(move || {
                    let mut command = Command::new(env!("CARGO_BIN_EXE_mqcontainer"));
                    command.args(["--log", "error", "-c"]).arg(config);
                    *process = Some(Process::start_until_banner(&mut command).unwrap().0);
                });
            }
        });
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
    pub fn restart(&mut self, node: usize) -> TestResult<()> {
        self.processes[node].take().ok_or("the node is not running")?.stop()?;
        self.start();
        Ok(())
    }

    pub fn lose_disk(&mut self, node: usize) -> TestResult<()> {
        self.processes[node].take().ok_or("the node is not running")?.kill()?;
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
