//! Loads for replicated groups on three servers of any product. A group is a RocketMQ broker name, a NATS stream or a
//! Kafka partition.

use std::process::Command;

use mqcontainer_env::ChildPriority;
use tempfile::TempDir;

use super::cluster::Cluster;
use super::driver::Driver;
use super::generator::{self, Generator, UNTIL_DONE};
use super::peer_servers::{Fsync, PeerServers};
use super::process::loopback;
use super::{Measurement, files, toolchain};
use crate::Result;

pub const SERVERS: usize = 3;
/// The producers' connections are divided among the groups, but each group has at least one. The drivers do the same.
const CONNECTIONS: usize = 16;

#[derive(Clone, Copy)]
pub enum GroupLoad {
    /// This many messages per second in total.
    FixedRate(u32),
    /// This rate, or else synchronous sends, with a consumer that waits for each message. Latency ends at the consumer.
    Consumed(Option<u32>),
    /// One send in flight on each connection.
    Synchronous,
    /// This many messages in flight on each connection.
    Pipelined(u32),
}

pub trait Groups {
    /// Returns the processes whose CPU time counts.
    fn pids(&self) -> Vec<u32>;

    /// Waits until every group has its planned leader and all its replicas.
    fn await_ready(&self) -> Result;

    fn measure(&self, load: GroupLoad, seconds: f64) -> Result<Measurement>;

    /// Returns clients that connect to the Proxies instead of the leaders, if the cluster has Proxies.
    fn clients_of_proxies(&self) -> Option<Clients<'_>> {
        None
    }
}

impl Groups for Cluster {
    fn pids(&self) -> Vec<u32> {
        self.measured_pids()
    }

    fn await_ready(&self) -> Result {
        self.await_brokers()
    }

    fn measure(&self, load: GroupLoad, seconds: f64) -> Result<Measurement> {
        Clients { cluster: self, options: String::new() }.measure(load, seconds)
    }

    fn clients_of_proxies(&self) -> Option<Clients<'_>> {
        let proxies: Vec<String> = self.proxy_ports.iter().copied().map(loopback).collect();
        (!proxies.is_empty()).then(|| Clients { cluster: self, options: format!("--proxy {}", proxies.join(",")) })
    }
}

/// The producers and the consumer of a RocketMQ cluster.
pub struct Clients<'a> {
    cluster: &'a Cluster,
    /// Further options for the load generator.
    options: String,
}

impl Clients<'_> {
    pub fn measure(&self, load: GroupLoad, seconds: f64) -> Result<Measurement> {
        let connections = (CONNECTIONS / self.cluster.plan.groups()).max(1);
        let pace = match load {
            GroupLoad::FixedRate(rate) | GroupLoad::Consumed(Some(rate)) => format!("--rate {rate}"),
            GroupLoad::Synchronous | GroupLoad::Consumed(None) => String::new(),
            GroupLoad::Pipelined(messages) => format!("--mode async --inflight {messages}"),
        };
        let send = format!("send --queues 1 --connections {connections} {pace}");
        let timing = generator::timing(seconds);
        match load {
            GroupLoad::Consumed(_) => self.send_and_consume(&send, &timing),
            _ => self.start(&format!("{send} {timing}"))?.finish(),
        }
    }

    /// Measures a consumer while a producer runs. They have their own topic, so that other loads leave them no backlog.
    fn send_and_consume(&self, send: &str, timing: &str) -> Result<Measurement> {
        const CONSUME: &str = "consume --topic live --queues 1 --connections 1";
        // This creates the topic and the consumer group, or reads what the previous round has left.
        self.start(&format!("{CONSUME} --drain {UNTIL_DONE}"))?.wait()?;
        let producer = self.start(&format!("{send} --topic live --send-time --warmup 0s --duration 1h"))?;
        let consumed = self.start(&format!("{CONSUME} {timing}")).and_then(Generator::finish);
        let sent = producer.interrupt()?;
        consumed.map(|consumed| Measurement { failed: consumed.failed + sent.failed, ..consumed })
    }

    fn start(&self, arguments: &str) -> Result<Generator> {
        self.cluster.start_generator(&format!("{arguments} {}", self.options), ChildPriority::Inherited)
    }
}

/// A cluster of Kafka or NATS, and its driver.
pub struct PeerCluster {
    driver: Driver,
    servers: PeerServers,
    _dir: TempDir,
}

impl PeerCluster {
    pub fn kafka(fsync: Fsync) -> Result<PeerCluster> {
        let (class_path, dir) = (toolchain::class_path("kafka")?, files::temporary_dir()?);
        let servers = PeerServers::kafka(dir.path(), &class_path, SERVERS, fsync)?;
        let driver = Driver::java(dir.path(), &class_path, "KafkaGroupsDriver", &servers.addresses())?;
        Ok(PeerCluster { driver, servers, _dir: dir })
    }

    pub fn nats(fsync: Fsync) -> Result<PeerCluster> {
        let (program, dir) = (toolchain::go_program(".", "nats-driver")?, files::temporary_dir()?);
        let servers = PeerServers::nats(dir.path(), SERVERS, fsync)?;
        let driver = Driver::start(dir.path(), Command::new(program), &servers.addresses())?;
        Ok(PeerCluster { driver, servers, _dir: dir })
    }

    /// Only Kafka's driver can do this repeatedly. It then deletes the earlier groups.
    pub fn create_groups(&self, count: u32) -> Result {
        self.driver.request("create-groups", 0.0, count).map(drop)
    }
}

impl Groups for PeerCluster {
    fn pids(&self) -> Vec<u32> {
        self.servers.processes.pids()
    }

    fn await_ready(&self) -> Result {
        self.servers.processes.ensure_running()?;
        self.driver.request("await-groups", 0.0, 0).map(drop)
    }

    fn measure(&self, load: GroupLoad, seconds: f64) -> Result<Measurement> {
        let measure = |name: &str, amount| self.driver.measure(&self.servers.processes, name, seconds, amount);
        match load {
            GroupLoad::FixedRate(rate) => measure("synchronous", rate),
            GroupLoad::Consumed(rate) => {
                self.driver.request("subscribe", 0.0, 0)?;
                let measured = measure("consumed", rate.unwrap_or(0))?;
                self.driver.request("unsubscribe", 0.0, 0).map(|_| measured)
            }
            GroupLoad::Synchronous => measure("synchronous", 0),
            GroupLoad::Pipelined(messages) => measure("pipelined", messages),
        }
    }
}
