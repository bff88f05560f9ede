//! Monitoring test with a real Prometheus that uses the configuration and rules of `examples/prometheus`. It scrapes
//! three containers under load while brokers are killed, removed, added and restarted. No sample may be dropped, no
//! counter may decrease without a restart, and the queries in docs/operations/monitoring.md and in the Grafana
//! dashboard must return results.
//!
//! ```text
//! container 0: NameServer, broker a    never stops
//! container 1: brokers b and e         is killed, and restarts while the port of b is in use
//! container 2: broker c, slave of a    broker d is added; the slave and d are each removed and added again
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use bytes::Bytes;
use mqcontainer_env::ChildProcess;
use mqcontainer_observe::catalogue::{self, Family, Kind};
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command as Request;
use mqcontainer_protocol::headers::send::{SendBackRequest, SendResponse};
use mqcontainer_protocol::message_id;
use serde_json::Value;

use crate::server::{free_ports, skip_with_java_peer};
use crate::support::cluster::{Cluster, Host};
use crate::support::consumer::Consumer;
use crate::support::{DEADLINE, TestClient, TestResult, get, paths, send_command, until};
use crate::toolchain;

const CONTAINERS: usize = 3;

// The values of the parameter `fires` of `Prometheus::until_alert`.
const FIRING: bool = true;
const RESOLVED: bool = false;

/// `maxMessageSize` of the brokers.
const MESSAGE_BYTES_MAX: usize = 65_536;

/// Prometheus counters that increase when it rejects a scraped sample.
const DROPPED_SAMPLE_COUNTERS: [&str; 6] = [
    "prometheus_target_scrapes_sample_duplicate_timestamp_total",
    "prometheus_target_scrapes_sample_out_of_order_total",
    "prometheus_target_scrapes_sample_out_of_bounds_total",
    "prometheus_target_scrapes_exceeded_sample_limit_total",
    "prometheus_target_scrapes_exceeded_body_size_limit_total",
    "prometheus_target_scrape_pool_exceeded_label_limits_total",
];

/// The values that Grafana would substitute for the dashboard's variables.
const DASHBOARD_VARIABLES: [(&str, &str); 6] = [
    ("$job", "mqcontainer"),
    ("$namespace", "prod"),
    ("$service", ".*"),
    ("$cluster", "DefaultCluster"),
    ("$broker", ".*"),
    ("$__rate_interval", "5m"),
];

/// The labels and value of each series in a query result.
type QueryResult = Vec<(BTreeMap<String, String>, f64)>;

struct Prometheus {
    program: ChildProcess,
    address: SocketAddr,
}

impl Prometheus {
    /// Starts Prometheus with the example configuration and the given targets. It also loads a copy of the alert rules
    /// whose `for` durations and message ages are in seconds instead of minutes.
    async fn start(dir: &Path, targets: &[String]) -> TestResult<Prometheus> {
        let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/prometheus");
        let rules = fs::read_to_string(examples.join("alerts.yml"))?;
        let rules = rules.replace("> 10 * 60 ", "> 10 ").replace("mqcontainer:", "sooner:");
        let shorten_duration =
            |line: &str| if line.trim().starts_with("for: ") { line.replace('m', "s") } else { line.to_owned() };
        fs::write(dir.join("sooner.yml"), rules.lines().map(shorten_duration).collect::<Vec<_>>().join("\n"))?;
        let mut text = fs::read_to_string(examples.join("prometheus.yml"))?;
        let rules = format!("{}\n  - sooner.yml", examples.join("alerts.yml").display());
        for (from, to) in [
            ("scrape_interval: 15s", "scrape_interval: 1s\n  evaluation_interval: 1s"),
            ("alerts.yml", &rules),
            (
                "\"127.0.0.1:5557\"]",
                &format!("{}]\n        labels: {{namespace: prod, service: mq}}", targets.join(", ")),
            ),
        ] {
            assert!(text.contains(from), "no {from} in the example:\n{text}");
            text = text.replace(from, to);
        }
        fs::write(dir.join("prometheus.yml"), text)?;
        let address = SocketAddr::from(([127, 0, 0, 1], free_ports(&[0])));
        let mut command = Command::new("prometheus");
        command.arg("--config.file=prometheus.yml").arg("--storage.tsdb.path=data").current_dir(dir);
        let program = ChildProcess::start(
            command.arg(format!("--web.listen-address={address}")).arg("--log.level=warn"),
            &dir.join("prometheus.log"),
        )?;
        let mut prometheus = Prometheus { program, address };
        let deadline = Instant::now() + DEADLINE;
        while get(address, "/-/ready").await.map(|(status, _)| status).ok() != Some(200) {
            let is_alive = !prometheus.program.has_exited() && Instant::now() < deadline;
            assert!(is_alive, "Prometheus did not become ready:\n{}", prometheus.program.output());
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok(prometheus)
    }

    async fn api(&self, path: &str) -> TestResult<Value> {
        let (status, body) = get(self.address, &format!("/api/v1/{path}")).await?;
        let result: Value = serde_json::from_str(&body)?;
        if status == 200 { Ok(result["data"].clone()) } else { Err(format!("{path}: {status} {body}").into()) }
    }

    async fn query(&self, query: &str) -> TestResult<QueryResult> {
        let encoded: String = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let data = self.api(&format!("query?query={encoded}")).await?;
        let series = |series: &Value| {
            let labels = series["metric"].as_object()?.iter();
            let labels = labels.map(|(name, value)| (name.clone(), value.as_str().unwrap_or_default().to_owned()));
            Some((labels.collect(), series["value"][1].as_str()?.parse().ok()?))
        };
        Ok(data["result"].as_array().ok_or("no series")?.iter().filter_map(series).collect())
    }

    /// Waits until the query returns exactly one series with the given value.
    async fn until(&self, query: &str, value: f64) {
        let is_match = |result: QueryResult| result.iter().map(|(_, actual)| *actual).eq([value]);
        until(&format!("{query} is {value}"), || async { self.query(query).await.is_ok_and(is_match) }).await;
    }

    /// Waits until the alert with the given label is firing or, if `fires` is false, has resolved.
    async fn until_alert(&self, alert: &str, fires: bool, (name, value): (&str, &str)) {
        let description = format!("{alert} of {name}={value} {}", if fires { "fires" } else { "is resolved" });
        until(&description, || async {
            let Ok(data) = self.api("alerts").await else { return false };
            let is_match =
                |candidate: &&Value| candidate["labels"]["alertname"] == alert && candidate["labels"][name] == value;
            let mut matching = data["alerts"].as_array().into_iter().flatten().filter(is_match);
            if fires { matching.any(|candidate| candidate["state"] == "firing") } else { matching.next().is_none() }
        })
        .await;
    }

    /// Asserts that each query in docs/operations/monitoring.md returns the series documented next to it. The value
    /// must be 0 exactly where the documented value is 0.
    async fn assert_documented_queries(&self) -> TestResult<()> {
        let manual = include_str!("../../docs/operations/monitoring.md");
        let (_, table) =
            manual.split_once("## Common queries").ok_or("the manual has no section with common queries")?;
        let (table, _) = table.split_once("\n## ").ok_or("no section follows the common queries")?;
        let rows = table.lines().filter_map(|line| line.strip_prefix("| ")?.strip_suffix(" |")?.split_once(" | "));
        let mut query_count = 0;
        for (question, rest) in rows.skip(1) {
            let (queries, expected_results) = rest.rsplit_once(" | ").ok_or(question)?;
            let code_spans =
                |text: &'static str| text.split('`').skip(1).step_by(2).filter(|span| !span.starts_with('/'));
            for (query, expected) in code_spans(queries).zip(code_spans(expected_results)) {
                let result = self.query(query).await?;
                println!("{query}");
                result.iter().for_each(|(labels, value)| println!("  {labels:?} {value}"));
                let (labels, value) = expected.rsplit_once("} ").ok_or(expected)?;
                let labels: Vec<(&str, &str)> =
                    labels[1..].split(", ").filter_map(|label| label.trim_end_matches('"').split_once("=\"")).collect();
                let is_match = |(actual_labels, actual_value): &(BTreeMap<String, String>, f64)| {
                    labels.iter().all(|(name, value)| actual_labels.get(*name).is_some_and(|actual| actual == value))
                        && (*actual_value == 0.0) == (value == "0")
                };
                assert!(result.iter().any(is_match), "{question} {query}: expected {expected}, got {result:?}");
                query_count += 1;
            }
        }
        assert!(query_count > 8, "{query_count} queries");
        Ok(())
    }

    /// Asserts that every metric in the Grafana dashboard is in the `/metrics` of `container`, that every variable has
    /// a value, and that every query returns a number with the labels that its legend shows.
    async fn assert_dashboard_queries(&self, container: &str) -> TestResult<()> {
        let dashboard: Value = serde_json::from_str(include_str!("../../deploy/grafana/mqcontainer.json"))?;
        let (_, exported) = get(container.parse()?, "/metrics").await?;
        let exported: BTreeSet<&str> = exported.lines().filter_map(|line| line.split(['{', ' ']).next()).collect();
        let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
        let mut queries: Vec<(String, Vec<String>)> = Vec::new();
        for variable in list(&dashboard["templating"]["list"]).iter().filter(|variable| variable["type"] == "query") {
            let arguments = variable["query"].as_str().and_then(|query| query.strip_prefix("label_values("));
            let (selector, label) =
                arguments.and_then(|rest| rest.rsplit_once(", ")).ok_or("unknown variable query")?;
            queries.push((selector.to_owned(), vec![label.trim_end_matches(')').to_owned()]));
        }
        for target in list(&dashboard["panels"]).iter().flat_map(|panel| list(&panel["targets"])) {
            let legend = target["legendFormat"].as_str().unwrap_or_default();
            let labels = legend.split("{{").filter_map(|part| Some(part.split_once("}}")?.0.to_owned())).collect();
            queries.push((target["expr"].as_str().ok_or("a panel has no query")?.to_owned(), labels));
        }
        assert!(queries.len() > 30, "{} queries", queries.len());
        for (query, labels) in queries {
            let words = query.split(|character: char| !character.is_ascii_alphanumeric() && character != '_');
            let is_metric = |word: &&str| ["rocketmq_", "mqcontainer_", "process_"].iter().any(|p| word.starts_with(p));
            for metric in words.filter(is_metric) {
                assert!(exported.contains(metric), "/metrics has no {metric}");
            }
            let query = DASHBOARD_VARIABLES.iter().fold(query, |query, (name, value)| query.replace(name, value));
            let result = self.query(&query).await?;
            let is_usable = |(series, value): &(BTreeMap<String, String>, f64)| {
                value.is_finite() && labels.iter().all(|label| series.contains_key(label))
            };
            assert!(result.iter().any(is_usable), "{query} should return the labels {labels:?}, but got {result:?}");
        }
        Ok(())
    }

    /// Asserts that no sample was dropped, that every container except `killed_instance` responded to all scrapes after
    /// `since`, and that all rules were evaluated without errors.
    async fn assert_no_samples_dropped(&self, killed_instance: &str, since: Instant) -> TestResult<()> {
        let dropped = "max_over_time((scrape_samples_scraped - scrape_samples_post_metric_relabeling)[1h:1s])";
        let dropped = self.query(dropped).await?;
        assert!(dropped.len() == CONTAINERS && dropped.iter().all(|(_, samples)| *samples == 0.0), "{dropped:?}");
        // Ignore scrapes that timed out, because a busy machine may exceed the timeout of one second.
        let failed_scrapes =
            format!("up{{instance!=\"{killed_instance}\"}} == 0 and on (instance) scrape_duration_seconds < 0.9");
        let failed_scrapes =
            self.query(&format!("count_over_time(({failed_scrapes})[{}s:1s])", since.elapsed().as_secs())).await?;
        assert!(failed_scrapes.is_empty(), "{failed_scrapes:?}");
        let (_, self_metrics) = get(self.address, "/metrics").await?;
        for name in DROPPED_SAMPLE_COUNTERS {
            let value = self_metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
            assert_eq!(value, Some("0"), "{name}");
        }
        let rules = self.api("rules").await?;
        let groups = rules["groups"].as_array().into_iter().flatten();
        let rules: Vec<&Value> = groups.flat_map(|group| group["rules"].as_array().into_iter().flatten()).collect();
        assert!(rules.len() > 8 && rules.iter().all(|rule| rule["health"] == "ok"), "{rules:#?}");
        Ok(())
    }

    /// Asserts that counters were reset only in the killed container and in the two brokers that were removed and added
    /// again.
    async fn assert_counters_reset_only_on_restart(&self, killed_instance: &str) -> TestResult<()> {
        let names = |family: &&Family| match family.kind {
            Kind::Counter => vec![family.name.to_owned()],
            Kind::Histogram => ["_bucket", "_sum", "_count"].map(|part| family.name.to_owned() + part).into(),
            Kind::Gauge => Vec::new(),
        };
        let (mut restarted, mut unexpected) = (BTreeSet::new(), Vec::new());
        for name in catalogue::ALL.iter().flat_map(names) {
            for (labels, resets) in self.query(&format!("resets({name}[1h]) > 0")).await? {
                let label = |name: &str| labels.get(name).map(String::as_str).unwrap_or_default();
                let broker = match (label("instance"), label("node_id"), label("broker_id")) {
                    (instance, ..) if instance == killed_instance => "b",
                    (_, "d", "0") => "d",
                    (_, "a", "1") => "slave of a",
                    _ => "",
                };
                if broker.is_empty() || resets > 1.0 {
                    unexpected.push(format!("{name} {labels:?}: {resets}"));
                }
                restarted.insert(broker);
            }
        }
        assert!(unexpected.is_empty(), "{unexpected:#?}");
        // Only b must show a reset. The other restarted brokers may have counted too little for a reset to be visible.
        assert!(restarted.contains("b"), "{restarted:?}");
        Ok(())
    }
}

/// Starts the containers with these brokers. The HTTP address of each is its `instance` label in Prometheus.
fn start_containers(brokers: [&[&Broker]; CONTAINERS]) -> Cluster {
    let mut fleet = Cluster::empty();
    for (number, brokers) in brokers.into_iter().enumerate() {
        set_brokers(fleet.add_container(&format!("container-{number}"), "127.0.0.1"), brokers);
    }
    fleet.hosts[1..].iter().for_each(|host| host.file.remove("namesrv"));
    fleet.edit(&format!("container.namesrvAddr = {:?}", fleet.hosts[0].namesrv()));
    // The brokers have all their settings in their own files.
    fleet.remove("defaults");
    fleet.start();
    fleet
}

fn set_brokers(host: &Host, brokers: &[&Broker]) {
    let table = |broker: &&Broker| format!("[[broker]]\ninclude = {:?}\n", broker.conf);
    host.file.edit(&String::from_iter(brokers.iter().map(table)));
}

/// Runs `mqcontainer bench` on the topic `orders` until the returned process is dropped.
fn bench(fleet: &Cluster, subcommand: &str, options: &str) -> TestResult<ChildProcess> {
    let mut command = Command::new(paths::program());
    command.args(["bench", subcommand, "--namesrv", &fleet.namesrvs(), "--topic", "orders"]).args(options.split(' '));
    command.args(["--warmup", "0s", "--duration", "1h"]).current_dir(fleet.dir());
    Ok(ChildProcess::start(&mut command, &fleet.dir().join(format!("{subcommand}.log")))?)
}

/// A broker's port and configuration file. Containers include the file, or receive its path in `addBroker`.
struct Broker {
    port: u16,
    conf: PathBuf,
}

impl Broker {
    fn new(dir: &Path, name: &str, id: u32) -> TestResult<Broker> {
        // Also reserve the VIP channel port (-2) and the HA port (+1).
        let (port, conf) = (free_ports(&[-2, 0, 1]), dir.join(format!("{name}-{id}.conf")));
        let role = if id == 0 { "ASYNC_MASTER" } else { "SLAVE" };
        let text = format!(
            "brokerClusterName=DefaultCluster\nbrokerName={name}\nbrokerId={id}\nbrokerRole={role}\nlistenPort={port}\n\
             brokerIP1=127.0.0.1\nbrokerIP2=127.0.0.1\nstorePathRootDir={}/{name}-{id}\nmappedFileSizeCommitLog=16777216\n\
             maxMessageSize={MESSAGE_BYTES_MAX}\n",
            dir.display()
        );
        fs::write(&conf, text)?;
        Ok(Broker { port, conf })
    }

    fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn prometheus_drops_no_samples_while_brokers_are_added_and_removed() -> TestResult<()> {
    if skip_with_java_peer() || !toolchain::is_installed("prometheus", "--version") {
        return Ok(());
    }
    let dir = tempfile::tempdir()?;
    let broker = |name, id| Broker::new(dir.path(), name, id);
    let (a, slave, b, c, d) = (broker("a", 0)?, broker("a", 1)?, broker("b", 0)?, broker("c", 0)?, broker("d", 0)?);
    let e = broker("e", 0)?;
    let client = TestClient::new();
    let mut fleet = start_containers([&[&a], &[&b, &e], &[&c, &slave]]);
    let (killed_instance, admin) = (fleet.hosts[1].http(), fleet.hosts[2].container());
    let prometheus = Prometheus::start(dir.path(), &[0, 1, 2].map(|number| fleet.hosts[number].http())).await?;
    prometheus.until("sum(mqcontainer_broker_up)", 5.0).await;
    prometheus.until("sum(mqcontainer_replicas_in_sync)", 1.0).await;
    let all_up_at = Instant::now();
    until_routed(&client, &fleet, "TBW102").await;
    // Broker a needs an archive, or the dashboard's row for it would be empty.
    fleet.shell().ok("topic create history --retention 30d --broker a");
    // This builds up the lag that an alert needs within seconds. A higher rate would leave no CPU for the scrapes.
    let sends = bench(&fleet, "send", "--rate 400 --connections 2")?;
    prometheus.until("count(rate(rocketmq_messages_in_total{topic=\"orders\"}[10s]) > 0)", 4.0).await;
    until_routed(&client, &fleet, "orders").await;
    let billing = bench(&fleet, "consume", "--group billing")?;
    let _shipping = bench(&fleet, "consume", "--group shipping")?;
    // Expect one series for each of the two consumer groups on each of the four masters.
    prometheus.until("count(rate(rocketmq_messages_out_total{topic=\"orders\"}[10s]) > 0)", 8.0).await;

    fleet.hosts[1].kill();
    let cluster = ("cluster", "DefaultCluster");
    prometheus.until("count(mqcontainer:broker_unavailable)", 2.0).await;
    prometheus.until_alert("BrokerDown", FIRING, cluster).await;
    let occupied_port = TcpListener::bind(b.address())?;
    fleet.hosts[1].start();
    prometheus.until("count(mqcontainer:broker_unavailable)", 1.0).await;
    prometheus.until_alert("BrokerDown", FIRING, cluster).await;

    drop(billing);
    assert_eq!(client.remove_broker_id(&admin, "a", 1).await?.code, 0);
    assert_eq!(client.add_broker(&admin, &d.conf).await?.code, 0);
    assert!(client.send(&a.address(), "orders", &"x".repeat(2 * MESSAGE_BYTES_MAX)).await.is_err());
    send_to_dead_letter_queue(&client, &a.address()).await?;
    prometheus.until_alert("ReplicaBehind", FIRING, cluster).await;
    prometheus.until_alert("SendsFailing", FIRING, ("reason", "illegal")).await;
    prometheus.until_alert("LagGrowing", FIRING, ("consumer_group", "billing")).await;
    prometheus.assert_documented_queries().await?;
    prometheus.assert_dashboard_queries(&fleet.hosts[0].http()).await?;

    // Free the port of b, so that b can start. Also replace the send load with a much lighter one, so that even a slow
    // consumer catches up with the backlog.
    drop((occupied_port, sends));
    until_routed(&client, &fleet, "orders").await;
    let _sends = bench(&fleet, "send", "--rate 40 --connections 2")?;
    let _billing = bench(&fleet, "consume", "--group billing")?;
    assert_eq!(client.add_broker(&admin, &slave.conf).await?.code, 0);
    assert_eq!(client.remove_broker(&admin, "d").await?.code, 0);
    prometheus.until_alert("BrokerGone", FIRING, ("node_id", "d")).await;
    assert_eq!(client.add_broker(&admin, &d.conf).await?.code, 0);
    prometheus.until_alert("BrokerGone", RESOLVED, ("node_id", "d")).await;
    prometheus.until_alert("BrokerDown", RESOLVED, cluster).await;
    prometheus.until_alert("ReplicaBehind", RESOLVED, cluster).await;
    prometheus.until_alert("LagGrowing", RESOLVED, ("consumer_group", "billing")).await;
    prometheus.until("sum(mqcontainer_broker_up)", 6.0).await;
    prometheus.assert_no_samples_dropped(&killed_instance, all_up_at).await?;
    prometheus.assert_counters_reset_only_on_restart(&killed_instance).await
}

/// Stages the outages during which every scrape of a broker can succeed. Container 0 runs only the NameServer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_outages_fire_their_alerts_and_a_healthy_cluster_fires_none() -> TestResult<()> {
    if skip_with_java_peer() || !toolchain::is_installed("prometheus", "--version") {
        return Ok(());
    }
    let dir = tempfile::tempdir()?;
    let master = Broker::new(dir.path(), "a", 0)?;
    let slave = Broker::new(dir.path(), "a", 1)?;
    let mut fleet = start_containers([&[], &[&master], &[&slave]]);
    let shell = fleet.shell();
    shell.ok("status --wait 60s --brokers 2");
    shell.ok("topic create orders --queues 1");
    shell.ok("group create billing");
    let client = TestClient::new();
    let address = master.address();
    let consumer = Consumer::new(&address, "billing");
    client.send(&address, "orders", "consumed").await?;
    send_to_dead_letter_queue(&client, &address).await?;
    consumer.commit("orders", 2).await;

    let prometheus = Prometheus::start(dir.path(), &[0, 1, 2].map(|number| fleet.hosts[number].http())).await?;
    prometheus.until("count(count_over_time(up[1h]) >= 20 and up == 1)", 3.0).await;
    // Pending alerts count too. The test has no control over how full the machine's disk is.
    prometheus.until(r#"absent_over_time(ALERTS{alertname!~".*Disk.*"}[5s])"#, 1.0).await;

    let group = ("consumer_group", "billing");
    client.send(&address, "orders", "waits").await?;
    prometheus.until_alert("MessagesWaiting", FIRING, group).await;
    consumer.commit("orders", 3).await;
    prometheus.until_alert("MessagesWaiting", RESOLVED, group).await;

    for _ in 0..10 {
        send_to_dead_letter_queue(&client, &address).await?;
    }
    prometheus.until_alert("DeadLettersGrowing", FIRING, group).await;

    let crashing = fleet.hosts[2].http();
    let restarts = format!("changes(process_start_time_seconds{{instance=\"{crashing}\"}}[1h])");
    for count in [1.0, 2.0, 3.0] {
        fleet.hosts[2].kill_and_restart();
        prometheus.until(&restarts, count).await;
    }
    prometheus.until_alert("ContainerRestarting", FIRING, ("instance", &crashing)).await;

    fleet.hosts[0].kill();
    prometheus.until_alert("NoNameServer", FIRING, ("job", "mqcontainer")).await;
    prometheus.until_alert("ContainerGone", FIRING, ("instance", &fleet.hosts[0].http())).await;
    fleet.hosts[0].start();
    prometheus.until_alert("NoNameServer", RESOLVED, ("job", "mqcontainer")).await;

    fleet.hosts[2].kill();
    let _occupied_port = TcpListener::bind(slave.address())?;
    // A process exits if none of its brokers starts.
    set_brokers(&fleet.hosts[2], &[&slave, &Broker::new(dir.path(), "b", 0)?]);
    fleet.hosts[2].start();
    prometheus.until_alert("BrokerRestarting", FIRING, ("instance", &crashing)).await;
    Ok(())
}

/// Waits until the route of `topic` has all four initial masters. `mqcontainer bench` reads the route only once, so it
/// would never send to or consume from a broker that registers after its start.
async fn until_routed(client: &TestClient, fleet: &Cluster, topic: &str) {
    let namesrv = fleet.namesrvs();
    // A broker that has failed to start several times waits up to a minute before it tries again.
    let deadline = Instant::now() + Duration::from_secs(60) + DEADLINE;
    loop {
        let masters = client.route(&namesrv, topic).await.unwrap_or_default();
        if masters.iter().map(|(name, _)| name.as_str()).eq(["a", "b", "c", "e"]) {
            return;
        }
        assert!(Instant::now() < deadline, "the route of {topic} has only {masters:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Sends a message and then sends it back as a consumer would, with a delay level that moves it to the dead letter
/// queue.
async fn send_to_dead_letter_queue(client: &TestClient, broker: &str) -> TestResult<()> {
    let sent = client.call(broker, send_command("orders", None, Bytes::from_static(b"cannot be read"))).await?;
    let (_, offset) = message_id::decode(SendResponse::decode(&sent.ext)?.msg_id).ok_or("no message id")?;
    let mut command = Request { code: request::CONSUMER_SEND_MSG_BACK, ..Request::default() };
    let header = SendBackRequest {
        offset,
        group: "billing",
        delay_level: -1,
        origin_msg_id: None,
        origin_topic: Some("orders"),
        unit_mode: false,
        max_reconsume_times: None,
    };
    header.encode(&mut command.ext);
    client.call(broker, command).await?;
    Ok(())
}
