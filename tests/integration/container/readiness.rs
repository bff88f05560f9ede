//! Readiness of replicas. "Ready" means that an operator may stop the next broker, so a replica is ready only when it
//! has caught up.

use std::cell::Cell;
use std::path::Path;

use serde_json::Value;

use crate::support::{TestClient, TestContainer, TestResult, broker_table, free_port, member_tables, until};

/// Limits replication to 64 KiB per second and replica, so that replicating the test messages takes a few seconds.
const THROTTLED_REPLICATION: &str = "haFlowControlEnable = true\nmaxHaTransferByteInSecond = 65536\n";
const MESSAGES: usize = 64;

/// Sends `MESSAGES` messages, each to the first master that the NameServer currently reports, because the group may
/// elect a new one meanwhile. Returns the address of the master that accepted the last message.
async fn send_messages(peer: &TestClient, namesrv: &str) -> String {
    let last_master = Cell::new(String::new());
    for number in 0..MESSAGES {
        let body = format!("{number} {}", "x".repeat(4_000));
        until("a master accepts the message", || async {
            let masters = peer.route(namesrv, "TBW102").await.unwrap_or_default();
            let Some((_, master)) = masters.first() else { return false };
            last_master.set(master.clone());
            peer.send(master, "T", &body).await.is_ok()
        })
        .await;
    }
    last_master.take()
}

/// Adds a broker with the configuration `text` and waits until `/readyz?broker=<name>` reports it as ready. Asserts
/// that its commit log has reached the offset `master_max_offset` by then. Returns the broker's line of `/readyz`.
async fn add_replica_and_await_ready(
    running: &TestContainer,
    name: &str,
    text: &str,
    master_max_offset: i64,
) -> TestResult<String> {
    let conf = running.file("copy.conf");
    let common = "brokerIP1 = 127.0.0.1\nmappedFileSizeCommitLog = 16777216\n";
    std::fs::write(&conf, format!("{common}{}", text.replace("[[broker]]", "").replace('"', "")))?;
    let added = TestClient::new().add_broker(&running.admin, &conf).await?;
    assert_eq!(added.code, 0, "{:?}", added.remark);
    let path = format!("/readyz?broker={name}");
    until("the replica is ready", || async {
        let Ok((status, text)) = running.http_get(&path).await else { return false };
        let has_caught_up = replication_status(running, name)
            .await
            .is_some_and(|replica| replica["end"].as_i64() >= Some(master_max_offset));
        assert!(status != 200 || has_caught_up, "{text}");
        status == 200
    })
    .await;
    let line = running.http_get(&path).await?.1.lines().next().unwrap_or_default().to_owned();
    until("all brokers are ready", || async {
        running.http_get("/readyz").await.is_ok_and(|(status, _)| status == 200)
    })
    .await;
    Ok(line)
}

/// Returns the replication status of the broker `name`, which is its `copy` field in `/brokers`. In that object, `of`
/// is the master's address and `end` is the max offset of the replica's commit log.
async fn replication_status(running: &TestContainer, name: &str) -> Option<Value> {
    let body: Value = serde_json::from_str(&running.http_get("/brokers").await.ok()?.1).ok()?;
    let is_match =
        |broker: &&Value| format!("{}_{}_{}", broker["cluster"], broker["name"], broker["id"]).replace('"', "") == name;
    body["brokers"].as_array()?.iter().find(is_match).map(|broker| broker["copy"].clone())
}

fn slave_conf(port: u16, dir: &Path) -> String {
    let store = dir.join("a-1");
    format!("{}brokerRole = SLAVE\nbrokerId = 1\nstorePathRootDir = {}\n", broker_table("a", port), store.display())
}

#[apply(simulated_test!)]
async fn a_slave_is_ready_when_caught_up_or_when_its_master_is_offline() -> TestResult<()> {
    let (master, other) = (free_port(), free_port());
    let running =
        TestContainer::start(&(broker_table("a", master) + THROTTLED_REPLICATION + &broker_table("b", other))).await?;
    let peer = TestClient::new();
    let address = format!("127.0.0.1:{master}");
    assert_eq!(send_messages(&peer, &running.namesrv).await, address);
    let master_max_offset = peer.ha_status(&address).await?.master_commit_log_max_offset;
    let table = slave_conf(free_port(), running.dir.path());
    let line = add_replica_and_await_ready(&running, "DefaultCluster_a_1", &table, master_max_offset).await?;
    assert_eq!(line, "DefaultCluster_a_1 serving");
    let replica = replication_status(&running, "DefaultCluster_a_1")
        .await
        .ok_or("/brokers has no replication status for the slave")?;
    assert_eq!(
        (&replica["of"], &replica["bytes_behind"], &replica["caught_up"]),
        (&address.into(), &0.into(), &true.into())
    );

    peer.remove_broker(&running.admin, "a").await?;
    let master_offline_line = format!("DefaultCluster_a_1 serving: its master 127.0.0.1:{master} is unreachable\n");
    until("/readyz reports that the slave is ready and its master is offline", || async {
        running
            .http_get("/readyz")
            .await
            .is_ok_and(|(status, text)| status == 200 && text.contains(&master_offline_line))
    })
    .await;
    // The `broker` parameter is either a broker name, which selects all brokers with that name, or one broker's full
    // identity.
    assert_eq!(running.http_get("/readyz?broker=b").await?.1.lines().next(), Some("DefaultCluster_b_0 serving"));
    assert_eq!(running.http_get("/readyz?broker=c").await?, (404, "no broker c here; /readyz lists all\n".to_owned()));
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_dledger_member_with_a_new_disk_is_ready_once_caught_up() -> TestResult<()> {
    let (dir, ports) = (tempfile::tempdir()?, [free_port(), free_port(), free_port()]);
    let tables: Vec<String> =
        member_tables("g", &ports, dir.path()).iter().map(|table| format!("{table}{THROTTLED_REPLICATION}")).collect();
    let running = TestContainer::start_in(dir, &tables.concat(), |env| env).await?;
    until("the group is ready", || async { running.http_get("/readyz").await.is_ok_and(|(status, _)| status == 200) })
        .await;
    let peer = TestClient::new();
    let leader = send_messages(&peer, &running.namesrv).await;
    let leader_max_offset = peer.ha_status(&leader).await?.master_commit_log_max_offset;
    let replaced = ports.iter().position(|port| !leader.ends_with(&format!(":{port}"))).ok_or("no follower")?;
    peer.remove_broker_id(&running.admin, "g", i64::try_from(replaced)?).await?;
    std::fs::remove_dir_all(running.file(&format!("g-{replaced}")))?;
    let name = format!("DefaultCluster_g_{replaced}");
    let line = add_replica_and_await_ready(&running, &name, &tables[replaced], leader_max_offset).await?;
    assert_eq!(line, format!("{name} (n{replaced}) serving"));
    running.stop().await;
    Ok(())
}
