//! Tests of `group pause`, `group resume` and `group update --max-rate`, and of the places that show a group's limit.

use std::time::Instant;

use mqcontainer_protocol::ids::QueueOffset;
use serde_json::{Value, json};

use super::{FAILED, INCOMPLETE, dledger_tables, one_master, start};
use crate::support::consumer::Consumer;
use crate::support::shell::Shell;
use crate::support::{TestClient, TestContainer, TestResult, broker_table, free_port, pull_command, until};

fn limit(shell: &Shell) -> Value {
    let group = shell.json("group show g");
    json!([group["is_paused"], group["max_rate"], group["limit_exceptions"]])
}

/// Waits until this many brokers export a metric of group `g` with this value.
async fn until_series(running: &TestContainer, name: &str, value: u32, count: usize) {
    let is_wanted = |line: &&str| {
        line.starts_with(name) && line.contains("consumer_group=\"g\"") && line.ends_with(&format!(" {value}"))
    };
    until(&format!("{count} brokers report {name} {value}"), || async {
        running.http_get("/metrics").await.unwrap().1.lines().filter(is_wanted).count() == count
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_is_paused_slowed_and_resumed() -> TestResult<()> {
    let (_running, shell, broker) = one_master("").await?;
    shell.ok("topic create t --queues 1");
    shell.ok("send t x --count 32");
    shell.await_messages("t", 32);
    shell.run("group pause g").expect(FAILED, "group g does not exist");
    shell.run("group pause TOOLS_CONSUMER").expect(FAILED, "is a system group");
    shell.ok("group create g");
    shell.run("group update g --max-rate 0").expect(FAILED, "use group pause");

    let consumer = Consumer::new(&broker, "g");
    assert_eq!(shell.run("group pause g").expect(0, "retention continues"), "Updated group g on a.\n");
    assert!(consumer.pull("t").await.is_empty());
    assert_eq!(shell.ok("read t --as-group g").lines().count(), 32);
    assert_eq!(shell.ok("group update g --max-rate 10 --max-retries 3"), "Updated group g on a.\n");
    assert_eq!(shell.json("group show g")["max_retries"], 3);
    shell.ok("group update g --ordered");
    shell.ok("mqadmin updateSubGroup -c DefaultCluster -g g");
    assert_eq!(limit(&shell), json!([true, 10, []]));

    let resumed_at = Instant::now();
    shell.ok("group resume g");
    assert_eq!(shell.ok("group resume g"), "No change to group g on a.\n");
    // The actor itself reads a single pull, and reader tasks read those of a burst.
    let mut count = consumer.pull("t").await.len();
    assert!((1..=5).contains(&count), "{count}");
    count += futures_util::future::join_all((0..100).map(|_| consumer.pull("t"))).await.iter().flatten().count();
    count += consumer.pop("t", 32, 60_000).await.len();
    assert!(count as f64 <= 5.0 + 10.0 * resumed_at.elapsed().as_secs_f64(), "{count}");

    shell.ok("group update g --max-rate none");
    assert_eq!(limit(&shell), json!([false, null, []]));
    assert_eq!(consumer.pull("t").await.len(), 32);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_is_shown_wherever_the_lag_is() -> TestResult<()> {
    let (running, shell, broker) = one_master("").await?;
    shell.ok("topic create t --queues 1");
    shell.ok("send t x --count 2");
    shell.await_messages("t", 2);
    shell.ok("group create g");
    Consumer::new(&broker, "g").commit("t", 1).await;
    assert!(!shell.ok("group list").contains("LIMIT"));
    shell.ok("group update g --max-rate 25");
    assert!(shell.ok("group list").contains(" 25/s "));
    shell.ok("group pause g");
    assert!(shell.ok("group list").contains(" paused "));
    assert!(shell.ok("group show g").contains("Delivery:     paused, and then at most 25 per second on each broker\n"));

    assert!(shell.run("broker drain a --dry-run").stdout.contains("g (paused)"));

    until_series(&running, "mqcontainer_consumer_paused", 1, 1).await;
    until_series(&running, "mqcontainer_consumer_max_rate", 25, 1).await;
    for (path, pointer) in [
        ("groups", "/items/0"),
        ("cluster/groups", "/items/0"),
        ("cluster/group?name=g", "/summary"),
        ("cluster/topic?name=t", "/groups/0"),
    ] {
        until(path, || async {
            let (_, body) = running.http_get(&format!("/api/v1/{path}")).await.unwrap();
            let body: Value = serde_json::from_str(&body).unwrap();
            body.pointer(pointer).is_some_and(|group| group["paused"] == true && group["max_rate"] == 25)
        })
        .await;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_covers_the_brokers_on_which_a_consumer_would_create_the_group() -> TestResult<()> {
    let tables = ["a", "b", "c"].map(|name| broker_table(name, free_port())).concat();
    let (_running, shell) = start(&(tables + "autoCreateSubscriptionGroup = false\n"), 3).await?;
    shell.ok("group create g --max-retries 3 --broker a");
    assert_eq!(shell.ok("group resume g"), "No change to group g on a.\n");
    assert_eq!(shell.ok("group pause g"), "Created group g on b.\nUpdated group g on a.\n");
    let groups = &shell.json("definitions export")["group"];
    assert_eq!(*groups, json!([{ "name": "g", "max_retries": 3, "paused": true, "brokers": ["a", "b"] }]));

    shell.ok("group resume g --broker b");
    assert_eq!(limit(&shell), json!([true, null, ["b"]]));
    assert!(shell.ok("group list").contains("paused (not on all brokers)"));
    assert!(shell.run("status").stdout.contains("group g differs between a and b (paused)"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_reports_a_master_that_it_does_not_reach() -> TestResult<()> {
    let (running, shell, _) = one_master("").await?;
    let peer = running.start_peer(&broker_table("b", free_port()), |env| env).await?;
    shell.ok("status --wait 60s --brokers 2");
    shell.ok("group create g");
    peer.stop().await;
    let paused = shell.run("group pause g");
    assert!(paused.stderr.contains("b is missing"), "{}", paused.stderr);
    assert_eq!(paused.expect(INCOMPLETE, "repeat the command"), "Updated group g on a.\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_is_a_definition_and_lifting_it_needs_a_confirmation() -> TestResult<()> {
    let (running, shell, _) = one_master("").await?;
    let file = running.file("definitions.toml");
    let with_file = |fields: &str, line: &str| {
        std::fs::write(&file, format!("[[group]]\nname = 'g'\n{fields}")).unwrap();
        shell.run(&format!("definitions {line} {}", file.display()))
    };
    with_file("max_rate = 0", "check").expect(FAILED, "set paused = true");
    with_file("attributes = { 'consume.paused' = 'true' }", "check").expect(FAILED, "instead of the attribute");
    with_file("max_rate = 5\npaused = true", "apply").ok();
    assert_eq!(limit(&shell), json!([true, 5, []]));
    assert_eq!(shell.json("definitions export")["group"], json!([{ "name": "g", "max_rate": 5, "paused": true }]));

    let differences = with_file("", "diff").stdout;
    assert!(
        differences.contains("paused true -> false") && differences.contains("resumes a paused group"),
        "{differences}"
    );
    with_file("", "apply").expect(FAILED, "--yes");
    assert_eq!(limit(&shell), json!([true, 5, []]));
    with_file("", "apply --yes").ok();
    assert_eq!(limit(&shell), json!([false, null, []]));
    Ok(())
}

/// Checks that all replicas of one broker name, which listen on `ports`, follow a pause and its end.
async fn check_replicas(tables: &str, ports: &[u16]) -> TestResult<()> {
    let (running, shell) = start(tables, ports.len()).await?;
    shell.ok("topic create t --queues 1");
    shell.ok("send t x");
    shell.ok("group create g");
    let client = TestClient::new();
    let delivers = async |port: u16| {
        let mut pull = pull_command("t", QueueOffset(0));
        pull.ext.set("consumerGroup", "g");
        !client.call_any_code(&format!("127.0.0.1:{port}"), pull).await.unwrap().body.is_empty()
    };
    shell.ok("group update g --max-rate 10");
    for (command, is_paused) in [("pause", true), ("resume", false), ("pause", true)] {
        shell.ok(&format!("group {command} g"));
        until_series(&running, "mqcontainer_consumer_paused", is_paused.into(), ports.len()).await;
        for port in ports {
            if is_paused {
                assert!(!delivers(*port).await);
            } else {
                until("the replica delivers", || delivers(*port)).await;
            }
        }
    }
    Ok(())
}

const READS_FROM_SLAVES: &str = "slaveReadEnable = true\n";

/// Returns the table of a replica of `a`, whose store is in `dir`.
fn replica_table(id: usize, port: u16, dir: &tempfile::TempDir, settings: &str) -> String {
    let store = dir.path().join(id.to_string());
    format!("{}brokerId = {id}\nstorePathRootDir = {store:?}\n{READS_FROM_SLAVES}{settings}", broker_table("a", port))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slave_enforces_the_limit_of_its_master() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let ports = [free_port(), free_port()];
    let tables = replica_table(0, ports[0], &dir, "") + &replica_table(1, ports[1], &dir, "brokerRole = \"SLAVE\"\n");
    check_replicas(&tables, &ports).await
}

#[tokio::test(flavor = "multi_thread")]
async fn all_replicas_in_controller_mode_enforce_a_limit() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let ports = [free_port(), free_port()];
    let address = format!("127.0.0.1:{}", free_port());
    let store = dir.path().join("controller");
    let controller =
        format!("[controller]\ncontrollerDLegerPeers = \"n0-{address}\"\ncontrollerStorePath = {store:?}\n");
    let settings = format!(
        "enableControllerMode = true\ncontrollerAddr = \"{address}\"\ncontrollerHeartBeatTimeoutMills = 600000\n"
    );
    let replicas = [0, 1].map(|id| replica_table(id, ports[id], &dir, &settings));
    check_replicas(&(controller + &replicas.concat()), &ports).await
}

#[tokio::test(flavor = "multi_thread")]
async fn all_members_of_a_dledger_group_enforce_a_limit() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let ports = [free_port(), free_port(), free_port()];
    let tables = dledger_tables("a", &ports, dir.path()).join(READS_FROM_SLAVES) + READS_FROM_SLAVES;
    check_replicas(&tables, &ports).await
}
