//! The same brokers, deployed in one of several ways.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mqcontainer::bench::deployment;
use mqcontainer::env::{SystemClock, Tasks, Usage};
use mqcontainer::protocol::body::route::ClusterInfo;
use mqcontainer::protocol::codes::request;
use mqcontainer::protocol::ids::BrokerId;
use mqcontainer::protocol::json;
use mqcontainer::remoting::{Client, Limits, Transport};
use serde::{Deserialize, Serialize};

use super::chart::{self, LegendEntry};
use super::process::{Process, free_port};
use super::scrape;

/// How brokers are deployed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// All in one process of ours.
    OneContainer,
    /// Each in a process of ours.
    Processes,
    /// All in Java's BrokerContainer.
    JavaContainer,
    /// Each in a BrokerContainer of Java's.
    JavaContainers,
    /// The program that does the least work (benches/floor), always one broker.
    Floor,
}

impl Kind {
    pub fn name(self) -> &'static str {
        match self {
            Kind::OneContainer => "one container",
            Kind::Processes => "a process each",
            Kind::JavaContainer => "Java's container",
            Kind::JavaContainers => "Java's, one each",
            Kind::Floor => "the floor",
        }
    }

    /// Java's, which is slow until its code is compiled.
    pub fn is_java(self) -> bool {
        matches!(self, Kind::JavaContainer | Kind::JavaContainers)
    }
}

/// What the brokers are to each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Group {
    /// Nothing: masters of their own.
    Masters,
    /// Replicas of one name with ids from 0 on: a master and its slaves.
    Replicas,
    /// Members of one DLedger group.
    Dledger,
}

/// Who is deployed, and how: what a column of a table is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Layout {
    pub group: Group,
    pub kind: Kind,
}

impl Layout {
    pub fn name(self) -> String {
        match self.group {
            Group::Masters => self.kind.name().to_owned(),
            Group::Replicas => format!("master and slaves, {}", self.kind.name()),
            Group::Dledger => format!("DLedger, {}", self.kind.name()),
        }
    }

    /// In pictures: groups by colour, Java's apart.
    pub fn legend_entry(self) -> LegendEntry {
        let colour = match (self.group, self.kind) {
            (_, Kind::JavaContainer) => chart::ORANGE,
            (_, Kind::JavaContainers | Kind::Floor) => chart::GREY,
            (Group::Dledger, Kind::OneContainer) => chart::GREEN,
            (Group::Dledger, Kind::Processes) => chart::LIGHT_GREEN,
            (_, Kind::OneContainer) => chart::BLUE,
            (_, Kind::Processes) => chart::LIGHT_BLUE,
        };
        LegendEntry { name: self.name(), colour }
    }
}

/// What to deploy.
#[derive(Clone, Debug)]
pub struct Plan {
    pub kind: Kind,
    pub brokers: usize,
    pub group: Group,
    /// Our server.
    pub server: PathBuf,
    /// The class path of Java's, for those kinds.
    pub java: Option<String>,
    /// Whether a send is answered after its bytes are synced.
    pub sync_flush: bool,
    /// Lines for every broker besides, in Java's spelling.
    pub conf: String,
}

/// Running brokers and their NameServer.
pub struct Deployment {
    pub namesrv: String,
    /// From the start of the first process to the last broker's registration.
    pub ready: Duration,
    pub kind: Kind,
    servers: Vec<Process>,
    namesrv_process: Option<Process>,
    brokers: usize,
    confs: Vec<PathBuf>,
    launcher: Launcher,
}

/// Without clients.
#[derive(Clone, Debug, Serialize)]
pub struct Idle {
    /// What the processes need together: pages that they share count once (PSS).
    pub memory_mib: f64,
    pub threads: u64,
    pub cpu_percent: f64,
}

/// Recovery of many messages may take long.
const READY_TIMEOUT: Duration = Duration::from_secs(240);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Of the commit log files of a broker, these may still be written, dispatched or read.
const FILES_KEPT: usize = 2;
/// The floor has one file, which grows by so much.
const BASELINE_FILE_GROWTH_BYTES: u64 = 1 << 30;

impl Deployment {
    pub fn start(plan: &Plan) -> Deployment {
        Deployment::start_each(plan, |_| String::new())
    }

    /// With more lines for single brokers, by their number.
    pub fn start_each(plan: &Plan, lines: impl Fn(usize) -> String) -> Deployment {
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap().keep();
        let launcher = Launcher { plan: plan.clone(), directory };
        let port = free_port();
        let namesrv = format!("127.0.0.1:{port}");
        let mut namesrv_process = match plan.kind {
            Kind::JavaContainer | Kind::JavaContainers => Some(launcher.java_namesrv(port)),
            Kind::OneContainer | Kind::Processes => Some(launcher.namesrv(port)),
            Kind::Floor => None,
        };
        if let Some(process) = &mut namesrv_process {
            await_brokers(&namesrv, |_| true, std::slice::from_mut(process));
        }
        let ports: Vec<u16> = (0..plan.brokers).map(|_| free_port()).collect();
        let conf = |index| launcher.conf(index, &ports, &namesrv, &lines(index));
        let confs = (0..plan.brokers).map(conf).collect();
        let brokers = plan.brokers;
        let (kind, ready, servers) = (plan.kind, Duration::ZERO, Vec::new());
        let mut deployment = Deployment { namesrv, ready, kind, servers, namesrv_process, brokers, confs, launcher };
        deployment.start_brokers();
        deployment
    }

    /// Again after [`Deployment::stop_brokers`] or [`Deployment::kill_brokers`], with the same stores; sets `ready`.
    pub fn start_brokers(&mut self) {
        // A NameServer that still lists brokers of before would make these ready too early.
        if self.kind != Kind::Floor {
            await_brokers(&self.namesrv, |cluster| broker_count(cluster) == 0, &mut []);
        }
        let (namesrv, launcher, confs) = (&self.namesrv, &self.launcher, &self.confs);
        let started_at = Instant::now();
        let each = |start: &dyn Fn(&str, &[PathBuf]) -> Process| {
            let one = |(index, conf)| start(&format!("container-{index}"), std::slice::from_ref(conf));
            confs.iter().enumerate().map(one).collect()
        };
        self.servers = match self.kind {
            Kind::OneContainer => vec![launcher.container("container", namesrv, confs)],
            Kind::Processes => each(&|name, confs| launcher.container(name, namesrv, confs)),
            Kind::JavaContainer => vec![launcher.java_container("container", namesrv, confs)],
            Kind::JavaContainers => each(&|name, confs| launcher.java_container(name, namesrv, confs)),
            Kind::Floor => vec![launcher.start_baseline(namesrv)],
        };
        self.await_all();
        self.ready = started_at.elapsed();
    }

    /// Until the NameServer knows all brokers, and of a DLedger group the leader.
    fn await_all(&mut self) {
        let (brokers, needs_leader) = (self.brokers, self.launcher.plan.group == Group::Dledger);
        let is_complete =
            |cluster: &ClusterInfo| broker_count(cluster) >= brokers && (!needs_leader || has_master(cluster));
        await_brokers(&self.namesrv, is_complete, &mut self.servers);
    }

    /// As `mqcontainer bench --server-pid` takes them.
    pub fn pids(&self) -> String {
        let pids: Vec<String> = self.servers.iter().map(|server| server.pid().to_string()).collect();
        pids.join(",")
    }

    /// For whatever belongs to this deployment; it is removed with it.
    pub fn directory(&self) -> &Path {
        &self.launcher.directory
    }

    /// All broker processes together.
    pub fn usage(&self) -> Usage {
        self.servers.iter().map(Process::usage).fold(Usage::default(), Usage::plus)
    }

    /// What all broker processes need together, in MiB: pages that they share count once (PSS).
    #[expect(clippy::cast_precision_loss, reason = "shown with three digits")]
    pub fn memory_mib(&self) -> f64 {
        let bytes = self.servers.iter().map(|server| Usage::proportional_bytes(server.pid()).unwrap()).sum::<u64>();
        bytes as f64 / 1_048_576.0
    }

    /// Syncs of commit logs since the start; `None` of servers that do not count them.
    pub fn syncs(&self) -> Option<f64> {
        self.sum("mqcontainer_log_syncs_total", "")
    }

    /// For how long the brokers' own tasks were busy.
    pub fn turn_seconds(&self) -> Option<f64> {
        self.sum("mqcontainer_stage_seconds_sum", "stage=\"turn\"")
    }

    fn sum(&self, name: &str, label: &str) -> Option<f64> {
        self.servers.iter().map(|server| scrape::sum(server.http()?, name, label)).sum()
    }

    /// The port of the first broker.
    pub fn port(&self) -> u16 {
        let conf = fs::read_to_string(&self.confs[0]).unwrap();
        conf.lines().find_map(|line| line.strip_prefix("listenPort=")?.parse().ok()).unwrap()
    }

    /// The pages of metrics of all broker processes; empty when none answers.
    pub fn metrics(&self, is_gzip: bool) -> Vec<u8> {
        let responses = self.servers.iter().filter_map(|server| scrape::fetch_metrics(server.http()?, is_gzip));
        responses.flatten().collect()
    }

    /// Without any client.
    pub fn idle(&self, time: Duration) -> Idle {
        std::thread::sleep(Duration::from_secs(1));
        let before = self.usage();
        std::thread::sleep(time);
        let after = self.usage();
        let cpu = after.cpu.saturating_sub(before.cpu).as_secs_f64();
        Idle { memory_mib: self.memory_mib(), threads: after.threads, cpu_percent: 100.0 * cpu / time.as_secs_f64() }
    }

    /// While others are measured.
    pub fn pause(&self) {
        self.servers.iter().chain(&self.namesrv_process).for_each(Process::pause);
    }

    /// Returns when the brokers are known to their NameServer, which may have dropped those it did not hear of.
    pub fn resume(&mut self) {
        self.namesrv_process.iter().chain(&self.servers).for_each(Process::resume);
        self.await_all();
    }

    /// Gives the disk space of full commit log files back, and with it their unwritten pages, so that a long run neither
    /// fills the disk nor measures the writing of what an earlier load left. The brokers do not notice until they read there.
    pub fn discard_full_files(&self) {
        for conf in &self.confs {
            let mut files = files_in(&store(conf).join("commitlog"));
            files.truncate(files.len().saturating_sub(FILES_KEPT));
            files.iter().for_each(|file| punch_hole(file, 0));
        }
        if self.kind == Kind::Floor {
            punch_hole(&self.launcher.records_file(), FILES_KEPT as u64 * BASELINE_FILE_GROWTH_BYTES);
        }
    }

    /// Writes all stores to disk and drops them from the page cache. Pages that a process has mapped stay, so the brokers must
    /// not run.
    pub fn drop_page_cache(&self) {
        assert!(self.servers.is_empty(), "stop the brokers before");
        for conf in &self.confs {
            for dir in dir_tree(&store(conf)) {
                for path in files_in(&dir) {
                    let file = fs::File::open(path).unwrap();
                    file.sync_all().unwrap();
                    rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
                }
            }
        }
    }

    /// Ends the brokers as an operator does; returns how long the last one took.
    pub fn stop_brokers(&mut self) -> Duration {
        let started_at = Instant::now();
        self.servers.iter().for_each(Process::request_stop);
        self.servers.iter_mut().for_each(Process::wait);
        self.servers.clear();
        started_at.elapsed()
    }

    /// Ends the brokers as a crash does.
    pub fn kill_brokers(&mut self) {
        self.servers.iter_mut().for_each(Process::kill);
        self.servers.clear();
    }

    /// Ends everything; returns how long the last broker took.
    pub fn stop(&mut self) -> Duration {
        let elapsed = self.stop_brokers();
        if let Some(process) = &mut self.namesrv_process {
            process.request_stop();
            process.wait();
        }
        elapsed
    }
}

impl Drop for Deployment {
    fn drop(&mut self) {
        self.servers.clear();
        self.namesrv_process = None;
        let _ = fs::remove_dir_all(&self.launcher.directory);
    }
}

/// A broker's configuration file stands beside its store.
fn store(conf: &Path) -> PathBuf {
    let name = conf.file_stem().unwrap().to_str().unwrap();
    conf.with_file_name(format!("store-{name}"))
}

/// The folder and all below it; none if it does not exist.
fn dir_tree(dir: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };
    let subdirs = entries.map(|entry| entry.unwrap().path()).filter(|path| path.is_dir());
    subdirs.flat_map(|path| dir_tree(&path)).chain([dir.to_owned()]).collect()
}

/// Sorted by name, which for commit logs is by age.
fn files_in(dir: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).filter(|path| path.is_file()).collect();
    files.sort();
    files
}

/// A hole up to `kept` bytes before the end.
fn punch_hole(path: &Path, kept: u64) {
    use rustix::fs::FallocateFlags;
    let file = fs::OpenOptions::new().write(true).open(path).unwrap();
    let length = file.metadata().unwrap().len().saturating_sub(kept);
    if length == 0 {
        return;
    }
    rustix::fs::fallocate(&file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, 0, length).unwrap();
}

struct Launcher {
    plan: Plan,
    directory: PathBuf,
}

impl Launcher {
    /// A stock Java file that both implementations read; everything it does not say has Java's default.
    fn conf(&self, index: usize, ports: &[u16], namesrv: &str, lines: &str) -> PathBuf {
        let file = format!("broker-{index}.conf");
        let (number, id) = if self.plan.group == Group::Masters { (index, 0) } else { (0, index) };
        let member = if self.plan.group == Group::Dledger { dledger_conf(index, ports) } else { String::new() };
        let store = store(&self.directory.join(&file));
        let flush = if self.plan.sync_flush { "flushDiskType=SYNC_FLUSH\n" } else { "" };
        let extra_lines = format!("{flush}{member}{}{lines}", self.plan.conf);
        let name = format!("broker-{number}");
        let broker = deployment::Broker {
            name: &name,
            id,
            port: ports[index],
            namesrv,
            store: &store,
            extra_lines: &extra_lines,
        };
        self.write(&file, &broker.conf())
    }

    fn namesrv(&self, port: u16) -> Process {
        self.start_mqcontainer("namesrv", &deployment::namesrv(free_port(), port, &self.directory))
    }

    fn container(&self, name: &str, namesrv: &str, confs: &[PathBuf]) -> Process {
        let http = format!("127.0.0.1:{}", free_port());
        self.start_mqcontainer(name, &deployment::container(free_port(), namesrv, confs, Some(&http))).with_http(http)
    }

    fn start_mqcontainer(&self, name: &str, toml: &str) -> Process {
        let file = self.write(&format!("{name}.toml"), toml);
        let mut command = Command::new(&self.plan.server);
        command.args(["run", "-c"]).arg(file).env("RUST_LOG", "warn");
        Process::start(name, &self.directory, command)
    }

    fn records_file(&self) -> PathBuf {
        self.directory.join("records")
    }

    /// This very program, which holds the floor too.
    fn start_baseline(&self, address: &str) -> Process {
        let mut command = Command::new(std::env::current_exe().unwrap());
        let port = address.rsplit(':').next().unwrap();
        command.args(["floor", "--port", port, "--file"]).arg(self.records_file());
        if self.plan.sync_flush {
            command.arg("--sync");
        }
        Process::start("floor", &self.directory, command)
    }

    fn java_namesrv(&self, port: u16) -> Process {
        let file = self.write("namesrv.conf", &format!("listenPort={port}\n"));
        self.java("namesrv", "org.apache.rocketmq.namesrv.NamesrvStartup", &file)
    }

    fn java_container(&self, name: &str, namesrv: &str, confs: &[PathBuf]) -> Process {
        let file = self.write(&format!("{name}.conf"), &deployment::java_container(free_port(), namesrv, confs));
        self.java(name, deployment::JAVA_CONTAINER_CLASS, &file)
    }

    fn java(&self, name: &str, class: &str, conf: &Path) -> Process {
        let home = self.directory.join(format!("{name}-home"));
        fs::create_dir_all(&home).unwrap();
        let class_path = self.plan.java.as_deref().expect("a class path");
        Process::start(name, &self.directory, deployment::java(class_path, class, conf, &home))
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.directory.join(name);
        fs::write(&path, text).unwrap();
        path
    }
}

/// Members speak to each other at the port above the one for clients, which a broker without slaves does not need.
fn dledger_conf(index: usize, ports: &[u16]) -> String {
    let peers: Vec<String> =
        ports.iter().enumerate().map(|(id, port)| format!("n{id}-127.0.0.1:{}", port + 1)).collect();
    let peers = peers.join(";");
    format!("enableDLegerCommitLog=true\ndLegerGroup=broker-0\ndLegerPeers={peers}\ndLegerSelfId=n{index}\n")
}

/// Asks the NameServer (106) until it answers with the brokers wanted.
fn await_brokers(namesrv: &str, condition: impl Fn(&ClusterInfo) -> bool, processes: &mut [Process]) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let deadline = Instant::now() + READY_TIMEOUT;
    runtime.block_on(async {
        let tasks = Tasks::new();
        loop {
            // A client of its own each time: one that failed to connect waits before it tries again.
            let transport = Transport::new(Limits::default());
            let client = Client::new(&"bench".into(), &transport, Arc::new(SystemClock::new()), &tasks.child(), None);
            if registered(&client, namesrv).await.as_ref().is_some_and(&condition) {
                break;
            }
            processes.iter_mut().for_each(Process::assert_running);
            assert!(Instant::now() < deadline, "not the brokers wanted at {namesrv} within {READY_TIMEOUT:?}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        tasks.cancel();
    });
}

async fn registered(client: &Client, namesrv: &str) -> Option<ClusterInfo> {
    let command =
        mqcontainer::protocol::command::Command { code: request::GET_BROKER_CLUSTER_INFO, ..Default::default() };
    let response = client.call(namesrv, command, Duration::from_secs(3)).await.ok()?;
    json::from_java(&response.body.to_bytes()).ok()
}

fn broker_count(cluster: &ClusterInfo) -> usize {
    cluster.broker_addr_table.values().map(|name| name.broker_addrs.len()).sum()
}

fn has_master(cluster: &ClusterInfo) -> bool {
    cluster.broker_addr_table.values().any(|name| name.broker_addrs.contains_key(&BrokerId::MASTER.0))
}
