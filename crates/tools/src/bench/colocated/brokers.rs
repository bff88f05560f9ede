//! The brokers of a benchmark run, with their NameServer, processes and files. A deployment is one way of distributing
//! the brokers over processes, and a server is one of those processes.

use std::cell::RefCell;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use mqcontainer_admin::{AdminClient, Broker};
use mqcontainer_env::{ChildProcess, Env, OpenMode, TemporaryDir, claim_port};
use mqcontainer_protocol::body::route::ClusterInfo;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command as RemotingCommand;
use mqcontainer_protocol::json;
use serde::Serialize;

use super::replication::{Replication, controller_table, prepare_groups, replica_count};
use crate::bench::{Error, deployment};

/// How long the brokers may take to register. The Java container takes half a minute to start eight brokers on two
/// cores, and longer when they run recovery.
const READY_TIMEOUT: Duration = Duration::from_secs(240);
/// How long a process may take to stop before it is killed. The Java container takes more than a minute to stop eight
/// brokers.
const STOP_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// A survey queries every replica, so it is repeated less often.
const SURVEY_INTERVAL: Duration = Duration::from_millis(200);
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// The `.conf` line that sets the commit log file size to 256 MiB in all deployments. The log is allocated one file at
/// a time, so smaller files use less disk space.
const FILE_SIZE_CONF: &str = "mappedFileSizeCommitLog=268435456\n";

/// How brokers are deployed: all in one mqcontainer process, each in its own mqcontainer process, or all in Java's
/// BrokerContainer. With replication, this applies to the replicas of each host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum DeploymentKind {
    OneProcess,
    #[serde(rename = "process_each")]
    ProcessPerBroker,
    JavaContainer,
}

impl DeploymentKind {
    pub(super) const ALL: [DeploymentKind; 3] =
        [DeploymentKind::OneProcess, DeploymentKind::ProcessPerBroker, DeploymentKind::JavaContainer];

    pub(super) fn name(self) -> &'static str {
        match self {
            DeploymentKind::OneProcess => "one process",
            DeploymentKind::ProcessPerBroker => "a process each",
            DeploymentKind::JavaContainer => "Java's container",
        }
    }
}

/// The ports that successive deployments reuse. Each port is claimed with a lock file, so that other processes do not
/// pick it. The lock files stay open until this process exits, so reusing the ports saves file descriptors.
#[derive(Default)]
pub(super) struct Ports(RefCell<Vec<u16>>);

impl Ports {
    /// Returns the port with the given index, claiming it if necessary. A claim also covers the adjacent ports that a
    /// broker uses: the VIP port (-2) and the HA port (+1).
    fn get_or_claim(&self, index: usize) -> Result<u16, Error> {
        let mut ports = self.0.borrow_mut();
        while ports.len() <= index {
            ports.push(claim_port(&[-2, 0, 1]).map_err(Error::Start)?);
        }
        Ok(ports[index])
    }
}

/// A description of the deployment to start.
pub(super) struct DeploymentPlan<'a> {
    pub(super) kind: DeploymentKind,
    pub(super) brokers: usize,
    pub(super) replication: Option<Replication>,
    pub(super) is_durable: bool,
    /// Path of the current executable.
    pub(super) program: &'a Path,
    /// The Java class path, needed only for the Java container.
    pub(super) class_path: Option<&'a str>,
    pub(super) ports: &'a Ports,
}

/// Running brokers. On drop, the processes end before their directory is removed.
pub(super) struct Brokers {
    env: Env,
    /// The NameServer's address.
    pub(super) namesrv: String,
    /// The ports of each broker's replicas by host, `broker-0` first.
    ports: Vec<Vec<u16>>,
    is_replicated: bool,
    /// Runs the NameServer, and in Controller mode also the Controller.
    namesrv_process: ChildProcess,
    servers: Vec<Server>,
    /// Time from the start of the first process until all brokers were ready for a load.
    pub(super) startup_time: Duration,
    dir: TemporaryDir,
}

/// A server process that hosts brokers and can be restarted.
struct Server {
    process: ChildProcess,
    command: Command,
    log_path: PathBuf,
    host: usize,
    /// The numbers of the brokers that have a replica in this process.
    brokers: Range<usize>,
}

impl Brokers {
    /// Starts the deployment and waits until all brokers are ready for a load.
    pub(super) async fn start(env: &Env, plan: &DeploymentPlan<'_>) -> Result<Brokers, Error> {
        let dir = TemporaryDir::new("mqcontainer-bench").map_err(Error::Start)?;
        let path = dir.path().to_owned();
        let mut ports_used = 0;
        let mut next_port = || {
            ports_used += 1;
            plan.ports.get_or_claim(ports_used - 1)
        };
        let namesrv_port = next_port()?;
        let namesrv = format!("127.0.0.1:{namesrv_port}");
        let controller_port = next_port()?;
        let mut text = deployment::namesrv(next_port()?, namesrv_port, &path);
        if plan.replication == Some(Replication::Controller) {
            text += &controller_table(controller_port, &path);
        }
        let file = write_file(env, &path, "namesrv.toml", &text)?;
        let namesrv_process =
            ChildProcess::start(&mut mqcontainer_command(plan.program, &file), &path.join("namesrv.log"));
        let namesrv_process = namesrv_process.map_err(Error::Start)?;
        let hosts = replica_count(plan.replication) as usize;
        let mut ports = Vec::new();
        for _ in 0..plan.brokers {
            ports.push((0..hosts).map(|_| next_port()).collect::<Result<Vec<u16>, Error>>()?);
        }
        let brokers_per_process = if plan.kind == DeploymentKind::ProcessPerBroker { 1 } else { plan.brokers };
        let mut brokers = Brokers {
            env: env.clone(),
            namesrv,
            ports,
            is_replicated: plan.replication.is_some(),
            namesrv_process,
            servers: Vec::new(),
            startup_time: Duration::ZERO,
            dir,
        };
        let confs_by_host = (0..hosts).map(|host| brokers.write_confs(plan, host, controller_port));
        let confs_by_host = confs_by_host.collect::<Result<Vec<_>, Error>>()?;
        // Waiting for zero brokers ends as soon as the NameServer responds. This keeps the NameServer's startup out of
        // `startup_time`.
        brokers.wait_for_registration(0).await?;
        let started_at = env.clock.monotonic();
        for (host, confs) in confs_by_host.iter().enumerate() {
            for first in (0..plan.brokers).step_by(brokers_per_process) {
                let hosted = first..first + brokers_per_process;
                let name = format!("server-{host}-{first}");
                let mut command =
                    brokers.prepare_server_command(plan, &path, &name, next_port()?, &confs[hosted.clone()])?;
                let log_path = path.join(format!("{name}.log"));
                let process = ChildProcess::start(&mut command, &log_path).map_err(Error::Start)?;
                brokers.servers.push(Server { process, command, log_path, host, brokers: hosted });
            }
        }
        brokers.wait_for_registration(plan.brokers).await?;
        if brokers.is_replicated {
            brokers.wait_for_groups().await?;
        }
        brokers.startup_time = env.clock.monotonic().saturating_sub(started_at);
        Ok(brokers)
    }

    /// Writes the `.conf` file of each broker's replica on `host`, and returns their paths.
    fn write_confs(&self, plan: &DeploymentPlan, host: usize, controller_port: u16) -> Result<Vec<PathBuf>, Error> {
        let mut confs = Vec::new();
        for (number, ports) in self.ports.iter().enumerate() {
            let name = format!("broker-{number}");
            let store = self.dir.path().join(format!("{name}-{host}"));
            let replication = plan.replication.map(|mode| mode.conf_lines(host, ports, controller_port));
            let flush = if plan.is_durable { "flushDiskType=SYNC_FLUSH\n" } else { "" };
            let extra_lines = replication.unwrap_or_default() + flush + FILE_SIZE_CONF;
            let broker = deployment::Broker {
                name: &name,
                id: 0,
                port: ports[host],
                namesrv: &self.namesrv,
                store: &store,
                extra_lines: &extra_lines,
            };
            confs.push(write_file(&self.env, self.dir.path(), &format!("{name}-{host}.conf"), &broker.conf())?);
        }
        Ok(confs)
    }

    /// Writes the configuration file of a server process that hosts the brokers in `confs`, and returns the command
    /// that starts it.
    fn prepare_server_command(
        &self,
        plan: &DeploymentPlan,
        dir: &Path,
        name: &str,
        port: u16,
        confs: &[PathBuf],
    ) -> Result<Command, Error> {
        let Some(class_path) = plan.class_path.filter(|_| plan.kind == DeploymentKind::JavaContainer) else {
            let text = deployment::container(port, &self.namesrv, confs, None);
            return Ok(mqcontainer_command(plan.program, &write_file(&self.env, dir, &format!("{name}.toml"), &text)?));
        };
        let text = deployment::java_container(port, &self.namesrv, confs);
        let file = write_file(&self.env, dir, &format!("{name}.conf"), &text)?;
        let home = dir.join(format!("{name}-home"));
        self.env.disk.create_dir(&home).map_err(Error::Start)?;
        Ok(deployment::java(class_path, deployment::JAVA_CONTAINER_CLASS, &file, &home))
    }

    /// Returns the ids of the processes that host brokers, which excludes the NameServer.
    pub(super) fn pids(&self) -> Vec<u32> {
        self.servers.iter().map(|server| server.process.pid()).collect()
    }

    /// Returns the addresses of a broker's replicas, by host.
    pub(super) fn addresses(&self, broker: usize) -> impl Iterator<Item = String> {
        self.ports[broker].iter().map(|port| format!("127.0.0.1:{port}"))
    }

    /// Waits until the groups are complete, and returns the host that has the master of `broker-0`.
    pub(super) async fn host_of_first_master(&mut self) -> Result<usize, Error> {
        if !self.is_replicated {
            return Ok(0);
        }
        self.wait_for_groups().await?;
        let group = AdminClient::new(&self.namesrv).replica_group("broker-0").await;
        let master = group.and_then(|group| group.master().cloned()).map_err(|error| start_error(error.to_string()))?;
        let host = self.addresses(0).position(|address| address == master.address);
        host.ok_or_else(|| start_error(format!("{master} does not belong to this run")))
    }

    /// Kills the first server process of `host` and restarts it immediately. Returns the numbers of its brokers.
    pub(super) fn kill_and_restart_first(&mut self, host: usize) -> Result<Range<usize>, Error> {
        let Some(server) = self.servers.iter_mut().find(|server| server.host == host) else { return Ok(0..0) };
        server.process.kill();
        server.process = ChildProcess::start(&mut server.command, &server.log_path).map_err(Error::Start)?;
        Ok(server.brokers.clone())
    }

    /// Asks the server processes to shut down, and waits for them for up to `STOP_TIMEOUT`. Dropping `self` then ends
    /// the NameServer and any server that is still running.
    pub(super) async fn stop(mut self) {
        // Replicas that stop together would only wait for each other to take over.
        if self.is_replicated {
            return;
        }
        self.servers.iter().for_each(|server| server.process.terminate());
        let started_at = self.env.clock.monotonic();
        while !self.servers.iter_mut().all(|server| server.process.has_exited())
            && self.env.clock.monotonic().saturating_sub(started_at) < STOP_TIMEOUT
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until the given number of brokers have registered with the NameServer.
    async fn wait_for_registration(&mut self, brokers: usize) -> Result<(), Error> {
        let started_at = self.env.clock.monotonic();
        while self.registered_count().await.is_none_or(|registered| registered < brokers) {
            self.check_still_starting(started_at, &format!("not all of {brokers} brokers are registered"))?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Waits until all replicas are in sync and the masters are spread evenly.
    async fn wait_for_groups(&mut self) -> Result<(), Error> {
        let started_at = self.env.clock.monotonic();
        let admin = AdminClient::new(&self.namesrv);
        while let Err(reason) = prepare_groups(&admin, self.ports.len()).await {
            self.check_still_starting(started_at, &reason)?;
            tokio::time::sleep(SURVEY_INTERVAL).await;
        }
        Ok(())
    }

    /// Fails if a process has exited, or with `reason` if the wait that began at `started_at` has timed out.
    fn check_still_starting(&mut self, started_at: Duration, reason: &str) -> Result<(), Error> {
        let servers = self.servers.iter_mut().map(|server| &mut server.process);
        if let Some(process) =
            servers.chain([&mut self.namesrv_process]).find_map(|process| process.has_exited().then_some(process))
        {
            let output = process.output();
            let last_lines = output.lines().rev().take(3).collect::<Vec<_>>().join("; ");
            return Err(start_error(format!("a server has exited: {last_lines}")));
        }
        if self.env.clock.monotonic().saturating_sub(started_at) >= READY_TIMEOUT {
            return Err(start_error(format!("after {READY_TIMEOUT:?}, {reason}")));
        }
        Ok(())
    }

    /// Returns the number of registered brokers, or `None` if the NameServer does not respond.
    async fn registered_count(&self) -> Option<usize> {
        let command = RemotingCommand { code: request::GET_BROKER_CLUSTER_INFO, ..RemotingCommand::default() };
        let response = call_once(&self.namesrv, command).await?;
        let cluster_info: ClusterInfo = json::from_java(&response.body.to_bytes()).ok()?;
        Some(cluster_info.broker_addr_table.len())
    }
}

/// Sends one request with a new client, because a reused client would back off after a failed connection attempt.
/// Returns the response if it is a success.
pub(super) async fn call_once(address: &str, command: RemotingCommand) -> Option<RemotingCommand> {
    AdminClient::new(address).with_timeout(CALL_TIMEOUT).call(&Broker::from_address(address), command).await.ok()
}

pub(super) fn start_error(reason: String) -> Error {
    Error::Start(std::io::Error::other(reason))
}

fn mqcontainer_command(program: &Path, file: &Path) -> Command {
    let mut command = Command::new(program);
    command.args(["run", "-c"]).arg(file).env("RUST_LOG", "warn");
    command
}

fn write_file(env: &Env, dir: &Path, name: &str, text: &str) -> Result<PathBuf, Error> {
    let path = dir.join(name);
    let written =
        env.disk.open(&path, OpenMode::Create { len: 0 }).and_then(|file| file.write_all_at(0, text.as_bytes()));
    written.map_err(|source| Error::Write { path: path.display().to_string(), source })?;
    Ok(path)
}

/// Returns the class path of a standard RocketMQ distribution, which has all its jars in `lib`.
pub(super) fn java_class_path(env: &Env, dir: &Path) -> Result<String, Error> {
    let lib = std::path::absolute(dir).map_err(Error::Start)?.join("lib");
    let jars = env.disk.list(&lib).map_err(Error::Start)?;
    let has_container = jars.iter().any(|jar| jar.name.starts_with("rocketmq-container-5"));
    if !has_container {
        let text = "has no lib/rocketmq-container-5*.jar: expected the directory of a RocketMQ 5 installation";
        return Err(Error::Arguments(format!("--java {}: {text}", dir.display())));
    }
    Ok(format!("{}/*", lib.display()))
}
