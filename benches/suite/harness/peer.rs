//! The other products that the suite compares: Kafka and NATS JetStream. Each runs as a single server with a driver, a
//! program that applies the loads through that product's own client.

use std::process::Command;

use tempfile::TempDir;

use super::driver::Driver;
use super::peer_servers::{Fsync, KAFKA, NATS, PeerServers, STORE};
use super::process::Processes;
use super::{Contender, Load, Measurement, Pulls, Server, TIMEOUT, files, toolchain};
use crate::Result;

/// A running Kafka or NATS server and its driver.
pub struct Peer {
    name: &'static str,
    /// Kafka's producer always batches messages, whereas NATS has a request for each.
    is_batching: bool,
    driver: Driver,
    server: Processes,
    dir: TempDir,
}

impl Peer {
    pub fn kafka() -> Result<Peer> {
        let (class_path, dir) = (toolchain::class_path("kafka")?, files::temporary_dir()?);
        let servers = PeerServers::kafka(dir.path(), &class_path, 1, Fsync::InBackground)?;
        let driver = Driver::java(dir.path(), &class_path, "KafkaDriver", &servers.addresses())?;
        Peer { name: KAFKA, is_batching: true, driver, server: servers.processes, dir }.with_empty_topic()
    }

    pub fn nats() -> Result<Peer> {
        let (program, dir) = (toolchain::go_program(".", "nats-driver")?, files::temporary_dir()?);
        let servers = PeerServers::nats(dir.path(), 1, Fsync::InBackground)?;
        let driver = Driver::start(dir.path(), Command::new(program), &servers.addresses())?;
        Peer { name: NATS, is_batching: false, driver, server: servers.processes, dir }.with_empty_topic()
    }

    fn with_empty_topic(self) -> Result<Peer> {
        self.discard_messages().map(|()| self)
    }
}

impl Contender for Peer {
    fn name(&self) -> &str {
        self.name
    }

    fn suspend(&self) {
        self.driver.process.suspend();
        self.server.suspend();
    }

    fn resume(&self) -> Result {
        self.server.resume()?;
        self.driver.process.resume()
    }
}

impl Server for Peer {
    fn supports(&self, load: Load) -> bool {
        match load {
            Load::Synchronous | Load::FixedRate(_) => true,
            Load::Saturated => !self.is_batching,
            Load::Batches | Load::BatchingProducer => self.is_batching,
        }
    }

    fn send_and_keep(&self, load: Load, seconds: f64) -> Result<Measurement> {
        let (load, rate) = match load {
            Load::Synchronous => ("synchronous", 0),
            Load::Saturated => ("saturated", 0),
            Load::Batches => ("batches", 0),
            Load::BatchingProducer => ("batching-producer", 0),
            Load::FixedRate(rate) => ("synchronous", rate),
        };
        self.driver.measure(&self.server, load, seconds, rate)
    }

    fn fill(&self, messages: u32) -> Result {
        let load = if self.is_batching { "batching-producer" } else { "saturated" };
        self.driver.request(load, TIMEOUT.as_secs_f64(), messages).map(drop)
    }

    fn drain(&self, _: Pulls) -> Result<Measurement> {
        self.driver.measure(&self.server, "drain", 0.0, 0)
    }

    fn has_large_pulls_by_default(&self) -> bool {
        true
    }

    fn evict(&self) -> Result {
        // A running server may rename or delete a file after it was listed.
        self.suspend();
        files::evict(&self.dir.path().join(STORE))?;
        self.resume()
    }

    fn discard_messages(&self) -> Result {
        self.driver.request("reset", 0.0, 0)?;
        // Both servers delete files in the background.
        self.server.await_idle()
    }

    fn disk_read_bytes(&self) -> Result<f64> {
        self.server.disk_read_bytes()
    }
}
