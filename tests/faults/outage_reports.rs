//! What `status` and the page say during an outage, and whether the commands that they print work.

use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::Value;

use crate::support::cluster::{Cluster, Host, Mode};
use crate::support::shell::Exited;
use crate::support::{get, until};

const INCOMPLETE: i32 = 4;
const UNHEALTHY: i32 = 5;

/// Waits until the response to a path of the host's cluster API satisfies `condition`.
async fn page_when(host: &Host, path: &str, condition: impl Fn(&Value) -> bool) -> Value {
    let found = std::cell::RefCell::new(Value::Null);
    until(path, async || {
        let (_, body) = get(host.http().parse().unwrap(), &format!("/api/v1/cluster/{path}")).await.unwrap();
        found.replace(serde_json::from_str(&body).unwrap());
        condition(&found.borrow())
    })
    .await;
    found.into_inner()
}

fn problems(overview: &Value) -> String {
    let problems = overview["problems"].as_array().into_iter().flatten();
    Vec::from_iter(problems.filter_map(|problem| problem["description"].as_str())).join("\n")
}

/// Runs each command that `text` advises, in a shell that knows nothing of the cluster.
fn follow_advice(text: &str) -> Vec<(String, Exited)> {
    let printed = Exited { code: 0, stdout: text.to_owned(), stderr: String::new() };
    let commands = text.split('"').filter_map(|part| part.strip_prefix("mqcontainer "));
    commands.map(|words| (words.to_owned(), Exited::run(&mut printed.advice(words, str::to_owned), b""))).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_broker_is_counted_and_the_printed_commands_bring_it_back() {
    for mode in [Mode::Dledger, Mode::Controller, Mode::MasterSlave] {
        remove_and_bring_back(mode).await;
    }
}

async fn remove_and_bring_back(mode: Mode) {
    let cluster = Cluster::builder(mode).brokers(&["a", "gone"]).start();
    let shell = cluster.shell();
    let master = shell.json("broker show gone")["brokers"][0]["address"].as_str().unwrap().to_owned();
    shell.ok(&format!("broker remove gone {master} --yes"));
    let rows = page_when(cluster.host("b"), "brokers?broker=gone", |page| {
        let rows = page["items"].as_array().map_or(&[][..], Vec::as_slice);
        let masters = Vec::from_iter(rows.iter().filter(|row| row["role"] == "master"));
        let successors = usize::from(mode != Mode::MasterSlave);
        rows.len() == 3 && masters.len() == successors && masters.iter().all(|row| row["address"] != *master)
    });
    let rows = rows.await;
    let removed = rows["items"].as_array().unwrap().iter().find(|row| row["address"] == *master).unwrap();
    assert!(removed["role"] == "none" && removed["state"] == "missing", "{removed}");

    for host in cluster.hosts.iter().filter(|host| host.broker("gone") != master) {
        shell.ok(&format!("broker remove gone {} --yes", host.broker("gone")));
    }
    let overview = page_when(cluster.host("b"), "overview", |it| problems(it).contains("none of its replicas")).await;
    assert!(
        overview["brokers"] == 6 && overview["brokers_serving"] == 3 && overview["health"] == "error",
        "{overview}"
    );
    let summary = overview["clients"]["summary"].as_str().unwrap();
    assert_eq!(summary, "Clients cannot use the broker gone");
    assert!(shell.run("status").expect(UNHEALTHY, "").starts_with(summary));

    let results = follow_advice(overview["problems"][0]["description"].as_str().unwrap());
    assert!(results.len() == 3 && results.iter().all(|(_, result)| result.code == 0), "{results:#?}");
    cluster.await_health(6);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_printed_command_works_while_the_first_name_server_is_down() {
    for mode in [Mode::Dledger, Mode::Controller, Mode::MasterSlave] {
        let mut cluster = Cluster::builder(mode).brokers(&["a", "b"]).start();
        let shell = cluster.shell();
        shell.ok(&format!("broker remove b {} --yes", cluster.host("c").broker("b")));
        cluster.host_mut("a").kill();
        let is_complete = |text: &str| text.contains("servers on host a") && text.contains("reload --host c");
        let page = problems(&page_when(cluster.host("b"), "overview", |it| is_complete(&problems(it))).await);
        for text in [page, shell.run("status").stdout, shell.run("doctor").stdout] {
            for (words, result) in follow_advice(&text) {
                let has_worked = match words.split(' ').next() {
                    Some("doctor") => result.code == UNHEALTHY && result.stdout.contains("on host a"),
                    // No slave takes over in this mode, so a sum lacks the masters.
                    Some("dlq") if mode == Mode::MasterSlave => {
                        result.code == INCOMPLETE && result.stderr.contains("a has no master")
                    }
                    // An election may be in progress, and the only remaining replica of b may be unable to win one.
                    Some("dlq") if result.code == INCOMPLETE => result.stderr.contains(" has no master"),
                    // It has reached the cluster, and nobody has confirmed the loss of data.
                    _ if words.starts_with("broker forget") => !result.stderr.contains("no NameServer is reachable"),
                    _ => result.code == 0,
                };
                assert!(has_worked, "{words}: {result:#?}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_page_resumes_a_paused_group_while_the_first_name_server_is_down() {
    let mut cluster = Cluster::builder(Mode::Dledger).start();
    let shell = cluster.shell();
    for line in ["group create g", "group pause g"] {
        shell.ok(line);
    }
    cluster.host_mut("a").kill();
    let group = page_when(cluster.host("b"), "group?name=g", |group| group["summary"]["paused"] == true).await;
    let command = group["resume_command"].as_str().unwrap();
    // It is repeated because an election may be in progress.
    until("the command succeeds", async || follow_advice(command)[0].1.code == 0).await;
    shell.json_when("group show g", |group| group["is_paused"] == false);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_survivor_says_that_the_others_are_down() {
    for mode in [Mode::Dledger, Mode::Controller] {
        lose_two_hosts(mode).await;
    }
}

async fn lose_two_hosts(mode: Mode) {
    let mut cluster = Cluster::builder(mode).start();
    // A surviving master would go on serving reads.
    if cluster.master() == 1 {
        cluster.shell().ok(&format!("broker elect a {} --yes", cluster.host("a").broker("a")));
    }
    cluster.host_mut("a").kill();
    cluster.host_mut("c").kill();
    let survivor = cluster.host("b");
    until("b turns its clients away", async || {
        get(survivor.http().parse().unwrap(), "/servingz").await.unwrap().0 == 503
    })
    .await;
    let summary = "Clients cannot send or receive";
    let page = problems(&page_when(survivor, "overview", |it| it["clients"]["summary"] == summary).await);
    let status = cluster.shell().run("status").expect(UNHEALTHY, "");
    assert!(status.starts_with(&format!("{summary}.")), "{status}");
    for text in [page, status] {
        assert!(text.contains("hosts a and c are down") && text.contains("Start one"), "{text}");
        assert!(!text.contains("cut off") && !text.contains("network"), "{text}");
    }
}

#[test]
fn a_planned_move_raises_no_alarm() {
    for mode in [Mode::Dledger, Mode::Controller] {
        let cluster = Cluster::builder(mode).start();
        let (shell, has_moved) = (cluster.shell(), AtomicBool::new(false));
        let successor = cluster.hosts[(cluster.master() + 1) % 3].broker("a");
        let observer = cluster.shell();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !has_moved.load(Ordering::Relaxed) {
                    observer.ok("status");
                }
                observer.ok("status");
            });
            let result = shell.run(&format!("broker elect a {successor} --yes"));
            has_moved.store(true, Ordering::Relaxed);
            result.ok();
        });
    }
}

#[test]
fn a_frozen_slave_that_blocks_sends_is_reported_at_once() {
    let cluster = Cluster::builder(Mode::MasterSlave).hosts(2).settings("defaults.slaveTimeout = 1000").start();
    let shell = cluster.shell();
    shell.json_when("topic create t --queues 1", |_| true);
    cluster.host("b").freeze();
    assert_ne!(shell.run("send t x --timeout 3s").code, 0);
    let status = shell.run("status --timeout 2s").expect(UNHEALTHY, "");
    assert!(status.starts_with("Clients cannot send."), "{status}");
}
