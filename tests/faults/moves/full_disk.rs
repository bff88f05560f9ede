//! A move to a disk that has no room for the copy.

use std::fs;

use mqcontainer_protocol::codes::request;

use super::nodes::{controller, nodes, peer, prepare_nodes, run_once, write_replica};
use super::{LOOPBACK, slave};
use crate::disk;
use crate::support::cluster::Cluster;
use crate::support::namespaces::{run_isolated, run_script};
use crate::support::{TestClient, TestResult, broker_table, free_port, get, until};

/// The new container's disk has 16 MiB. Each broker name gets 55% of that.
const MESSAGES: usize = 90;
const BODY_BYTES: usize = 100 << 10;
const SMALL_FILES: &str = "mappedFileSizeCommitLog = \"512KiB\"\nmaxMessageSize = \"128KiB\"\nmaxHashSlotNum = 1000\n";
const FORCED_CLEANING: &str = "cleanFileForciblyEnable = true\ncleanResourceInterval = 100\n";

/// How the operator ends the wait.
#[derive(Clone, Copy, PartialEq)]
enum Remedy {
    AddSpace,
    DeleteMarker,
}

/// Returns the HA settings of the replica in a container.
type Mode = fn(&Cluster, usize) -> String;

fn check_isolated(mode: Mode, remedy: Remedy) -> TestResult<()> {
    run_in_namespace(check(mode, remedy))
}

fn run_in_namespace(test: impl Future<Output = TestResult<()>>) -> TestResult<()> {
    run_isolated(|| {
        run_script("ip link set lo up")?;
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?.block_on(test)
    })
}

async fn check(mode: Mode, remedy: Remedy) -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    disk::mount(dir.path(), "16m")?;
    let mut cluster = prepare_nodes(&[LOOPBACK; 2], 1 << 30);
    let on_small_disk =
        |name: &str| format!("{SMALL_FILES}{FORCED_CLEANING}storePathRootDir = {:?}\n", dir.path().join(name));
    let port = free_port();
    let resident = format!("{LOOPBACK}:{port}");
    let resident_table = broker_table("resident", port) + &on_small_disk("resident");
    write_replica(&cluster.hosts[0], &(mode(&cluster, 0) + SMALL_FILES));
    cluster.hosts[1].file.edit(&resident_table);
    cluster.start();
    let client = TestClient::new();
    let body = "x".repeat(BODY_BYTES);
    for broker in [&cluster.hosts[0].broker("a"), &resident] {
        until("the broker accepts messages", || async { client.send(broker, "t", "first").await.is_ok() }).await;
        for _ in 0..MESSAGES {
            client.send(broker, "t", &body).await?;
        }
    }

    write_replica(&cluster.hosts[1], &(mode(&cluster, 1) + &on_small_disk("a") + &resident_table));
    run_once(&cluster.hosts[1], "reload").ok();
    until_copy_waits(&cluster, 3).await;
    cluster.hosts[1].kill_and_restart();
    until_copy_waits(&cluster, 3).await;
    assert_eq!(client.offset(&resident, request::GET_MIN_OFFSET, "t").await?.0, 0);

    let marker = dir.path().join("a/first-copy");
    match remedy {
        Remedy::AddSpace => run_script(&format!("mount -t tmpfs -o remount,size=32m disk {}", dir.path().display()))?,
        Remedy::DeleteMarker => fs::remove_file(&marker)?,
    }
    cluster.await_health(3);
    until("the copy is complete", || async { !marker.exists() }).await;
    let has_first_file = |name: &str| dir.path().join(name).join("commitlog/00000000000000000000").exists();
    assert_eq!(has_first_file("a") && has_first_file("resident"), remedy == Remedy::AddSpace);
    Ok(())
}

async fn until_copy_waits(cluster: &Cluster, broker_count: usize) {
    until("status reports the missing space", || async {
        let status = cluster.shell().run(&format!("status --brokers {broker_count}"));
        status.code != 0
            && status.stdout.contains("commit log does not fit")
            && !status.stdout.contains("expected brokers")
    })
    .await;
}

#[test]
fn a_slave_waits_until_the_operator_accepts_forced_cleaning() -> TestResult<()> {
    check_isolated(|_, node| ["", "brokerRole = \"SLAVE\"\nbrokerId = 1\n"][node].to_owned(), Remedy::DeleteMarker)
}

#[test]
fn a_replica_in_controller_mode_waits_for_space() -> TestResult<()> {
    check_isolated(
        |cluster, _| format!("enableControllerMode = true\ncontrollerAddr = {:?}\n", controller(cluster)),
        Remedy::AddSpace,
    )
}

#[test]
fn a_dledger_member_waits_for_space() -> TestResult<()> {
    let mode: Mode = |cluster, node| {
        format!(
            "enableDLegerCommitLog = true\ndLegerSelfId = \"n{node}\"\ndLegerPeers = \"{};{}\"\nraft.learners = \"n1\"\n",
            peer(&cluster.hosts[0]),
            peer(&cluster.hosts[1])
        )
    };
    check_isolated(mode, Remedy::AddSpace)
}

/// The quarantined store stays on the disk, so a second copy does not fit.
async fn check_resync(node: usize) -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    disk::mount(dir.path(), "16m")?;
    let store = dir.path().join("a");
    let mut cluster = prepare_nodes(&[LOOPBACK; 2], 1 << 30);
    let roles = [String::new(), slave(1)];
    write_replica(&cluster.hosts[1 - node], &format!("{}{SMALL_FILES}", roles[1 - node]));
    write_replica(
        &cluster.hosts[node],
        &format!("{}{SMALL_FILES}{FORCED_CLEANING}storePathRootDir = {store:?}\n", roles[node]),
    );
    cluster.start();
    cluster.await_health(2);
    let client = TestClient::new();
    for _ in 0..MESSAGES {
        client.send(&cluster.hosts[0].broker("a"), "t", &"x".repeat(BODY_BYTES)).await?;
    }
    until("the slave has all messages", || async {
        let end = client.offset(&cluster.hosts[1].broker("a"), request::GET_MAX_OFFSET, "t").await;
        end.is_ok_and(|end| usize::try_from(end.0) == Ok(MESSAGES))
    })
    .await;

    fs::write(store.join("give-way"), "")?;
    cluster.hosts[node].kill_and_restart();
    if node == 0 {
        let http = cluster.hosts[node].http().parse()?;
        // A master is not registered before it has the log.
        until("the master reports the missing space", || async {
            get(http, "/readyz").await.is_ok_and(|(_, body)| body.contains("commit log does not fit"))
        })
        .await;
    } else {
        until_copy_waits(&cluster, 2).await;
    }
    fs::remove_dir_all(store.join("set-aside"))?;
    until("the copy is complete", || async { !store.join("first-copy").exists() }).await;
    cluster.await_health(2);
    assert!(store.join("commitlog/00000000000000000000").exists());
    Ok(())
}

#[test]
fn a_master_that_resyncs_waits_for_space() -> TestResult<()> {
    run_in_namespace(check_resync(0))
}

#[test]
fn a_slave_that_resyncs_waits_for_space() -> TestResult<()> {
    run_in_namespace(check_resync(1))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removing_the_only_replica_with_the_oldest_messages_is_a_risk() -> TestResult<()> {
    let mut cluster = prepare_nodes(&[LOOPBACK; 2], 1 << 30);
    write_replica(&cluster.hosts[0], SMALL_FILES);
    write_replica(
        &cluster.hosts[1],
        &format!("{}{SMALL_FILES}{FORCED_CLEANING}limits.max_store_size = \"1MiB\"\n", slave(1)),
    );
    cluster.start();
    cluster.await_health(2);
    let client = TestClient::new();
    for _ in 0..20 {
        client.send(&cluster.hosts[0].broker("a"), "t", &"x".repeat(BODY_BYTES)).await?;
    }
    until("the slave has deleted its first file", || async {
        client
            .offset(&cluster.hosts[1].broker("a"), request::GET_MIN_OFFSET, "t")
            .await
            .is_ok_and(|offset| offset.0 > 0)
    })
    .await;
    for (node, is_risky) in nodes(&cluster).zip([true, false]) {
        node.file.remove("broker");
        let plan = run_once(node, "reload --dry-run").ok();
        assert_eq!(plan.contains("the other replicas lack its oldest messages"), is_risky, "{plan}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slave_that_knows_only_the_ha_address_completes_its_first_copy() -> TestResult<()> {
    let mut cluster = prepare_nodes(&[LOOPBACK; 2], 1 << 30);
    let ha_port = free_port();
    // No NameServer can report a master to a slave of another name.
    let master = broker_table("other", free_port());
    cluster.hosts[0].file.edit(&format!("{master}haListenPort = {ha_port}\n"));
    cluster.start();
    cluster.await_health(1);
    cluster.shell().ok("send t hello");
    write_replica(&cluster.hosts[1], &format!("{}haMasterAddress = \"{LOOPBACK}:{ha_port}\"\n", slave(1)));
    cluster.hosts[1].kill_and_restart();
    let store = &cluster.hosts[1].store("a");
    until("the copy is complete", || async {
        store.join("commitlog/00000000000000000000").exists() && !store.join("first-copy").exists()
    })
    .await;
    Ok(())
}
