//! A replica keeps a commit log file with pending work until its master has copied that work forward, even if the file
//! expires earlier on the replica.

use std::cell::Cell;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::pop::{PopRequest, init_mode};

use crate::container::controller_mode::{self, group_tables};
use crate::support::shell::Shell;
use crate::support::{
    TestClient, TestContainer, TestResult, broker_table, free_port, member_tables, send_command, slave_table, until,
};

const FILE_BYTES: u64 = 65_536;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    MasterSlave,
    ActingMaster,
    Controller,
    DLedger,
}

/// The replicas of broker `g` in one container. They have small commit log files, which expire after an hour.
pub struct Group {
    pub running: TestContainer,
    pub peer: TestClient,
    /// The configuration of the replicas.
    pub tables: String,
    pub master: Replica,
    pub slaves: Vec<Replica>,
}

pub struct Replica {
    pub id: i64,
    pub address: String,
    commit_log: PathBuf,
    expired_file_count: Cell<u64>,
}

fn tables(mode: Mode, dir: &Path) -> String {
    let hours = Vec::from_iter((0..24).map(|hour| format!("{hour:02}"))).join(";");
    let settings = format!(
        "mappedFileSizeCommitLog = {FILE_BYTES}\nmaxMessageSize = 8192\nfileReservedTime = 1\n\
         cleanResourceInterval = 100\ndeleteWhen = \"{hours}\"\nenableSlaveActingMaster = {}\n",
        mode == Mode::ActingMaster
    );
    match mode {
        Mode::MasterSlave | Mode::ActingMaster => format!(
            "{}storePathRootDir = \"{}/g-0\"\n{settings}{}{settings}",
            broker_table("g", free_port()),
            dir.display(),
            slave_table("g", 1, free_port(), dir)
        ),
        Mode::Controller => group_tables(dir, 2, &settings),
        Mode::DLedger => {
            // The leader must not change just because the machine is busy.
            let settings = settings + "raft.election_timeout_millis = \"5000;6000\"\n";
            member_tables("g", &[(); 3].map(|()| free_port()), dir).join(&settings) + &settings
        }
    }
}

impl Group {
    pub async fn start(mode: Mode) -> TestResult<Group> {
        let dir = tempfile::tempdir()?;
        let tables = tables(mode, dir.path());
        let running = controller_mode::start(dir, |_| tables.clone()).await?;
        let peer = TestClient::new();
        let mut slaves = Vec::from_iter(running.container.brokers().into_iter().map(|broker| Replica {
            id: broker.identity.id.0,
            address: broker.endpoint,
            commit_log: broker.store.join("commitlog"),
            expired_file_count: Cell::new(0),
        }));
        let master = slaves.remove(find_master(&peer, &slaves).await);
        Ok(Group { running, peer, tables, master, slaves })
    }

    /// Sends enough messages to close the current commit log file.
    pub async fn fill_file(&self) {
        let body = "x".repeat(7_000);
        for _ in 0..=FILE_BYTES / 7_000 {
            // Sends fail while a slave that has stopped is still in the SyncStateSet.
            until("the master accepts a message", || async {
                self.peer.send(&self.master.address, "filler", &body).await.is_ok()
            })
            .await;
        }
    }

    /// Sends a message, and returns the start of its commit log file.
    async fn send(&self, topic: &str, properties: Option<&str>, sys_flag: i32) -> TestResult<u64> {
        let mut send = send_command(topic, properties, "pending".into());
        // `f` is the system flag in a `SEND_MESSAGE_V2` header.
        send.ext.set("f", sys_flag);
        let response = self.peer.call(&self.master.address, send).await?;
        let id = response.ext.get("msgId").ok_or("the response has no message id")?;
        let position = u64::from_str_radix(&id[id.len() - 16..], 16)?;
        Ok(position - position % FILE_BYTES)
    }

    pub async fn until_replicated(&self) -> TestResult<()> {
        let last = self.peer.send(&self.master.address, "filler", "last").await?;
        for slave in &self.slaves {
            until("the slave has dispatched the log", || async {
                let max = self.peer.offset(&slave.address, request::GET_MAX_OFFSET, "filler").await;
                max.is_ok_and(|max| max > last)
            })
            .await;
        }
        Ok(())
    }
}

/// Waits until one of the replicas is the master and accepts a message, and returns its index.
async fn find_master(peer: &TestClient, replicas: &[Replica]) -> usize {
    let master = Cell::new(0);
    until("a replica accepts a message", || async {
        master.set((master.get() + 1) % replicas.len());
        let address = &replicas[master.get()].address;
        peer.ha_status(address).await.is_ok_and(|status| status.master)
            && peer.send(address, "filler", "first").await.is_ok()
    })
    .await;
    master.get()
}

impl Replica {
    /// Returns the starts of the commit log files in ascending order.
    pub fn files(&self) -> Vec<u64> {
        let entries = fs::read_dir(&self.commit_log).unwrap();
        let mut files = Vec::from_iter(entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok()));
        files.sort_unstable();
        files
    }

    /// Lets the files up to the one that starts at `last` expire. The oldest goes last, so that all expire at once.
    pub fn expire_files(&self, last: u64) -> TestResult<()> {
        let count = last / FILE_BYTES + 1;
        // Retention may delete the files of an earlier call at any time, but no others.
        for number in (self.expired_file_count.replace(count)..count).rev() {
            let path = self.commit_log.join(format!("{:020}", number * FILE_BYTES));
            let file = File::open(&path).map_err(|error| format!("{} has not expired: {error}", path.display()))?;
            file.set_modified(SystemTime::now() - Duration::from_secs(3_700))?;
        }
        Ok(())
    }

    pub async fn until_log_starts_at(&self, start: u64) {
        until("the older files are deleted", || async { self.files()[0] >= start }).await;
        assert_eq!(self.files()[0], start, "the file with pending work was deleted");
    }
}

fn pop(topic: &str, order: bool, invisible_time: i64) -> Command {
    let mut command = Command { code: request::POP_MESSAGE, ..Command::default() };
    let long_poll = PopRequest { order, invisible_time, poll_time: 30_000, ..PopRequest::default() };
    PopRequest { topic, consumer_group: "billing", max_msg_nums: 1, init_mode: init_mode::MIN, ..long_poll }
        .encode(&mut command.ext);
    command
}

/// Stores each kind of pending work in a file of its own, and lets these files expire on the slaves first.
async fn check_slaves_keep_pending_work(mode: Mode) -> TestResult<()> {
    const TRANSACTION_PREPARED: i32 = 4;
    let group = Group::start(mode).await?;
    let Group { running, peer, master, slaves, .. } = &group;
    let mut files = Vec::new();
    for (topic, properties, sys_flag) in [
        ("plain", None, 0),
        ("timer", Some("TIMER_DELAY_SEC\u{1}3600\u{2}"), 0),
        ("half", Some("TRAN_MSG\u{1}true\u{2}PGROUP\u{1}shop\u{2}UNIQ_KEY\u{1}1\u{2}"), TRANSACTION_PREPARED),
        ("ordered", None, 0),
    ] {
        group.fill_file().await;
        files.push(group.send(topic, properties, sys_flag).await?);
    }
    group.fill_file().await;
    assert!(!peer.call(&master.address, pop("plain", false, 600_000)).await?.body.is_empty());
    // An ordered message stays in flight when its invisible time has ended.
    assert!(!peer.call(&master.address, pop("ordered", true, 100)).await?.body.is_empty());
    group.until_replicated().await?;

    let last = files[files.len() - 1];
    for slave in slaves {
        slave.expire_files(last)?;
    }
    for file in files {
        for slave in slaves {
            slave.until_log_starts_at(file).await;
        }
        // The master copies the work forward, which releases the file on the slaves.
        if file != last {
            master.expire_files(file)?;
        }
    }
    if mode != Mode::MasterSlave {
        assert_eq!(peer.remove_broker_id(&running.admin, "g", master.id).await?.code, 0);
        let successor = if mode == Mode::ActingMaster { 0 } else { find_master(peer, slaves).await };
        until("the successor delivers the ordered message again", || async {
            let popped = peer.call(&slaves[successor].address, pop("ordered", true, 100)).await;
            popped.is_ok_and(|response| !response.body.is_empty())
        })
        .await;
    }
    group.running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_slave_keeps_pending_work() -> TestResult<()> {
    check_slaves_keep_pending_work(Mode::MasterSlave).await
}

#[apply(simulated_test!)]
async fn a_slave_that_may_act_as_master_keeps_pending_work() -> TestResult<()> {
    check_slaves_keep_pending_work(Mode::ActingMaster).await
}

#[apply(simulated_test!)]
async fn a_replica_in_controller_mode_keeps_pending_work() -> TestResult<()> {
    check_slaves_keep_pending_work(Mode::Controller).await
}

#[apply(simulated_test!)]
async fn a_dledger_follower_keeps_pending_work() -> TestResult<()> {
    check_slaves_keep_pending_work(Mode::DLedger).await
}

#[apply(simulated_test!)]
async fn a_purged_message_in_flight_pins_no_file() -> TestResult<()> {
    let group = Group::start(Mode::MasterSlave).await?;
    group.fill_file().await;
    let file = group.send("plain", None, 0).await?;
    group.fill_file().await;
    assert!(!group.peer.call(&group.master.address, pop("plain", false, 600_000)).await?.body.is_empty());
    group.until_replicated().await?;
    let slave = &group.slaves[0];
    slave.expire_files(file)?;
    slave.until_log_starts_at(file).await;
    Shell::new(&group.running.namesrv).ok("topic purge plain --yes");
    slave.until_log_starts_at(file + FILE_BYTES).await;
    group.running.stop().await;
    Ok(())
}
