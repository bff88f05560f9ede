//! Starts the servers of Kafka and NATS JetStream, alone or as a cluster. A server's ID or name is its index.

use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use super::process::{Processes, free_port, loopback, output};
use super::{toolchain, wait_for};
use crate::Result;

pub const KAFKA: &str = "Kafka 4.1.1";
pub const NATS: &str = "NATS 2.15.0";
/// The directory of the servers' messages.
pub const STORE: &str = "store";
/// The options with which Kafka's start script runs the server.
const KAFKA_JVM_OPTIONS: &str =
    "-Xms1G -Xmx1G -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35 -XX:MaxInlineLevel=15";

/// When a server calls fsync.
#[derive(Clone, Copy, PartialEq)]
pub enum Fsync {
    InBackground,
    BeforeAcknowledging,
}

#[derive(Default)]
pub struct PeerServers {
    pub processes: Processes,
    addresses: Vec<String>,
}

impl PeerServers {
    /// Starts nodes that are both brokers and KRaft controllers.
    pub fn kafka(dir: &Path, class_path: &str, count: usize, fsync: Fsync) -> Result<PeerServers> {
        let java = |arguments: &str| {
            let mut java = Command::new("java");
            java.current_dir(dir).args(["-cp", class_path]).args(arguments.split(' '));
            java
        };
        let controllers = free_addresses(count)?;
        let voters: Vec<String> =
            controllers.iter().enumerate().map(|(id, address)| format!("{id}@{address}")).collect();
        let voters = voters.join(",");
        let mut servers = PeerServers::default();
        for (id, controller) in controllers.iter().enumerate() {
            let address = loopback(free_port()?);
            // The two `delay.ms` settings make Kafka delete a topic's files at once. The long session timeout lets a
            // single broker survive being suspended.
            let mut settings = format!(
                "process.roles=broker,controller\nnode.id={id}\ncontroller.quorum.voters={voters}\n\
                 listeners=PLAINTEXT://{address},CONTROLLER://{controller}\ncontroller.listener.names=CONTROLLER\n\
                 log.dirs={STORE}/{id}\nmetadata.log.dir=metadata/{id}\nauto.create.topics.enable=false\n\
                 log.segment.delete.delay.ms=100\nlog.initial.task.delay.ms=100\n\
                 broker.session.timeout.ms=86400000\n"
            );
            if fsync == Fsync::BeforeAcknowledging {
                settings += "log.flush.interval.messages=1\n";
            }
            let file = format!("server-{id}.properties");
            fs::write(dir.join(&file), settings)?;
            output(&mut java(&format!("kafka.tools.StorageTool format -t bWFueS1icm9rZXJzLWJlbg -c {file}")))?;
            servers.add(dir, &mut java(&format!("{KAFKA_JVM_OPTIONS} kafka.Kafka {file}")), address)?;
        }
        servers.await_ports().map(|()| servers)
    }

    pub fn nats(dir: &Path, count: usize, fsync: Fsync) -> Result<PeerServers> {
        let program = toolchain::go_program("github.com/nats-io/nats-server/v2", "nats-server")?;
        let routes: Vec<String> = free_addresses(count)?.iter().map(|address| format!("nats://{address}")).collect();
        let mut servers = PeerServers::default();
        for (id, route) in routes.iter().enumerate() {
            let port = free_port()?;
            let options = format!("--jetstream --store_dir {STORE}/{id} --addr 127.0.0.1 --port {port} --name {id}");
            let mut command = Command::new(&program);
            command.args(options.split(' '));
            if fsync == Fsync::BeforeAcknowledging {
                let file = format!("server-{id}.conf");
                fs::write(dir.join(&file), "jetstream { sync_interval: always }\n")?;
                command.args(["--config", &file]);
            }
            if count > 1 {
                command.args(["--cluster_name", "bench", "--cluster", route, "--routes", &routes.join(",")]);
            }
            servers.add(dir, &mut command, loopback(port))?;
        }
        servers.await_ports().map(|()| servers)
    }

    /// Returns the addresses for clients.
    pub fn addresses(&self) -> Vec<&str> {
        self.addresses.iter().map(String::as_str).collect()
    }

    fn add(&mut self, dir: &Path, command: &mut Command, address: String) -> Result {
        self.processes.start(&format!("server-{}", self.addresses.len()), dir, command)?;
        self.addresses.push(address);
        Ok(())
    }

    fn await_ports(&self) -> Result {
        self.addresses.iter().try_for_each(|address| {
            wait_for("a server's port", || {
                self.processes.ensure_running().map(|()| TcpStream::connect(address).is_ok())
            })
        })
    }
}

fn free_addresses(count: usize) -> Result<Vec<String>> {
    (0..count).map(|_| free_port().map(loopback)).collect()
}
