//! A master that restarts with a different or incomplete store. Its slave then has the only copy of some messages and
//! must keep them.
//!
//! A slave whose commit log no longer matches its master's has diverged. An operator resolves this by creating the file
//! `give-way` in one of the stores. That broker then moves its data to the directory `set-aside` (quarantine) and
//! copies the other broker's log (resync).

use std::fs;
use std::path::Path;

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::QueueOffset;

use crate::container::fleet::{commit_offset, query_offset};
use crate::container::slaves::until_metadata_synced;
use crate::support::file_modes::open_to_others;
use crate::support::{
    TestClient, TestContainer, TestResult, broker_table, configuration, free_port, java_conf, slave_table, until,
};

/// A master and its slave in one container. The master can be removed and added again.
struct ColocatedPair {
    running: TestContainer,
    peer: TestClient,
    master: String,
    slave: String,
    /// The master's store directory.
    store: std::path::PathBuf,
}

impl ColocatedPair {
    async fn start() -> TestResult<ColocatedPair> {
        let (master, slave) = (free_port(), free_port());
        let dir = tempfile::tempdir()?;
        let tables = slave_table("a", 1, slave, dir.path()) + "slaveReadEnable = true\n";
        let running = TestContainer::start_in(dir, &tables, |env| env).await?;
        let store = running.file("master");
        fs::write(running.file("a.conf"), java_conf("a", master, &store))?;
        let [master, slave] = [master, slave].map(|port| format!("127.0.0.1:{port}"));
        let pair = ColocatedPair { running, peer: TestClient::new(), master, slave, store };
        pair.add_master().await?;
        Ok(pair)
    }

    async fn add_master(&self) -> TestResult<()> {
        let added = self.peer.add_broker(&self.running.admin, &self.running.file("a.conf")).await?;
        assert_eq!(added.code, 0, "{:?}", added.remark);
        Ok(())
    }

    /// Writes a configuration file with which the slave can be added again, and returns its path.
    fn write_slave_conf(&self) -> TestResult<std::path::PathBuf> {
        let conf = self.running.file("a-1.conf");
        let port = self.slave.trim_start_matches("127.0.0.1:").parse()?;
        let text = java_conf("a", port, &self.running.file("a-1"));
        let text = text.replace("brokerId=0", "brokerId=1").replace("ASYNC_MASTER", "SLAVE");
        fs::write(&conf, text + "slaveReadEnable=true\n")?;
        Ok(conf)
    }

    async fn remove_master(&self) -> TestResult<()> {
        let removed = self.peer.remove_broker(&self.running.admin, "a").await?;
        assert_eq!(removed.code, 0, "{:?}", removed.remark);
        self.peer.disconnect(&self.master);
        Ok(())
    }

    /// Sends one message for each number and waits until the slave has replicated them all.
    async fn send_and_replicate(&self, numbers: std::ops::Range<usize>) -> TestResult<()> {
        let end = numbers.end;
        for number in numbers {
            self.peer.send(&self.master, "T", &number.to_string()).await?;
        }
        self.until_has_messages(&self.slave, end).await;
        Ok(())
    }

    async fn until_has_messages(&self, broker: &str, messages: usize) {
        let all: Vec<String> = (0..messages).map(|number| number.to_string()).collect();
        until("the broker has all messages", || async {
            self.peer.pull_all(broker, "T", messages).await.is_ok_and(|found| found == all)
        })
        .await;
    }

    /// Waits until `/readyz` responds with `status` and a body that contains `expected_text`.
    async fn until_readyz(&self, status: u16, expected_text: &str) {
        until(&format!("/readyz says {expected_text:?}"), || async {
            self.running
                .http_get("/readyz")
                .await
                .is_ok_and(|(actual_status, body)| actual_status == status && body.contains(expected_text))
        })
        .await;
    }
}

/// A master and its slave in separate containers, each of which also runs a NameServer.
struct SeparatePair {
    peer: TestClient,
    /// The master's container, or `None` while it is stopped.
    master_container: Option<TestContainer>,
    slave_container: TestContainer,
    /// The admin port and the NameServer port of the master's container.
    ports: (u16, u16),
    /// The addresses of the master and the slave, in that order.
    brokers: [String; 2],
    master_config: String,
}

impl SeparatePair {
    /// Starts both containers, with the configuration lines `settings` added to both brokers.
    async fn start(settings: &str) -> TestResult<SeparatePair> {
        let (master, slave, ports, slave_ports) =
            (free_port(), free_port(), (free_port(), free_port()), (free_port(), free_port()));
        let namesrv_setting =
            format!("[container]\nnamesrvAddr = \"127.0.0.1:{};127.0.0.1:{}\"", ports.1, slave_ports.1);
        let build_config = |dir: &Path, (admin, namesrv), table: &str| {
            configuration(dir, admin, namesrv, &format!("{table}slaveReadEnable = true\n{settings}"))
                .replacen("[container]", &namesrv_setting, 1)
                .replacen("[namesrv]", "[namesrv]\nsupportActingMaster = true", 1)
        };
        let dir = tempfile::tempdir()?;
        let slave_config = build_config(dir.path(), slave_ports, &slave_table("a", 1, slave, dir.path()));
        let slave_container = TestContainer::from_text(dir, &slave_config, slave_ports, |env| env).await?;
        let dir = tempfile::tempdir()?;
        let master_config = build_config(dir.path(), ports, &broker_table("a", master));
        let master_container = TestContainer::from_text(dir, &master_config, ports, |env| env).await?;
        let brokers = [master, slave].map(|port| format!("127.0.0.1:{port}"));
        let pair = SeparatePair {
            peer: TestClient::new(),
            master_container: Some(master_container),
            slave_container,
            ports,
            brokers,
            master_config,
        };
        until("both containers are ready", || async {
            let responses =
                (pair.master_container().http_get("/readyz").await, pair.slave_container.http_get("/readyz").await);
            matches!(responses, (Ok((200, _)), Ok((200, _))))
        })
        .await;
        Ok(pair)
    }

    fn master_container(&self) -> &TestContainer {
        self.master_container.as_ref().unwrap()
    }

    /// Shuts the master's container down gracefully, calls `change` with its directory, and starts it again.
    async fn restart_master(
        &mut self,
        change: impl AsyncFnOnce(&SeparatePair, &Path) -> TestResult<()>,
    ) -> TestResult<()> {
        let dir = self.master_container.take().ok_or("the master's container is not running")?.stop().await;
        self.peer.disconnect(&self.brokers[0]);
        change(self, dir.path()).await?;
        let master_container = TestContainer::from_text(dir, &self.master_config, self.ports, |env| env).await?;
        master_container.container.settled().await;
        self.master_container = Some(master_container);
        Ok(())
    }

    async fn stop(mut self) {
        if let Some(master_container) = self.master_container.take() {
            master_container.stop().await;
        }
        self.slave_container.stop().await;
    }
}

pub fn copy_dir(from: &Path, to: &Path) -> TestResult<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        match entry.file_type()?.is_dir() {
            true => copy_dir(&entry.path(), &to.join(entry.file_name()))?,
            false => drop(fs::copy(entry.path(), to.join(entry.file_name()))?),
        }
    }
    Ok(())
}

#[apply(simulated_test!)]
async fn a_slave_of_an_empty_master_keeps_its_data_until_an_operator_requests_a_resync() -> TestResult<()> {
    let pair = ColocatedPair::start().await?;
    pair.send_and_replicate(0..20).await?;
    commit_offset(&pair.peer, &pair.master, "T", "g", 7).await?;
    let offset = || query_offset(&pair.peer, &pair.slave, request::QUERY_CONSUMER_OFFSET, "T", "g");
    until("the slave has the offset", || async { offset().await.is_ok_and(|offset| offset == Some(7)) }).await;
    pair.remove_master().await?;
    fs::remove_dir_all(&pair.store)?;
    let refusal = pair.peer.add_broker(&pair.running.admin, &pair.running.file("a.conf")).await?;
    assert!(refusal.remark.is_some_and(|remark| remark.contains("does not become master")));
    // A store that has been in use does start.
    fs::create_dir_all(pair.store.join("config"))?;
    fs::write(pair.store.join("config/topics.json"), r#"{"topicConfigTable":{"other":{"topicName":"other"}}}"#)?;
    pair.add_master().await?;
    pair.until_readyz(503, "a_1 serving: diverged").await;
    pair.until_readyz(503, "broker 1 does not replicate from this master").await;
    let (_, body) = pair.running.http_get("/readyz").await?;
    assert_eq!(
        body.lines().filter(|line| line.contains("mqcontainer broker resync")).count(),
        2,
        "both brokers must explain how to request a resync: {body}"
    );
    pair.peer.send(&pair.master, "other", "the new master goes on").await?;
    pair.until_has_messages(&pair.slave, 20).await;
    assert_eq!(offset().await?, Some(7));

    // The operator keeps the slave's data by requesting a resync of the master.
    pair.remove_master().await?;
    fs::write(pair.store.join("give-way"), "")?;
    pair.add_master().await?;
    pair.until_has_messages(&pair.master, 20).await;
    pair.until_readyz(200, "a_1 serving").await;
    assert!(!pair.store.join("give-way").exists());
    let quarantined: Vec<_> = fs::read_dir(pair.store.join("set-aside"))?.collect::<Result<_, _>>()?;
    assert!(quarantined.len() == 1 && quarantined[0].path().join("commitlog").is_dir(), "{quarantined:?}");
    assert_eq!(open_to_others(&pair.store.join("set-aside")), [] as [&Path; 0]);
    pair.send_and_replicate(20..25).await?;
    pair.running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_slave_in_the_same_process_does_not_continue_another_log_with_equal_epochs() -> TestResult<()> {
    let (pair, other) = (ColocatedPair::start().await?, ColocatedPair::start().await?);
    pair.send_and_replicate(0..3).await?;
    pair.remove_master().await?;
    other.send_and_replicate(0..6).await?;
    other.remove_master().await?;
    fs::copy(pair.store.join("epochFileCheckpoint"), other.store.join("epochFileCheckpoint"))?;
    fs::remove_dir_all(&pair.store)?;
    fs::rename(&other.store, &pair.store)?;
    other.running.stop().await;
    pair.add_master().await?;
    pair.until_readyz(503, "the commit log of this replica is unrelated").await;
    pair.until_has_messages(&pair.slave, 3).await;
    pair.running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_resync_requested_on_both_replicas_reports_how_to_restore_one() -> TestResult<()> {
    let pair = ColocatedPair::start().await?;
    pair.send_and_replicate(0..10).await?;
    let slave_store = pair.running.file("a-1");
    let conf = pair.write_slave_conf()?;
    pair.remove_master().await?;
    pair.peer.remove_broker_id(&pair.running.admin, "a", 1).await?;
    for store in [&pair.store, &slave_store] {
        fs::write(store.join("give-way"), "")?;
    }
    assert_eq!(pair.peer.add_broker(&pair.running.admin, &conf).await?.code, 0);
    pair.add_master().await?;
    pair.until_readyz(503, "the slave has no commit log to replicate. If give-way was created on both brokers").await;

    // Follow the advice in that message: restore the slave's quarantined store.
    pair.peer.remove_broker_id(&pair.running.admin, "a", 1).await?;
    pair.peer.disconnect(&pair.slave);
    let quarantined = fs::read_dir(slave_store.join("set-aside"))?.next().ok_or("no store was quarantined")??.path();
    let (restored, root) = (pair.running.file("kept"), slave_store);
    fs::rename(quarantined, &restored)?;
    fs::remove_dir_all(&root)?;
    fs::rename(restored, root)?;
    assert_eq!(pair.peer.add_broker(&pair.running.admin, &conf).await?.code, 0);
    pair.until_has_messages(&pair.master, 10).await;
    pair.until_readyz(200, "a_1 serving").await;
    pair.send_and_replicate(10..12).await?;
    pair.running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_master_that_lost_power_fetches_the_missing_messages_from_its_slave() -> TestResult<()> {
    // With the older store and an `abort` file, the master looks as if a power failure had lost its last ten messages.
    // Without the ownership marker, the store is not recognized as a copy.
    let change = |store: &Path| fs::write(store.join("abort"), "").and(fs::remove_dir_all(store.join("owner")));
    check_older_master_catches_up(change).await
}

#[apply(simulated_test!)]
async fn a_master_restored_from_a_backup_fetches_the_missing_messages_from_its_slave() -> TestResult<()> {
    check_older_master_catches_up(|_| Ok(())).await
}

/// Restarts the master from an older copy of its store, to which `change` is applied.
async fn check_older_master_catches_up(change: impl FnOnce(&Path) -> std::io::Result<()>) -> TestResult<()> {
    let pair = ColocatedPair::start().await?;
    pair.send_and_replicate(0..10).await?;
    pair.remove_master().await?;
    let older_store_copy = pair.running.file("on-disk");
    copy_dir(&pair.store, &older_store_copy)?;
    pair.add_master().await?;
    pair.send_and_replicate(10..20).await?;
    pair.remove_master().await?;
    fs::remove_dir_all(&pair.store)?;
    fs::rename(&older_store_copy, &pair.store)?;
    change(&pair.store)?;
    pair.add_master().await?;
    pair.until_has_messages(&pair.master, 20).await;
    pair.send_and_replicate(20..22).await?;
    let slave_store = pair.running.file("a-1");
    assert!(
        slave_store.is_dir() && !slave_store.join("set-aside").exists(),
        "the slave must not have discarded its store"
    );
    pair.running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_late_slave_keeps_the_messages_that_a_restored_master_lacks() -> TestResult<()> {
    check_late_slave_keeps_its_log(async |_| Ok(())).await
}

#[apply(simulated_test!)]
async fn a_late_slave_keeps_its_log_after_a_restored_master_accepted_a_message_and_restarted() -> TestResult<()> {
    check_late_slave_keeps_its_log(async |pair| {
        pair.peer.send(&pair.master, "T", "only on the restored master").await?;
        pair.remove_master().await?;
        pair.add_master().await
    })
    .await
}

/// Restores the master while its slave is down, and starts the slave after the master has stopped waiting for it and
/// `meanwhile` has run.
async fn check_late_slave_keeps_its_log(
    meanwhile: impl AsyncFnOnce(&ColocatedPair) -> TestResult<()>,
) -> TestResult<()> {
    let pair = ColocatedPair::start().await?;
    pair.send_and_replicate(0..10).await?;
    pair.remove_master().await?;
    let backup = pair.running.file("backup");
    copy_dir(&pair.store, &backup)?;
    pair.add_master().await?;
    pair.send_and_replicate(10..20).await?;
    pair.remove_master().await?;
    pair.peer.remove_broker_id(&pair.running.admin, "a", 1).await?;
    pair.peer.disconnect(&pair.slave);
    fs::remove_dir_all(&pair.store)?;
    fs::rename(&backup, &pair.store)?;
    pair.add_master().await?;
    pair.until_has_messages(&pair.master, 10).await;
    meanwhile(&pair).await?;
    assert_eq!(pair.peer.add_broker(&pair.running.admin, &pair.write_slave_conf()?).await?.code, 0);
    pair.until_readyz(503, "The master was restored from a copy").await;
    pair.until_readyz(503, "lacks confirmed messages of broker 1").await;
    assert!(pair.peer.send(&pair.master, "T", "refused").await.is_err());
    pair.until_has_messages(&pair.slave, 20).await;
    assert!(!pair.running.file("a-1").join("set-aside").exists());

    // The operator keeps the slave's data.
    pair.remove_master().await?;
    fs::write(pair.store.join("give-way"), "")?;
    pair.add_master().await?;
    pair.until_has_messages(&pair.master, 20).await;
    pair.until_readyz(200, "a_1 serving").await;
    pair.send_and_replicate(20..22).await?;
    pair.running.stop().await;
    Ok(())
}

/// Readiness matters here because an operator replaces the slave's disk next, as soon as the master reports that it is
/// ready.
#[apply(simulated_test!)]
async fn a_master_whose_disk_was_replaced_is_not_ready_while_its_slave_has_the_only_copy() -> TestResult<()> {
    let mut pair = SeparatePair::start("").await?;
    for number in 0..5 {
        pair.peer.send(&pair.brokers[0], "T", &number.to_string()).await?;
    }
    until("the slave has the messages", || async {
        pair.peer.pull(&pair.brokers[1], "T", QueueOffset(0)).await.is_ok_and(|bodies| bodies.len() == 5)
    })
    .await;
    let backup_dir = tempfile::tempdir()?;
    let original_store = backup_dir.path().join("a");
    pair.restart_master(async |_, dir| Ok(fs::rename(dir.join("a"), &original_store)?)).await?;
    until("the master reports that its slave has the data", || async {
        let (status, body) = pair.master_container().http_get("/readyz").await.unwrap();
        assert_eq!(status, 503, "{body}");
        body.contains("has newer data") && body.contains("give-way")
    })
    .await;
    pair.restart_master(async |_, dir| {
        assert!(!dir.join("a").exists(), "the waiting master must not create a store");
        Ok(fs::rename(&original_store, dir.join("a"))?)
    })
    .await?;
    until("the slave replicates again", || async {
        let responses =
            (pair.master_container().http_get("/readyz").await, pair.slave_container.http_get("/readyz").await);
        matches!(responses, (Ok((200, _)), Ok((200, _))))
    })
    .await;
    pair.stop().await;
    Ok(())
}

/// While the master is down, the slave acts as master and takes an offset commit. The master restarts with only the
/// NameServer of its own container, which restarts too and therefore has no registrations.
#[apply(simulated_test!)]
async fn a_master_adopts_its_slaves_consumer_offsets_after_a_graceful_restart() -> TestResult<()> {
    let settings = "totalReplicas = 2\nenableSlaveActingMaster = true\ncompatibleWithOldNameSrv = false\n\
        brokerHeartbeatInterval = 200\nbrokerNotActiveTimeoutMillis = 5000\nsyncBrokerMemberGroupPeriod = 100\n";
    let mut pair = SeparatePair::start(settings).await?;
    let [master, slave] = pair.brokers.clone();
    for number in 0..5 {
        pair.peer.send(&master, "T", &number.to_string()).await?;
    }
    commit_offset(&pair.peer, &master, "T", "g", 1).await?;
    let slave_has_offset = async |peer: &TestClient, offset| {
        query_offset(peer, &slave, request::QUERY_CONSUMER_OFFSET, "T", "g")
            .await
            .is_ok_and(|stored_offset| stored_offset == Some(offset))
    };
    until("the slave has the master's offset", || slave_has_offset(&pair.peer, 1)).await;
    // Wait for the other metadata tables too. They are replicated one at a time, and an `ASYNC_MASTER` shuts down
    // without waiting for them.
    until_metadata_synced(&pair.peer, &master, &slave).await;
    let own_namesrv = format!("127.0.0.1:{}", pair.ports.1);
    let (prefix, rest) = pair.master_config.split_once("namesrvAddr = \"").ok_or("no NameServers")?;
    let (_, rest) = rest.split_once('"').ok_or("no NameServers")?;
    pair.master_config = format!("{prefix}namesrvAddr = \"{own_namesrv}\"{rest}");
    pair.restart_master(async |pair, _| {
        // The commit is retried, because the master's last offset table may still be in flight to the slave and
        // overwrite the committed offset.
        until("the slave has the offset that was committed to it", || async {
            commit_offset(&pair.peer, &slave, "T", "g", 4).await.unwrap();
            slave_has_offset(&pair.peer, 4).await
        })
        .await;
        Ok(())
    })
    .await?;
    until("the master serves", || async {
        pair.master_container().http_get("/readyz").await.is_ok_and(|(status, _)| status == 200)
    })
    .await;
    let offset = query_offset(&pair.peer, &master, request::QUERY_CONSUMER_OFFSET, "T", "g").await?;
    assert_eq!(offset, Some(4));
    pair.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_second_slave_with_the_same_id_is_refused() -> TestResult<()> {
    let (master_port, first_port, second_port) = (free_port(), free_port(), free_port());
    // Without heartbeats, a slave reports only when it has received a message.
    let no_heartbeats = "haSendHeartbeatInterval = 600000\nhaHousekeepingInterval = 1800000\n";
    let slave = |port, dir: &Path| {
        let address = format!("haMasterAddress = \"127.0.0.1:{}\"\n", master_port + 1);
        slave_table("a", 1, port, dir) + &address + no_heartbeats
    };
    let dir = tempfile::tempdir()?;
    let tables = broker_table("a", master_port) + no_heartbeats + &slave(first_port, dir.path());
    let pair = TestContainer::start_in(dir, &tables, |env| env).await?;
    let peer = TestClient::new();
    let master = format!("127.0.0.1:{master_port}");
    let links = || async {
        let response = peer.call(&master, Command { code: request::GET_BROKER_HA_STATUS, ..Command::default() }).await;
        let status: serde_json::Value = serde_json::from_slice(&response.unwrap().body.to_bytes()).unwrap();
        Vec::from_iter(status["haConnectionInfo"].as_array().into_iter().flatten().map(|link| link["addr"].clone()))
    };
    until("the first slave replicates", || async { links().await.len() == 1 }).await;
    let first_link = links().await;
    let dir = tempfile::tempdir()?;
    let table = slave(second_port, dir.path());
    let second = TestContainer::start_in(dir, &table, |env| env).await?;
    until("the second slave has connected", || async { links().await.len() == 2 }).await;
    until("only the first slave replicates", || async {
        peer.send(&master, "T", "both slaves report").await.is_ok() && links().await == first_link
    })
    .await;
    second.stop().await;
    pair.stop().await;
    Ok(())
}
