//! A master that is restored from a copy so old that it cannot fetch the rest from another replica. Each replica runs in
//! its own container.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ha::Hello;
use mqcontainer_protocol::ids::{BrokerId, PhysicalOffset, QueueOffset};
use mqcontainer_proxy::api::{Code, SendMessageRequest};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::Instant;

use super::proxy::client::{Client, HOUR, message, simple_poll};
use super::proxy::{GROUP, TOPIC};
use super::replica_divergence::copy_dir;
use crate::support::archive::{EXPIRING_LOG, fill_file, newest_log_file, until_log_starts_at};
use crate::support::shell::Shell;
use crate::support::{
    TestClient, TestContainer, TestResult, broker_table, free_port, pull_command, send_command, until,
};

const CAUSE: &str = "restored from a copy that lacks confirmed messages of broker 1";
const UNHEALTHY: i32 = 5;
const ACTING_MASTER: &str = "totalReplicas = 2\nenableSlaveActingMaster = true\nsyncBrokerMemberGroupPeriod = 100\n";

/// The replicas of the broker `a`, of which replica 0 is the first master.
struct Group {
    /// The container of the NameServer and the Proxy.
    front: TestContainer,
    stores: TempDir,
    ports: Vec<u16>,
    tables: Vec<String>,
    running: Vec<Option<TestContainer>>,
    shell: Shell,
}

impl Group {
    /// `front_tables` configures further services, and `settings` returns those of a replica from its number and all
    /// ports.
    async fn start(count: usize, front_tables: &str, settings: impl Fn(usize, &[u16]) -> String) -> TestResult<Group> {
        let proxy =
            format!("[proxy]\nbindAddress = \"127.0.0.1\"\ngrpcServerPort = {}\nremotingListenPort = 0\n", free_port());
        let front = TestContainer::start(&(proxy + front_tables)).await?;
        let stores = tempfile::tempdir()?;
        let ports: Vec<u16> = (0..count).map(|_| free_port()).collect();
        let table = |number: usize| {
            let store = stores.path().join(number.to_string());
            let common = format!("{EXPIRING_LOG}maxHashSlotNum = 50\nmaxIndexNum = 100\n");
            format!(
                "{}storePathRootDir = {store:?}\n{common}{}",
                broker_table("a", ports[number]),
                settings(number, &ports)
            )
        };
        let tables = (0..count).map(table).collect();
        let shell = Shell::new(&front.namesrv);
        let mut group = Group { front, stores, ports, tables, running: (0..count).map(|_| None).collect(), shell };
        for number in 0..count {
            group.start_replica(number).await?;
        }
        group.shell.ok(&format!("status --wait 60s --brokers {count}"));
        group.shell.ok(&format!("topic create {TOPIC} --queues 1 --retention 30d"));
        Ok(group)
    }

    async fn master_and_slave(settings: &str) -> TestResult<Group> {
        let roles = ["brokerRole = \"ASYNC_MASTER\"\n", "brokerRole = \"SLAVE\"\nbrokerId = 1\n"];
        Group::start(2, "", |number, _| format!("{}{settings}", roles[number])).await
    }

    async fn start_replica(&mut self, number: usize) -> TestResult<()> {
        self.running[number] = Some(self.front.start_peer(&self.tables[number], |env| env).await?);
        Ok(())
    }

    async fn stop_replica(&mut self, number: usize) {
        self.running[number].take().unwrap().stop().await;
    }

    async fn restart_after(&mut self, number: usize, change: impl FnOnce(&Path) -> TestResult<()>) -> TestResult<()> {
        self.stop_replica(number).await;
        change(&self.store(number))?;
        self.start_replica(number).await
    }

    async fn give_way(&mut self, number: usize) -> TestResult<()> {
        self.restart_after(number, |store| Ok(fs::write(store.join("give-way"), "")?)).await
    }

    async fn back_up_first_replica(&mut self) -> TestResult<()> {
        self.restart_after(0, |store| copy_dir(store, &store.with_file_name("backup"))).await
    }

    async fn restore_first_replica(&mut self) -> TestResult<()> {
        self.restart_after(0, |store| {
            fs::rename(store, store.with_file_name("replaced"))?;
            // `mqcontainer backup` omits this file too. With it, the responses would be those of the current master.
            crate::support::unless_deleted(fs::remove_file(store.with_file_name("backup").join("recentMaster")));
            Ok(fs::rename(store.with_file_name("backup"), store)?)
        })
        .await
    }

    fn store(&self, number: usize) -> PathBuf {
        self.stores.path().join(number.to_string())
    }

    fn address(&self, number: usize) -> String {
        format!("127.0.0.1:{}", self.ports[number])
    }

    async fn until_readyz(&self, number: usize, status: u16, text: &str) {
        until(&format!("/readyz of replica {number} reports {status} {text}"), || async {
            let response = self.running[number].as_ref().unwrap().http_get("/readyz").await;
            response.is_ok_and(|response| response.0 == status && response.1.contains(text))
        })
        .await;
    }

    /// Waits until the group is healthy, and returns its master's address.
    async fn master(&self) -> String {
        self.shell.ok(&format!("status --wait 60s --brokers {}", self.ports.len()));
        let client = TestClient::new();
        let masters = async || client.route(&self.front.namesrv, TOPIC).await.unwrap_or_default();
        until("the topic's route has a master", || async { !masters().await.is_empty() }).await;
        masters().await.remove(0).1
    }

    /// Writes until all earlier messages have left the logs of the running replicas.
    async fn expire_logs(&self, master: &str) {
        for _ in 0..2 {
            fill_file(&TestClient::new(), master).await;
        }
        let number = (0..self.ports.len()).find(|number| self.address(*number) == master).unwrap();
        let start = newest_log_file(&self.store(number));
        for number in (0..self.ports.len()).filter(|number| self.running[*number].is_some()) {
            until_log_starts_at(&self.store(number), start).await;
        }
    }

    /// Restores replica 0 to when it had only the message "old", which was then purged and followed by "new".
    async fn restore_old_backup(&mut self) -> TestResult<()> {
        TestClient::new().send(&self.master().await, TOPIC, "old").await?;
        self.back_up_first_replica().await?;
        let master = self.master().await;
        self.shell.ok(&format!("topic purge {TOPIC} --yes"));
        TestClient::new().send(&master, TOPIC, "new").await?;
        self.expire_logs(&master).await;
        self.restore_first_replica().await
    }

    /// Sends the message "next", and checks all messages as "offset:body".
    async fn assert_continues_with(&self, expected: &[&str]) {
        TestClient::new().send(&self.master().await, TOPIC, "next").await.unwrap();
        self.shell.await_messages(TOPIC, expected.len());
        let messages = self.shell.json_lines(&format!("read {TOPIC}"));
        let messages =
            messages.iter().map(|message| format!("{}:{}", message["offset"], message["body"].as_str().unwrap()));
        assert_eq!(Vec::from_iter(messages), expected);
    }

    /// Checks that replica 0 accepts no message until it reports the cause, and then serves nothing.
    async fn assert_master_refuses_clients(&self) -> TestResult<()> {
        let client = TestClient::new();
        let master = self.address(0);
        until("the master names the cause", || async {
            let refusal = client.send(&master, TOPIC, "refused").await.unwrap_err();
            refusal.to_string().contains(CAUSE)
        })
        .await;
        let with_code = |code| Command { code, ..pull_command(TOPIC, QueueOffset(0)) };
        let codes = [
            request::PULL_MESSAGE,
            request::POP_MESSAGE,
            request::QUERY_CONSUMER_OFFSET,
            request::UPDATE_CONSUMER_OFFSET,
            request::DELETE_TOPIC_IN_BROKER,
        ];
        for command in codes.map(with_code).into_iter().chain([send_command(TOPIC, None, "refused".into())]) {
            let refusal = client.call_any_code(&master, command).await?;
            assert_eq!(refusal.code, response::SERVICE_NOT_AVAILABLE, "{refusal:?}");
        }
        self.until_readyz(0, 503, CAUSE).await;
        Ok(())
    }

    async fn stop(self) {
        for container in self.running.into_iter().flatten().chain([self.front]) {
            container.stop().await;
        }
    }
}

#[apply(simulated_test!)]
async fn a_master_that_lost_power_names_the_command_that_ends_its_wait_for_a_slave() -> TestResult<()> {
    let roles = ["", "brokerRole = \"SLAVE\"\nbrokerId = 1\n"];
    let mut group = Group::start(2, "", |number, _| format!("{}totalReplicas = 2\n", roles[number])).await?;
    group.stop_replica(1).await;
    group.restart_after(0, |store| Ok(fs::write(store.join("abort"), "1\nan earlier boot")?)).await?;
    group.until_readyz(0, 503, "broker forget a --id 1").await;

    group.shell.ok("broker forget a --id 1 --yes");
    group.until_readyz(0, 200, "serving").await;
    group.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_master_that_cannot_fetch_the_longer_log_of_its_slave_waits_until_that_is_given_up() -> TestResult<()> {
    let mut group = Group::master_and_slave("").await?;
    TestClient::new().send(&group.master().await, TOPIC, "old").await?;
    group.back_up_first_replica().await?;
    group.expire_logs(&group.master().await).await;
    // A snapshot keeps the inode by which a copy is recognized, and looks like a crash.
    let return_to_snapshot = |store: &Path| -> TestResult<()> {
        let snapshot = store.with_file_name("backup");
        fs::rename(store.join("lock"), snapshot.join("lock"))?;
        fs::write(snapshot.join("abort"), "1")?;
        fs::remove_dir_all(store)?;
        Ok(fs::rename(snapshot, store)?)
    };
    group.restart_after(0, return_to_snapshot).await?;
    // Each round outlasts one stalled attempt.
    for _ in 0..4 {
        tokio::time::sleep(Duration::from_secs(11)).await;
        group.until_readyz(0, 503, "broker forget a --id 1").await;
    }

    group.stop_replica(1).await;
    group.shell.ok("broker forget a --id 1 --yes");
    group.until_readyz(0, 200, "serving").await;
    group.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn the_master_refuses_clients_until_it_gives_way_to_its_slave() -> TestResult<()> {
    let mut group = Group::master_and_slave("").await?;
    group.shell.ok(&format!("group create {GROUP}"));
    group.restore_old_backup().await?;
    group.assert_master_refuses_clients().await?;
    until("status names the cause and the way out", || async {
        let status = group.shell.run("status");
        status.code == UNHEALTHY && status.stdout.contains(CAUSE) && status.stdout.contains("touch give-way")
    })
    .await;
    let grpc = Client::connect(&group.front.container, "c").await;
    let send = SendMessageRequest { messages: vec![message("refused")] };
    assert_ne!(grpc.call_for_code("SendMessage", &send).await, Code::Ok);
    let (code, received) = grpc.receive(&simple_poll(HOUR)).await;
    assert!(received.is_empty() && code != Code::MessageNotFound, "{code:?} {received:?}");

    group.give_way(0).await?;
    group.assert_continues_with(&["1:new", "2:next"]).await;
    group.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn the_master_refuses_clients_across_a_restart_until_its_slave_gives_way() -> TestResult<()> {
    let mut group = Group::master_and_slave("").await?;
    group.restore_old_backup().await?;
    group.assert_master_refuses_clients().await?;
    group.restart_after(0, |_| Ok(())).await?;
    group.assert_master_refuses_clients().await?;
    group.give_way(1).await?;
    group.assert_continues_with(&["0:old", "1:next"]).await;
    assert!(!fs::read_to_string(group.store(0).join("slaves"))?.contains("slave-ahead"));
    group.stop().await;
    Ok(())
}

async fn check_late_slave_stops_the_master_until_it_is_gone(settings: &str) -> TestResult<()> {
    let mut group = Group::master_and_slave(settings).await?;
    group.back_up_first_replica().await?;
    let master = group.master().await;
    TestClient::new().send(&master, TOPIC, "new").await?;
    group.expire_logs(&master).await;
    group.stop_replica(1).await;
    group.restore_first_replica().await?;
    group.until_readyz(0, 200, "").await;
    TestClient::new().send(&master, TOPIC, "only on the restored master").await?;

    group.start_replica(1).await?;
    group.until_readyz(0, 503, CAUSE).await;
    group.assert_master_refuses_clients().await?;
    group.restart_after(0, |_| Ok(())).await?;
    group.assert_master_refuses_clients().await?;

    group.stop_replica(1).await;
    let stopped_at = Instant::now();
    group.restart_after(0, |_| Ok(())).await?;
    group.until_readyz(0, 200, "").await;
    assert!(stopped_at.elapsed() > Duration::from_secs(4), "the master has not waited for the slave");
    assert_eq!(TestClient::new().send(&master, TOPIC, "next").await?, QueueOffset(1));
    group.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_late_slave_stops_the_master_until_it_is_gone() -> TestResult<()> {
    check_late_slave_stops_the_master_until_it_is_gone("").await
}

#[apply(simulated_test!)]
async fn a_late_slave_that_may_act_as_master_stops_the_master_until_it_is_gone() -> TestResult<()> {
    check_late_slave_stops_the_master_until_it_is_gone(ACTING_MASTER).await
}

async fn check_slave_behind_retention_never_stops_the_master(settings: &str) -> TestResult<()> {
    let mut group = Group::master_and_slave(settings).await?;
    let master = group.master().await;
    group.expire_logs(&master).await;
    group.stop_replica(1).await;
    group.expire_logs(&master).await;
    group.start_replica(1).await?;
    group.shell.json_when("broker list", |brokers| brokers.to_string().contains(&group.address(1)));
    group.back_up_first_replica().await?;
    group.restore_first_replica().await?;
    group.until_readyz(0, 200, "").await;

    // The slave repeats this handshake every second. The master has taken note of each when it responds.
    for _ in 0..5 {
        let mut link = tokio::net::TcpStream::connect(("127.0.0.1", group.ports[0] + 1)).await?;
        let hello = Hello { broker: BrokerId(1), end: PhysicalOffset(1), port: group.ports[1], term: None };
        link.write_all(&hello.encode()).await?;
        link.read_u8().await?;
        TestClient::new().send(&master, TOPIC, "accepted").await?;
    }
    assert_eq!(group.running[0].as_ref().unwrap().http_get("/readyz").await?.0, 200);
    group.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_slave_behind_retention_never_stops_the_master() -> TestResult<()> {
    check_slave_behind_retention_never_stops_the_master("").await
}

#[apply(simulated_test!)]
async fn a_slave_behind_retention_that_may_act_as_master_never_stops_the_master() -> TestResult<()> {
    check_slave_behind_retention_never_stops_the_master(ACTING_MASTER).await
}

#[apply(simulated_test!)]
async fn in_controller_mode_the_restored_replica_is_not_elected() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let address = format!("127.0.0.1:{}", free_port());
    let controller =
        format!("[controller]\ncontrollerDLegerPeers = \"n0-{address}\"\ncontrollerStorePath = {:?}\n", dir.path());
    let settings = format!(
        "enableControllerMode = true\ncontrollerAddr = {address:?}\nallAckInSyncStateSet = true\nslaveTimeout = 20000\n"
    );
    let mut group = Group::start(2, &controller, |_, _| settings.clone()).await?;
    group.restore_old_backup().await?;
    group.until_readyz(0, 503, "give-way").await;
    let client = TestClient::new();
    assert!(client.send(&group.address(0), TOPIC, "refused").await.is_err());
    assert!(client.pull(&group.address(0), TOPIC, QueueOffset(0)).await.is_err());
    let old_id =
        group.running[0].as_ref().unwrap().container.brokers()[0].controller_mode_status().unwrap().id.unwrap();

    // The master does not hand its role to the restored replica, which no longer looks like a copy after a restart.
    group.restart_after(0, |_| Ok(())).await?;
    group.restart_after(1, |_| Ok(())).await?;
    until("replica 1 is the master again", || async {
        assert!(client.send(&group.address(0), TOPIC, "refused").await.is_err());
        let masters = client.route(&group.front.namesrv, TOPIC).await.unwrap_or_default();
        masters.iter().any(|(_, address)| *address == group.address(1))
    })
    .await;

    group.give_way(0).await?;
    until("the old id is removed", || async {
        group.shell.run(&format!("broker forget a --id {old_id} --yes")).code == 0
    })
    .await;
    group.assert_continues_with(&["1:new", "2:next"]).await;
    group.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn in_a_dledger_group_the_restored_member_takes_the_log_of_the_others() -> TestResult<()> {
    let settings = |number: usize, ports: &[u16]| {
        let peers: Vec<_> = ports.iter().zip(0..).map(|(port, id)| format!("n{id}-127.0.0.1:{}", port + 1)).collect();
        format!("enableDLegerCommitLog = true\ndLegerPeers = {:?}\ndLegerSelfId = \"n{number}\"\n", peers.join(";"))
    };
    let mut group = Group::start(3, "", settings).await?;
    group.restore_old_backup().await?;
    let reader = TestClient::new();
    until("the restored member is ready", || async {
        let pulled = reader.pull(&group.address(0), TOPIC, QueueOffset(0)).await;
        assert_eq!(pulled.unwrap_or_default(), [""; 0]);
        group.running[0].as_ref().unwrap().http_get("/readyz").await.is_ok_and(|response| response.0 == 200)
    })
    .await;
    group.assert_continues_with(&["1:new", "2:next"]).await;
    group.stop().await;
    Ok(())
}
