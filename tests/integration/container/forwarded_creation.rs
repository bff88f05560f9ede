//! Tools that create a topic or group at every replica, as the OpenMessaging Benchmark does.

use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use serde_json::{Value, json};

use super::controller_mode::group_tables;
use crate::support::{
    TestClient, TestContainer, TestResult, broker_table, create_topic_command, free_port, member_tables, slave_table,
    until,
};

fn create_batch_topic(topic: &str) -> Command {
    let mut command = create_topic_command(topic, "NORMAL", 2);
    command.ext.set_text("attributes", "+queue.type=BatchCQ,+cleanup.policy=DELETE");
    command
}

fn create_group(group: &str) -> Command {
    let body = json!({"groupName": group, "retryMaxTimes": 7}).to_string().into_bytes().into();
    Command { code: request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, body, ..Command::default() }
}

async fn table(client: &TestClient, broker: &str, code: i32) -> TestResult<Value> {
    let response = client.call(broker, Command { code, ..Command::default() }).await?;
    Ok(mqcontainer_protocol::json::from_java(&response.body.to_bytes())?)
}

/// Waits for a master and `count - 1` other replicas, and returns their addresses with the master's first.
pub(super) async fn replicas(running: &TestContainer, count: usize) -> Vec<String> {
    let client = TestClient::new();
    let registered = async || {
        let route = client.route_data(&running.namesrv, "TBW102").await.ok()?;
        let addresses = &route.broker_datas.first()?.broker_addrs;
        (addresses.len() == count && addresses.contains_key(&0)).then(|| addresses.values().cloned().collect())
    };
    until("all replicas are registered", || async { registered().await.is_some() }).await;
    registered().await.unwrap()
}

async fn check_creation_at_every_replica(running: TestContainer, count: usize) -> TestResult<()> {
    let client = TestClient::new();
    let replicas = replicas(&running, count).await;
    let master = &replicas[0];
    // With elections, a new master accepts changes only once its replicas follow it.
    until("the master accepts changes", || async { client.call(master, create_group("probe")).await.is_ok() }).await;
    for (index, first) in replicas.iter().enumerate() {
        let name = format!("created-{index}");
        client.call(first, create_batch_topic(&name)).await?;
        client.call(first, create_group(&name)).await?;
        let topics = table(&client, master, request::GET_ALL_TOPIC_CONFIG).await?;
        assert_eq!(topics["topicConfigTable"][&name]["attributes"], json!({"cleanup.policy": "DELETE"}));
        let groups = table(&client, master, request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG).await?;
        assert_eq!(groups["subscriptionGroupTable"][&name]["retryMaxTimes"], 7);
        for replica in &replicas {
            client.call(replica, create_batch_topic(&name)).await?;
            client.call(replica, create_group(&name)).await?;
        }
    }
    let refusal = client.call_any_code(&replicas[1], create_topic_command("not valid", "NORMAL", 1)).await?;
    assert!(refusal.code != response::SUCCESS && refusal.remark.unwrap().contains("not valid"));
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_slave_forwards_a_creation_to_its_master() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let tables = broker_table("a", free_port()) + &slave_table("a", 1, free_port(), dir.path());
    check_creation_at_every_replica(TestContainer::start_in(dir, &tables, |env| env).await?, 2).await
}

#[apply(simulated_test!)]
async fn a_dledger_follower_forwards_a_creation_to_its_leader() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let tables = member_tables("d", &[free_port(), free_port(), free_port()], dir.path()).concat();
    check_creation_at_every_replica(TestContainer::start_in(dir, &tables, |env| env).await?, 3).await
}

#[apply(simulated_test!)]
async fn a_slave_in_controller_mode_forwards_a_creation_to_its_master() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let tables = group_tables(dir.path(), 2, "");
    check_creation_at_every_replica(TestContainer::start_in(dir, &tables, |env| env).await?, 2).await
}

#[apply(simulated_test!)]
async fn a_slave_without_a_master_refuses_a_creation() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let port = free_port();
    let tables = slave_table("a", 1, port, dir.path());
    let running = TestContainer::start_in(dir, &tables, |env| env).await?;
    let client = TestClient::new();
    let slave = format!("127.0.0.1:{port}");
    let refusal = client.call_any_code(&slave, create_batch_topic("T")).await?;
    assert_eq!(refusal.code, response::SYSTEM_ERROR);
    assert!(refusal.remark.unwrap().contains("it has no master"));
    assert_eq!(table(&client, &slave, request::GET_ALL_TOPIC_CONFIG).await?["topicConfigTable"]["T"], Value::Null);
    running.stop().await;
    Ok(())
}
