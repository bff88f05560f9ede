//! Tests that every store written by an earlier release opens intact in this one.
//! `tests/fixtures/stores/README.md` describes the stores, and how to add those of a release.
//!
//! The tests set the broker's wall clock relative to the time of writing, so their results do not depend on the date.

mod contents;
mod damage;
mod hosts;
mod light_queues;
mod pending;
mod promotion;
mod server;
mod users;

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use mqcontainer_store::file_names::RECENT_MASTER;
use pending::Handles;
use server::{Server, StoreDirs, Writer};

use crate::support::store_fixtures::{assert_files_are_classified, versions};
use crate::support::{TestClient, TestResult, until};

/// An age of the stores at which none of their pending work is due.
const AGE_NOTHING_DUE: Duration = Duration::from_secs(60);

/// An age of the stores at which all of their pending work is overdue.
const AGE_ALL_OVERDUE: Duration = Duration::from_secs(10 * 365 * 86_400);

const MEMBERS: [&str; 3] = ["n0", "n1", "n2"];

/// The file that holds the clients' handles, by broker name.
const HANDLES_FILE: &str = "handles.json";

#[apply(simulated_test!)]
async fn master_store_opens_intact() -> TestResult<()> {
    for version in versions(1) {
        let server = Server::open(StoreDirs::unpack(&version)?, &["master"], AGE_NOTHING_DUE).await?;
        contents::check_all(&TestClient::new(), &server.addresses["master"]).await?;
        contents::check_next_offset(&TestClient::new(), &server.addresses["master"]).await?;
        server.stop().await;
    }
    Ok(())
}

/// The slave runs without its master, so replication cannot hide any lost data.
#[apply(simulated_test!)]
async fn slave_store_opens_intact() -> TestResult<()> {
    for version in versions(1) {
        let server = Server::open(StoreDirs::unpack(&version)?, &["slave"], AGE_NOTHING_DUE).await?;
        contents::check_all(&TestClient::new(), &server.addresses["slave"]).await?;
        server.stop().await;
    }
    Ok(())
}

/// Master and slave run together, and neither may discard data that the other lacks.
#[apply(simulated_test!)]
async fn master_and_slave_stores_open_intact() -> TestResult<()> {
    for version in versions(1) {
        let server = Server::open(StoreDirs::unpack(&version)?, &["master", "slave"], AGE_NOTHING_DUE).await?;
        for name in ["slave", "master"] {
            contents::check_all(&TestClient::new(), &server.addresses[name]).await?;
        }
        contents::check_next_offset(&TestClient::new(), &server.addresses["master"]).await?;
        server.stop().await;
    }
    Ok(())
}

#[apply(simulated_test!)]
async fn dledger_stores_open_intact() -> TestResult<()> {
    for version in versions(1) {
        let server = Server::open(StoreDirs::unpack(&version)?, &MEMBERS, AGE_NOTHING_DUE).await?;
        let client = TestClient::new();
        let leader = contents::leader(&client, server.namesrv(), "group").await?;
        contents::check_all(&client, &leader).await?;
        contents::check_next_offset(&client, &leader).await?;
        for name in MEMBERS {
            contents::check_messages(&client, &server.addresses[name]).await?;
        }
        server.stop().await;
    }
    Ok(())
}

#[apply(simulated_test!)]
async fn broker_and_controller_stores_open_intact() -> TestResult<()> {
    for version in versions(2) {
        // The Controller runs alone at first, so its state can only come from its own store.
        let server = Server::open(StoreDirs::unpack(&version)?, &["controller"], AGE_NOTHING_DUE).await?;
        until("the Controller knows the SyncStateSet", || async {
            let Ok((_, body)) = server.running.http_get("/brokers").await else { return false };
            let group = &serde_json::from_str::<serde_json::Value>(&body).unwrap()["controller"]["brokers"][0];
            group["name"] == "controlled" && group["sync_state_set"] == serde_json::json!([1])
        })
        .await;
        let server = Server::open(server.stop().await, &["controller", "replica"], AGE_NOTHING_DUE * 2).await?;
        let client = TestClient::new();
        let master = contents::leader(&client, server.namesrv(), "controlled").await?;
        contents::check_all(&client, &master).await?;
        contents::check_next_offset(&client, &master).await?;
        server.stop().await;
    }
    Ok(())
}

#[apply(simulated_test!)]
async fn users_and_light_queues_are_intact() -> TestResult<()> {
    let groups: [(&str, &[&str]); 3] =
        [("pair", &["master"]), ("group", &MEMBERS), ("controlled", &["controller", "replica"])];
    for version in versions(3) {
        for (broker_name, stores) in groups {
            let server = Server::open(StoreDirs::unpack(&version)?, stores, AGE_NOTHING_DUE).await?;
            let client = TestClient::new();
            let master = contents::leader(&client, server.namesrv(), broker_name).await?;
            users::check(&master).await?;
            light_queues::check(&client, &master).await?;
            server.stop().await;
        }
        let server = Server::open(StoreDirs::unpack(&version)?, &["slave"], AGE_NOTHING_DUE).await?;
        users::check(&server.addresses["slave"]).await?;
        server.stop().await;
    }
    Ok(())
}

/// A master that stops gracefully writes a snapshot of its term state to the commit log.
#[apply(simulated_test!)]
async fn a_stopped_master_keeps_its_queue_locks() -> TestResult<()> {
    for version in versions(6) {
        let server = Server::open(StoreDirs::unpack(&version)?, &["controller", "replica"], Duration::ZERO).await?;
        let client = TestClient::new();
        let master = contents::leader(&client, server.namesrv(), "controlled").await?;
        assert!(!contents::try_lock(&client, &master, "other").await?);
        assert!(contents::try_lock(&client, &master, "holder").await?);
        server.stop().await;
    }
    Ok(())
}

/// Opens the stores when all their pending work is overdue.
async fn assert_overdue_work_is_delivered(broker_name: &str, stores: &[&'static str]) -> TestResult<()> {
    for version in versions(2) {
        let (server, client) =
            (Server::open(StoreDirs::unpack(&version)?, stores, AGE_ALL_OVERDUE).await?, TestClient::new());
        let master = contents::leader(&client, server.namesrv(), broker_name).await?;
        pending::check_delivered(&client, &master, pending::HandlesUsed::No).await?;
        server.stop().await;
    }
    Ok(())
}

/// Opens the stores before their pending work is due, uses the old handles, and opens them again when the rest is due.
async fn assert_pending_work_is_kept(broker_name: &str, stores: &[&'static str]) -> TestResult<()> {
    for version in versions(2) {
        let dirs = StoreDirs::unpack(&version)?;
        let handles: BTreeMap<String, Handles> = serde_json::from_slice(&fs::read(dirs.path().join(HANDLES_FILE))?)?;
        let server = Server::open(dirs, stores, AGE_NOTHING_DUE).await?;
        let client = TestClient::new();
        let master = contents::leader(&client, server.namesrv(), broker_name).await?;
        pending::check_pending_and_use_handles(&client, &master, &handles[broker_name]).await?;

        let (server, client) = (Server::open(server.stop().await, stores, AGE_ALL_OVERDUE).await?, TestClient::new());
        let master = contents::leader(&client, server.namesrv(), broker_name).await?;
        pending::check_delivered(&client, &master, pending::HandlesUsed::Yes).await?;
        server.stop().await;
    }
    Ok(())
}

#[apply(simulated_test!)]
async fn a_master_delivers_overdue_work() -> TestResult<()> {
    assert_overdue_work_is_delivered("pair", &["master", "slave"]).await
}

#[apply(simulated_test!)]
async fn a_dledger_group_delivers_overdue_work() -> TestResult<()> {
    assert_overdue_work_is_delivered("group", &MEMBERS).await
}

#[apply(simulated_test!)]
async fn a_broker_under_a_controller_delivers_overdue_work() -> TestResult<()> {
    assert_overdue_work_is_delivered("controlled", &["controller", "replica"]).await
}

#[apply(simulated_test!)]
async fn a_master_keeps_pending_work_and_accepts_old_handles() -> TestResult<()> {
    assert_pending_work_is_kept("pair", &["master"]).await
}

#[apply(simulated_test!)]
async fn a_dledger_group_keeps_pending_work_and_accepts_old_handles() -> TestResult<()> {
    assert_pending_work_is_kept("group", &MEMBERS).await
}

#[apply(simulated_test!)]
async fn a_broker_under_a_controller_keeps_pending_work_and_accepts_old_handles() -> TestResult<()> {
    assert_pending_work_is_kept("controlled", &["controller", "replica"]).await
}

/// A backup has no consume queues, index or timer wheel, and the restored Controller starts empty.
async fn assert_backup_keeps_everything(broker_name: &str, stores: &[&'static str]) -> TestResult<()> {
    for version in versions(3) {
        let dirs = StoreDirs::unpack(&version)?;
        let handles: BTreeMap<String, Handles> = serde_json::from_slice(&fs::read(dirs.path().join(HANDLES_FILE))?)?;
        let restored = dirs.back_up_and_restore(stores)?;
        let server = Server::open(restored, stores, AGE_NOTHING_DUE).await?;
        let client = TestClient::new();
        let master = contents::leader(&client, server.namesrv(), broker_name).await?;
        contents::check_all(&client, &master).await?;
        users::check(&master).await?;
        light_queues::check(&client, &master).await?;
        pending::check_pending_and_use_handles(&client, &master, &handles[broker_name]).await?;

        let restored = server.stop().await.back_up_and_restore(stores)?;
        let server = Server::open(restored, stores, AGE_ALL_OVERDUE).await?;
        let master = contents::leader(&client, server.namesrv(), broker_name).await?;
        pending::check_delivered(&client, &master, pending::HandlesUsed::Yes).await?;
        server.stop().await;
    }
    Ok(())
}

#[apply(simulated_test!)]
async fn a_backup_of_a_master_keeps_pending_work() -> TestResult<()> {
    assert_backup_keeps_everything("pair", &["master", "slave"]).await
}

#[apply(simulated_test!)]
async fn a_backup_of_a_dledger_group_keeps_pending_work() -> TestResult<()> {
    assert_backup_keeps_everything("group", &MEMBERS).await
}

#[apply(simulated_test!)]
async fn a_backup_of_a_broker_under_a_controller_keeps_pending_work() -> TestResult<()> {
    assert_backup_keeps_everything("controlled", &["controller", "replica"]).await
}

/// Writes the stores that the other tests open, to the directory in `WRITE_STORES` or else to a temporary one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn this_release_writes_the_same() -> TestResult<()> {
    let (dir, client) = (tempfile::tempdir()?, TestClient::new());
    let writer = Writer::start(dir.path())?;
    let mut handles = BTreeMap::new();
    for broker_name in ["pair", "group", "controlled"] {
        let master = contents::leader(&client, &writer.namesrv, broker_name).await?;
        contents::write(&client, &master).await?;
        contents::check_all(&client, &master).await?;
        users::write(&master).await;
        light_queues::write(&client, &master).await?;
        handles.insert(broker_name, pending::write(&client, &master, broker_name).await?);
    }
    for name in ["slave", "n0", "n1", "n2"] {
        // A replica refuses pulls until it knows the topic.
        contents::wait_for_metadata(&client, &writer.addresses[name]).await;
        contents::check_messages(&client, &writer.addresses[name]).await?;
        users::wait_until_replicated(&writer.addresses[name]).await;
    }
    for name in ["master", "n0", "n1", "n2"] {
        pending::wait_until_saved(&dir.path().join(name)).await;
    }
    assert!(contents::try_lock(&client, &writer.addresses["replica"], "holder").await?);
    writer.stop_and_kill(&client).await?;
    for name in ["master", "slave", "n0", "n1", "n2", "replica"] {
        assert_files_are_classified(&dir.path().join(name));
    }
    // The marker is empty, so `assert_files_are_classified` checks all there is to it when the stores are opened.
    assert!(dir.path().join("replica").join(RECENT_MASTER).exists());
    if let Some(target) = std::env::var_os("WRITE_STORES").map(PathBuf::from) {
        server::save_fixtures(dir.path(), &target)?;
        fs::write(target.join(HANDLES_FILE), serde_json::to_string_pretty(&handles)? + "\n")?;
    }
    Ok(())
}
