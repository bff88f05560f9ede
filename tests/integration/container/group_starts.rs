//! Starts that one broker cannot decide alone: on several brokers, through a Proxy, and after the loss of a master.

use std::time::Duration;

use mqcontainer_protocol::codes::request;
use mqcontainer_proxy::api::{ClientType, Code};
use serde_json::{Value, json};

use super::controller_mode::group_tables;
use super::fleet::query_offset;
use super::forwarded_creation::replicas;
use crate::support::grpc::{self, HOUR, TOPIC};
use crate::support::proxy_cluster::{Cluster, NO_MINIMUM_TIMEOUTS, READ_WRITE, update_topic};
use crate::support::requests::command_with_body;
use crate::support::{
    TestClient, TestContainer, TestResult, broker_table, configuration, create_topic_command, free_port, member_tables,
    slave_table, until,
};

const SETTINGS: &str = "groups.expiring_prefixes = ['live-', 'billing']\n";

async fn join(client: &TestClient, broker: &str, consumer: Value) -> TestResult<()> {
    let heartbeat = json!({"clientID": "c", "consumerDataSet": [consumer]});
    client.call(broker, command_with_body(request::HEART_BEAT, &[], &heartbeat)).await.map(drop)
}

async fn offer(client: &TestClient, broker: &str, group: &str) -> Option<i64> {
    query_offset(client, broker, request::QUERY_CONSUMER_OFFSET, TOPIC, group).await.unwrap()
}

/// Starts two brokers, the second of which has had a message for some seconds.
async fn cluster_with_history() -> TestResult<Cluster> {
    let cluster = Cluster::start(2, SETTINGS, "").await;
    cluster.create_topic(TOPIC, "NORMAL", 1, READ_WRITE).await;
    cluster.admin.send(&cluster.brokers[1], TOPIC, "old").await?;
    tokio::time::sleep(Duration::from_secs(3)).await;
    Ok(cluster)
}

#[apply(simulated_test!)]
async fn a_broker_that_the_consumer_reaches_late_starts_it_when_the_first_did() -> TestResult<()> {
    let Cluster { running, brokers, admin } = cluster_with_history().await?;
    join(&admin, &brokers[0], json!({"groupName": "live-1"})).await?;
    admin.send(&brokers[1], TOPIC, "new").await?;
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(offer(&admin, &brokers[1], "live-1").await, Some(1));
    join(&admin, &brokers[0], json!({"groupName": "live-later"})).await?;
    assert_eq!(offer(&admin, &brokers[1], "live-later").await, Some(2));
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_broker_without_the_heartbeat_offers_no_history_to_a_group_that_starts_at_a_time() -> TestResult<()> {
    let Cluster { running, brokers, admin } = cluster_with_history().await?;
    for (group, from) in [("time", "CONSUME_FROM_TIMESTAMP"), ("last", "CONSUME_FROM_LAST_OFFSET")] {
        join(&admin, &brokers[0], json!({"groupName": group, "consumeFromWhere": from})).await?;
    }
    for (group, expected) in [("time", None), ("last", Some(0)), ("memberless", Some(0))] {
        assert_eq!(offer(&admin, &brokers[1], group).await, expected, "{group}");
    }
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_grpc_consumer_misses_nothing_on_a_broker_that_was_down_at_its_start() -> TestResult<()> {
    let cluster = Cluster::start(1, SETTINGS, NO_MINIMUM_TIMEOUTS).await;
    cluster.create_topic(TOPIC, "NORMAL", 1, READ_WRITE).await;
    let (dir, [admin, namesrv, port]) = (tempfile::tempdir()?, [(); 3].map(|()| free_port()));
    let text = configuration(dir.path(), admin, namesrv, &format!("{SETTINGS}{}", broker_table("b1", port)))
        .replace("[container]\n", &format!("[container]\nnamesrvAddr = '{}'\n", cluster.running.namesrv));
    let address = format!("127.0.0.1:{port}");
    let other = TestContainer::from_text(dir, &text, (admin, namesrv), |env| env).await?;
    until("the second broker has the topic", || async {
        cluster.admin.call(&address, update_topic(TOPIC, "NORMAL", 1, READ_WRITE)).await.is_ok()
    })
    .await;
    // Without a history, a broker would offer its whole queue anyway.
    for broker in [&cluster.brokers[0], &address] {
        cluster.admin.send(broker, TOPIC, "old").await?;
    }
    tokio::time::sleep(Duration::from_secs(3)).await;
    join(&cluster.admin, &cluster.brokers[0], json!({"groupName": "live-1"})).await?;
    assert_eq!(offer(&cluster.admin, &cluster.brokers[0], "live-1").await, Some(1));
    let dir = other.stop().await;
    assert_eq!(offer(&cluster.admin, &cluster.brokers[0], "live-2").await, Some(0), "it may have started on the other");
    let consumer = cluster.client("consumer").await;
    let telemetry = consumer.open_telemetry(grpc::consumer_settings(ClientType::SimpleConsumer)).await;
    let other = TestContainer::from_text(dir, &text, (admin, namesrv), |env| env).await?;
    until("the second broker takes a message", || async { cluster.admin.send(&address, TOPIC, "new").await.is_ok() })
        .await;
    until("the consumer gets that message", || async {
        let (code, messages) = consumer.receive(&grpc::simple_poll(HOUR)).await;
        code == Code::Ok && &messages[0].body[..] == b"new"
    })
    .await;
    drop(telemetry);
    other.stop().await;
    Ok(())
}

/// A consumer reaches only the master and gets no offsets there, before that replica is removed.
async fn check_start_after_loss_of_master(dir: tempfile::TempDir, tables: &str, count: usize) -> TestResult<()> {
    let running = TestContainer::start_in(dir, &format!("{SETTINGS}{tables}"), |env| env).await?;
    let (client, replicas) = (TestClient::new(), replicas(&running, count).await);
    let (master, survivor) = (&replicas[0], &replicas[1]);
    until("the master takes a message", || async {
        client.call(master, create_topic_command(TOPIC, "NORMAL", 1)).await.is_ok()
            && client.send(master, TOPIC, "old").await.is_ok()
    })
    .await;
    join(&client, master, json!({"groupName": "live-1"})).await?;
    let first_new = client.send(master, TOPIC, "new").await?;
    until("the survivor has the message", || async {
        client.offset(survivor, request::GET_MAX_OFFSET, TOPIC).await.is_ok_and(|end| end > first_new)
    })
    .await;
    let hosted = running.container.brokers().into_iter().find(|broker| broker.endpoint == *master);
    let identity = hosted.ok_or("the container lacks the master")?.identity.clone();
    assert_eq!(client.remove_broker_id(&running.admin, &identity.name, identity.id.0).await?.code, 0);
    tokio::time::sleep(Duration::from_secs(5)).await;
    for replica in &replicas[1..] {
        let start = offer(&client, replica, "live-1").await;
        assert!(start.is_some_and(|start| start <= first_new.0), "{replica} offers {start:?}");
    }
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_slave_skips_nothing_for_a_consumer_that_only_its_master_has_seen() -> TestResult<()> {
    for settings in ["", "enableSlaveActingMaster = true\n"] {
        let dir = tempfile::tempdir()?;
        let tables =
            format!("{settings}{}{}", broker_table("a", free_port()), slave_table("a", 1, free_port(), dir.path()));
        check_start_after_loss_of_master(dir, &tables, 2).await?;
    }
    Ok(())
}

#[apply(simulated_test!)]
async fn a_dledger_group_skips_nothing_for_a_consumer_that_only_its_former_leader_has_seen() -> TestResult<()> {
    let (dir, ports) = (tempfile::tempdir()?, [(); 3].map(|()| free_port()));
    let tables = member_tables("d", &ports, dir.path()).concat();
    check_start_after_loss_of_master(dir, &tables, 3).await
}

#[apply(simulated_test!)]
async fn a_controller_mode_group_skips_nothing_for_a_consumer_that_only_its_former_master_has_seen() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let tables = group_tables(dir.path(), 2, "");
    check_start_after_loss_of_master(dir, &tables, 2).await
}
