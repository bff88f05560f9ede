//! Expiring groups in every HA mode, on several brokers and through a Proxy.

use std::time::Duration;

use mqcontainer_protocol::codes::request;
use mqcontainer_proxy::api::ClientType;
use serde_json::json;

use super::controller_mode::group_tables;
use super::forwarded_creation::replicas;
use crate::support::grpc::{self, GROUP, HOUR, TOPIC};
use crate::support::proxy_cluster::{Cluster, NO_MINIMUM_TIMEOUTS, READ_WRITE};
use crate::support::requests::{command, command_with_body};
use crate::support::{
    TestClient, TestContainer, TestResult, broker_table, create_topic_command, free_port, member_tables, slave_table,
    until,
};

const SETTINGS: &str = "groups.expiring_prefixes = ['live-', 'billing']\ngroups.idle_timeout = '2s'\n";

async fn join(client: &TestClient, broker: &str, group: &str) -> TestResult<()> {
    let consumer = json!({"groupName": group, "subscriptionDataSet": [{"topic": TOPIC, "subString": "*"}]});
    let heartbeat = json!({"clientID": "c", "consumerDataSet": [consumer]});
    client.call(broker, command_with_body(request::HEART_BEAT, &[], &heartbeat)).await.map(drop)
}

/// Returns whether a broker has a group, its retry topic and its offsets.
async fn traces(client: &TestClient, broker: &str, group: &str) -> [bool; 3] {
    let mentions = async |code: i32, text: &str| {
        let response = client.call(broker, command(code, &[("group", group)])).await.unwrap();
        String::from_utf8_lossy(&response.body.to_bytes()).contains(text)
    };
    [
        mentions(request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, group).await,
        mentions(request::GET_ALL_TOPIC_CONFIG, group).await,
        mentions(request::QUERY_TOPICS_BY_CONSUMER, TOPIC).await,
    ]
}

async fn until_traces(client: &TestClient, brokers: &[String], group: &str, expected: bool) {
    for broker in brokers {
        let what = format!("the traces of {group} on {broker} are {expected}");
        until(&what, || async { traces(client, broker, group).await == [expected; 3] }).await;
    }
}

/// Two groups leave the first of `replicas`, which is their master. One of them stays connected to `other`.
async fn check_expiry(replicas: &[String], other: &str) -> TestResult<()> {
    let [admin, leaving, staying] = [(); 3].map(|()| TestClient::new());
    let master = &replicas[0];
    until("the master accepts changes", || async {
        admin.call(master, create_topic_command(TOPIC, "NORMAL", 1)).await.is_ok()
    })
    .await;
    for group in ["live-gone", "live-kept"] {
        join(&leaving, master, group).await?;
    }
    until_traces(&admin, replicas, "live-gone", true).await;
    join(&staying, other, "live-kept").await?;
    leaving.disconnect(master);
    until_traces(&admin, replicas, "live-gone", false).await;
    assert_eq!(traces(&admin, master, "live-kept").await, [true; 3]);
    staying.disconnect(other);
    until_traces(&admin, replicas, "live-kept", false).await;
    Ok(())
}

async fn check_expiry_on_replicas(dir: tempfile::TempDir, tables: &str, count: usize) -> TestResult<()> {
    let running = TestContainer::start_in(dir, &format!("{SETTINGS}{tables}"), |env| env).await?;
    let replicas = replicas(&running, count).await;
    check_expiry(&replicas, &replicas[1]).await?;
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_group_expires_on_a_master_and_its_slave_once_it_has_left_both() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let tables = broker_table("a", free_port()) + &slave_table("a", 1, free_port(), dir.path());
    check_expiry_on_replicas(dir, &tables, 2).await
}

#[apply(simulated_test!)]
async fn a_group_expires_on_all_dledger_members_once_it_has_left_them() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let tables = member_tables("d", &[free_port(), free_port(), free_port()], dir.path()).concat();
    check_expiry_on_replicas(dir, &tables, 3).await
}

#[apply(simulated_test!)]
async fn a_group_expires_on_all_replicas_in_controller_mode_once_it_has_left_them() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let tables = group_tables(dir.path(), 2, "");
    check_expiry_on_replicas(dir, &tables, 2).await
}

#[apply(simulated_test!)]
async fn a_group_stays_while_it_is_connected_to_another_broker() -> TestResult<()> {
    let cluster = Cluster::start(2, SETTINGS, "").await;
    cluster.create_topic(TOPIC, "NORMAL", 1, READ_WRITE).await;
    check_expiry(&cluster.brokers[..1], &cluster.brokers[1]).await
}

#[apply(simulated_test!)]
async fn no_group_expires_while_most_nameservers_are_unreachable() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let [admin, namesrv, stopped_namesrv, port] = [(); 4].map(|()| free_port());
    let tables = format!("{SETTINGS}{}", broker_table("a", port));
    let name_servers = format!("[container]\nnamesrvAddr = '127.0.0.1:{namesrv};127.0.0.1:{stopped_namesrv}'\n");
    let text =
        crate::support::configuration(dir.path(), admin, namesrv, &tables).replace("[container]\n", &name_servers);
    let running = TestContainer::from_text(dir, &text, (admin, namesrv), |env| env).await?;
    let (client, broker) = (TestClient::new(), replicas(&running, 1).await.remove(0));
    join(&client, &broker, "live-1").await?;
    client.disconnect(&broker);
    tokio::time::sleep(Duration::from_secs(15)).await;
    assert_eq!(traces(&client, &broker, "live-1").await, [true, true, false]);
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_grpc_consumer_gets_all_that_follows_its_start_and_keeps_its_group_without_polling() {
    let cluster = Cluster::start(1, SETTINGS, NO_MINIMUM_TIMEOUTS).await;
    cluster.create_topic(TOPIC, "NORMAL", 1, READ_WRITE).await;
    let (producer, consumer) = (cluster.client("producer").await, cluster.client("consumer").await);
    producer.send(grpc::message("old")).await;
    // A group also gets what was stored in the millisecond of its start.
    tokio::time::sleep(Duration::from_millis(10)).await;
    let telemetry = consumer.open_telemetry(grpc::consumer_settings(ClientType::SimpleConsumer)).await;
    producer.send(grpc::message("new")).await;
    until_traces(&cluster.admin, &cluster.brokers, GROUP, true).await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(&consumer.next_message(&grpc::simple_poll(HOUR)).await.body[..], b"new");
    drop((telemetry, consumer));
    until_traces(&cluster.admin, &cluster.brokers, GROUP, false).await;
}
