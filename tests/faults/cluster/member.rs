//! A cluster process that can be killed and restarted with the same store, optionally in another network namespace.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::support::network::NetworkHost;
use crate::support::process::Process;
use crate::support::{TestResult, unless_deleted};

/// Disables forced cleanup. On a machine with a nearly full disk, it would delete the oldest messages, and a
/// partitioned broker could not catch up.
pub const NO_FORCED_CLEANUP: &str = "cleanFileForciblyEnable = false\n";
/// A generous limit that only detects a hang. It does not test speed.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(300);

/// One process of a test cluster.
pub struct Member {
    /// The address that the process serves. It is an array because the load helpers take a list of brokers.
    pub address: [String; 1],
    host: NetworkHost,
    config_file: PathBuf,
    store_dir: PathBuf,
    process: Option<Process>,
}

impl Member {
    /// Writes `config_text` to `dir/<name>.toml` without starting the process. The store is expected in `dir/<name>`.
    pub fn new(dir: &Path, name: &str, config_text: &str, endpoint: (NetworkHost, u16)) -> TestResult<Member> {
        Member::from_file(dir.join(format!("{name}.toml")), config_text, endpoint)
    }

    /// Like `new`, but writes a Java-style `.conf` file.
    pub fn from_conf(dir: &Path, name: &str, config_text: &str, endpoint: (NetworkHost, u16)) -> TestResult<Member> {
        Member::from_file(dir.join(format!("{name}.conf")), config_text, endpoint)
    }

    fn from_file(config_file: PathBuf, config_text: &str, (host, port): (NetworkHost, u16)) -> TestResult<Member> {
        fs::write(&config_file, config_text)?;
        let address = [format!("{}:{port}", host.ip)];
        Ok(Member { address, host, store_dir: config_file.with_extension(""), config_file, process: None })
    }

    /// Starts the process and waits until its store is open. A master that crashed may still query its slave before it
    /// serves requests.
    pub fn start(&mut self) -> TestResult<()> {
        let mut command = self.command(env!("CARGO_BIN_EXE_mqcontainer"));
        let log_level = std::env::var("FAULTS_LOG").unwrap_or_else(|_| "error".to_owned());
        let (process, _banner) =
            Process::start_until_banner(command.args(["--log", &log_level, "-c"]).arg(&self.config_file))?;
        self.process = Some(process);
        Ok(())
    }

    /// Starts a Java RocketMQ main class with the member's configuration file, instead of mqcontainer.
    pub fn start_java(&mut self, class_path: &str, class: &str) -> TestResult<()> {
        let (mut command, home) = (self.command("java"), self.store_dir.with_extension("home"));
        command
            .args([
                "-Xmx512m",
                "-XX:+UseSerialGC",
                "-XX:TieredStopAtLevel=1",
                "-Dtls.server.mode=disabled",
                "-cp",
                class_path,
            ])
            .env("ROCKETMQ_HOME", &home);
        for package in ["java.lang", "java.nio", "sun.nio.ch", "jdk.internal.ref", "jdk.internal.misc"] {
            command.arg(format!("--add-opens=java.base/{package}=ALL-UNNAMED"));
        }
        command.arg(format!("-Duser.home={}", home.display())).arg(format!("org.apache.rocketmq.{class}"));
        self.process = Some(Process::start_until_output(command.arg("-c").arg(&self.config_file), "boot success")?.0);
        Ok(())
    }

    fn command(&self, program: &str) -> Command {
        match self.host.namespace_pid {
            None => Command::new(program),
            // `nsenter` execs the program, so signals sent to the child reach the program itself.
            Some(pid) => {
                let mut command = Command::new("nsenter");
                command.arg(format!("--net=/proc/{pid}/ns/net")).arg(program);
                command
            }
        }
    }

    /// Returns the contents of the commit log files, oldest first.
    pub fn log_files(&self) -> TestResult<Vec<Vec<u8>>> {
        let entries = fs::read_dir(self.store_dir.join("commitlog"))?;
        let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<TestResult<Vec<PathBuf>>>()?;
        paths.sort();
        Ok(paths.into_iter().filter_map(|path| unless_deleted(fs::read(path))).collect())
    }

    /// Kills the process with SIGKILL.
    pub fn kill(&mut self) -> TestResult<()> {
        self.process.take().ok_or("not running")?.kill()
    }

    /// Sends SIGTERM and requires a successful exit.
    pub fn stop(&mut self) -> TestResult<()> {
        self.process.take().ok_or("not running")?.stop()
    }

    /// Sends SIGTERM and ignores the exit status, because a JVM reports the signal even after a clean shutdown.
    pub fn stop_java(&mut self) -> TestResult<()> {
        let process = self.process.take().ok_or("not running")?;
        process.signal(Signal::TERM)?;
        process.wait_for_exit().map(drop)
    }

    /// Pauses the process with SIGSTOP until `resume` is called.
    pub fn pause(&self) -> TestResult<()> {
        self.process.as_ref().ok_or("not running")?.signal(Signal::STOP)
    }

    /// Resumes the process with SIGCONT.
    pub fn resume(&self) -> TestResult<()> {
        self.process.as_ref().ok_or("not running")?.signal(Signal::CONT)
    }
}

/// Waits until the commit logs of two members are identical, byte for byte.
pub async fn wait_for_equal_logs(one: &Member, other: &Member) {
    let deadline = Instant::now() + REPLICATION_TIMEOUT;
    let [one, other] = [one, other].map(|member| member.store_dir.join("commitlog"));
    while let Some(difference) = difference(&one, &other) {
        assert!(Instant::now() < deadline, "{difference}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Describes the first difference between two commit logs, or reports that both are empty. Returns `None` if they are
/// equal and not empty. A file that exists on only one side was preallocated and must contain only zeros.
fn difference(one: &Path, other: &Path) -> Option<String> {
    let file_names = |dir: &Path| -> BTreeSet<String> {
        let entries = fs::read_dir(dir).into_iter().flatten();
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    };
    let mut has_data = false;
    for name in &file_names(one) | &file_names(other) {
        let [mut one, mut other] = [one, other].map(|dir| fs::read(dir.join(&name)).unwrap_or_default());
        let length = one.len().max(other.len());
        one.resize(length, 0);
        other.resize(length, 0);
        if let Some(index) = (0..length).find(|index| one[*index] != other[*index]) {
            return Some(format!("{name} differs at {index} of {length}"));
        }
        has_data |= one.iter().any(|byte| *byte != 0);
    }
    (!has_data).then(|| "both commit logs are empty".to_owned())
}
