//! The replicas of broker `g`, each in a container of its own.

use std::cell::{Cell, RefCell};
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;

use mqcontainer::Credentials;
use mqcontainer_env::Env;
use mqcontainer_protocol::body::findings::StoreFindings;
use mqcontainer_protocol::body::verify::{VerifyAction, VerifyProgress, VerifyRequest, VerifyState};
use mqcontainer_protocol::codes::{own, request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::operations::runtime_key;
use mqcontainer_protocol::headers::send::SendResponse;
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_protocol::message_id;

use super::{bodies, numbered};
use crate::support::archive::metric;
use crate::support::clock::SkippingClock;
use crate::support::faulty_disk::{Faults, FaultyDisk};
use crate::support::requests::command;
use crate::support::{
    TestClient, TestContainer, TestResult, broker_table, free_port, member_tables, pull_command, send_command, until,
};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    MasterSlave,
    Controller,
    DLedger,
}

/// Settings that switch access control on. They must come last.
pub const ACCESS_CONTROL: &str = "authenticationEnabled = true\nauthorizationEnabled = true\n\
    [security]\naccess_key = \"cluster\"\nsecret_key = \"the cluster's secret\"\nha.require_credentials = true\n";

pub struct Group {
    mode: Mode,
    /// Runs the NameServer and the Controller, and has the stores in its directory.
    hub: TestContainer,
    controller: String,
    pub clock: Arc<SkippingClock>,
    /// The value of `limits.repair_wait` for replicas that start from now on, if they set it.
    pub repair_wait: Option<&'static str>,
    pub settings: String,
    pub replicas: Vec<Replica>,
}

pub struct Replica {
    pub address: String,
    pub store: PathBuf,
    pub client: TestClient,
    pub faults: Arc<Faults>,
    table: String,
    running: Option<TestContainer>,
}

impl Group {
    /// Starts `count` replicas, of which the first leads.
    pub async fn start(mode: Mode, count: usize, settings: &str) -> TestResult<Group> {
        let dir = tempfile::tempdir()?;
        let controller = format!("127.0.0.1:{}", free_port());
        let ports: Vec<u16> = (0..count).map(|_| free_port()).collect();
        let replica = |(number, port): (usize, &u16)| {
            let store = dir.path().join(format!("g-{number}"));
            let table = format!("{}brokerId = {number}\nstorePathRootDir = {store:?}\n", broker_table("g", *port));
            let table = match mode {
                Mode::MasterSlave if number == 0 => table,
                Mode::MasterSlave => table + "brokerRole = \"SLAVE\"\n",
                Mode::Controller => format!("{table}enableControllerMode = true\ncontrollerAddr = \"{controller}\"\n"),
                // The leader must not change just because the machine is busy.
                Mode::DLedger => {
                    member_tables("g", &ports, dir.path()).remove(number)
                        + "raft.election_timeout_millis = \"3000;4000\"\n"
                }
            };
            let client = TestClient::with_credentials(Some(Credentials::new("cluster", "the cluster's secret")));
            Replica {
                address: format!("127.0.0.1:{port}"),
                store,
                client,
                faults: Arc::default(),
                table,
                running: None,
            }
        };
        let replicas = ports.iter().enumerate().map(replica).collect();
        let controller_table = format!(
            "[controller]\ncontrollerDLegerPeers = \"n0-{controller}\"\ncontrollerStorePath = {:?}\n",
            dir.path().join("controller")
        );
        let hub =
            TestContainer::start_in(dir, if mode == Mode::Controller { &controller_table } else { "" }, |env| env)
                .await?;
        let settings = format!("slaveReadEnable = true\n{settings}");
        let mut group = Group { mode, hub, controller, clock: Arc::default(), repair_wait: None, settings, replicas };
        for number in 0..count {
            group.start_replica(number).await?;
        }
        group.elect(0).await?;
        group.until_replicated(0).await?;
        Ok(group)
    }

    pub fn namesrv(&self) -> &str {
        &self.hub.namesrv
    }

    pub async fn start_replica(&mut self, number: usize) -> TestResult<()> {
        let replica = &mut self.replicas[number];
        let repair_wait = self.repair_wait.map(|wait| format!("limits.repair_wait = \"{wait}\"\n"));
        let table = format!("{}{}{}", replica.table, repair_wait.unwrap_or_default(), self.settings);
        // With this file, a former master would relay pulls instead of reading its own log.
        crate::support::unless_deleted(std::fs::remove_file(replica.store.join("recentMaster")));
        let clock = Arc::clone(&self.clock);
        let disk = Arc::new(FaultyDisk { dir: replica.store.clone(), faults: Arc::clone(&replica.faults) });
        replica.running = Some(self.hub.start_peer(&table, |env| Env { clock, disk, ..env }).await?);
        Ok(())
    }

    pub async fn stop_replica(&mut self, number: usize) {
        let replica = &mut self.replicas[number];
        replica.client.disconnect(&replica.address);
        if let Some(running) = replica.running.take() {
            running.stop().await;
        }
    }

    pub async fn stop_all(&mut self) {
        for number in (0..self.replicas.len()).rev() {
            self.stop_replica(number).await;
        }
    }

    pub async fn stop(mut self) -> TestResult<()> {
        self.stop_all().await;
        self.hub.stop().await;
        Ok(())
    }

    fn running(&self) -> impl Iterator<Item = &Replica> {
        self.replicas.iter().filter(|replica| replica.running.is_some())
    }

    /// Makes a replica the master, and waits until it accepts messages.
    pub async fn elect(&self, number: usize) -> TestResult<()> {
        for member in self.running().filter(|_| self.mode == Mode::DLedger) {
            let body = format!("preferredLeaderId=n{number}").into_bytes().into();
            member.call(Command { body, ..command(request::UPDATE_BROKER_CONFIG, &[]) }).await?;
        }
        let Replica { address, client, running, .. } = &self.replicas[number];
        let container = &running.as_ref().unwrap().container;
        until("the replica accepts a message", async || {
            if let Some(id) = container.brokers()[0].controller_mode_status().and_then(|status| status.id) {
                let id = id.to_string();
                let fields = [
                    ("clusterName", "DefaultCluster"),
                    ("brokerName", "g"),
                    ("brokerId", &id),
                    ("designateElect", "true"),
                ];
                let _refused_until_in_sync =
                    client.call(&self.controller, command(request::CONTROLLER_ELECT_MASTER, &fields)).await;
            }
            // A former master relays sends, so they do not show the role.
            client.ha_status(address).await.is_ok_and(|status| status.master)
                && client.send(address, "probe", "probe").await.is_ok()
        })
        .await;
        Ok(())
    }

    /// Waits until all running replicas have dispatched the master's log.
    pub async fn until_replicated(&self, master: usize) -> TestResult<()> {
        let master = &self.replicas[master];
        let last = master.client.send(&master.address, "probe", "probe").await?;
        for replica in self.running() {
            until("the replica has dispatched the log", async || {
                replica.client.own_offsets(&replica.address, "probe").await.is_ok_and(|own| own.max_offset > last.0)
            })
            .await;
        }
        Ok(())
    }
}

impl Replica {
    pub async fn call(&self, command: Command) -> TestResult<Command> {
        self.client.call(&self.address, command).await
    }

    pub async fn max_offset(&self, topic: &str) -> TestResult<i64> {
        Ok(self.client.offset(&self.address, request::GET_MAX_OFFSET, topic).await?.0)
    }

    /// Sends a message, and returns its commit log offset.
    pub async fn send(&self, command: Command) -> TestResult<u64> {
        let response = self.call(command).await?;
        let (_, position) = message_id::decode(SendResponse::decode(&response.ext)?.msg_id).ok_or("no message id")?;
        Ok(position.0.try_into()?)
    }

    /// Sends messages to queue 0, and returns their commit log offsets.
    pub async fn send_numbered(&self, topic: &str, properties: Option<&str>, count: usize) -> TestResult<Vec<u64>> {
        let mut positions = Vec::new();
        for body in numbered(count) {
            positions.push(self.send(send_command(topic, properties, body.into())).await?);
        }
        Ok(positions)
    }

    /// Pushes all earlier records out of the broker's memory, so that it reads them from the file.
    pub async fn evict_log_tail(&self) -> TestResult<()> {
        for _ in 0..2 {
            self.client.send(&self.address, "filler", &"x".repeat(60_000)).await?;
        }
        Ok(())
    }

    /// Reads queue 0 up to offset `end` as a consumer does: it retries after an error, and continues where the broker says.
    pub async fn consume(&self, topic: &str, end: i64) -> Vec<String> {
        let next = Cell::new(0);
        let received = RefCell::new(Vec::new());
        until(&format!("{topic} is consumed up to offset {end}"), async || {
            let response = self.pull(topic, next.get()).await;
            received.borrow_mut().extend(bodies(&response));
            next.set(response.ext.get("nextBeginOffset").map_or(next.get(), |offset| offset.parse().unwrap()));
            next.get() >= end
        })
        .await;
        received.take()
    }

    pub async fn pull(&self, topic: &str, from: i64) -> Command {
        self.client.call_any_code(&self.address, pull_command(topic, QueueOffset(from))).await.unwrap()
    }

    pub async fn assert_pull_waits(&self, topic: &str, from: i64) {
        let response = self.pull(topic, from).await;
        assert_eq!(response.code, response::SYSTEM_BUSY, "{response:?}");
        assert!(response.remark.is_some_and(|remark| remark.contains("repair")));
    }

    pub async fn until_archive_has_backlog(&self) {
        until("the archive has a backlog", async || {
            let (_, scrape) = self.running.as_ref().unwrap().http_get("/metrics").await.unwrap();
            metric(&scrape, "backlog_bytes").is_some_and(|bytes| bytes > 0.0)
        })
        .await;
    }

    /// Waits until a repair is complete. Its record can be read slightly earlier.
    pub async fn until_no_damage_is_listed(&self) {
        until("no damage is listed", async || {
            let (_, scrape) = self.running.as_ref().unwrap().http_get("/metrics").await.unwrap();
            let series = Vec::from_iter(scrape.lines().filter(|line| line.starts_with("mqcontainer_store_damaged")));
            !series.is_empty() && series.iter().all(|line| line.ends_with(" 0"))
        })
        .await;
    }

    pub async fn findings(&self) -> TestResult<StoreFindings> {
        let response = self.call(command(request::GET_BROKER_RUNTIME_INFO, &[])).await?;
        let info: serde_json::Value = serde_json::from_slice(&response.body.to_bytes())?;
        Ok(serde_json::from_str(info["table"][runtime_key::STORE_FINDINGS].as_str().ok_or("no findings")?)?)
    }

    /// Runs a verification to its end.
    pub async fn verify(&self) -> TestResult<VerifyProgress> {
        let call = async |action| -> TestResult<VerifyProgress> {
            let body = serde_json::to_vec(&VerifyRequest { action, bytes_per_second: 1 << 30 })?.into();
            let response = self.call(Command { body, ..command(own::VERIFY_STORE, &[]) }).await?;
            Ok(serde_json::from_slice(&response.body.to_bytes())?)
        };
        call(VerifyAction::Start).await?;
        until("the verification ends", async || {
            call(VerifyAction::Status).await.is_ok_and(|progress| progress.state == VerifyState::Finished)
        })
        .await;
        call(VerifyAction::Status).await
    }

    pub fn first_log_file(&self) -> PathBuf {
        self.store.join("commitlog/00000000000000000000")
    }

    /// Returns the position of the first occurrence of `text` in the log.
    pub fn find(&self, text: &str) -> TestResult<u64> {
        let log = fs::read(self.first_log_file())?;
        Ok(log.windows(text.len()).position(|bytes| bytes == text.as_bytes()).ok_or("the log lacks the text")? as u64)
    }

    pub fn flip(&self, position: u64, mask: u8) -> TestResult<()> {
        let file = File::options().read(true).write(true).open(self.first_log_file())?;
        let mut byte = [0];
        file.read_exact_at(&mut byte, position)?;
        Ok(file.write_all_at(&[byte[0] ^ mask], position)?)
    }

    /// Overwrites a part of the log with zeros, which leaves no trace of the queues that its records belong to.
    pub fn erase(&self, from: u64, to: u64) -> TestResult<()> {
        let file = File::options().write(true).open(self.first_log_file())?;
        Ok(file.write_all_at(&vec![0; usize::try_from(to - from)?], from)?)
    }

    /// Makes the next start read the whole log, so that recovery finds the damage before any reader does.
    pub fn remove_consume_queues(&self) -> TestResult<()> {
        Ok(fs::remove_dir_all(self.store.join("consumequeue"))?)
    }
}
