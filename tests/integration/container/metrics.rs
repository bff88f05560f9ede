//! The `/metrics` endpoint in difficult situations: disconnected consumers, replicas, hung disks and a cold page cache.

use std::collections::BTreeSet;
use std::io::Read;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use flate2::read::GzDecoder;
use mqcontainer_env::Env;
use mqcontainer_protocol::body::heartbeat::{ConsumerData, HeartbeatData, SubscriptionData};
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::container::slaves::until_metadata_synced;
use crate::support::faulty_disk::{Faults, FaultyDisk};
use crate::support::shell::Shell;
use crate::support::{
    TestClient, TestContainer, TestResult, broker_table, free_port, member_tables, send_command, slave_table, until,
};

/// Returns the values of all series of the metric `name` whose label text contains `labels`.
fn series_values(exposition: &str, name: &str, labels: &str) -> Vec<f64> {
    let lines = exposition.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix('{')?.rsplit_once("} "));
    lines
        .filter(|(series_labels, _)| series_labels.contains(labels))
        .filter_map(|(_, value)| value.parse().ok())
        .collect()
}

async fn scrape_values(running: &TestContainer, name: &str, labels: &str) -> Vec<f64> {
    running
        .http_get("/metrics")
        .await
        .map(|(_, exposition)| series_values(&exposition, name, labels))
        .unwrap_or_default()
}

/// Waits until the series of the metric `name` whose label text contains `labels` have exactly the values `expected`.
pub async fn until_metric_is(running: &TestContainer, name: &str, labels: &str, expected: &[f64]) {
    until(&format!("{name} of {labels}: {expected:?}"), || async {
        scrape_values(running, name, labels).await == expected
    })
    .await;
}

/// Builds the heartbeat of a consumer in group `g` that subscribes to topic `T`. `version` is the number by which the
/// remoting protocol identifies the client's release.
fn heartbeat(client: &str, version: i32) -> Command {
    let subscription = SubscriptionData { topic: "T".into(), sub_string: "*".into(), ..SubscriptionData::default() };
    let data =
        ConsumerData { group_name: "g".into(), subscription_data_set: vec![subscription], ..ConsumerData::default() };
    let heartbeat_data =
        HeartbeatData { client_id: client.into(), consumer_data_set: vec![data], ..HeartbeatData::default() };
    Command { code: request::HEART_BEAT, version, body: json::to_java(&heartbeat_data).into(), ..Command::default() }
}

#[apply(simulated_test!)]
async fn brokers_register_with_the_in_process_name_server_without_a_socket() -> TestResult<()> {
    let running = TestContainer::start(&broker_table("a", free_port())).await?;
    until_metric_is(&running, "mqcontainer_nameserver_registered_brokers", "", &[1.0]).await;
    let namesrv_label = "node_type=\"namesrv\"";
    until_metric_is(&running, "mqcontainer_connections", namesrv_label, &[1.0]).await;
    until_metric_is(&running, "mqcontainer_reads_total", namesrv_label, &[0.0]).await;
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn lag_is_reported_once_even_without_consumers_or_a_master() -> TestResult<()> {
    let (master, slave, dir) = (free_port(), free_port(), tempfile::tempdir()?);
    let tables = broker_table("a", master) + &slave_table("a", 1, slave, dir.path());
    let running = TestContainer::start_in(dir, &tables, |env| env).await?;
    let [master, slave] = [master, slave].map(|port| format!("127.0.0.1:{port}"));
    let (sender, consumer) = (TestClient::new(), TestClient::new());
    for number in 0..3 {
        sender.send(&master, "T", &number.to_string()).await?;
    }
    // Clients send heartbeats to slaves too.
    for broker in [&master, &slave] {
        consumer.call(broker, heartbeat("c", 477)).await?;
    }
    let (lag_metric, group_labels) = ("rocketmq_consumer_lag_messages", "consumer_group=\"g\",topic=\"T\"");
    until("the slave has caught up with the master", || async {
        running.http_get("/readyz").await.is_ok_and(|(status, _)| status == 200)
    })
    .await;
    until_metric_is(&running, lag_metric, group_labels, &[3.0]).await;
    [&master, &slave].into_iter().for_each(|broker| consumer.disconnect(broker));
    until_metric_is(&running, "rocketmq_consumer_connections", "consumer_group=\"g\"", &[]).await;
    sender.send(&master, "T", "another").await?;
    until_metric_is(&running, lag_metric, group_labels, &[4.0]).await;

    let mut commit = Command { code: request::UPDATE_CONSUMER_OFFSET, ..Command::default() };
    for (key, value) in [("consumerGroup", "g"), ("topic", "T"), ("queueId", "0"), ("commitOffset", "1")] {
        commit.ext.set(key, value);
    }
    sender.call(&master, commit).await?;
    until_metric_is(&running, lag_metric, group_labels, &[3.0]).await;
    until_metadata_synced(&sender, &master, &slave).await;
    sender.remove_broker(&running.admin, "a").await?;
    until_metric_is(&running, lag_metric, group_labels, &[3.0]).await;
    running.stop().await;
    Ok(())
}

/// The test restarts the broker on a disk that simulates a cold page cache, so the broker must get message ages with
/// blocking reads.
#[apply(simulated_test!)]
async fn lag_latency_is_reported_after_a_restart_with_a_cold_cache() -> TestResult<()> {
    let (port, faults) = (free_port(), Arc::new(Faults::default()));
    let disk = |dir: &std::path::Path| -> Arc<FaultyDisk> {
        Arc::new(FaultyDisk { dir: dir.join("a"), faults: Arc::clone(&faults) })
    };
    let running = TestContainer::start(&broker_table("a", port)).await?;
    let (peer, broker) = (TestClient::new(), format!("127.0.0.1:{port}"));
    peer.send(&broker, "T", "waits").await?;
    let mut commit = Command { code: request::UPDATE_CONSUMER_OFFSET, ..Command::default() };
    for (key, value) in [("consumerGroup", "g"), ("topic", "T"), ("queueId", "0"), ("commitOffset", "0")] {
        commit.ext.set(key, value);
    }
    peer.call(&broker, commit).await?;
    let dir = running.stop().await;

    faults.is_cold.store(true, Ordering::SeqCst);
    let disk = disk(dir.path());
    let running = TestContainer::start_in(dir, &broker_table("a", port), |env| Env { disk, ..env }).await?;
    for name in ["rocketmq_consumer_lag_latency_milliseconds", "rocketmq_consumer_queueing_latency_milliseconds"] {
        until(name, || async {
            scrape_values(&running, name, "consumer_group=\"g\"").await.iter().any(|age| *age > 0.0)
        })
        .await;
    }
    let name = "rocketmq_storage_message_reserve_time_milliseconds";
    until("the age of the commit log is reported", || async { !scrape_values(&running, name, "").await.is_empty() })
        .await;
    running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_broker_with_a_hung_disk_reports_its_last_known_metrics() -> TestResult<()> {
    let (a, b, dir, faults) = (free_port(), free_port(), tempfile::tempdir()?, Arc::new(Faults::default()));
    let disk = FaultyDisk { dir: dir.path().join("a"), faults: Arc::clone(&faults) };
    let tables = broker_table("a", a) + "syncFlushTimeout = 60000\n" + &broker_table("b", b);
    let running = TestContainer::start_in(dir, &tables, |env| Env { disk: Arc::new(disk), ..env }).await?;
    running.env.tasks.start_spare_worker();
    let (peer, hung_broker) = (TestClient::new(), format!("127.0.0.1:{a}"));
    peer.send(&hung_broker, "T", "before").await?;
    let (name, labels) = (
        "rocketmq_messages_in_total",
        "node_id=\"a\",broker_id=\"0\",broker_role=\"ASYNC_MASTER\",topic=\"T\",message_type=\"normal\"",
    );
    until_metric_is(&running, name, labels, &[1.0]).await;

    faults.set_stuck(true);
    let checks_while_hung = async {
        until_metric_is(&running, "mqcontainer_broker_up", "node_id=\"a\"", &[0.0]).await;
        until_metric_is(&running, "mqcontainer_broker_writable", "node_id=\"a\"", &[0.0]).await;
        let (_, exposition) = running.http_get("/metrics").await?;
        assert_eq!(
            (
                series_values(&exposition, name, labels),
                series_values(&exposition, "mqcontainer_broker_up", "node_id=\"b\"")
            ),
            (vec![1.0], vec![1.0])
        );
        faults.set_stuck(false);
        TestResult::Ok(())
    };
    let (blocked_send, checks_while_hung) = tokio::join!(peer.send(&hung_broker, "T", "late"), checks_while_hung);
    blocked_send?;
    checks_while_hung?;
    until_metric_is(&running, "mqcontainer_broker_up", "node_id=\"a\"", &[1.0]).await;
    until_metric_is(&running, name, labels, &[2.0]).await;
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn dledger_members_have_consistent_labels_and_are_up_while_there_is_a_leader() -> TestResult<()> {
    let (ports, dir) = ([(); 3].map(|()| free_port()), tempfile::tempdir()?);
    let tables = member_tables("d", &ports, dir.path()).concat();
    let running = TestContainer::start_in(dir, &tables, |env| env).await?;
    until_metric_is(&running, "mqcontainer_broker_up", "node_id=\"d\"", &[1.0; 3]).await;
    until_metric_is(&running, "mqcontainer_replicas_expected", "node_id=\"d\"", &[2.0]).await;
    let (_, exposition) = running.http_get("/metrics").await?;
    let label = |line: &str, name: &str| {
        line.split_once(&format!("{name}=\""))?.1.split_once('"').map(|(value, _)| value.to_owned())
    };
    let lines: Vec<&str> =
        exposition.lines().filter(|line| line.starts_with("mqcontainer_replica_lag_bytes{")).collect();
    let leader = lines.first().and_then(|line| label(line, "broker_id")).ok_or("no leader reports replica lag")?;
    let mut members: BTreeSet<String> = lines.iter().filter_map(|line| label(line, "replica")).collect();
    assert!(members.insert(leader.clone()), "{lines:?}");
    assert_eq!(members, ["0", "1", "2"].map(str::to_owned).into());

    // Only one member remains. Without a quorum, the group cannot accept messages.
    let peer = TestClient::new();
    for member in (0..3).filter(|member| leader != member.to_string()) {
        assert_eq!(peer.remove_broker_id(&running.admin, "d", member).await?.code, 0);
    }
    until_metric_is(&running, "mqcontainer_broker_up", "node_id=\"d\"", &[0.0]).await;
    until_metric_is(&running, "mqcontainer_broker_writable", "node_id=\"d\"", &[0.0]).await;
    running.stop().await;
    Ok(())
}

/// Requests `/metrics` with the given header lines. Returns the response's headers in lower case, and its body.
async fn get_metrics(running: &TestContainer, request_headers: &str) -> TestResult<(String, Vec<u8>)> {
    let mut stream =
        TcpStream::connect(running.container.http_address().ok_or("the container has no HTTP endpoint")?).await?;
    stream.write_all(format!("GET /metrics HTTP/1.0\r\n{request_headers}\r\n").as_bytes()).await?;
    let mut response = Vec::new();
    stream.read_to_end(&mut response).await?;
    let end = response.windows(4).position(|bytes| bytes == b"\r\n\r\n").ok_or("not HTTP")? + 4;
    let body = response.split_off(end);
    Ok((String::from_utf8(response)?.to_lowercase(), body))
}

#[apply(simulated_test!)]
async fn metrics_honour_the_accept_and_accept_encoding_headers() -> TestResult<()> {
    let port = free_port();
    let running = TestContainer::start(&broker_table("a", port)).await?;
    let (headers, body) = get_metrics(&running, "").await?;
    assert!(headers.contains("text/plain; version=0.0.4") && !headers.contains("gzip"), "{headers}");
    assert!(!String::from_utf8(body)?.contains("# EOF"));
    let accept_headers = "Accept: \
         application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.2\r\nAccept-Encoding: \
         gzip\r\n";
    let (headers, body) = get_metrics(&running, accept_headers).await?;
    assert!(
        headers.contains("application/openmetrics-text; version=1.0.0") && headers.contains("content-encoding: gzip"),
        "{headers}"
    );
    let mut exposition = String::new();
    GzDecoder::new(&*body).read_to_string(&mut exposition)?;
    assert!(exposition.ends_with("\n# EOF\n"));
    for line in [
        "# TYPE process_cpu_seconds counter",
        "process_start_time_seconds ",
        "process_open_fds ",
        "mqcontainer_build_info{version=",
    ] {
        assert!(exposition.contains(&format!("\n{line}")), "{line}");
    }

    // All client versions that are newer than the broker share one `version` label value.
    let (peers, broker) = ([TestClient::new(), TestClient::new()], format!("127.0.0.1:{port}"));
    for (peer, version) in peers.iter().zip([99_999, 123_456]) {
        peer.call(&broker, heartbeat("c", version)).await?;
    }
    until_metric_is(&running, "rocketmq_consumer_connections", "version=\"higher_version\"", &[2.0]).await;
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn timers_are_counted() -> TestResult<()> {
    let (port, peer) = (free_port(), TestClient::new());
    let (running, broker) = (TestContainer::start(&broker_table("a", port)).await?, format!("127.0.0.1:{port}"));
    for seconds in [1, 3_000, 3_000] {
        peer.call(&broker, send_command("T", Some(&format!("TIMER_DELAY_SEC\u{1}{seconds}")), "m".into())).await?;
    }
    for (name, labels, value) in [
        ("rocketmq_timer_enqueue_total", "topic=\"T\"", 3.0),
        ("rocketmq_timer_dequeue_total", "topic=\"T\"", 1.0),
        ("rocketmq_timing_messages", "topic=\"T\"", 2.0),
        ("rocketmq_timer_enqueue_lag", "", 0.0),
        ("rocketmq_timer_dequeue_lag", "", 2.0),
        ("rocketmq_timer_enqueue_latency_milliseconds", "", 0.0),
        ("rocketmq_timer_dequeue_latency_milliseconds", "", 0.0),
        ("rocketmq_timer_message_snapshot", "timer_bound_s=\"3600\"", 2.0),
        ("rocketmq_delay_message_latency_seconds_bucket", "le=\"600", 1.0),
        ("rocketmq_delay_message_latency_seconds_count", "topic=\"T\"", 3.0),
    ] {
        until_metric_is(&running, name, labels, &[value]).await;
    }
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn admin_queries_share_a_histogram_unless_the_scrape_asks_for_detail() -> TestResult<()> {
    const COUNT: &str = "rocketmq_rpc_latency_milliseconds_count";
    let running = TestContainer::start(&broker_table("a", free_port())).await?;
    let shell = Shell::new(&running.namesrv);
    shell.ok("status --wait 60s --brokers 1");
    shell.ok("doctor --skip clock,file-limit,disk,inodes,warnings");
    let (_, full) = running.http_get("/metrics?detail=full").await?;
    assert_eq!(series_values(&full, COUNT, "GET_BROKER_RUNTIME_INFO").len(), 1);
    let requests: f64 = series_values(&full, COUNT, "").iter().sum();
    let merged = scrape_values(&running, COUNT, "").await;
    assert!(merged.len() == 1 && merged[0] >= requests, "{merged:?} should cover {requests} requests");
    running.stop().await;
    Ok(())
}
