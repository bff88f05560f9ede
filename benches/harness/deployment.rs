//! Benchmark deployments: a NameServer and brokers, run by mqcontainer or Java in one or several processes.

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
    /// All brokers in one mqcontainer process.
    OneContainer,
    /// One mqcontainer process per broker.
    Processes,
    /// All brokers in one Java BrokerContainer.
    JavaContainer,
    /// One Java BrokerContainer per broker.
    JavaContainers,
    /// The minimal baseline server (benches/baseline), whose cost is a lower bound for any broker. It always acts as
    /// one broker.
    Floor,
}

impl Kind {
    pub fn name(self) -> &'static str {
        match self {
            Kind::OneContainer => "one container",
            Kind::Processes => "separate processes",
            Kind::JavaContainer => "Java's container",
            Kind::JavaContainers => "Java, separate containers",
            Kind::Floor => "baseline",
        }
    }

    /// Returns whether the brokers run on a JVM, which is slow until the JIT compiler has warmed up.
    pub fn is_java(self) -> bool {
        matches!(self, Kind::JavaContainer | Kind::JavaContainers)
    }
}

/// Replication relationship between the brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Group {
    /// Independent masters without replication.
    Masters,
    /// A master and its slaves: one broker name, with ids starting at 0.
    Replicas,
    /// Members of one DLedger group.
    Dledger,
}

/// Replication mode and process layout of a deployment. Each layout is one column of a results table.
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

    /// Returns the chart legend entry. Each replication mode has its own colour, and so do the Java deployments.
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
    /// Path of the mqcontainer binary.
    pub server: PathBuf,
    /// Class path of the Java servers, needed only for the Java kinds.
    pub java: Option<String>,
    /// Whether brokers respond to a send only after fsync (SYNC_FLUSH).
    pub sync_flush: bool,
    /// Extra configuration lines for every broker, in Java `.conf` syntax.
    pub conf: String,
}

/// Running brokers and their NameServer.
pub struct Deployment {
    pub namesrv: String,
    /// Time from the start of the first broker process to the last broker's registration.
    pub ready: Duration,
    pub kind: Kind,
    /// The processes that run the brokers.
    servers: Vec<Process>,
    namesrv_process: Option<Process>,
    brokers: usize,
    /// The configuration file of each broker.
    confs: Vec<PathBuf>,
    launcher: Launcher,
}

/// Resource use of a deployment that has no clients.
#[derive(Clone, Debug, Serialize)]
pub struct Idle {
    /// Total memory of the processes, counting shared pages once (PSS).
    pub memory_mib: f64,
    pub threads: u64,
    pub cpu_percent: f64,
}

/// The time allowed for all brokers to register. It is generous, because recovering a store with many messages can take
/// long.
const READY_TIMEOUT: Duration = Duration::from_secs(240);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Number of newest commit log files per broker that are never discarded, because they may still be written, dispatched
/// or read.
const FILES_KEPT: usize = 2;
/// Step by which the baseline server's single file grows.
const BASELINE_FILE_GROWTH_BYTES: u64 = 1 << 30;

impl Deployment {
    pub fn start(plan: &Plan) -> Deployment {
        Deployment::start_with_broker_lines(plan, |_| String::new())
    }

    /// Starts the deployment, adding `lines(index)` to the configuration of each broker.
    pub fn start_with_broker_lines(plan: &Plan, lines: impl Fn(usize) -> String) -> Deployment {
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

    /// Starts the brokers and sets `ready`. After [`Deployment::stop_brokers`] or [`Deployment::kill_brokers`], they
    /// reuse their stores.
    pub fn start_brokers(&mut self) {
        // Wait for the previous registrations to disappear, or the new brokers would seem ready too early.
        if self.kind != Kind::Floor {
            await_brokers(&self.namesrv, |cluster| broker_count(cluster) == 0, &mut []);
        }
        let (namesrv, launcher, confs) = (&self.namesrv, &self.launcher, &self.confs);
        let started_at = Instant::now();
        let process_per_broker = |start: &dyn Fn(&str, &[PathBuf]) -> Process| {
            let start_one = |(index, conf)| start(&format!("container-{index}"), std::slice::from_ref(conf));
            confs.iter().enumerate().map(start_one).collect()
        };
        self.servers = match self.kind {
            Kind::OneContainer => vec![launcher.container("container", namesrv, confs)],
            Kind::Processes => process_per_broker(&|name, confs| launcher.container(name, namesrv, confs)),
            Kind::JavaContainer => vec![launcher.java_container("container", namesrv, confs)],
            Kind::JavaContainers => process_per_broker(&|name, confs| launcher.java_container(name, namesrv, confs)),
            Kind::Floor => vec![launcher.start_baseline(namesrv)],
        };
        self.await_registered();
        self.ready = started_at.elapsed();
    }

    /// Waits until all brokers are registered with the NameServer and, for a DLedger group, one of them is the leader.
    fn await_registered(&mut self) {
        let (brokers, needs_leader) = (self.brokers, self.launcher.plan.group == Group::Dledger);
        let is_complete =
            |cluster: &ClusterInfo| broker_count(cluster) >= brokers && (!needs_leader || has_master(cluster));
        await_brokers(&self.namesrv, is_complete, &mut self.servers);
    }

    /// Returns the brokers' process ids in the format of `mqcontainer bench --server-pid`.
    pub fn pids(&self) -> String {
        let pids: Vec<String> = self.servers.iter().map(|server| server.pid().to_string()).collect();
        pids.join(",")
    }

    /// Returns the directory for this deployment's files. It is removed when the deployment is dropped.
    pub fn directory(&self) -> &Path {
        &self.launcher.directory
    }

    /// Returns the total resource use of all broker processes.
    pub fn usage(&self) -> Usage {
        self.servers.iter().map(Process::usage).fold(Usage::default(), Usage::plus)
    }

    /// Returns the total memory of all broker processes in MiB, counting shared pages once (PSS).
    #[expect(clippy::cast_precision_loss, reason = "shown with three digits")]
    pub fn memory_mib(&self) -> f64 {
        let bytes = self.servers.iter().map(|server| Usage::proportional_bytes(server.pid()).unwrap()).sum::<u64>();
        bytes as f64 / 1_048_576.0
    }

    /// Returns the number of commit log fsyncs since startup, or `None` if the servers do not export that metric.
    pub fn syncs(&self) -> Option<f64> {
        self.sum_metric("mqcontainer_log_syncs_total", "")
    }

    /// Returns the total time that the brokers' actors have spent processing turns (batches of events).
    pub fn turn_seconds(&self) -> Option<f64> {
        self.sum_metric("mqcontainer_stage_seconds_sum", "stage=\"turn\"")
    }

    /// Sums the series of metric `name` that contain `label` over all broker processes.
    fn sum_metric(&self, name: &str, label: &str) -> Option<f64> {
        self.servers.iter().map(|server| scrape::sum(server.http()?, name, label)).sum()
    }

    /// The port of the first broker.
    pub fn port(&self) -> u16 {
        let conf = fs::read_to_string(&self.confs[0]).unwrap();
        conf.lines().find_map(|line| line.strip_prefix("listenPort=")?.parse().ok()).unwrap()
    }

    /// Returns the concatenated `/metrics` responses of all broker processes, which is empty if none responds.
    pub fn metrics(&self, is_gzip: bool) -> Vec<u8> {
        let responses = self.servers.iter().filter_map(|server| scrape::fetch_metrics(server.http()?, is_gzip));
        responses.flatten().collect()
    }

    /// Measures resource use over `time`. No client should be running.
    pub fn idle(&self, time: Duration) -> Idle {
        std::thread::sleep(Duration::from_secs(1));
        let before = self.usage();
        std::thread::sleep(time);
        let after = self.usage();
        let cpu = after.cpu.saturating_sub(before.cpu).as_secs_f64();
        Idle { memory_mib: self.memory_mib(), threads: after.threads, cpu_percent: 100.0 * cpu / time.as_secs_f64() }
    }

    /// Suspends all processes, so that they use no CPU while another deployment is measured.
    pub fn pause(&self) {
        self.servers.iter().chain(&self.namesrv_process).for_each(Process::pause);
    }

    /// Resumes all processes and waits until the brokers are registered. The NameServer may have expired them during
    /// the pause.
    pub fn resume(&mut self) {
        self.namesrv_process.iter().chain(&self.servers).for_each(Process::resume);
        self.await_registered();
    }

    /// Frees the disk space and dirty pages of full commit log files, so that a long run neither fills the disk nor
    /// measures the writeback of an earlier load. The brokers do not notice unless they read those files.
    pub fn discard_full_files(&self) {
        for conf in &self.confs {
            let mut files = files_in(&store_dir(conf).join("commitlog"));
            files.truncate(files.len().saturating_sub(FILES_KEPT));
            files.iter().for_each(|file| punch_hole(file, 0));
        }
        if self.kind == Kind::Floor {
            punch_hole(&self.launcher.records_file(), FILES_KEPT as u64 * BASELINE_FILE_GROWTH_BYTES);
        }
    }

    /// Fsyncs all stores and evicts them from the page cache. The brokers must be stopped, because mapped pages cannot
    /// be evicted.
    pub fn drop_page_cache(&self) {
        assert!(self.servers.is_empty(), "the brokers must be stopped first");
        for conf in &self.confs {
            for dir in dir_tree(&store_dir(conf)) {
                for path in files_in(&dir) {
                    let file = fs::File::open(path).unwrap();
                    file.sync_all().unwrap();
                    rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
                }
            }
        }
    }

    /// Shuts the brokers down gracefully and returns how long the slowest one took.
    pub fn stop_brokers(&mut self) -> Duration {
        let started_at = Instant::now();
        self.servers.iter().for_each(Process::request_stop);
        self.servers.iter_mut().for_each(Process::wait);
        self.servers.clear();
        started_at.elapsed()
    }

    /// Kills the brokers to simulate a crash.
    pub fn kill_brokers(&mut self) {
        self.servers.iter_mut().for_each(Process::kill);
        self.servers.clear();
    }

    /// Stops the brokers and the NameServer, and returns how long the slowest broker took.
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

/// Returns a broker's store directory, which is next to its configuration file.
fn store_dir(conf: &Path) -> PathBuf {
    let name = conf.file_stem().unwrap().to_str().unwrap();
    conf.with_file_name(format!("store-{name}"))
}

/// Returns `dir` and all directories below it, or an empty list if it does not exist.
fn dir_tree(dir: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };
    let subdirs = entries.map(|entry| entry.unwrap().path()).filter(|path| path.is_dir());
    subdirs.flat_map(|path| dir_tree(&path)).chain([dir.to_owned()]).collect()
}

/// Returns the files in `dir` sorted by name, which puts the oldest commit log file first.
fn files_in(dir: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).filter(|path| path.is_file()).collect();
    files.sort();
    files
}

/// Deallocates all of the file except its last `kept_bytes` bytes.
fn punch_hole(path: &Path, kept_bytes: u64) {
    use rustix::fs::FallocateFlags;
    let file = fs::OpenOptions::new().write(true).open(path).unwrap();
    let length = file.metadata().unwrap().len().saturating_sub(kept_bytes);
    if length == 0 {
        return;
    }
    rustix::fs::fallocate(&file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, 0, length).unwrap();
}

/// Writes the configuration files of a plan into `directory` and starts its processes.
struct Launcher {
    plan: Plan,
    directory: PathBuf,
}

impl Launcher {
    /// Writes a broker `.conf` file that both implementations read. Keys that it omits have Java's defaults.
    fn conf(&self, index: usize, ports: &[u16], namesrv: &str, lines: &str) -> PathBuf {
        let file = format!("broker-{index}.conf");
        let (name_index, id) = if self.plan.group == Group::Masters { (index, 0) } else { (0, index) };
        let dledger_lines = if self.plan.group == Group::Dledger { dledger_conf(index, ports) } else { String::new() };
        let store = store_dir(&self.directory.join(&file));
        let flush = if self.plan.sync_flush { "flushDiskType=SYNC_FLUSH\n" } else { "" };
        let extra_lines = format!("{flush}{dledger_lines}{}{lines}", self.plan.conf);
        let name = format!("broker-{name_index}");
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

    /// Starts the baseline server, which is a subcommand of the running benchmark binary.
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
        let class_path = self.plan.java.as_deref().expect("a Java deployment needs a class path");
        Process::start(name, &self.directory, deployment::java(class_path, class, conf, &home))
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.directory.join(name);
        fs::write(&path, text).unwrap();
        path
    }
}

/// Returns a member's DLedger configuration. Members communicate on the client port plus one. That is normally the HA
/// port for slaves, but it is free because a DLedger member has none.
fn dledger_conf(index: usize, ports: &[u16]) -> String {
    let peers: Vec<String> =
        ports.iter().enumerate().map(|(id, port)| format!("n{id}-127.0.0.1:{}", port + 1)).collect();
    let peers = peers.join(";");
    format!("enableDLegerCommitLog=true\ndLegerGroup=broker-0\ndLegerPeers={peers}\ndLegerSelfId=n{index}\n")
}

/// Polls the NameServer with GET_BROKER_CLUSTER_INFO (106) until the registered brokers satisfy `condition`.
fn await_brokers(namesrv: &str, condition: impl Fn(&ClusterInfo) -> bool, processes: &mut [Process]) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let deadline = Instant::now() + READY_TIMEOUT;
    runtime.block_on(async {
        let tasks = Tasks::new();
        loop {
            // Use a new client for each attempt, because a client backs off after a failed connection.
            let transport = Transport::new(Limits::default());
            let client = Client::new(&"bench".into(), &transport, Arc::new(SystemClock::new()), &tasks.child(), None);
            if fetch_cluster_info(&client, namesrv).await.as_ref().is_some_and(&condition) {
                break;
            }
            processes.iter_mut().for_each(Process::assert_running);
            assert!(
                Instant::now() < deadline,
                "the NameServer at {namesrv} did not list the expected brokers within {READY_TIMEOUT:?}"
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        tasks.cancel();
    });
}

async fn fetch_cluster_info(client: &Client, namesrv: &str) -> Option<ClusterInfo> {
    let command =
        mqcontainer::protocol::command::Command { code: request::GET_BROKER_CLUSTER_INFO, ..Default::default() };
    let response = client.call(namesrv, command, Duration::from_secs(3)).await.ok()?;
    json::from_java(&response.body.to_bytes()).ok()
}

fn broker_count(cluster: &ClusterInfo) -> usize {
    cluster.broker_addr_table.values().map(|group| group.broker_addrs.len()).sum()
}

fn has_master(cluster: &ClusterInfo) -> bool {
    cluster.broker_addr_table.values().any(|group| group.broker_addrs.contains_key(&BrokerId::MASTER.0))
}
