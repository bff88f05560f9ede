//! The page as an operator sees it during an outage, in a cluster whose names have up to 100 characters.

use serde_json::{Value, json};

use super::Browser;
use crate::support::cluster::{Cluster, Mode};
use crate::support::consumer::Consumer;

const UNHEALTHY: i32 = 5;

/// Returns a name of 100 characters that has no place to break a line.
fn long(start: &str) -> &'static str {
    format!("{start:m<100}").leak()
}

/// Starts three hosts with four DLedger groups. Each group has two messages with the key `key` in each of `topics`, which
/// `groups` have not consumed.
fn start(topics: &[&str], groups: &[&str], key: &str) -> Cluster {
    let names = vec!["broker-a", "broker-b", "broker-c", long("broker")].leak();
    let builder = Cluster::builder(Mode::Dledger).brokers(names);
    let cluster = builder.settings("http.show_messages = true\ncontainer.masters.route_wait = 0").start();
    let shell = cluster.shell();
    shell.ok("broker rebalance");
    for group in groups {
        shell.ok(&format!("group create {group}"));
    }
    for topic in topics {
        shell.ok(&format!("topic create {topic} --queues 1"));
        shell.ok(&format!("send {topic} {} --key {key} --tag {} --count 8", long("body"), long("tag")));
        shell.await_messages(topic, 8);
        for group in groups {
            shell.ok(&format!("group reset {group} --topic {topic} --to first --yes"));
        }
    }
    cluster
}

fn open(browser: &mut Browser, cluster: &Cluster, host: &str) {
    browser.check("open", json!({ "url": format!("http://{}/", cluster.host(host).http()) }));
}

/// Returns the index of the host that has the master of a broker name.
fn master_of(cluster: &Cluster, name: &str) -> usize {
    let is_master = |broker: &&Value| broker["name"] == name && broker["id"] == 0;
    let find = |brokers: &Value| brokers.as_array().unwrap().iter().find(is_master).cloned();
    let master = find(&cluster.shell().json_when("broker list", |brokers| find(brokers).is_some())).unwrap();
    cluster.hosts.iter().position(|host| master["address"] == host.broker(name)).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_names_hide_nothing() {
    let Some(mut browser) = Browser::start() else { return };
    let [broker, topic, group, key] = ["broker", "topic", "group", "key"].map(long);
    let mut cluster = start(&["orders", topic], &["billing", group], key);
    let consumer = Consumer::new(&cluster.hosts[master_of(&cluster, broker)].broker(broker), group);
    consumer.subscribe(long("client"), &[topic]).await;
    open(&mut browser, &cluster, "a");
    browser.check("longNames", json!({ "broker": broker, "topic": topic, "group": group, "key": key }));

    for number in 0..4 {
        cluster
            .shell()
            .ok(&format!("group create {} --max-retries 3 --broker {broker}", long(&format!("stray{number}"))));
    }
    for name in ["broker-a", "broker-b"] {
        cluster.shell().ok(&format!("broker remove {name} b --yes"));
    }
    browser.check("longListOfProblems", Value::Null);
    cluster.host_mut("a").kill();
    browser.check("otherTabWhileOffline", Value::Null);
}

#[test]
fn the_page_says_what_a_removed_broker_leaves_out() {
    let Some(mut browser) = Browser::start() else { return };
    let cluster = start(&["orders"], &["billing"], "order-1");
    let remove = |index: usize| cluster.shell().ok(&format!("broker remove broker-c n{index} --yes"));
    open(&mut browser, &cluster, "a");
    browser.check("completeFigures", Value::Null);

    let master = master_of(&cluster, "broker-c");
    remove(master);
    browser.check("removedMaster", json!(cluster.hosts[master].name));
    remove((master + 1) % 3);
    remove((master + 2) % 3);
    browser.check("removedBroker", Value::Null);
    let status = cluster.shell().run("status").expect(UNHEALTHY, "");
    browser.check("verdict", json!(status.lines().next()));

    browser.check("incompleteSearch", json!("broker-c is missing"));
    for host in &cluster.hosts {
        host.run("reload --yes --timeout 60s").ok();
    }
    browser.check("recoveredSearch", Value::Null);
    cluster.await_ready(12);
    cluster.shell().ok("broker rebalance");
    browser.check("completeFigures", Value::Null);
}

#[test]
fn the_page_follows_the_loss_and_return_of_two_hosts() {
    let Some(mut browser) = Browser::start() else { return };
    let mut cluster = start(&["orders"], &[], "order-1");
    open(&mut browser, &cluster, "b");
    cluster.host_mut("a").kill();
    cluster.host_mut("c").kill();
    browser.check("twoHostsDown", Value::Null);
    browser.check("incompleteSearch", json!("has no master|is missing"));

    // The masters are elected without c, so that they have to move afterwards.
    cluster.host_mut("a").start();
    browser.check("recoveredSearch", Value::Null);
    cluster.host_mut("c").start();
    cluster.await_ready(12);
    browser.check("watchForAlarms", Value::Null);
    cluster.shell().ok("broker rebalance");
    browser.check("noAlarmWasRaised", Value::Null);

    cluster.host("b").freeze();
    browser.check("hungContainer", Value::Null);
}
