//! Brokers that run: their NameServer, their processes, their files.

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;

use crate::env::{ChildProcess, Env, OpenMode, TemporaryDir, claim_port};
use crate::protocol::body::route::ClusterInfo;
use crate::protocol::codes::request;
use crate::protocol::command::Command as Request;
use crate::protocol::json;
use crate::remoting::{Client, Limits, Transport};
use crate::tools::bench::{Error, deployment};

/// Java's container takes half a minute for eight brokers on two cores, and more when they recover.
const READY_TIMEOUT: Duration = Duration::from_secs(240);
/// Java's container takes more than a minute to stop eight brokers; who needs longer is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// Log files grow file by file; smaller ones leave more space on the disk. The same for all.
const FILE_SIZE_CONF: &str = "mappedFileSizeCommitLog=268435456\n";

/// How brokers are deployed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum DeploymentKind {
    OneProcess,
    ProcessEach,
    JavaContainer,
}

impl DeploymentKind {
    pub(super) const ALL: [DeploymentKind; 3] =
        [DeploymentKind::OneProcess, DeploymentKind::ProcessEach, DeploymentKind::JavaContainer];

    pub(super) fn name(self) -> &'static str {
        match self {
            DeploymentKind::OneProcess => "one process",
            DeploymentKind::ProcessEach => "a process each",
            DeploymentKind::JavaContainer => "Java's container",
        }
    }
}

/// Claimed once and used by one deployment after the other: a claim holds files, and takes ports from whoever else looks for some.
#[derive(Default)]
pub(super) struct Ports(RefCell<Vec<u16>>);

impl Ports {
    /// The port of a number, with those beside it that a broker takes too.
    fn get(&self, number: usize) -> Result<u16, Error> {
        let mut ports = self.0.borrow_mut();
        while ports.len() <= number {
            ports.push(claim_port(&[-2, 0, 1]).map_err(Error::Start)?);
        }
        Ok(ports[number])
    }
}

/// What is started.
pub(super) struct Plan<'a> {
    pub(super) kind: DeploymentKind,
    pub(super) brokers: usize,
    /// This program.
    pub(super) program: &'a Path,
    pub(super) class_path: Option<&'a str>,
    pub(super) ports: &'a Ports,
}

/// Running brokers. The processes end before their folder goes.
pub(super) struct Brokers {
    env: Env,
    pub(super) namesrv: String,
    /// Of one broker each, `broker-0` first.
    pub(super) addresses: Vec<String>,
    namesrv_program: ChildProcess,
    servers: Vec<Server>,
    /// From the start of the first process to the last broker's registration.
    pub(super) startup_time: Duration,
    _dir: TemporaryDir,
}

/// One process with its brokers, which may be started again.
struct Server {
    program: ChildProcess,
    command: Command,
    log: PathBuf,
    brokers: usize,
}

impl Brokers {
    /// Returns when the NameServer knows all of them.
    pub(super) async fn start(env: &Env, plan: &Plan<'_>) -> Result<Brokers, Error> {
        let dir = TemporaryDir::new("mqcontainer-bench").map_err(Error::Start)?;
        let path = dir.path().to_owned();
        let mut taken = 0;
        let mut port = || {
            taken += 1;
            plan.ports.get(taken - 1)
        };
        let namesrv_port = port()?;
        let namesrv = format!("127.0.0.1:{namesrv_port}");
        let file = write_file(env, &path, "namesrv.toml", &deployment::namesrv(port()?, namesrv_port, &path))?;
        let namesrv_program =
            ChildProcess::start(&mut mqcontainer_command(plan.program, &file), &path.join("namesrv.log"));
        let namesrv_program = namesrv_program.map_err(Error::Start)?;
        let (mut confs, mut addresses) = (Vec::new(), Vec::new());
        for id in 0..plan.brokers {
            let (name, port) = (format!("broker-{id}"), port()?);
            let store = path.join(&name);
            let broker = deployment::Broker {
                name: &name,
                id: 0,
                port,
                namesrv: &namesrv,
                store: &store,
                extra_lines: FILE_SIZE_CONF,
            };
            confs.push(write_file(env, &path, &format!("{name}.conf"), &broker.conf())?);
            addresses.push(format!("127.0.0.1:{port}"));
        }
        let brokers_per_process = if plan.kind == DeploymentKind::ProcessEach { 1 } else { plan.brokers };
        // The NameServer is there before the time begins.
        let mut brokers = Brokers {
            env: env.clone(),
            namesrv,
            addresses,
            namesrv_program,
            servers: Vec::new(),
            startup_time: Duration::ZERO,
            _dir: dir,
        };
        brokers.wait_for_registration(0).await?;
        let started_at = env.clock.monotonic();
        for (number, confs) in confs.chunks(brokers_per_process).enumerate() {
            let mut command = brokers.command(plan, &path, &format!("server-{number}"), port()?, confs)?;
            let log = path.join(format!("server-{number}.log"));
            let program = ChildProcess::start(&mut command, &log).map_err(Error::Start)?;
            brokers.servers.push(Server { program, command, log, brokers: confs.len() });
        }
        brokers.wait_for_registration(plan.brokers).await?;
        brokers.startup_time = env.clock.monotonic().saturating_sub(started_at);
        Ok(brokers)
    }

    fn command(&self, plan: &Plan, dir: &Path, name: &str, port: u16, confs: &[PathBuf]) -> Result<Command, Error> {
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

    pub(super) fn pids(&self) -> Vec<u32> {
        self.servers.iter().map(|server| server.program.pid()).collect()
    }

    /// Ends the first process as a crash does and starts it again at once; returns how many brokers it had.
    pub(super) fn crash(&mut self) -> Result<usize, Error> {
        let Some(server) = self.servers.first_mut() else { return Ok(0) };
        server.program.kill();
        server.program = ChildProcess::start(&mut server.command, &server.log).map_err(Error::Start)?;
        Ok(server.brokers)
    }

    /// Ends the processes as an operator does.
    pub(super) async fn stop(mut self) {
        self.servers.iter().for_each(|server| server.program.terminate());
        let started_at = self.env.clock.monotonic();
        while !self.servers.iter_mut().all(|server| server.program.has_exited())
            && self.env.clock.monotonic().saturating_sub(started_at) < STOP_TIMEOUT
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Until the NameServer knows so many.
    async fn wait_for_registration(&mut self, brokers: usize) -> Result<(), Error> {
        let started_at = self.env.clock.monotonic();
        while self.registered_count().await.is_none_or(|known| known < brokers) {
            let servers = self.servers.iter_mut().map(|server| &mut server.program);
            if let Some(program) =
                servers.chain([&mut self.namesrv_program]).find_map(|program| program.has_exited().then_some(program))
            {
                let output = program.output();
                let last = output.lines().rev().take(3).collect::<Vec<_>>().join("; ");
                return Err(Error::Start(std::io::Error::other(format!("a server has ended: {last}"))));
            }
            if self.env.clock.monotonic().saturating_sub(started_at) >= READY_TIMEOUT {
                let text = format!("not all of {brokers} brokers are registered after {READY_TIMEOUT:?}");
                return Err(Error::Start(std::io::Error::other(text)));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Brokers that the NameServer knows; `None` while it does not answer.
    async fn registered_count(&self) -> Option<usize> {
        let command = Request { code: request::GET_BROKER_CLUSTER_INFO, ..Request::default() };
        let response = call_once(&self.env, &self.namesrv, command).await?;
        let known: ClusterInfo = json::from_java(&response.body.to_bytes()).ok()?;
        Some(known.broker_addr_table.len())
    }
}

/// One request over a connection of its own: a client that failed to connect would wait before it tries again.
pub(super) async fn call_once(env: &Env, address: &str, command: Request) -> Option<Request> {
    let tasks = env.tasks.child();
    let client = Client::new(&"bench".into(), &Transport::new(Limits::default()), Arc::clone(&env.clock), &tasks, None);
    let response = client.call(address, command, CALL_TIMEOUT).await.ok();
    tasks.cancel();
    response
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

/// Of an installation as it is published: all jars are in `lib`.
pub(super) fn java_class_path(env: &Env, dir: &Path) -> Result<String, Error> {
    let lib = std::path::absolute(dir).map_err(Error::Start)?.join("lib");
    let jars = env.disk.list(&lib).map_err(Error::Start)?;
    let has_container = jars.iter().any(|jar| jar.name.starts_with("rocketmq-container-5"));
    if !has_container {
        let text = "has no lib/rocketmq-container-5*.jar: it is to be the folder of an installation of RocketMQ 5";
        return Err(Error::Arguments(format!("--java {}: {text}", dir.display())));
    }
    Ok(format!("{}/*", lib.display()))
}
