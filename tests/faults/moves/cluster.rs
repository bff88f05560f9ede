//! Containers that each host at most one replica of the broker name `a`, and the steps that an operator takes on them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

use crate::support::process::Process;
use crate::support::shell::{Exited, Shell, run_with_config};
use crate::support::{NO_FAST_FAILURE, TestResult, broker_table, free_port};

/// `doctor` without the checks that depend on the machine that runs the test.
pub const DOCTOR: &str = "doctor --skip file-limit,disk,inodes,clock,authentication";

pub struct Cluster {
    pub shell: Shell,
    pub controller: String,
    pub nodes: Vec<Node>,
    /// The NameServer and the Controller.
    _servers: Process,
    /// Declared last, so that the processes end before their files are removed.
    _dir: TempDir,
}

/// One container.
pub struct Node {
    /// The admin port's address.
    pub container: String,
    /// The address of the replica that the container hosts.
    pub broker: String,
    /// The replica's entry in `dLegerPeers`.
    pub peer: String,
    pub store: PathBuf,
    broker_port: u16,
    /// The part of the file that no step changes. It has an unused NameServer, because a container must run something.
    common_tables: String,
    file: PathBuf,
    process: Option<Process>,
}

fn start_process(file: &Path) -> TestResult<Process> {
    let log_level = std::env::var("FAULTS_LOG").unwrap_or_else(|_| "error".to_owned());
    let mut command = Command::new(env!("CARGO_BIN_EXE_mqcontainer"));
    Ok(Process::start_until_banner(command.args(["--log", &log_level, "-c"]).arg(file))?.0)
}

impl Cluster {
    /// Starts a NameServer and a Controller, and prepares a container without brokers on each of `hosts`. Replication
    /// is limited to `bytes_per_second`.
    pub fn new(hosts: &[&str], bytes_per_second: usize) -> TestResult<Cluster> {
        let dir = tempfile::tempdir()?;
        let namesrv_port = free_port();
        let namesrv = format!("{}:{namesrv_port}", hosts[0]);
        let controller = format!("{}:{}", hosts[0], free_port());
        let servers = format!(
            "[container]\nlistenPort = {}\nbindAddress = {:?}\n\
             [namesrv]\nlistenPort = {namesrv_port}\nkvConfigPath = {:?}\n\
             [controller]\ncontrollerDLegerPeers = \"n0-{controller}\"\ncontrollerDLegerSelfId = \"n0\"\n\
             controllerStorePath = {:?}\n",
            free_port(),
            hosts[0],
            dir.path().join("kvConfig.json"),
            dir.path().join("controller"),
        );
        let servers_file = dir.path().join("servers.toml");
        fs::write(&servers_file, servers)?;
        let mut nodes = Vec::new();
        for (number, host) in hosts.iter().enumerate() {
            let [admin_port, broker_port] = [free_port(), free_port()];
            let store = dir.path().join(format!("store{number}"));
            let node = Node {
                container: format!("{host}:{admin_port}"),
                broker: format!("{host}:{broker_port}"),
                peer: format!("n{number}-{host}:{}", broker_port + 1),
                broker_port,
                common_tables: format!(
                    "[container]\nlistenPort = {admin_port}\nbindAddress = {host:?}\nnamesrvAddr = {namesrv:?}\n\
                     masters.route_wait = 0\n\
                     [namesrv]\nlistenPort = {}\nkvConfigPath = {:?}\n\
                     [defaults]\nbrokerIP1 = {host:?}\nstorePathRootDir = {:?}\nmappedFileSizeCommitLog = \"16MiB\"\n\
                     cleanFileForciblyEnable = false\n{NO_FAST_FAILURE}\
                     haFlowControlEnable = true\nmaxHaTransferByteInSecond = {bytes_per_second}\n",
                    free_port(),
                    dir.path().join(format!("kvConfig{number}.json")),
                    store,
                ),
                store,
                file: dir.path().join(format!("node{number}.toml")),
                process: None,
            };
            node.delete_replica()?;
            nodes.push(node);
        }
        Ok(Cluster {
            shell: Shell::new(&namesrv),
            controller,
            nodes,
            _servers: start_process(&servers_file)?,
            _dir: dir,
        })
    }

    /// Starts the containers that are not running.
    pub fn start(&mut self) {
        // A container prints its banner only when its replica has found the others, or has given up.
        std::thread::scope(|scope| {
            for node in self.nodes.iter_mut().filter(|node| node.process.is_none()) {
                scope.spawn(move || node.process = Some(start_process(&node.file).unwrap()));
            }
        });
    }

    pub fn kill(&mut self, node: usize) -> TestResult<()> {
        self.nodes[node].process.take().ok_or("the container is not running")?.kill()
    }

    /// Kills a container and starts it again.
    pub fn crash(&mut self, node: usize) -> TestResult<()> {
        self.kill(node)?;
        self.start();
        Ok(())
    }

    #[track_caller]
    pub fn await_health(&self, brokers: usize) {
        self.shell.ok(&format!("status --wait 90s --brokers {brokers}"));
    }

    /// Returns the index of the container that has the master, once there is one.
    #[track_caller]
    pub fn master(&self) -> usize {
        let brokers = self.shell.json_when("broker list", |brokers| brokers[0]["id"] == 0);
        self.nodes.iter().position(|node| brokers[0]["container"] == node.container).unwrap()
    }

    /// Asserts that exactly the containers `nodes` have a replica, and that nothing recalls the former ones.
    #[track_caller]
    pub fn assert_replicas_on(&self, nodes: &[usize]) {
        self.await_health(nodes.len());
        let status = self.shell.json_when("status", |status| status["warnings"] == Value::Array(Vec::new()));
        let brokers = status["brokers"].as_array().unwrap();
        let mut actual = Vec::from_iter(brokers.iter().map(|broker| broker["container"].as_str().unwrap()));
        let mut expected = Vec::from_iter(nodes.iter().map(|node| self.nodes[*node].container.as_str()));
        actual.sort_unstable();
        expected.sort_unstable();
        assert_eq!(actual, expected);
        self.shell.ok(DOCTOR);
    }
}

impl Node {
    /// Writes the file with a `[[broker]]` table that has `settings`.
    pub fn write_replica(&self, settings: &str) -> TestResult<()> {
        Ok(fs::write(&self.file, format!("{}{}{settings}", self.common_tables, broker_table("a", self.broker_port)))?)
    }

    /// Writes the file with `tables` in place of the replica.
    pub fn write_tables(&self, tables: &str) -> TestResult<()> {
        Ok(fs::write(&self.file, format!("{}{tables}", self.common_tables))?)
    }

    /// Writes the file without a `[[broker]]` table.
    pub fn delete_replica(&self) -> TestResult<()> {
        Ok(fs::write(&self.file, &self.common_tables)?)
    }

    pub fn run(&self, line: &str) -> Exited {
        run_with_config(&self.file, &format!("{line} --timeout 60s"))
    }

    /// Runs a `reload` command twice, as an operator does who cannot tell whether the first has finished.
    #[track_caller]
    pub fn run_twice(&self, line: &str) {
        for _ in 0..2 {
            self.run(line).ok();
        }
    }
}
