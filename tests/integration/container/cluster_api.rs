//! The JSON API below `/api/v1/cluster`, read from a container that runs none of the masters.

use std::path::Path;
use std::sync::Arc;

use mqcontainer_env::Env;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::status_api::{api, assert_fields_are_documented, until_value};
use crate::support::consumer::Consumer;
use crate::support::faulty_disk::{Faults, FaultyDisk};
use crate::support::shell::Shell;
use crate::support::tls::TestCertificate;
use crate::support::{TestClient, TestContainer, TestResult, broker_table, free_port};

const SLAVE: &str = "brokerId = 1\nbrokerRole = \"SLAVE\"\n";

fn values(item: &Value, fields: &[&str]) -> Value {
    fields.iter().map(|field| item[field].clone()).collect()
}

fn descriptions(overview: &Value) -> Value {
    overview["problems"].as_array().into_iter().flatten().map(|problem| problem["description"].clone()).collect()
}

#[apply(simulated_test!)]
async fn a_slave_reports_the_cluster_as_status_and_top_do() -> TestResult<()> {
    let port = free_port();
    let masters = TestContainer::start(&[broker_table("a", port), broker_table("b", free_port())].concat()).await?;
    let slave = masters.start_peer(&(broker_table("a", free_port()) + SLAVE), |env| env).await?;
    let shell = Shell::new(&masters.namesrv);
    let master = format!("127.0.0.1:{port}");
    shell.ok("status --wait 60s --brokers 3");
    shell.ok("topic create orders --queues 2");
    shell.ok("group create billing --max-retries 3 --broker a");
    shell.ok("broker drain b --yes");
    shell.ok("send orders confidential --delay 1h --count 2");
    for _ in 0..5 {
        TestClient::new().send(&master, "orders", "confidential").await?;
    }
    shell.await_messages("orders", 5);
    let consumer = Consumer::new(&master, "billing");
    consumer.subscribe("client-1", &["orders", "misspelt"]).await;
    consumer.commit("orders", 1).await;
    consumer.send_to_dead_letter_queue(&consumer.pull("orders").await[0]).await;

    let group = until_value(&slave, "cluster/group?name=billing", "/summary/dead_letters", json!(1)).await?;
    assert_eq!(values(&group["summary"], &["lag_messages", "inflight_messages", "consumers"]), json!([4, 4, 1]));
    assert_eq!(values(&group["queues"]["items"][0], &["broker", "consumer_offset", "max_offset"]), json!(["a", 1, 5]));
    assert_eq!(values(&group["topics"][1], &["name", "exists"]), json!(["misspelt", false]));
    let topic = until_value(&slave, "cluster/topic?name=orders", "/summary/pending/timers", json!(2)).await?;
    assert_eq!(values(&topic["summary"], &["brokers", "queues", "messages"]), json!([2, 4, 5]));
    let retention = values(&topic["brokers"][0], &["retention_ms", "retention_source", "max_bytes", "archived_bytes"]);
    assert_eq!(retention, json!([72 * 3_600_000, "broker", null, 0]));
    assert_eq!(topic["brokers"][0]["oldest_stored_at"], shell.json("topic show orders")["oldest_stored_at"]);
    assert_eq!(values(&topic["groups"][0], &["name", "lag_messages"]), json!(["billing", 4]));
    assert_eq!(api(&slave, "cluster/topics?broker=b").await?["items"][0]["messages"], 0);
    for (container, path) in
        [(&slave, "cluster/brokers?broker=a"), (&masters, "brokers?sort=name"), (&masters, "topics")]
    {
        until_value(container, path, "/items/0/pending/timers", json!(2)).await?;
    }
    let drained = api(&slave, "cluster/brokers?broker=b").await?;
    assert_eq!(values(&drained["items"][0], &["state", "health"]), json!(["drained", "warning"]));

    let overview = until_value(&slave, "cluster/overview", "/problem_count", json!(2)).await?;
    assert_eq!(descriptions(&overview)[1], "group billing is missing on b");
    assert_eq!(descriptions(&overview), shell.json("status")["warnings"]);
    assert_eq!(descriptions(&overview), shell.json("top")["warnings"]);

    for path in
        ["overview", "hosts", "brokers", "topics", "topic?name=orders", "groups", "group?name=billing", "clients"]
    {
        let response = api(&slave, &format!("cluster/{path}")).await?;
        assert_fields_are_documented(&format!("cluster/{}", path.split('?').next().unwrap()), &response);
        assert!(!response.to_string().contains("confidential"), "{response}");
    }
    for (path, status) in [("topic", 400), ("group?name=billing&limit=501", 400), ("group?name=x", 404), ("x", 404)] {
        assert_eq!(slave.http_get(&format!("/api/v1/cluster/{path}")).await?.0, status, "{path}");
    }
    slave.stop().await;
    masters.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn viewers_share_the_queries_and_nothing_else_starts_them() -> TestResult<()> {
    let running = TestContainer::start(&broker_table("a", free_port())).await?;
    let inventories = async || {
        let (_, metrics) = running.http_get("/metrics?detail=full").await.unwrap();
        let counts = metrics.lines().filter(|line| line.contains("_count{") && line.contains("GET_ALL_PRODUCER_INFO"));
        counts.map(|line| line.rsplit_once(' ').unwrap().1.parse::<u64>().unwrap()).sum::<u64>()
    };
    api(&running, "overview").await?;
    assert_eq!(inventories().await, 0);
    let start = Instant::now();
    until_value(&running, "cluster/topic?name=a", "/summary/brokers", json!(1)).await?;
    for number in 0..100 {
        running.http_get(&format!("/api/v1/cluster/group?name=g{number}")).await?;
    }
    let count = inventories().await;
    assert!((1..=1 + start.elapsed().as_secs()).contains(&count), "{count} in {:?}", start.elapsed());
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_page_that_is_opened_without_name_servers_finds_the_master() -> TestResult<()> {
    let port = free_port();
    let namesrv = TestContainer::start("").await?;
    let master = namesrv.start_peer(&broker_table("a", port), |env| env).await?;
    let slave = namesrv.start_peer(&(broker_table("a", free_port()) + SLAVE), |env| env).await?;
    Shell::new(&namesrv.namesrv).ok("status --wait 60s --brokers 2");
    namesrv.stop().await;
    TestClient::new().send(&format!("127.0.0.1:{port}"), "orders", "m").await?;
    until_value(&slave, "cluster/topic?name=orders", "/summary/messages", json!(1)).await?;
    let overview = api(&slave, "cluster/overview").await?;
    assert_eq!(values(&overview, &["health", "brokers_serving"]), json!(["error", 2]));
    assert!(descriptions(&overview).to_string().contains("no NameServer is reachable"), "{overview}");
    slave.stop().await;
    master.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_hung_broker_is_reported_and_the_others_are_still_listed() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let faults = Arc::new(Faults::default());
    let disk = FaultyDisk { dir: dir.path().join("a"), faults: Arc::clone(&faults) };
    let ports = [free_port(), free_port()];
    let tables = [broker_table("a", ports[0]), broker_table("b", ports[1])].concat();
    let masters = TestContainer::start_in(dir, &tables, |env| Env { disk: Arc::new(disk), ..env }).await?;
    // Without a spare worker, the hung append may block the thread that polls sockets and timers.
    masters.env.tasks.start_spare_worker();
    let viewer = masters.start_peer("", |env| env).await?;
    let [a, b] = ports.map(|port| format!("127.0.0.1:{port}"));
    let client = TestClient::new();
    client.send(&a, "on-a", "m").await?;
    client.send(&b, "on-b", "m").await?;
    Shell::new(&masters.namesrv).ok("status --wait 60s --brokers 2");
    faults.set_stuck(true);
    let observe = async {
        until_value(&viewer, "cluster/brokers?broker=a", "/items/0/state", json!("unreachable")).await?;
        let topics = until_value(&viewer, "cluster/topics", "/complete", json!(false)).await;
        faults.set_stuck(false);
        topics
    };
    let (_sent, topics) = tokio::join!(client.send(&a, "on-a", "blocks in the write"), observe);
    assert_eq!(topics?["items"][0]["name"], "on-b");
    viewer.stop().await;
    masters.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_dead_machine_is_one_problem_and_its_brokers_keep_their_rows() -> TestResult<()> {
    let viewer =
        TestContainer::start(&(broker_table("a", free_port()) + "brokerRole = \"ASYNC_MASTER\"\ntotalReplicas = 2\n"))
            .await?;
    let tables =
        broker_table("a", free_port()) + SLAVE + &broker_table("b", free_port()) + &broker_table("c", free_port());
    let machine = viewer.start_peer(&tables, |env| env).await?;
    let overview = until_value(&viewer, "cluster/overview", "/brokers_serving", json!(4)).await?;
    assert_eq!(overview["rates_complete"], true);
    until_value(&viewer, "cluster/overview", "/lag_complete", json!(true)).await?;
    machine.stop().await;

    until_value(&viewer, "cluster/brokers?sort=name", "/items/1/state", json!("missing")).await?;
    until_value(&viewer, "cluster/brokers?sort=name", "/items/2/state", json!("missing")).await?;
    let brokers = until_value(&viewer, "cluster/brokers?sort=name", "/items/3/state", json!("missing")).await?;
    let rows = brokers["items"].as_array().unwrap().iter().map(|row| values(row, &["name", "id", "health"]));
    let expected = json!([["a", 0, "error"], ["a", 1, "error"], ["b", 0, "error"], ["c", 0, "error"]]);
    assert_eq!(rows.collect::<Value>(), expected);
    until_value(&viewer, "cluster/overview", "/lag_complete", json!(false)).await?;
    let overview = until_value(&viewer, "cluster/overview", "/problem_count", json!(1)).await?;
    assert_eq!(values(&overview, &["brokers", "brokers_serving"]), json!([4, 1]));
    assert!(!overview["not_checked"].to_string().contains("is missing"), "{overview}");
    assert_eq!(values(&overview["problems"][0], &["kind", "subject"]), json!(["machine", "127.0.0.1"]));
    let text = descriptions(&overview).to_string();
    assert!(text.contains("only 1 of the 2 replicas of a") && text.contains("broker forget c"), "{text}");
    viewer.stop().await;
    Ok(())
}

/// Returns the tables of a container that requires TLS and credentials. `security` is added to `[security]`.
fn secured(certificate_dir: &Path, brokers: &str, security: &str) -> String {
    format!(
        "authenticationEnabled = true\nauthorizationEnabled = true\n{brokers}\
         [tls]\nenable = true\nserver.mode = 'enforcing'\nserver.certPath = '{0}/proxy.crt'\n\
         server.keyPath = '{0}/proxy.key'\nclient.trustCertPath = '{0}/proxy.crt'\nclient.verify_host_name = false\n\
         [security]\naccess_key = 'node'\nsecret_key = 'hush-hush-hush-1'\nrequire_credentials = true\n{security}\n",
        certificate_dir.display()
    )
}

#[apply(simulated_test!)]
async fn a_secured_cluster_is_shown_only_behind_a_closed_port_and_without_its_users() -> TestResult<()> {
    const ADMITTED: &str = "http.unsigned_addresses = ['127.0.0.1']";
    let dir = tempfile::tempdir()?;
    TestCertificate::new(dir.path())?;
    let user = "initAuthenticationUser = '{\"username\":\"hush-user\",\"password\":\"hush-hush-hush-2\"}'\n";
    let first = TestContainer::start(&secured(dir.path(), &(broker_table("a", free_port()) + user), "")).await?;
    let start = async |brokers: &str, security: &str| {
        first.start_peer(&secured(dir.path(), brokers, security), |env| env).await
    };
    assert_eq!(first.http_get("/api/v1/cluster/overview").await?.0, 401);

    let viewer = start(&broker_table("b", free_port()), ADMITTED).await?;
    until_value(&viewer, "cluster/topic?name=DefaultCluster", "/summary/brokers", json!(2)).await?;
    let warning = json!("a definition differs between brokers; \"mqcontainer doctor\" names it");
    let overview = until_value(&viewer, "cluster/overview", "/problems/0/description", warning).await?;
    assert!(!overview.to_string().contains("hush"), "{overview}");
    viewer.stop().await;

    for opening in ["http.require_credentials = false", &format!("namesrv.require_credentials = false\n{ADMITTED}")] {
        // Only a container with a broker knows in advance that unsigned queries are futile.
        for (brokers, reason) in
            [(String::new(), "every broker refuses"), (broker_table("c", free_port()), "access control is on")]
        {
            let open = start(&brokers, opening).await?;
            let (status, body) = loop {
                let response = open.http_get("/api/v1/cluster/topics").await?;
                if !response.1.contains("still being collected") {
                    break response;
                }
            };
            assert!(status == 503 && body.contains(reason), "{opening}: {body}");
            open.stop().await;
        }
    }
    first.stop().await;
    Ok(())
}
