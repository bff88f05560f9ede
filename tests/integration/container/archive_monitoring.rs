//! Tests of what an operator sees of an archive: metrics, alerts, the commands and the status page.

use std::fs;
use std::path::{Path, PathBuf};

use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::ids::QueueOffset;
use serde_json::{Value, json};

use super::alerts::AlertWatcher;
use super::status_api::{api, until_value};
use crate::support::consumer::Consumer;
use crate::support::s3_mock::{S3Mock, error};
use crate::support::shell::Shell;
use crate::support::{TestClient, TestContainer, TestResult, broker_table, free_port, pull_command, until};

/// The exit code of `status` and `doctor` if they find a problem.
const UNHEALTHY: i32 = 5;
/// The number of messages that `fill_archive` sends. They take four commit log files.
const MESSAGES: usize = 60;

/// Returns the table of a broker `a` that deletes each commit log file as soon as it is closed and archived.
fn eager_broker(port: u16) -> String {
    let all_hours = (0..24).map(|hour| format!("{hour:02}")).collect::<Vec<_>>().join(";");
    format!(
        "{}mappedFileSizeCommitLog = \"1MiB\"\nmaxMessageSize = \"64KiB\"\nfileReservedTime = 0\n\
         deleteWhen = \"{all_hours}\"\ncleanResourceInterval = 100\n",
        broker_table("a", port)
    )
}

/// Creates the topic `t` and the group `g`, and waits until three commit log files of messages are only in the archive.
async fn fill_archive(running: &TestContainer, shell: &Shell, broker: &str) -> TestResult<()> {
    shell.ok("status --wait 60s --brokers 1");
    shell.ok("topic create t --queues 1 --retention 30d");
    shell.ok("group create g");
    let client = TestClient::new();
    for _ in 0..MESSAGES {
        client.send(broker, "t", &"x".repeat(60_000)).await?;
    }
    shell.await_messages("t", MESSAGES);
    let last_closed_file = running.file(&format!("a/commitlog/{:020}", 2 << 20));
    until("the closed files have left the commit log", || async { !last_closed_file.exists() }).await;
    Ok(())
}

/// Returns the value of the first series whose text starts with `mqcontainer_archive_<name>{` and contains `label`.
async fn sample(running: &TestContainer, name: &str, label: &str) -> Option<f64> {
    let (_, metrics) = running.http_get("/metrics").await.ok()?;
    let prefix = format!("mqcontainer_archive_{name}{{");
    metrics.lines().find(|line| line.starts_with(&prefix) && line.contains(label))?.rsplit_once(' ')?.1.parse().ok()
}

fn files_below(dir: &Path) -> TestResult<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        files.extend(if path.is_dir() { files_below(&path)? } else { vec![path] });
    }
    Ok(files)
}

/// Asserts that `status`, `doctor`, `top` and both views of the status page report a problem that contains `text`.
async fn assert_reported_everywhere(running: &TestContainer, shell: &Shell, text: &str) -> TestResult<()> {
    for command in ["status", "doctor --skip clock"] {
        let report = shell.run(command).expect(UNHEALTHY, "");
        assert!(report.contains(text), "{command}: {report}");
    }
    shell.run("top --once").expect(0, text);
    for path in ["cluster/overview", "overview"] {
        let overview = until_value(running, path, "/health", json!("error")).await?;
        assert!(overview["problems"][0]["description"].to_string().contains(text), "{overview}");
    }
    Ok(())
}

/// Asserts that the group `g` lags by all messages of `t`, and that the age of the oldest one is known.
async fn assert_lag_is_known(running: &TestContainer, shell: &Shell) -> TestResult<()> {
    let group = shell.json("group show g");
    assert!(group["lag"] == MESSAGES && group["lag_millis"].is_i64(), "{group}");
    assert_eq!(shell.json("top groups")[0]["lag"], MESSAGES);
    let page = until_value(running, "cluster/group?name=g", "/summary/lag_messages", json!(MESSAGES)).await?;
    assert!(page["summary"]["lag_ms"].is_i64(), "{page}");
    let (_, metrics) = running.http_get("/metrics").await?;
    let mut ages = metrics.lines().filter(|line| line.starts_with("rocketmq_consumer_lag_latency_milliseconds{"));
    assert!(ages.any(|line| line.contains("topic=\"t\"") && !line.ends_with(" 0")), "{metrics}");
    Ok(())
}

#[apply(simulated_test!)]
async fn an_archive_appears_in_the_metrics_and_with_its_topic() -> TestResult<()> {
    let port = free_port();
    let broker = format!("127.0.0.1:{port}");
    let running = TestContainer::start(&eager_broker(port)).await?;
    let shell = Shell::new(&running.namesrv);
    assert!(!running.http_get("/metrics").await?.1.contains("mqcontainer_archive_"));
    fill_archive(&running, &shell, &broker).await?;
    let first_stored_at = shell.json_lines("read t --count 1")[0]["stored_at"].clone();

    until("the metrics show the archive without a backlog", || async {
        sample(&running, "size_bytes", "").await > Some(3e6) && sample(&running, "backlog_bytes", "").await == Some(0.0)
    })
    .await;
    for name in ["objects", "written_bytes_total", "read_bytes_total"] {
        assert!(sample(&running, name, "").await > Some(0.0), "{name}");
    }
    assert!(sample(&running, "requests_total", "operation=\"put\"").await > Some(0.0));
    for name in ["failing", "incomplete", "damaged_objects", "dropped_files_total", "oldest_unarchived_age_seconds"] {
        assert_eq!(sample(&running, name, "").await, Some(0.0), "{name}");
    }
    assert_eq!(shell.json("status")["warnings"], json!([]));

    let topic = &shell.json("topic show t")["brokers"][0];
    assert!(topic["archived_bytes"].as_i64() > Some(3_000_000) && topic["retention"]["is_archived"] == true, "{topic}");
    assert_eq!(topic["oldest_stored_at"], first_stored_at);
    let archived_bytes = topic["archived_bytes"].clone();
    let page = until_value(&running, "cluster/topic?name=t", "/brokers/0/archived_bytes", archived_bytes).await?;
    assert_eq!(page["brokers"][0]["oldest_stored_at"], first_stored_at);

    // The archived messages outlive the removed limit, so a new limit can remove them.
    shell.ok("topic update t --retention none --yes");
    assert!(shell.run("topic update t --retention 7d").stderr.contains("lower the retention and remove 0 messages"));
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn missing_and_unknown_objects_are_reported_until_they_are_repaired() -> TestResult<()> {
    let port = free_port();
    let broker = format!("127.0.0.1:{port}");
    let running = TestContainer::start(&eager_broker(port)).await?;
    fill_archive(&running, &Shell::new(&running.namesrv), &broker).await?;
    Consumer::new(&broker, "g").commit("t", 0).await;
    let dir = running.stop().await;
    let objects = files_below(&dir.path().join("a/archive/data"))?;
    let contents = objects.iter().map(fs::read).collect::<Result<Vec<_>, _>>()?;
    objects.iter().try_for_each(fs::remove_file)?;
    let unknown_object = dir.path().join("a/archive/data/notes.txt");
    fs::write(&unknown_object, "not an object")?;

    let running = TestContainer::start_in(dir, &eager_broker(port), |env| env).await?;
    let shell = Shell::new(&running.namesrv);
    let mut watcher = AlertWatcher::new(&running);
    watcher.until_alert("ArchiveDamaged", true, "node_id=\"a\"").await?;
    until("status lists the unknown object", || async { shell.run("status").stdout.contains("1 unknown object") })
        .await;
    assert_reported_everywhere(&running, &shell, "missing or corrupt").await?;
    assert_lag_is_known(&running, &shell).await?;
    let problems = api(&running, "cluster/overview").await?["problems"].clone();
    let is_damage = |problem: &&Value| problem["description"].to_string().contains("missing or corrupt");
    assert_eq!(problems.as_array().into_iter().flatten().filter(is_damage).count(), 1, "{problems}");

    objects.iter().zip(contents).try_for_each(|(path, content)| fs::write(path, content))?;
    fs::remove_file(unknown_object)?;
    watcher.until_alert("ArchiveDamaged", false, "node_id=\"a\"").await?;
    shell.ok("status --wait 60s");
    shell.json_when("status", |status| status["warnings"] == json!([]));
    running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_of_the_bucket_is_reported_and_does_not_hide_the_lag() -> TestResult<()> {
    let bucket = S3Mock::start();
    let port = free_port();
    let broker = format!("127.0.0.1:{port}");
    let running = TestContainer::start(&(eager_broker(port) + &bucket.toml())).await?;
    let shell = Shell::new(&running.namesrv);
    let mut watcher = AlertWatcher::new(&running);
    fill_archive(&running, &shell, &broker).await?;
    Consumer::new(&broker, "g").commit("t", 0).await;

    bucket.refuse(|_| Some(error(503, "ServiceUnavailable")));
    let pulled = TestClient::new().call_any_code(&broker, pull_command("t", QueueOffset(0))).await?;
    assert_eq!(pulled.code, response::SYSTEM_BUSY, "{:?}", pulled.remark);
    watcher.until_alert("ArchiveFailing", true, "node_id=\"a\"").await?;
    assert_reported_everywhere(&running, &shell, "is failing").await?;
    assert_lag_is_known(&running, &shell).await?;
    assert!(shell.json("topic show t")["oldest_stored_at"].is_i64());
    assert!(sample(&running, "errors_total", "").await > Some(0.0));

    bucket.refuse(|_| None);
    watcher.until_alert("ArchiveFailing", false, "node_id=\"a\"").await?;
    shell.ok("status --wait 60s");
    running.stop().await;
    Ok(())
}
