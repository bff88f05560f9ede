//! Tests of the alert rules in `examples/prometheus/alerts.yml`. Each failure makes its alert fire, and the alert keeps
//! firing until the failure is over. The boolean argument of `until_alert` says whether the alert must be firing.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use mqcontainer_env::Env;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;

use crate::container::promql::ScrapeHistory;
use crate::container::status_api::until_value;
use crate::support::clock::SkippingClock;
use crate::support::consumer::Consumer;
use crate::support::faulty_disk::{Faults, FaultyDisk};
use crate::support::shell::Shell;
use crate::support::{
    DEADLINE, Pauses, TestClient, TestContainer, TestResult, broker_table, free_port, java_conf, slave_table, until,
};

// The inputs of rules that only Prometheus can evaluate.
const DOWN: &str = "mqcontainer_broker_up == 0";
const BEHIND: &str = "mqcontainer_replicas_in_sync < mqcontainer_replicas_expected";
const DISK_FULL: &str = "mqcontainer_disk_level == 3";
const REFUSING: &str = "increase(mqcontainer_sends_refused_total[5m]) > 0";

/// A stand-in for a Prometheus server that scrapes one container.
pub(super) struct AlertWatcher<'a> {
    running: &'a TestContainer,
    history: ScrapeHistory,
}

impl<'a> AlertWatcher<'a> {
    pub(super) fn new(running: &'a TestContainer) -> AlertWatcher<'a> {
        AlertWatcher { running, history: ScrapeHistory::default() }
    }

    /// Scrapes until the alert fires (or, if `fires` is false, does not fire) for a series whose labels contain
    /// `label`.
    pub(super) async fn until_alert(&mut self, alert: &str, fires: bool, label: &str) -> TestResult<()> {
        self.until(ScrapeHistory::alerts, alert, fires, label).await
    }

    /// Does the same for a comparison.
    async fn until_series(&mut self, comparison: &str, holds: bool, label: &str) -> TestResult<()> {
        self.until(ScrapeHistory::matching_series, comparison, holds, label).await
    }

    async fn until(
        &mut self,
        evaluate: fn(&ScrapeHistory, &str) -> BTreeSet<String>,
        alert: &str,
        fires: bool,
        label: &str,
    ) -> TestResult<()> {
        let polling = async {
            let mut pauses = Pauses::start();
            loop {
                self.history.record_scrape(self.running.http_get("/metrics").await.ok().map(|(_, metrics)| metrics));
                if evaluate(&self.history, alert).iter().any(|labels| labels.contains(label)) == fires {
                    return;
                }
                pauses.wait().await;
            }
        };
        let timeout_message = || format!("timed out waiting for {alert} with {label} to reach firing = {fires}");
        tokio::time::timeout(DEADLINE, polling).await.map_err(|_| timeout_message().into())
    }
}

#[apply(simulated_test!)]
async fn metrics_show_down_missing_and_unreplicated_brokers() -> TestResult<()> {
    let (port_a, port_b, slave_port) = (free_port(), free_port(), free_port());
    let occupied_port = TcpListener::bind(("127.0.0.1", port_b))?;
    let dir = tempfile::tempdir()?;
    let tables = broker_table("a", port_a)
        + "brokerRole = \"ASYNC_MASTER\"\ntotalReplicas = 2\n"
        + &slave_table("a", 1, slave_port, dir.path())
        + &broker_table("b", port_b);
    let running = TestContainer::start_in(dir, &tables, |env| env).await?;
    let (peer, mut watcher) = (TestClient::new(), AlertWatcher::new(&running));
    watcher.until_series(DOWN, true, "node_id=\"b\"").await?;
    watcher.until_series(DOWN, false, "node_id=\"a\"").await?;
    let (_, metrics) = running.http_get("/metrics").await?;
    let mut writable = metrics.lines().filter(|line| line.starts_with("mqcontainer_broker_writable{"));
    assert!(writable.any(|line| line.contains("node_id=\"b\"") && line.ends_with(" 0")), "{metrics}");
    drop(occupied_port);
    watcher.until_series(DOWN, false, "node_id=\"b\"").await?;

    watcher.until_series(BEHIND, false, "node_id=\"a\"").await?;
    assert_eq!(peer.remove_broker_id(&running.admin, "a", 1).await?.code, 0);
    watcher.until_series(BEHIND, true, "node_id=\"a\"").await?;
    watcher.until_series("mqcontainer_broker_up", false, "broker_id=\"1\"").await?;
    let conf = running.file("slave.conf");
    let text = java_conf("a", slave_port, &running.file("a-1")).replace("brokerId=0", "brokerId=1");
    std::fs::write(&conf, text.replace("ASYNC_MASTER", "SLAVE"))?;
    let added = peer.add_broker(&running.admin, &conf).await?;
    assert_eq!(added.code, 0, "{:?}", added.remark);
    watcher.until_series("mqcontainer_broker_up", true, "broker_id=\"1\"").await?;
    watcher.until_series(BEHIND, false, "node_id=\"a\"").await?;
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn metrics_show_a_full_disk_failing_sends_and_growing_lag() -> TestResult<()> {
    let (port, dir, faults) = (free_port(), tempfile::tempdir()?, Arc::new(Faults::default()));
    let disk = FaultyDisk { dir: dir.path().join("a"), faults: Arc::clone(&faults) };
    let running =
        TestContainer::start_in(dir, &broker_table("a", port), |env| Env { disk: Arc::new(disk), ..env }).await?;
    let (peer, broker, mut watcher) = (TestClient::new(), format!("127.0.0.1:{port}"), AlertWatcher::new(&running));
    for number in 0..=1_000 {
        peer.send(&broker, "T", &number.to_string()).await?;
    }
    let commit = |offset: &'static str| {
        let mut command = Command { code: request::UPDATE_CONSUMER_OFFSET, ..Command::default() };
        for (key, value) in [("consumerGroup", "g"), ("topic", "T"), ("queueId", "0"), ("commitOffset", offset)] {
            command.ext.set(key, value);
        }
        peer.call(&broker, command)
    };
    commit("0").await?;
    watcher.until_alert("LagGrowing", true, "consumer_group=\"g\"").await?;
    commit("1000").await?;
    watcher.until_alert("LagGrowing", false, "consumer_group=\"g\"").await?;

    watcher.until_series(DISK_FULL, false, "node_id=\"a\"").await?;
    watcher.until_series(REFUSING, false, "node_id=\"a\"").await?;
    faults.is_full.store(true, Ordering::SeqCst);
    watcher.until_series(DISK_FULL, true, "node_id=\"a\"").await?;
    watcher.until_series(DOWN, true, "node_id=\"a\"").await?;
    assert!(peer.send(&broker, "T", "no room").await.is_err());
    watcher.until_series(REFUSING, true, "reason=\"not_available\"").await?;
    faults.is_full.store(false, Ordering::SeqCst);
    watcher.until_series(DISK_FULL, false, "node_id=\"a\"").await?;
    watcher.until_series(DOWN, false, "node_id=\"a\"").await?;
    peer.send(&broker, "T", "room again").await?;
    watcher.history.advance_minutes(10);
    watcher.until_series(REFUSING, false, "node_id=\"a\"").await?;
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn alerts_fire_for_differing_definitions_and_a_drain_that_only_the_name_servers_record() -> TestResult<()> {
    const BEYOND_CHECK_INTERVAL: Duration = Duration::from_secs(3_600);
    let masters = TestContainer::start(&(broker_table("a", free_port()) + &broker_table("b", free_port()))).await?;
    let clock = Arc::new(SkippingClock::default());
    let scraped = masters.start_peer("", |env| Env { clock: clock.clone(), ..env }).await?;
    let mut watcher = AlertWatcher::new(&scraped);
    let shell = Shell::new(&masters.namesrv);
    shell.ok("status --wait 60s --brokers 2");
    shell.ok("topic create only-on-a --broker a");
    shell.ok("group create billing --max-retries 3 --broker a");
    shell.ok("broker drain b --yes");
    clock.advance(BEYOND_CHECK_INTERVAL);
    watcher.until_alert("DefinitionsDiffer", true, "DefaultCluster").await?;
    assert_eq!(watcher.history.alerts("BrokerDrained"), [r#"cluster="DefaultCluster",node_id="b""#.to_owned()].into());

    shell.ok("group create billing --max-retries 3 --broker b");
    shell.ok("broker resume b");
    clock.advance(BEYOND_CHECK_INTERVAL);
    watcher.until_alert("DefinitionsDiffer", false, "DefaultCluster").await?;
    assert!(watcher.history.alerts("BrokerDrained").is_empty());
    scraped.stop().await;
    masters.stop().await;
    Ok(())
}

#[test]
fn every_alert_has_a_severity_and_says_where_it_is() {
    let rules = include_str!("../../../examples/prometheus/alerts.yml");
    for rule in rules.split("- alert: ").skip(1) {
        assert!(rule.contains("severity: critical\n") || rule.contains("severity: warning\n"), "{rule}");
        // A second severity of an alert refers to the summary of the first.
        let Some((labels, summary)) = rule.split_once("summary: ") else { continue };
        assert!(summary.contains("$labels."), "{rule}");
        assert_eq!(summary.contains("$labels.instance"), labels.contains("host_name: "), "{rule}");
    }
}

#[test]
fn every_aggregation_and_join_keeps_separate_clusters_apart() {
    let rules = include_str!("../../../examples/prometheus/alerts.yml");
    // Comments are prose, and the queries of a summary select one cluster.
    for line in rules.lines().filter(|line| !line.contains("{{") && !line.trim().starts_with('#')) {
        for labels in [" by (", " on ("].into_iter().flat_map(|keyword| line.split(keyword).skip(1)) {
            assert!(labels.starts_with("job, namespace, service"), "{line}");
        }
        let merges_everything = ["absent(", "count(", "group(", "max(", "min(", "sum("];
        assert!(!merges_everything.iter().any(|call| line.contains(call)), "{line}");
    }
}

#[apply(simulated_test!)]
async fn a_name_server_without_brokers_is_not_reported_as_unreachable() -> TestResult<()> {
    let running = TestContainer::start("").await?;
    let (_, metrics) = running.http_get("/metrics").await?;
    assert!(metrics.contains("mqcontainer_nameserver_registered_brokers{"), "{metrics}");
    assert!(!metrics.contains("mqcontainer_nameserver_reachable{"), "{metrics}");
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn doctor_and_the_page_warn_of_a_group_whose_messages_keep_becoming_dead_letters() -> TestResult<()> {
    const DOCTOR: &str = "doctor --skip clock,file-limit,disk,inodes,warnings";
    const WARNING: &str = "messages of the group billing keep becoming dead letters: 10 in the last hour";
    let port = free_port();
    let running = TestContainer::start(&broker_table("a", port)).await?;
    let shell = Shell::new(&running.namesrv);
    shell.ok("status --wait 60s --brokers 1");
    shell.ok("topic create t --queues 1");
    shell.ok("send t poison --count 10");
    shell.await_messages("t", 10);
    let consumer = Consumer::new(&format!("127.0.0.1:{port}"), "billing");
    consumer.subscribe("client", &["t"]).await;
    for message in consumer.pull("t").await {
        consumer.send_to_dead_letter_queue(&message).await;
    }
    consumer.commit("t", 10).await;
    shell.json_when("dlq list", |queues| queues[0]["pending"] == 10);
    let report = shell.run(DOCTOR).stdout;
    assert!(report.contains(&format!("PROBLEM [dead-letters] {WARNING}")), "{report}");
    until("the page warns", || async {
        running.http_get("/api/v1/cluster/overview").await.is_ok_and(|(_, body)| body.contains(WARNING))
    })
    .await;

    shell.ok("dlq resend billing --mode pull --yes");
    shell.ok(DOCTOR);
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn status_doctor_the_page_and_the_metrics_agree_on_a_disk() -> TestResult<()> {
    let (dir, faults) = (tempfile::tempdir()?, Arc::new(Faults::default()));
    faults.is_full.store(true, Ordering::SeqCst);
    let disk = FaultyDisk { dir: dir.path().join("a"), faults };
    // The disk is 99% full, which only this broker's own threshold makes a mere warning.
    let tables = broker_table("a", free_port()) + "diskSpaceWarningLevelRatio = 99\ncleanFileForciblyEnable = true\n";
    let running = TestContainer::start_in(dir, &tables, |env| Env { disk: Arc::new(disk), ..env }).await?;
    AlertWatcher::new(&running).until_series("mqcontainer_disk_level == 2", true, "").await?;
    let is_reported_once =
        |text: &str| text.matches("99% full, so messages are deleted before they expire").count() == 1;
    let shell = Shell::new(&running.namesrv);
    assert!(is_reported_once(&shell.ok("status --wait 60s")));
    assert!(is_reported_once(&shell.run("doctor").stdout));
    assert!(!shell.run("doctor --skip disk").stdout.contains("% full"));
    for path in ["overview", "cluster/overview"] {
        let overview = until_value(&running, path, "/health", "warning".into()).await?;
        assert!(is_reported_once(&overview.to_string()), "{overview}");
    }
    running.stop().await;
    Ok(())
}
