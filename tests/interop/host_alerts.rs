//! The alerts for three hosts with twelve groups. The test records real scrapes in each situation, and `promtool` replays
//! them in simulated time.

use std::collections::BTreeMap;
use std::process::Command;

use serde_json::{Value, json};

use crate::server::skip_with_java_peer;
use crate::support::cluster::{Cluster, Mode};
use crate::support::{DEADLINE, TestResult, get};
use crate::toolchain;

const BROKERS: [&str; 12] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l"];
const RULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/prometheus/alerts.yml");

/// How long each situation lasts in the replay.
const MINUTES: usize = 20;

/// The value of each series of all hosts.
type Scrape = BTreeMap<String, f64>;

/// Returns the series that the rules and this test read, without those that depend on the machine's disk.
async fn scrape(cluster: &Cluster) -> TestResult<Scrape> {
    let rules = std::fs::read_to_string(RULES)?;
    let mut samples = Scrape::new();
    for host in &cluster.hosts {
        let target = format!("job=\"mqcontainer\",instance={:?}", host.http());
        let text = get(host.http().parse()?, "/metrics").await.ok().map(|(_, text)| text);
        samples.insert(format!("up{{{target}}}"), f64::from(text.is_some()));
        let lines = text.iter().flat_map(|text| text.lines()).filter(|line| !line.starts_with('#'));
        for (series, value) in lines.filter_map(|line| line.rsplit_once(' ')) {
            let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
            if rules.contains(name) && !name.contains("_disk_") || name == "mqcontainer_broker_writable" {
                samples.insert(format!("{name}{{{target},{labels}"), value.parse()?);
            }
        }
    }
    Ok(samples)
}

/// Scrapes until the metrics show that exactly `hosts` hosts run.
async fn settled_scrape(cluster: &Cluster, hosts: usize) -> TestResult<Scrape> {
    let groups = if hosts > 1 { BROKERS.len() } else { 0 };
    let mut expected =
        vec![("broker_writable", groups), ("following", groups * (hosts - 1)), ("nameserver_reachable", hosts * hosts)];
    if hosts > 1 {
        expected.extend([
            ("broker_up", groups * hosts),
            ("replicas_in_sync", groups * (hosts - 1)),
            ("nameserver_registered_brokers", groups * hosts * hosts),
        ]);
    }
    let start = std::time::Instant::now();
    loop {
        let samples = scrape(cluster).await?;
        let values = |name: &str| {
            let prefix = format!("mqcontainer_{name}{{");
            samples.iter().filter(move |(series, _)| series.starts_with(&prefix)).map(|(_, value)| *value)
        };
        let mismatch = expected.iter().find(|(name, sum)| (values(name).sum::<f64>() - *sum as f64).abs() > 0.5);
        if mismatch.is_none() && values("controller_reachable").all(|value| (value > 0.0) == (hosts > 1)) {
            return Ok(samples);
        }
        assert!(start.elapsed() < 2 * DEADLINE, "with {hosts} hosts, expected {mismatch:?}: {samples:#?}");
        tokio::time::sleep(std::time::Duration::from_millis(500)).await;
    }
}

/// Returns a test for `promtool`: `alert` is the only one that ever fires during these situations.
fn replay(name: &str, situations: &[&Scrape], alert: Option<&str>) -> Value {
    let all: BTreeMap<_, _> = situations.iter().copied().flatten().collect();
    let input = all.into_keys().map(|series| {
        let values = situations.iter().map(|scrape| match scrape.get(series) {
            Some(value) => format!("{value}x{}", MINUTES - 1),
            None => format!("stale _x{}", MINUTES - 1),
        });
        json!({ "series": series, "values": Vec::from_iter(values).join(" ") })
    });
    let expected = Vec::from_iter(alert.map(|labels| json!({ "labels": labels, "value": 1 })));
    let checks =
        [r#"ALERTS{alertstate="firing"}"#, r#"last_over_time(ALERTS{alertstate="firing"}[1d])"#].map(|alerts| {
            json!({
                "expr": format!("count by (alertname, severity, host_name) ({alerts})"),
                "eval_time": format!("{}m", situations.len() * MINUTES - 1),
                "exp_samples": expected,
            })
        });
    json!({ "name": name, "interval": "1m", "input_series": Vec::from_iter(input), "promql_expr_test": checks })
}

async fn check_one_alert_per_cause(mode: Mode, settings: &str) -> TestResult<()> {
    if skip_with_java_peer() || !toolchain::is_installed("promtool", "--version") {
        return Ok(());
    }
    let builder = Cluster::builder(mode).brokers(&BROKERS).settings("container.masters.route_wait = 0");
    let mut cluster = builder.settings(settings).start();
    let healthy = &settled_scrape(&cluster, 3).await?;
    cluster.host_mut("c").kill();
    let crashed = &settled_scrape(&cluster, 2).await?;
    cluster.start();
    cluster.await_ready(3 * BROKERS.len());
    cluster.host("c").run("maintenance on --yes").ok();
    let maintenance = &settled_scrape(&cluster, 3).await?;
    cluster.host_mut("c").stop();
    let stopped = &settled_scrape(&cluster, 2).await?;
    cluster.host_mut("b").kill();
    let minority = &settled_scrape(&cluster, 1).await?;

    let forgotten = Some(r#"{alertname="MaintenanceForgotten",severity="warning",host_name="c"}"#);
    let outage = Some(r#"{alertname="BrokerDown",severity="critical"}"#);
    let tests = [
        replay("planned stop", &[maintenance, stopped, healthy], None),
        replay("crash", &[healthy, crashed], Some(r#"{alertname="ContainerGone",severity="warning",host_name="c"}"#)),
        replay("forgotten maintenance", &[maintenance; 4], forgotten),
        replay("no return", &[maintenance, stopped, stopped, stopped], forgotten),
        replay("lost majority", &[healthy, minority], outage),
        replay("crash during a planned stop", &[maintenance, minority], outage),
    ];
    let file = cluster.dir().join("replay.json");
    std::fs::write(&file, json!({ "rule_files": [RULES], "tests": tests }).to_string())?;
    let output = Command::new("promtool").args(["test", "rules"]).arg(file).output()?;
    assert!(output.status.success(), "{}", String::from_utf8([output.stdout, output.stderr].concat())?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_one_cause_gives_one_alert_in_dledger_mode() -> TestResult<()> {
    check_one_alert_per_cause(Mode::Dledger, "").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_one_cause_gives_one_alert_in_controller_mode() -> TestResult<()> {
    check_one_alert_per_cause(Mode::Controller, "[defaults]\nallAckInSyncStateSet = true\nminInSyncReplicas = 2").await
}
