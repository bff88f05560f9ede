//! What the procedures rely on: `status` waits for a new replica, a stopping master passes on its offsets, a master can
//! forget a slave, and `broker list` and `doctor` show where the replicas are.

use serde_json::Value;

use super::nodes::{DOCTOR, assert_replicas_on, nodes, prepare_nodes, write_replica};
use super::witness::{BYTES_PER_SECOND, send_backlog};
use super::{LOOPBACK, slave};
use crate::support::namespaces::{run_isolated, run_script};
use crate::support::pending_work::{commit_offset, committed_offset};
use crate::support::{TestClient, TestResult, broker_table, free_port, until};

const FAILED: i32 = 2;
const UNHEALTHY: i32 = 5;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_waits_for_a_slave_that_its_master_already_counts_as_in_sync() -> TestResult<()> {
    // At this rate, the backlog takes most of an hour.
    let mut cluster = prepare_nodes(&[LOOPBACK; 2], 1_024);
    write_replica(&cluster.hosts[0], "");
    cluster.start();
    cluster.await_health(1);
    let client = TestClient::new();
    let master = cluster.hosts[0].broker("a");
    send_backlog(&client, &master).await?;
    write_replica(&cluster.hosts[1], &slave(1));
    cluster.hosts[1].kill_and_restart();
    until("the master counts the slave", || async { client.ha_status(&master).await.unwrap().in_sync_slave_nums == 1 })
        .await;
    let report = cluster.shell().run("status --brokers 2").expect(UNHEALTHY, "");
    assert!(report.contains(&format!("a ({}) has not caught up", cluster.hosts[1].broker("a"))), "{report}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopping_master_passes_its_last_offsets_to_its_slave() -> TestResult<()> {
    let mut cluster = prepare_nodes(&[LOOPBACK; 2], BYTES_PER_SECOND);
    write_replica(&cluster.hosts[0], super::MASTER);
    write_replica(&cluster.hosts[1], &slave(1));
    cluster.start();
    cluster.await_health(2);
    cluster.shell().ok("topic create t --queues 1");
    cluster.shell().ok("group create g");
    cluster.shell().run_with_input("send t", b"1\n2\n").ok();
    let client = TestClient::new();
    let [master, slave] = [0, 1].map(|node| &cluster.hosts[node]);
    // A slave that has just fetched the offsets would not fetch them again for 100 ms.
    commit_offset(&client, &master.broker("a"), 1).await?;
    until("the slave has the first offset", || async {
        committed_offset(&client, &slave.broker("a")).await.ok() == Some(1)
    })
    .await;
    commit_offset(&client, &master.broker("a"), 2).await?;
    client.remove_broker(&master.container(), "a").await?;
    assert_eq!(committed_offset(&client, &slave.broker("a")).await?, 2);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_forgets_a_slave_whose_container_was_stopped_instead_of_reloaded() -> TestResult<()> {
    let mut cluster = prepare_nodes(&[LOOPBACK; 2], BYTES_PER_SECOND);
    write_replica(&cluster.hosts[0], "");
    write_replica(&cluster.hosts[1], &slave(1));
    cluster.start();
    cluster.await_health(2);
    let forget = "broker forget a --id 1 --yes";
    cluster.shell().run(forget).expect(FAILED, "is still running");
    cluster.hosts[1].kill();
    cluster.shell().json_when("status", |status| status["warnings"].to_string().contains("broker forget a --id"));
    cluster.shell().run("broker forget a --id 1").expect(FAILED, "add --yes");
    // The master may notice the end of the link a moment after the NameServer.
    cluster.shell().json_when(forget, |_| true);
    cluster.shell().ok(forget);
    assert_replicas_on(&cluster, &[0]);
    until("the master has saved its list of slaves", || async {
        std::fs::read_to_string(cluster.hosts[0].store("a").join("slaves")).is_ok_and(|slaves| slaves.is_empty())
    })
    .await;
    Ok(())
}

#[tokio::test]
async fn status_and_doctor_show_containers_differing_settings_and_a_dead_host() -> TestResult<()> {
    let store = tempfile::tempdir()?;
    let mut cluster = prepare_nodes(&[LOOPBACK, "127.0.0.2"], BYTES_PER_SECOND);
    let neighbor = format!("{}storePathRootDir = {:?}\n", broker_table("b", free_port()), store.path());
    let master = "brokerRole = 'ASYNC_MASTER'\ntotalReplicas = 2\nfileReservedTime = 1\nenabledAppendPropCRC = false\n";
    write_replica(&cluster.hosts[0], master);
    write_replica(&cluster.hosts[1], &(slave(1) + &neighbor));
    cluster.start();
    cluster.await_health(3);
    let has_line = |text: &str, cells: [&str; 4]| text.lines().any(|line| line.split_whitespace().take(4).eq(cells));
    let text = cluster.shell().ok("status");
    assert!(has_line(&text, [cluster.hosts[0].container().as_str(), "1", "0", "0"]), "{text}");
    assert!(has_line(&text, [cluster.hosts[1].container().as_str(), "1", "1", "0"]), "{text}");

    let text = cluster.shell().run(DOCTOR).expect(UNHEALTHY, "");
    for key in ["fileReservedTime", "enabledAppendPropCRC"] {
        assert!(text.contains(&format!("PROBLEM [replicas] the replicas of a disagree on {key}")), "{text}");
    }
    assert_eq!(text.matches("[replicas]").count(), 2, "{text}");
    assert!(!cluster.shell().run(&format!("{DOCTOR},replicas")).stdout.contains("[replicas]"));

    cluster.hosts[1].kill();
    let client = TestClient::new();
    until("the master has lost its slave", || async {
        client.ha_status(&cluster.hosts[0].broker("a")).await.is_ok_and(|status| status.in_sync_slave_nums == 0)
    })
    .await;
    until("the host is down", || async { cluster.shell().run("status").stdout.contains("host 127.0.0.2 are down") })
        .await;
    let text = cluster.shell().run("status").expect(UNHEALTHY, "");
    let problems = Vec::from_iter(text.lines().filter(|line| line.starts_with("- ")));
    assert!(problems.len() == 1 && problems[0].contains("host 127.0.0.2 are down"), "{text}");
    assert!(has_line(&text, ["127.0.0.2", "0", "0", "2"]), "{text}");
    Ok(())
}

/// Starts a master on the first of two `hosts`, and its slave on the second. The master's container also has both
/// replicas of `b`, and `c`, which has no slave. Returns what the check `placement` finds.
fn placement_findings(hosts: [&str; 2]) -> TestResult<Vec<String>> {
    let mut cluster = prepare_nodes(&hosts, BYTES_PER_SECOND);
    let stores = tempfile::tempdir()?;
    let neighbors = [("b", String::new()), ("b", slave(1)), ("c", String::new())].map(|(name, settings)| {
        let port = free_port();
        format!("{}{settings}storePathRootDir = {:?}\n", broker_table(name, port), stores.path().join(port.to_string()))
    });
    write_replica(&cluster.hosts[0], &neighbors.concat());
    write_replica(&cluster.hosts[1], &slave(1));
    cluster.start();
    cluster.await_health(5);
    let list = cluster.shell().ok("broker list");
    for node in nodes(&cluster) {
        assert!(list.lines().any(|row| row.contains(&node.broker("a")) && row.ends_with(&node.container())), "{list}");
    }
    cluster.shell().ok(&format!("{DOCTOR},placement"));
    let report: Value = serde_json::from_str(&cluster.shell().run(&format!("{DOCTOR} --json")).stdout)?;
    let findings = report["findings"].as_array().unwrap().iter();
    Ok(findings.map(|finding| finding["problem"].as_str().unwrap().to_owned()).collect())
}

#[test]
fn doctor_warns_of_replicas_in_one_process_or_on_one_host_unless_the_cluster_is_on_loopback() -> TestResult<()> {
    run_isolated(|| {
        run_script("ip link set lo up; ip address add 198.18.0.1/32 dev lo; ip address add 198.18.0.2/32 dev lo")?;
        let one_process = "all 2 replicas of b run in one process, so they fail together";
        let one_host = "all 2 replicas of a run on the host 198.18.0.1, so they fail together";
        assert_eq!(placement_findings(["198.18.0.1", "198.18.0.1"])?, [one_host, one_process]);
        assert_eq!(placement_findings(["198.18.0.1", "198.18.0.2"])?, [one_process]);
        assert_eq!(placement_findings([LOOPBACK; 2])?, [""; 0]);
        Ok(())
    })
}
