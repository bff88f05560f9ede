//! Replica groups that start on a disk that is too full for sends.

use std::path::Path;
use std::sync::Arc;

use mqcontainer_env::Env;
use mqcontainer_protocol::codes::response;
use tempfile::TempDir;

use super::controller_mode::group_tables;
use crate::support::consumer::Consumer;
use crate::support::faulty_disk::{Faults, FaultyDisk};
use crate::support::pending_work::{commit_offset, committed_offset, open_transaction};
use crate::support::{
    TestClient, TestContainer, TestResult, broker_table, create_topic_command, free_port, member_tables,
    only_on_master, send_command, until,
};

/// Starts the brokers of `tables` on a disk that has no room even for pending work.
async fn start_on_full_disk(dir: TempDir, tables: &str) -> TestResult<TestContainer> {
    let faults = Arc::new(Faults::default());
    faults.is_full.store(true, std::sync::atomic::Ordering::SeqCst);
    let disk = Arc::new(FaultyDisk { dir: dir.path().to_owned(), faults });
    TestContainer::start_in(dir, tables, |env| Env { disk, ..env }).await
}

/// Creates a topic as soon as there is a master, and returns the master's address.
async fn create_on_master(running: &TestContainer, client: &TestClient, topic: &str) -> String {
    let master = std::cell::OnceCell::new();
    until("a master has created the topic", || async {
        for broker in running.container.brokers() {
            if client.call(&broker.endpoint, only_on_master(create_topic_command(topic, "NORMAL", 1))).await.is_ok() {
                return master.set(broker.endpoint).is_ok();
            }
        }
        false
    })
    .await;
    master.into_inner().unwrap()
}

async fn until_replicated(running: &TestContainer, client: &TestClient, master: &str) {
    until("all replicas have the master's log", || async {
        let status = client.ha_status(master).await.unwrap();
        let caught_up = status.ha_connection_info.iter().filter(|link| link.diff == 0);
        caught_up.count() == running.container.brokers().len() - 1
    })
    .await;
}

async fn assert_consumers_are_served(tables: impl FnOnce(&Path) -> String) -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let tables = tables(dir.path());
    let running = TestContainer::start_in(dir, &tables, |env| env).await?;
    let client = TestClient::new();
    let master = create_on_master(&running, &client, "t").await;
    until_replicated(&running, &client, &master).await;
    client.send(&master, "t", "kept").await?;
    let mut rollback = open_transaction(&client, &master).await?;
    rollback.ext.set("commitOrRollback", 12);
    until_replicated(&running, &client, &master).await;

    let running = start_on_full_disk(running.stop().await, &tables).await?;
    let client = TestClient::new();
    let master = create_on_master(&running, &client, "new").await;
    until_replicated(&running, &client, &master).await;
    let refused = client.call_any_code(&master, send_command("t", None, "refused".into())).await?;
    assert_eq!(refused.code, response::SERVICE_NOT_AVAILABLE, "{refused:?}");
    assert_eq!(client.pull_all(&master, "t", 1).await?, ["kept"]);
    assert_eq!(Consumer::new(&master, "g").pop("t", 1, 600_000).await[0].body, "kept");
    client.call(&master, rollback).await?;
    commit_offset(&client, &master, 1).await?;
    until_replicated(&running, &client, &master).await;
    for broker in running.container.brokers() {
        until("the replica has the offset", || async {
            committed_offset(&client, &broker.endpoint).await.ok() == Some(1)
        })
        .await;
        assert_eq!(broker.restarts, 0);
    }
    running.stop().await;
    Ok(())
}

/// The election timeout is long, so that the leader keeps its role when the machine stalls.
fn dledger_tables(dir: &Path) -> String {
    let members = member_tables("d", &[free_port(), free_port(), free_port()], dir).concat();
    format!("raft.election_timeout_millis = [2500, 3500]\n{members}")
}

#[apply(simulated_test!)]
async fn a_dledger_group_serves_consumers() -> TestResult<()> {
    assert_consumers_are_served(dledger_tables).await
}

#[apply(simulated_test!)]
async fn a_group_in_controller_mode_serves_consumers() -> TestResult<()> {
    assert_consumers_are_served(|dir| group_tables(dir, 2, "slaveTimeout = 20000\n")).await
}

#[apply(simulated_test!)]
async fn a_master_that_waits_for_its_slave_serves_consumers() -> TestResult<()> {
    assert_consumers_are_served(|dir| {
        let [master, slave] = [free_port(), free_port()].map(|port| broker_table("a", port));
        format!(
            "totalReplicas = 2\ninSyncReplicas = 2\nslaveTimeout = 20000\n{master}brokerRole = \"SYNC_MASTER\"\n\
             {slave}brokerRole = \"SLAVE\"\nbrokerId = 1\nstorePathRootDir = {:?}\n",
            dir.join("slave")
        )
    })
    .await
}

#[apply(simulated_test!)]
async fn a_new_dledger_group_elects_a_leader() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let tables = dledger_tables(dir.path());
    let running = start_on_full_disk(dir, &tables).await?;
    create_on_master(&running, &TestClient::new(), "t").await;
    assert!(running.container.brokers().iter().all(|broker| broker.restarts == 0));
    running.stop().await;
    Ok(())
}
