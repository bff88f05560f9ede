//! An mqcontainer process with small limits that logs to a file.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;

use crate::support::{NO_IDLE_TIMEOUT, TestResult, broker_table, configuration, free_port};

/// Time after which the server closes an idle or slow connection. The server checks eight times per timeout.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Limit on the bytes of requests in progress. This is the smallest value that the configuration allows.
pub const INBOUND_BYTES: usize = 16 << 20;

/// The server's connection limit.
pub const CONNECTIONS: usize = 3_500;

/// Maximum message size. It is small so that exceeding it is cheap.
pub const MESSAGE_MAX: usize = 1 << 20;

pub struct Program {
    dir: TempDir,
    process: Child,
    http: SocketAddr,
    /// Address of a broker with default permissions.
    pub default_broker: String,
    /// Address of a broker without write permission that does not create subscription groups automatically.
    pub read_only_broker: String,
    /// Address of a broker without read permission.
    pub write_only_broker: String,
    pub admin: String,
    pub namesrv: String,
}

impl Program {
    /// Starts the process and waits until its brokers are serving.
    pub fn start() -> TestResult<Program> {
        let dir = tempfile::tempdir()?;
        let [default_broker, read_only_broker, write_only_broker, admin, namesrv, http] =
            std::array::from_fn(|_| free_port());
        let limits = "[broker.limits]\ninflight_bytes = \"8MiB\"\n";
        let tables = [
            broker_table("open", default_broker) + &format!("maxMessageSize = {MESSAGE_MAX}\n") + limits,
            broker_table("strict", read_only_broker) + "brokerPermission = 4\nautoCreateSubscriptionGroup = false\n",
            broker_table("mute", write_only_broker) + "brokerPermission = 2\n",
        ];
        let text = configuration(dir.path(), admin, namesrv, &tables.concat())
            .replace("listen = \"127.0.0.1:0\"", &format!("listen = \"127.0.0.1:{http}\""))
            .replace(NO_IDLE_TIMEOUT, &format!("serverChannelMaxIdleTimeSeconds = {}\n", IDLE_TIMEOUT.as_secs()));
        let limits = format!("\n[container.limits]\nconnections = {CONNECTIONS}\ninbound_bytes = {INBOUND_BYTES}\n");
        let file = dir.path().join("container.toml");
        std::fs::write(&file, text + &limits)?;
        let mut process = Command::new(env!("CARGO_BIN_EXE_mqcontainer"))
            .args(["--log", "info", "-c"])
            .arg(&file)
            .stdout(Stdio::piped())
            .stderr(File::create(dir.path().join("log"))?)
            .spawn()?;
        let stdout = process.stdout.take().ok_or("no stdout")?;
        let address = |port: u16| format!("127.0.0.1:{port}");
        let program = Program {
            http: address(http).parse()?,
            default_broker: address(default_broker),
            read_only_broker: address(read_only_broker),
            write_only_broker: address(write_only_broker),
            admin: address(admin),
            namesrv: address(namesrv),
            dir,
            process,
        };
        let mut banner = BufReader::new(stdout).lines();
        let ready = banner.find_map(|line| line.ok().filter(|line| line.contains(" brokers serve after ")));
        assert!(ready.as_ref().is_some_and(|line| line.contains("3 of 3")), "{ready:?}\n{}", program.log()?);
        Ok(program)
    }

    /// Returns the address of the fast (VIP channel) port, which is the given port minus 2.
    pub fn fast_address(address: &str) -> TestResult<String> {
        let (host, port) = address.rsplit_once(':').ok_or("no port")?;
        Ok(format!("{host}:{}", port.parse::<u16>()? - 2))
    }

    /// Sends an HTTP GET request and returns the status and body.
    pub async fn http_get(&self, path: &str) -> TestResult<(u16, String)> {
        crate::support::get(self.http, path).await
    }

    /// Returns the server's log output so far.
    pub fn log(&self) -> TestResult<String> {
        Ok(std::fs::read_to_string(self.dir.path().join("log"))?)
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Returns the peak resident memory of the process, in bytes.
    pub fn memory_peak(&self) -> TestResult<usize> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.process.id()))?;
        let line = status.lines().find(|line| line.starts_with("VmHWM:")).ok_or("no VmHWM")?;
        Ok(line.split_whitespace().nth(1).ok_or("no number")?.parse::<usize>()? << 10)
    }

    /// Sends SIGTERM and requires a successful exit.
    pub fn stop(mut self) -> TestResult<()> {
        let pid = rustix::process::Pid::from_child(&self.process);
        rustix::process::kill_process(pid, rustix::process::Signal::TERM)?;
        let status = self.process.wait()?;
        assert!(status.success(), "{status}");
        Ok(())
    }
}

impl Drop for Program {
    /// Kills the process, so that a failing test does not leave it running.
    fn drop(&mut self) {
        if !matches!(self.process.try_wait(), Ok(Some(_))) {
            let _ = self.process.kill();
            let _ = self.process.wait();
        }
    }
}
