//! One host of a cluster: its file, its data and its process. Its addresses are read from the file, so they follow edits.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::{ConfigFile, command};
use crate::process::{Process, isolated};
use crate::shell::Exited;
use crate::simulation::require_real_time;
use crate::{DEADLINE, LONG_DEADLINE, TestResult, paths};

pub struct Host {
    pub name: String,
    /// This host's copy of the cluster file, or its ordinary file.
    pub file: ConfigFile,
    /// The directory that holds all data of this host.
    pub data_dir: PathBuf,
    /// The release that the next start runs.
    pub program: PathBuf,
    /// A process in the network namespace in which the container runs, unless that is the test's own.
    pub(super) namespace_pid: Option<u32>,
    process: Option<Process>,
}

impl Host {
    pub(super) fn new(cluster_dir: &Path, name: &str, config: &str) -> Host {
        Host {
            name: name.to_owned(),
            file: ConfigFile::create(cluster_dir.join(format!("{name}.toml")), config),
            data_dir: cluster_dir.join(name),
            program: paths::program().into(),
            namespace_pid: None,
            process: None,
        }
    }

    pub(super) fn is_running(&self) -> bool {
        self.process.is_some()
    }

    /// Starts the container and waits for its banner, which it prints once its replicas have found their peers or
    /// have given up.
    pub fn start(&mut self) {
        self.try_start().unwrap();
    }

    /// Like [`Host::start`], but returns an error if the container refuses to start.
    pub fn try_start(&mut self) -> TestResult<()> {
        self.process = Some(Process::start_until_banner(&mut self.start_command())?.0);
        Ok(())
    }

    /// Like [`Host::start`], but requires the banner to report that all brokers are serving.
    #[track_caller]
    pub fn start_serving(&mut self) {
        self.process = Some(Process::start(&mut self.start_command()).unwrap());
    }

    /// Returns a command that runs this host's program with its file, in its network namespace.
    pub fn local_command(&self) -> Command {
        let mut program = isolated(&self.program);
        if let Some(pid) = self.namespace_pid {
            // `nsenter` execs the program, so signals reach the container itself.
            program = isolated("nsenter");
            program.arg(format!("--net=/proc/{pid}/ns/net")).arg(&self.program);
        }
        command(program, &self.file)
    }

    fn start_command(&self) -> Command {
        assert!(!self.is_running(), "the host {} is already running", self.name);
        require_real_time("a host in another process");
        let log = File::options().create(true).append(true).open(self.log_path()).unwrap();
        let mut command = self.local_command();
        command.env("MQCONTAINER_HOST", &self.name).stderr(log);
        command.envs(std::env::var_os("FAULTS_LOG").map(|filter| ("RUST_LOG", filter)));
        command
    }

    /// Starts the container with the program of another release, which later starts use too.
    pub fn start_release(&mut self, program: &Path) {
        program.clone_into(&mut self.program);
        self.start();
    }

    /// Sends SIGTERM, and requires a clean shutdown.
    #[track_caller]
    pub fn stop(&mut self) {
        self.process.take().expect("the host is not running").stop().unwrap();
    }

    #[track_caller]
    pub fn kill(&mut self) {
        self.process.take().expect("the host is not running").kill().unwrap();
    }

    #[track_caller]
    pub fn kill_and_restart(&mut self) {
        self.kill();
        self.start();
    }

    /// Sends SIGSTOP to simulate a hung machine, whose connections stay open.
    #[track_caller]
    pub fn freeze(&self) {
        self.process.as_ref().expect("the host is not running").signal(Signal::STOP).unwrap();
    }

    #[track_caller]
    pub fn pid(&self) -> u32 {
        self.process.as_ref().expect("the host is not running").pid()
    }

    /// Runs a command of the program under test for this host, such as `reload`.
    pub fn run(&self, line: &str) -> Exited {
        let mut command = command(isolated(paths::program()), &self.file);
        command.args(line.split(' '));
        if self.file.get("hosts").is_some() {
            command.args(["--host", &self.name]);
        }
        Exited::run(&mut command, b"")
    }

    /// Waits until `/readyz` succeeds.
    #[track_caller]
    pub fn await_ready(&self) {
        let address = self.http();
        let started = Instant::now();
        loop {
            match get_readiness(&address) {
                Ok(response) if response.split(' ').nth(1) == Some("200") => return,
                other => assert!(started.elapsed() < LONG_DEADLINE, "the host {} is not ready: {other:?}", self.name),
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Returns what the container has logged since its first start.
    pub fn log(&self) -> String {
        fs::read_to_string(self.log_path()).unwrap_or_default()
    }

    pub fn log_path(&self) -> PathBuf {
        self.file.path().with_extension("log")
    }

    pub fn store(&self, broker_name: &str) -> PathBuf {
        self.data_dir.join(broker_name)
    }

    pub fn ip(&self) -> String {
        let own = self.file.get_text(&format!("container.on.{}.bindAddress", self.name));
        own.unwrap_or_else(|| self.advertised_host())
    }

    /// Returns the name or IP address under which the others know this host.
    pub fn advertised_host(&self) -> String {
        let listed = self.file.get_text(&format!("hosts.{}.address", self.name));
        listed.or_else(|| self.file.get_text("container.bindAddress")).expect("the host has no address")
    }

    /// Returns this host's address with the port that a dotted key sets, such as `proxy.grpcServerPort`.
    #[track_caller]
    pub fn address(&self, port_key: &str) -> String {
        format!("{}:{}", self.ip(), self.file.get(port_key).expect("the file does not set this port"))
    }

    /// Returns the address of the admin port.
    pub fn container(&self) -> String {
        self.address("container.listenPort")
    }

    pub fn namesrv(&self) -> String {
        self.address("namesrv.listenPort")
    }

    pub fn http(&self) -> String {
        let own = self.file.get_text(&format!("http.on.{}.listen", self.name));
        own.or_else(|| self.file.get_text("http.listen")).expect("the host has no HTTP endpoint")
    }

    /// Returns the address of this host's replica of a broker. The port is that of its table, or else of `[defaults]`.
    pub fn broker(&self, name: &str) -> String {
        let own_port = self.file.get("broker").and_then(|tables| {
            let table = tables.as_array()?.iter().find(|table| table["brokerName"].as_str() == Some(name))?;
            table.get("listenPort").cloned()
        });
        own_port.map_or_else(|| self.address("defaults.listenPort"), |port| format!("{}:{port}", self.ip()))
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- log of the host {}\n{}", self.name, self.log());
        }
    }
}

fn get_readiness(address: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(DEADLINE))?;
    stream.write_all(format!("GET /readyz HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}
