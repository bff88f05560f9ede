//! The stores `secured`, `incomplete` and `namesrv`, from format version 7 on. Each was written by one host of a cluster.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use mqcontainer_protocol::body::route::BrokerRecord;
use mqcontainer_protocol::codes::own;
use mqcontainer_protocol::json;
use serde_json::Value;

use super::{contents, server};
use crate::support::cluster::{Cluster, ClusterBuilder, Mode};
use crate::support::requests::command;
use crate::support::shell::Shell;
use crate::support::store_fixtures::{assert_files_are_classified, copy_dir, versions, writer_program};
use crate::support::{TestClient, TestResult, broker_table, free_port, until};

const SECURED: &str = "secured";
const INCOMPLETE: &str = "incomplete";
const NAMESRV: &str = "namesrv";

const BROKERS_FILE: &str = "kvConfig.json.brokers";

fn builder(host_count: usize) -> ClusterBuilder {
    Cluster::builder(Mode::MasterSlave).hosts(host_count).settings(&format!("[defaults]{}", server::SETTINGS))
}

/// Saves a store in the directory that `WRITE_STORES` names, if any.
pub fn save(store: &Path, name: &str) -> TestResult<()> {
    std::env::var_os("WRITE_STORES").map_or(Ok(()), |target| copy_dir(store, &Path::new(&target).join(name)))
}

fn secured_host() -> ClusterBuilder {
    builder(1).proxies().secured()
}

/// The host gets new secrets, because a saved certificate would expire.
fn assert_stays_secured(store: &Path) -> TestResult<()> {
    let mut cluster = secured_host().build();
    copy_dir(store, &cluster.host("a").store("a"))?;
    let secured_file = fs::read(cluster.host("a").file.path())?;
    cluster.host("a").file.remove("security");
    // The store's users alone would name only the brokers.
    cluster.host("a").run("check").expect(1, "turns off (brokers broker_policies proxy proxy_policies servers)");

    fs::write(cluster.host("a").file.path(), secured_file)?;
    cluster.start();
    cluster.await_ready(1);
    assert_eq!(cluster.shell().ok("read t"), "private\n");
    cluster.host_mut("a").stop();
    assert_files_are_classified(&cluster.host("a").store("a"));
    Ok(())
}

#[test]
fn a_secured_store_opens_only_with_access_control() -> TestResult<()> {
    versions(7).iter().try_for_each(|version| assert_stays_secured(&version.unpack()?.path().join(SECURED)))
}

#[test]
fn this_release_writes_the_same_access_control() -> TestResult<()> {
    let mut cluster = secured_host().release(writer_program().as_ref()).start();
    cluster.shell().ok("topic create t --queues 1");
    cluster.shell().ok("send t private");
    cluster.host_mut("a").stop();
    let store = cluster.host("a").store("a");
    save(&store, SECURED)?;
    assert_stays_secured(&store)
}

/// Runs the slave without its master, so that it cannot fetch what it has lost.
async fn assert_slave_reports_lost_table(cluster: &mut Cluster) {
    cluster.host_mut("b").start();
    let shell = Shell::new(&cluster.host("b").namesrv());
    let finding = "has lost a file of its topics, groups or offsets";
    until("status reports the lost table", || async { shell.run("status").stdout.contains(finding) }).await;
    cluster.host_mut("b").stop();
    assert_files_are_classified(&cluster.host("b").store("a"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slave_remembers_its_lost_table() -> TestResult<()> {
    for version in versions(7) {
        let mut cluster = builder(2).build();
        copy_dir(&version.unpack()?.path().join(INCOMPLETE), &cluster.host("b").store("a"))?;
        assert_slave_reports_lost_table(&mut cluster).await;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn this_release_writes_the_same_lost_table() -> TestResult<()> {
    let mut cluster = builder(2).release(writer_program().as_ref()).start();
    let client = TestClient::new();
    contents::write(&client, &cluster.host("a").broker("a")).await?;
    contents::wait_for_metadata(&client, &cluster.host("b").broker("a")).await;
    cluster.host_mut("b").stop();
    cluster.host_mut("a").kill();

    let store = cluster.host("b").store("a");
    fs::remove_file(store.join("config/topics.json"))?;
    assert_slave_reports_lost_table(&mut cluster).await;
    // The file looks intact again, so only `losses` shows that it was lost.
    assert!(store.join("config/topics.json").exists());
    save(&store, INCOMPLETE)
}

/// Returns the address that the NameServer's file records as having held the data of the broker `a`.
fn saved_data_holder(file: &Path) -> Option<String> {
    let saved: Value = serde_json::from_slice(&fs::read(file).ok()?).ok()?;
    saved["brokers"]["a"]["dataHolder"].as_str().map(str::to_owned)
}

/// The file gets this test's ports. A NameServer ignores the file of another port, and contacts the saved brokers.
async fn assert_namesrv_remembers_broker(dir: &Path) -> TestResult<()> {
    let mut cluster = Cluster::empty();
    let host = cluster.add_container("a", "127.0.0.1");
    let written = dir.join(BROKERS_FILE);
    let former_address = saved_data_holder(&written).ok_or("the file names no replica with data")?;
    let address = format!("127.0.0.1:{}", free_port());
    let mut saved: Value = serde_json::from_str(&fs::read_to_string(written)?.replace(&former_address, &address))?;
    saved["port"] = host.namesrv().parse::<SocketAddr>()?.port().into();
    fs::create_dir_all(&host.data_dir)?;
    fs::write(host.data_dir.join(BROKERS_FILE), saved.to_string())?;

    host.start();
    let query = command(own::GET_BROKER_RECORD, &[("brokerName", "a")]);
    let record: BrokerRecord = json::from_java(&TestClient::new().call(&host.namesrv(), query).await?.body.to_bytes())?;
    assert_eq!(
        record,
        BrokerRecord { data_holder: Some(address.clone()), replicas: vec![address], ..BrokerRecord::default() }
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_name_server_remembers_its_brokers() -> TestResult<()> {
    for version in versions(7) {
        assert_namesrv_remembers_broker(&version.unpack()?.path().join(NAMESRV)).await?;
    }
    Ok(())
}

/// The NameServer is killed while the broker is registered, because the entry of a missing broker expires by date.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn this_release_writes_the_same_brokers() -> TestResult<()> {
    let mut cluster = Cluster::empty();
    let namesrv = cluster.add_container("namesrv", "127.0.0.1").namesrv();
    let tables = format!("container.namesrvAddr = '{namesrv}'\n{}", broker_table("a", free_port()));
    cluster.add_container("broker", "127.0.0.1").file.edit(&tables);
    for host in &mut cluster.hosts {
        host.start_release(writer_program().as_ref());
    }
    contents::write(&TestClient::new(), &cluster.host("broker").broker("a")).await?;
    let dir = cluster.host("namesrv").data_dir.clone();
    until("the NameServer has saved the broker", || async { saved_data_holder(&dir.join(BROKERS_FILE)).is_some() })
        .await;
    cluster.host_mut("namesrv").kill();
    save(&dir, NAMESRV)?;
    assert_namesrv_remembers_broker(&dir).await
}
