//! Slaves in their master's container or in another one: master discovery, metadata sync and reads. Commit log
//! replication is tested elsewhere.

use std::collections::BTreeSet;

use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::pull::PullResponse;
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_protocol::record::{BodyCrc, records};
use serde_json::Value;

use crate::support::{
    TestClient, TestContainer, TestResult, broker_table, configuration, free_port, pull_command, slave_table, until,
};

/// Returns one field of the `/brokers` entry of the broker with the given id.
async fn broker_field(running: &TestContainer, id: i64, field: &str) -> TestResult<Value> {
    let (_, body) = running.http_get("/brokers").await?;
    let body: Value = serde_json::from_str(&body)?;
    let brokers = body["brokers"].as_array().ok_or("/brokers has no list of brokers")?;
    let broker = brokers.iter().find(|broker| broker["id"] == id).ok_or("no such broker")?;
    Ok(broker[field].clone())
}

/// Waits until the slave with broker id `id` knows the master at `port`, and checks that it also knows its HA address.
async fn until_master_is(running: &TestContainer, id: i64, port: u16) -> TestResult<()> {
    let (master, ha_address) = (format!("127.0.0.1:{port}"), format!("127.0.0.1:{}", port + 1));
    until("the slave knows its master", || async {
        broker_field(running, id, "master").await.is_ok_and(|actual| actual == master.as_str())
    })
    .await;
    assert_eq!(broker_field(running, id, "master_ha").await?, ha_address);
    Ok(())
}

#[apply(simulated_test!)]
async fn a_slave_finds_its_master_in_the_process_or_at_a_name_server() -> TestResult<()> {
    let (master, local_slave, remote_slave) = (free_port(), free_port(), free_port());
    let dir = tempfile::tempdir()?;
    let tables = broker_table("a", master) + &slave_table("a", 1, local_slave, dir.path());
    let running = TestContainer::start_in(dir, &tables, |env| env).await?;
    until_master_is(&running, 1, master).await?;
    assert_eq!(broker_field(&running, 0, "master").await?, Value::Null);

    // The second container's slave learns its master's address from the first container's NameServer.
    let dir = tempfile::tempdir()?;
    let ports = (free_port(), free_port());
    let text = configuration(dir.path(), ports.0, ports.1, &slave_table("a", 2, remote_slave, dir.path()));
    let text = text.replacen("[container]", &format!("[container]\nnamesrvAddr = \"{}\"", running.namesrv), 1);
    let other = TestContainer::from_text(dir, &text, ports, |env| env).await?;
    other.container.settled().await;
    until_master_is(&other, 2, master).await?;

    let route = TestClient::new().route_data(&running.namesrv, "TBW102").await?;
    let addresses: Vec<(i64, String)> =
        route.broker_datas[0].broker_addrs.iter().map(|(id, address)| (*id, address.clone())).collect();
    let expected =
        [(0, master), (1, local_slave), (2, remote_slave)].map(|(id, port)| (id, format!("127.0.0.1:{port}")));
    assert_eq!(addresses, expected);
    other.stop().await;
    running.stop().await;
    Ok(())
}

/// Sends one of the metadata requests that a slave sends to its master, and returns the response body as text.
async fn fetch_metadata(peer: &TestClient, broker: &str, code: i32) -> TestResult<String> {
    let response = peer.call(broker, Command { code, ..Command::default() }).await?;
    Ok(String::from_utf8_lossy(&response.body.to_bytes()).into_owned())
}

/// Waits until the slave has the same topics, subscription groups and consumer offsets as the master.
pub async fn until_metadata_synced(peer: &TestClient, master: &str, slave: &str) {
    let codes =
        [request::GET_ALL_TOPIC_CONFIG, request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, request::GET_ALL_CONSUMER_OFFSET];
    until("the slave has its master's metadata", || async {
        for code in codes {
            let (master, slave) = (fetch_metadata(peer, master, code).await, fetch_metadata(peer, slave, code).await);
            if !matches!((master, slave), (Ok(master), Ok(slave)) if master == slave) {
                return false;
            }
        }
        true
    })
    .await;
}

#[apply(simulated_test!)]
async fn a_slave_syncs_metadata_and_keeps_it_when_the_master_is_removed() -> TestResult<()> {
    let (master, slave) = (free_port(), free_port());
    let dir = tempfile::tempdir()?;
    let tables = broker_table("a", master) + &slave_table("a", 1, slave, dir.path());
    let running = TestContainer::start_in(dir, &tables, |env| env).await?;
    let (master, slave) = (format!("127.0.0.1:{master}"), format!("127.0.0.1:{slave}"));
    let peer = TestClient::new();
    for topic in ["T", "U"] {
        peer.send(&master, topic, "creates the topic").await?;
        let mut commit = Command { code: request::UPDATE_CONSUMER_OFFSET, ..Command::default() };
        for (key, value) in [("consumerGroup", "g"), ("topic", topic), ("queueId", "0"), ("commitOffset", "1")] {
            commit.ext.set(key, value);
        }
        peer.call(&master, commit).await?;
    }
    until_metadata_synced(&peer, &master, &slave).await;
    let mut delete = Command { code: request::DELETE_TOPIC_IN_BROKER, ..Command::default() };
    delete.ext.set("topic", "U");
    peer.call(&master, delete.clone()).await?;
    until_metadata_synced(&peer, &master, &slave).await;
    assert!(!fetch_metadata(&peer, &slave, request::GET_ALL_TOPIC_CONFIG).await?.contains("\"U\""));

    // A slave rejects sends and metadata changes.
    let response_code =
        |command: Command| async { peer.call_any_code(&slave, command).await.map(|response| response.code) };
    let error = peer.send(&slave, "T", "m").await.expect_err("a slave must reject sends").to_string();
    assert!(error.starts_with("code 14: service not available now"), "{error}");
    assert_eq!(response_code(delete).await?, response::SYSTEM_ERROR);

    let topics = fetch_metadata(&peer, &slave, request::GET_ALL_TOPIC_CONFIG).await?;
    peer.remove_broker(&running.admin, "a").await?;
    assert_eq!(fetch_metadata(&peer, &slave, request::GET_ALL_TOPIC_CONFIG).await?, topics);
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn offsets_committed_at_a_slave_survive_a_graceful_restart_of_the_master() -> TestResult<()> {
    let (master_port, slave) = (free_port(), free_port());
    let dir = tempfile::tempdir()?;
    let tables = broker_table("a", master_port) + &slave_table("a", 1, slave, dir.path()) + "slaveReadEnable = true\n";
    let running = TestContainer::start_in(dir, &tables, |env| env).await?;
    let (master, slave) = (format!("127.0.0.1:{master_port}"), format!("127.0.0.1:{slave}"));
    let offset_request = |code, offset| {
        let mut command = Command { code, ..Command::default() };
        for (key, value) in [("consumerGroup", "g"), ("topic", "T"), ("queueId", "0"), ("commitOffset", offset)] {
            command.ext.set(key, value);
        }
        command
    };
    let peer = TestClient::new();
    peer.send(&master, "T", "m").await?;
    peer.call(&master, offset_request(request::UPDATE_CONSUMER_OFFSET, "0")).await?;
    until_metadata_synced(&peer, &master, &slave).await;
    // A slave watches only after its first fetch, and learns of this change from the watch.
    peer.send(&master, "U", "m").await?;
    until_metadata_synced(&peer, &master, &slave).await;
    peer.remove_broker(&running.admin, "a").await?;
    peer.call(&slave, offset_request(request::UPDATE_CONSUMER_OFFSET, "1")).await?;

    let running = TestContainer::start_in(running.stop().await, &tables, |env| env).await?;
    let peer = TestClient::new();
    let query = || peer.call(&master, offset_request(request::QUERY_CONSUMER_OFFSET, "0"));
    until("the master is online", || async { query().await.is_ok() }).await;
    assert_eq!(query().await?.ext.get("offset"), Some("1"));
    running.stop().await;
    Ok(())
}

/// Pulls from queue offset `from`. Returns the response code, the suggested broker id and the number of messages. A
/// `SYSTEM_BUSY` response suggests no broker, which is reported as -1.
async fn pull_summary(peer: &TestClient, broker: &str, topic: &str, from: i64) -> TestResult<(i32, i64, usize)> {
    let response = peer.call_any_code(broker, pull_command(topic, QueueOffset(from))).await?;
    if response.code == response::SYSTEM_BUSY {
        return Ok((response.code, -1, 0));
    }
    let suggested_broker_id = PullResponse::decode(&response.ext)?.suggest_which_broker_id;
    let body = response.body.to_bytes();
    Ok((response.code, suggested_broker_id, records(&body, BodyCrc::Check).count()))
}

#[apply(simulated_test!)]
async fn consumers_read_from_a_slave_and_are_redirected_to_its_master() -> TestResult<()> {
    let (master, readable_slave, backup_slave) = (free_port(), free_port(), free_port());
    let dir = tempfile::tempdir()?;
    let tables = broker_table("a", master)
        + &slave_table("a", 1, readable_slave, dir.path())
        + "slaveReadEnable = true\n"
        + &slave_table("a", 2, backup_slave, dir.path());
    let running = TestContainer::start_in(dir, &tables, |env| env).await?;
    let [master, readable_slave, backup_slave] =
        [master, readable_slave, backup_slave].map(|port| format!("127.0.0.1:{port}"));
    let peer = TestClient::new();
    for number in 0..3 {
        peer.send(&master, "T", &number.to_string()).await?;
    }
    until("the slave has the messages", || async {
        pull_summary(&peer, &readable_slave, "T", 0).await.is_ok_and(|actual| actual == (response::SUCCESS, 0, 3))
    })
    .await;
    // The slave has no newer messages, so it redirects the consumer to the master, which might have some.
    assert_eq!(pull_summary(&peer, &readable_slave, "T", 3).await?, (response::PULL_RETRY_IMMEDIATELY, 0, 0));
    // A slave without `slaveReadEnable` only replicates and serves no pulls.
    assert_eq!(pull_summary(&peer, &backup_slave, "T", 0).await?, (response::SYSTEM_BUSY, -1, 0));
    // Once the master is gone, the slave stops redirecting and responds to such pulls itself.
    peer.remove_broker(&running.admin, "a").await?;
    until("the slave stops redirecting to the master", || async {
        pull_summary(&peer, &readable_slave, "T", 3)
            .await
            .is_ok_and(|actual| actual == (response::PULL_NOT_FOUND, 0, 0))
    })
    .await;
    assert_eq!(pull_summary(&peer, &readable_slave, "T", 0).await?, (response::SUCCESS, 0, 3));

    let (_, body) = running.http_get("/metrics").await?;
    let broker_ids: BTreeSet<&str> = body
        .lines()
        .filter(|line| line.contains("node_id=\"a\""))
        .filter_map(|line| line.split_once("broker_id=")?.1.split_once(['}', ',']))
        .map(|(id, _)| id)
        .collect();
    assert_eq!(broker_ids, BTreeSet::from(["\"1\"", "\"2\""]));
    assert!(!body.contains("broker_id=\"1\",broker_role=\"ASYNC_MASTER\""));
    assert!(body.contains("broker_id=\"1\",broker_role=\"SLAVE\""));
    running.stop().await;
    Ok(())
}
