//! An mqcontainer process with small limits that logs to a file.

use std::path::PathBuf;
use std::time::Duration;

use crate::support::cluster::Cluster;
use crate::support::{TestResult, broker_table, free_port};

/// Time after which the server closes an idle or slow connection. The server checks eight times per timeout.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Limit on the bytes of requests in progress. This is the smallest value that the configuration allows.
pub const INBOUND_BYTES: usize = 16 << 20;

/// The server's connection limit.
pub const CONNECTIONS: usize = 3_500;

/// Maximum message size. It is small so that exceeding it is cheap.
pub const MESSAGE_MAX: usize = 1 << 20;

pub struct Program {
    cluster: Cluster,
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
    pub fn start() -> Program {
        let limits = "[broker.limits]\ninflight_bytes = \"8MiB\"\n";
        let tables = [
            broker_table("open", free_port()) + &format!("maxMessageSize = {MESSAGE_MAX}\n") + limits,
            broker_table("strict", free_port()) + "brokerPermission = 4\nautoCreateSubscriptionGroup = false\n",
            broker_table("mute", free_port()) + "brokerPermission = 2\n",
            format!("[container]\nserverChannelMaxIdleTimeSeconds = {}\n", IDLE_TIMEOUT.as_secs()),
            format!("[container.limits]\nconnections = {CONNECTIONS}\ninbound_bytes = {INBOUND_BYTES}\n"),
        ];
        let mut cluster = Cluster::empty();
        let host = cluster.add_container("a", "127.0.0.1");
        host.file.edit(&tables.concat());
        host.start_serving();
        Program {
            default_broker: host.broker("open"),
            read_only_broker: host.broker("strict"),
            write_only_broker: host.broker("mute"),
            admin: host.container(),
            namesrv: host.namesrv(),
            cluster,
        }
    }

    /// Returns the address of the fast (VIP channel) port, which is the given port minus 2.
    pub fn fast_address(address: &str) -> TestResult<String> {
        let (host, port) = address.rsplit_once(':').ok_or("no port")?;
        Ok(format!("{host}:{}", port.parse::<u16>()? - 2))
    }

    /// Sends an HTTP GET request and returns the status and body.
    pub async fn http_get(&self, path: &str) -> TestResult<(u16, String)> {
        crate::support::get(self.cluster.host("a").http().parse()?, path).await
    }

    /// Returns the server's log output so far. Fails if it is not valid UTF-8.
    pub fn log(&self) -> TestResult<String> {
        Ok(std::fs::read_to_string(self.cluster.host("a").log_path())?)
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.cluster.dir().join(name)
    }

    /// Returns the peak resident memory of the process, in bytes.
    pub fn memory_peak(&self) -> TestResult<usize> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.cluster.host("a").pid()))?;
        let line = status.lines().find(|line| line.starts_with("VmHWM:")).ok_or("no VmHWM")?;
        Ok(line.split_whitespace().nth(1).ok_or("no number")?.parse::<usize>()? << 10)
    }

    /// Sends SIGTERM and requires a successful exit.
    pub fn stop(mut self) {
        self.cluster.host_mut("a").stop();
    }
}
