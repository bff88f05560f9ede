//! Tests of what the commands say when messages stay longer, or less long, than a topic's retention suggests.

use std::sync::Arc;
use std::time::Duration;

use mqcontainer_env::{Clock, SystemClock};

use super::diagnosis::SKIP_MACHINE_CHECKS;
use super::{FAILED, UNHEALTHY, one_master};
use crate::support::archive::{EXPIRING_LOG, fill_file, until_log_starts_at};
use crate::support::shell::{Exited, Shell};
use crate::support::{TestClient, TestContainer, TestResult, broker_table, free_port, until};

const DAY_MILLIS: i64 = 86_400_000;

struct ClockAhead {
    system: SystemClock,
    days: i64,
}

impl Clock for ClockAhead {
    fn now_millis(&self) -> i64 {
        self.system.now_millis() + self.days * DAY_MILLIS
    }

    fn monotonic(&self) -> Duration {
        self.system.monotonic()
    }
}

fn definitions(shell: &Shell, action: &str, file: &str) -> Exited {
    shell.run_with_input(&format!("definitions {action} -"), file.as_bytes())
}

#[tokio::test(flavor = "multi_thread")]
async fn status_warns_with_exit_code_0_while_a_clock_ahead_holds_back_an_expiry() -> TestResult<()> {
    let tables = format!("{}cleanResourceInterval = 100\n", broker_table("a", free_port()));
    let start = async |dir, days| -> TestResult<(TestContainer, Shell)> {
        let clock = Arc::new(ClockAhead { system: SystemClock::new(), days });
        let running = TestContainer::start_in(dir, &tables, |mut env| {
            env.clock = clock;
            env
        });
        let running = running.await?;
        let shell = Shell::new(&running.namesrv);
        shell.ok("status --wait 60s --brokers 1");
        Ok((running, shell))
    };
    let (running, shell) = start(tempfile::tempdir()?, 0).await?;
    shell.ok("topic create t --queues 1 --retention 365d");
    shell.ok("send t x --count 3");

    let (running, shell) = start(running.stop().await, 366).await?;
    let status = shell.json_when("status", |status| status["warnings"].to_string().contains("holds back the expiry"));
    assert!(status["warnings"].to_string().contains("expiry resumes within 24h"), "{status}");
    shell.ok("status");

    let (_running, shell) = start(running.stop().await, 0).await?;
    assert!(!shell.ok("status").contains("expiry"));
    assert_eq!(shell.json_lines("read t").len(), 3);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_topics_named_after_the_broker_and_its_cluster_keep_messages_like_others() -> TestResult<()> {
    let (running, shell, broker) = one_master(&format!("{EXPIRING_LOG}[archive]\nretention = \"30d\"\n")).await?;
    let topics = ["a", "DefaultCluster"];
    shell.ok("group create g");
    for topic in topics {
        shell.ok(&format!("send {topic} x --count 3"));
        shell.await_messages(topic, 3);
        shell.ok(&format!("group reset g --topic {topic} --to first --yes"));
    }
    until("the lag counts as an application's", || async {
        let (_, metrics) = running.http_get("/metrics").await.unwrap();
        let lags = metrics.lines().filter(|line| line.starts_with("rocketmq_consumer_lag_messages{"));
        lags.filter(|line| line.contains("is_system=\"false\"") && line.ends_with(" 3")).count() == topics.len()
    })
    .await;

    fill_file(&TestClient::new(), &broker).await;
    until_log_starts_at(&running.file("a"), 1).await;
    for topic in topics {
        let retention = &shell.json(&format!("topic show {topic}"))["brokers"][0]["retention"];
        assert_eq!(retention["millis"], 30 * DAY_MILLIS, "{topic}");
        assert_eq!(shell.json_lines(&format!("read {topic}")).len(), 3, "{topic}");
        shell.ok(&format!("topic purge {topic} --yes"));
        shell.await_messages(topic, 0);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_say_that_archived_messages_keep_a_removed_retention() -> TestResult<()> {
    let (_running, shell, broker) = one_master(&format!("{EXPIRING_LOG}[archive]\nretention = \"1s\"\n")).await?;
    shell.ok("topic create t --queues 1 --retention 30d");
    shell.ok("send t x --count 3");
    shell.ok("topic create witness --queues 1");
    shell.ok("send witness x");
    fill_file(&TestClient::new(), &broker).await;
    shell.json_when("topic show t", |topic| topic["brokers"][0]["archived_bytes"] != 0);
    // The witness shows that the messages are older than the default.
    shell.await_messages("witness", 0);

    shell.run("topic update t --retention none").expect(FAILED, "lower the retention and remove 0 messages");
    let planned = definitions(&shell, "apply --dry-run", "topic = [{ name = 't', queues = 1 }]").ok();
    assert!(planned.contains("(0 now) but spares those already archived"), "{planned}");
    shell.run("topic update t --retention none --yes").expect(0, "keep their retention of 30d00h");
    let shown = shell.ok("topic show t");
    assert!(shown.contains("1s (archive default), 30d00h for earlier") && !shown.contains("former"), "{shown}");
    assert!(!shell.ok("definitions export").contains("former"));
    shell.run("topic update t --retention 10d").expect(FAILED, "lower the retention and remove 0 messages");
    shell.run("topic update t --retention 1s").expect(FAILED, "lower the retention and remove 3 messages");
    shell.ok("topic update t --retention 1s --yes");
    shell.await_messages("t", 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retention_that_lite_consumers_cannot_use_gets_a_warning() -> TestResult<()> {
    const WARNING: &str = "warning: lite consumers cannot use the retention of chat";
    let (_running, shell, _) = one_master("").await?;
    let doctor = format!("doctor {SKIP_MACHINE_CHECKS}");
    let file = "topic = [{ name = 'chat', type = 'lite', retention = '30d' }]";
    for (action, code) in [("check", 0), ("diff", UNHEALTHY), ("apply --dry-run", 0), ("apply", 0)] {
        definitions(&shell, action, file).expect(code, WARNING);
    }
    shell.ok("topic delete chat --yes");
    shell.run("topic create chat --type lite --retention 30d").expect(0, WARNING);
    shell.run("topic show chat").expect(0, WARNING);
    let report = shell.run(&doctor).expect(UNHEALTHY, "");
    assert!(report.contains("cannot use the retention of 1 topic: chat"), "{report}");

    assert_eq!(shell.run("topic update chat --retention 3d --yes").stderr, "");
    shell.ok(&doctor);
    shell.run("topic update chat --retention 4d").expect(0, WARNING);
    assert_eq!(shell.run("topic update chat --type normal").stderr, "");
    shell.run("topic update chat --type lite").expect(0, WARNING);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn definitions_take_limits_with_units_and_no_check_accepts_what_the_broker_rejects() -> TestResult<()> {
    let (_running, shell, _) = one_master("").await?;
    let file = "topic = [{ name = 't', retention = '30d', max_size = '50GiB' }]";
    for action in ["check", "apply", "diff"] {
        definitions(&shell, action, file).ok();
    }
    let retention = &shell.json("topic show t")["brokers"][0]["retention"];
    assert!(retention["millis"] == 30 * DAY_MILLIS && retention["max_bytes"] == 50_i64 << 30, "{retention}");

    for (file, reason) in [
        ("topic = [{ name = 'u', retention = '1ms' }]", "not in range"),
        ("topic = [{ name = 'u', attributes = { 'retention.bytes' = '50GiB' } }]", "not in range"),
        ("topic = [{ name = 'u', attributes = { 'reserve.time' = '2d' } }]", "not in range"),
        ("topic = [{ name = 'u', attributes = { retention = '30d' } }]", "unsupported key"),
        ("topic = [{ name = 'u', attributes = { 'cleanup.policy' = 'COMPACTION' } }]", "not supported"),
        ("topic = [{ name = 'u', queues = 65537 }]", "65536"),
        ("group = [{ name = 'g', retry_queues = -1 }]", "65536"),
        ("group = [{ name = 'g', attributes = { 'priority.factor' = '101' } }]", "not in range"),
    ] {
        for action in ["check", "diff", "apply --dry-run", "apply"] {
            definitions(&shell, action, file).expect(FAILED, reason);
        }
    }
    Ok(())
}
