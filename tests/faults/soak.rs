//! A long run of a site with all three HA modes, in which topics, groups, users and clients come and go under ever new
//! names, and the commit log moves to the archive. Every acknowledged message must reach a pull group and a POP group,
//! and nothing may keep growing.
//!
//! The test makes two rounds, and further ones until `SOAK_SECONDS` have passed. Nodes restart only in the first third.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_protocol::properties;
use mqcontainer_protocol::record::{BodyCrc, records};
use serde_json::json;

use crate::archive::expire_logs;
use crate::site::{BROKER_NAMES, Site, writable_master};
use crate::support::archive::EXPIRING_LOG;
use crate::support::{TestClient, TestResult, get, pull_command, send_command, until};

const ROUNDS_MIN: usize = 2;

/// Caches and tables need this long to reach their usual size, so a shorter run does not judge growth.
const SETTLING_TIME: Duration = Duration::from_secs(900);

/// What is measured on each node, with the growth that is tolerated in addition to 15%. The last two reveal leaks that
/// are too small to show in the memory.
const RESOURCES: [(&str, u64); 6] = [
    ("memory in KiB", 8 << 10),
    ("threads", 4),
    ("descriptors", 40),
    ("files", 60),
    ("metric series of deleted topics and groups", 20),
    ("needless floors in archive/replica", 10),
];

/// The prefix of the topic, group and user that exist for one round.
const VISITOR: &str = "visitor";
/// The prefix of another such topic. It has no archived message that its floor could hide.
const UNARCHIVED: &str = "unarchived";

/// The use of the `RESOURCES` on each node after a round.
struct Sample {
    at: Duration,
    nodes: [[u64; RESOURCES.len()]; 3],
}

/// A client of one broker name's current master.
struct Peer<'a> {
    site: &'a Site,
    name: &'a str,
    client: TestClient,
}

impl Peer<'_> {
    /// Returns `None` if the request fails, as it may while the master changes.
    async fn try_call(&self, mut command: Command, fields: &[(&str, &str)]) -> Option<Command> {
        fields.iter().for_each(|(name, value)| command.ext.set(name, value));
        let master = writable_master(&self.client, &self.site.namesrvs[0], self.name).await?;
        self.client.call(&master, command).await.ok()
    }

    async fn send(&self, topic: &str, properties: &str, body: &str) {
        let command = send_command(topic, Some(properties), body.to_owned().into());
        until("a send succeeds", || async { self.try_call(command.clone(), &[]).await.is_some() }).await;
    }

    async fn pull(&self) -> Option<Vec<String>> {
        let target = [("consumerGroup", "pulling"), ("topic", "t"), ("queueId", "0")];
        let committed = self.try_call(command(request::QUERY_CONSUMER_OFFSET), &target).await?;
        let min = self.try_call(command(request::GET_MIN_OFFSET), &target).await?;
        let offset = |response: &Command| response.ext.get("offset").unwrap().parse::<i64>().unwrap();
        let pulled =
            self.try_call(pull_command("t", QueueOffset(offset(&committed).max(offset(&min)))), &target).await?;
        let commit = [&target[..], &[("commitOffset", pulled.ext.get("nextBeginOffset")?)]].concat();
        // If the commit fails, the messages come again.
        self.try_call(command(request::UPDATE_CONSUMER_OFFSET), &commit).await;
        Some(bodies(&pulled))
    }

    async fn pop(&self, topic: &str, group: &str) -> Option<Command> {
        let target = [("consumerGroup", group), ("topic", topic), ("queueId", "-1"), ("initMode", "0")];
        let limits = [("maxMsgNums", "32"), ("invisibleTime", "2000"), ("pollTime", "200"), ("bornTime", "0")];
        self.try_call(command(request::POP_MESSAGE), &[target, limits].concat()).await
    }

    async fn pop_and_ack(&self) -> Option<Vec<String>> {
        let popped = self.pop("t", "popping").await?;
        let body = popped.body.to_bytes();
        let mut first_offset = None;
        for record in records(&body, BodyCrc::Check).map(Result::unwrap) {
            let offset = record.queue_offset.0;
            // Only a retry carries its handle.
            let (topic, handle) = match properties::get_stored(record.properties, "POP_CK") {
                Some(handle) => ("%RETRY%popping_t", handle.to_owned()),
                None => {
                    let start = first_offset.get_or_insert(offset);
                    let [time, revive_queue] = ["popTime", "reviveQid"].map(|name| popped.ext.get(name).unwrap());
                    ("t", format!("{start} {time} 2000 {revive_queue} 0 {} 0 {offset}", self.name))
                }
            };
            let target = [("consumerGroup", "popping"), ("topic", topic), ("queueId", "0")];
            let message = [("offset", &*offset.to_string()), ("extraInfo", &handle)];
            self.try_call(command(request::ACK_MESSAGE), &[&target[..], &message].concat()).await;
        }
        Some(bodies(&popped))
    }

    /// Consumes `t` with both groups until each has received all of `expected`.
    async fn consume(&self, expected: &BTreeSet<String>) {
        for is_pull in [true, false] {
            let missing = RefCell::new(expected.clone());
            until(&format!("{} has delivered every acknowledged message (pull: {is_pull})", self.name), || async {
                let received = if is_pull { self.pull().await } else { self.pop_and_ack().await };
                received.iter().flatten().for_each(|body| _ = missing.borrow_mut().remove(body));
                missing.borrow().is_empty()
            })
            .await;
        }
    }

    /// Leaves a timer, a message in flight and a client that never unregisters in a short-lived topic and group.
    async fn visit(&self, name: &str) {
        self.send(name, &format!("KEYS\u{1}{name}\u{2}"), "now").await;
        self.send(name, "TIMER_DELAY_MS\u{1}9000\u{2}", "later").await;
        self.pop(name, name).await;
        let consumer = json!({ "groupName": name, "subscriptionDataSet": [{ "topic": name, "subString": "*" }] });
        let heartbeat =
            json!({ "clientID": name, "consumerDataSet": [consumer], "producerDataSet": [{ "groupName": name }] });
        self.try_call(Command { body: heartbeat.to_string().into_bytes().into(), ..command(request::HEART_BEAT) }, &[])
            .await;
    }

    /// Lets a short-lived group leave its traces on the slaves too. A replica that is behind may refuse.
    async fn pull_from_each_replica(&self, group: &str) {
        let Ok(route) = self.client.route_data(&self.site.namesrvs[0], "t").await else { return };
        let brokers = route.broker_datas.iter().filter(|broker| broker.broker_name == self.name);
        for replica in brokers.flat_map(|broker| broker.broker_addrs.values()) {
            let Ok(min) = self.client.offset(replica, request::GET_MIN_OFFSET, "t").await else { continue };
            let mut pull = pull_command("t", min);
            pull.ext.set("consumerGroup", group);
            let _may_be_refused = self.client.call(replica, pull).await;
        }
    }
}

fn command(code: i32) -> Command {
    Command { code, ..Command::default() }
}

fn bodies(response: &Command) -> Vec<String> {
    let body = response.body.to_bytes();
    records(&body, BodyCrc::Check).map(|record| String::from_utf8_lossy(record.unwrap().body).into_owned()).collect()
}

fn count_files(dir: &Path) -> u64 {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| 1 + count_files(&entry.path())).sum()
}

fn count_needless_floors(disk: &Path) -> u64 {
    let files = fs::read_dir(disk).unwrap().map(|store| store.unwrap().path().join("archive/replica"));
    let contents: Vec<_> = files.filter_map(|file| fs::read_to_string(file).ok()).collect();
    assert!(!contents.is_empty(), "no store in {} has an archive", disk.display());
    contents.concat().matches(UNARCHIVED).count() as u64
}

async fn measure(site: &Site, node: usize) -> [u64; RESOURCES.len()] {
    let process = format!("/proc/{}", site.cluster.hosts[node].pid());
    let status = fs::read_to_string(format!("{process}/status")).unwrap();
    let field = |name| {
        let line = status.lines().find_map(|line| line.strip_prefix(name)).unwrap();
        line.split_whitespace().next().unwrap().parse().unwrap()
    };
    let descriptors = fs::read_dir(format!("{process}/fd")).unwrap().count() as u64;
    let (code, metrics) = get(site.cluster.hosts[node].http().parse().unwrap(), "/metrics").await.unwrap();
    assert_eq!(code, 200, "{metrics}");
    // A client that never unregisters stays in its group until its heartbeat expires.
    let lines = metrics.lines().filter(|line| !line.starts_with("rocketmq_consumer_connections"));
    let series = lines.filter(|line| line.contains(VISITOR) || line.contains(UNARCHIVED)).count() as u64;
    let disk = site.disk(node);
    [field("RssAnon:"), field("Threads:"), descriptors, count_files(&disk), series, count_needless_floors(&disk)]
}

/// Compares the highest use in the middle of the run with the median of its last fifth.
fn growth(samples: &[Sample], duration: Duration) -> Vec<String> {
    let values = |part: std::ops::Range<f64>, node: usize, resource: usize| {
        let within = samples.iter().filter(|sample| part.contains(&sample.at.div_duration_f64(duration)));
        let mut values: Vec<u64> = within.map(|sample| sample.nodes[node][resource]).collect();
        values.sort_unstable();
        values
    };
    let mut grown = Vec::new();
    for node in 0..3 {
        for (resource, (name, slack)) in RESOURCES.into_iter().enumerate() {
            let before = *values(0.45..0.65, node, resource).last().unwrap();
            let last = values(0.8..f64::MAX, node, resource);
            let after = last[last.len() / 2];
            if after > before * 115 / 100 + slack {
                grown.push(format!("{name} of node {node}: from {before} to {after}"));
            }
        }
    }
    grown
}

async fn run_round(site: &mut Site, round: usize, restarted_node: Option<usize>) -> TestResult<()> {
    let visitor = format!("{VISITOR}{round}");
    site.change(&format!("topic create {UNARCHIVED}{round} --queues 1"));
    site.change(&format!("topic delete {UNARCHIVED}{round} --yes"));
    site.change(&format!("topic create {visitor} --queues 1 --retention 30d"));
    site.change(&format!("group create {visitor}"));
    site.change(&format!("user create {visitor}"));
    let load = site.start_load(0, format!("round {round}").leak());
    load.advance().await;
    if let Some(node) = restarted_node {
        site.restart(node);
        load.advance().await;
    }
    let mut expected: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    let peers = BROKER_NAMES.map(|name| Peer { site, name, client: site.client() });
    for peer in &peers {
        peer.visit(&visitor).await;
        for property in ["TIMER_DELAY_MS\u{1}1000\u{2}", "DELAY\u{1}1\u{2}"] {
            let body = format!("{} {property} {round}", peer.name);
            peer.send("t", property, &body).await;
            expected.entry(peer.name).or_default().insert(body);
        }
    }
    let acknowledged = load.stop().await;
    expire_logs(site).await;
    for peer in &peers {
        let mut expected = expected.remove(peer.name).unwrap_or_default();
        expected.extend(acknowledged.iter().filter(|body| body.starts_with(peer.name)).cloned());
        peer.consume(&expected).await;
        peer.pull_from_each_replica(&visitor).await;
    }
    site.change("topic purge t --yes");
    for kind in ["topic", "group", "user"] {
        site.change(&format!("{kind} delete {visitor} --yes"));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_a_site_under_constant_change_loses_nothing_and_stops_growing() -> TestResult<()> {
    let duration = Duration::from_secs(std::env::var("SOAK_SECONDS").map_or(Ok(0), |seconds| seconds.parse())?);
    let mut site = Site::new()?;
    site.add_settings(&format!("{EXPIRING_LOG}slaveReadEnable = true\n"), "[archive]\ndelete_after = \"5s\"\n");
    // `measure` reads the metrics over plain HTTP.
    site.cluster.edit("tls.http.mode = 'permissive'\nsecurity.http.require_credentials = false");
    site.start();
    site.change("topic create t --queues 1 --retention 30d");
    site.change("topic create filler --queues 1");
    for group in ["pulling", "popping"] {
        site.change(&format!("group create {group}"));
        site.change(&format!("group reset {group} --topic t --to first --yes"));
    }
    let started = Instant::now();
    let mut samples = Vec::new();
    for round in (0..).take_while(|round| *round < ROUNDS_MIN || started.elapsed() < duration) {
        let is_restart_due = round % 4 == 1 && (round < ROUNDS_MIN || started.elapsed() < duration / 3);
        run_round(&mut site, round, is_restart_due.then_some(round % 3)).await?;
        let nodes = [measure(&site, 0).await, measure(&site, 1).await, measure(&site, 2).await];
        let sample = Sample { at: started.elapsed(), nodes };
        println!("round {round} after {:.0?}: {:?}", sample.at, sample.nodes);
        samples.push(sample);
    }
    if duration >= SETTLING_TIME {
        assert_eq!(growth(&samples, duration), [""; 0]);
    }
    Ok(())
}
