//! Twelve groups run from one cluster file, and their hosts change by the steps of `docs/operations/move-replicas.md`.
//! A stock Java client loses no message, and sees no error or duplicate during the planned steps.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use std::{fs, thread};

use crate::run::{ClientProgram, jvm};
use crate::server::{Server, skip_with_java_peer};
use crate::support::cluster::{Cluster, Mode};
use crate::support::{LONG_DEADLINE, free_port};
use crate::toolchain;

const GROUPS: usize = 12;

#[test]
fn slow_nothing_is_lost_in_controller_mode() {
    change_hosts_under_load(Mode::Controller);
}

#[test]
fn slow_nothing_is_lost_in_dledger_mode() {
    change_hosts_under_load(Mode::Dledger);
}

fn change_hosts_under_load(mode: Mode) {
    let Some(java) = toolchain::java().filter(|_| !skip_with_java_peer()) else { return };
    let mut cluster = start(mode);
    let start_client = |cluster: &Cluster, name: &str, expects_crash: bool| {
        cluster.shell().ok(&format!("topic create {name} --queues 1"));
        cluster.shell().ok(&format!("group create {name}"));
        // Java's consumer can fail to start if its list has a retired NameServer.
        let clients = Server::for_clients_of(cluster);
        let mut command = jvm(&java.client_5_5_0);
        command
            .arg(format!("-Duser.home={}", cluster.dir().display()))
            .arg(format!("-Dacknowledged={}", cluster.dir().join(name).display()))
            .arg(format!("-Dcrash={expects_crash}"))
            .args(["Steady", clients.namesrv.as_str(), name, "unused-password"]);
        let mut program = ClientProgram::start(command, &clients);
        program.await_step("restarts", &[]);
        program
    };

    let mut client = start_client(&cluster, "planned", false);
    add_host(&mut cluster);
    retire_host(&mut cluster, mode);
    client.confirm_step();
    client.expect_pass(&[]);

    let mut client = start_client(&cluster, "unplanned", true);
    replace_dead_host(&mut cluster, mode);
    client.confirm_step();
    client.expect_pass(&[]);

    // Without the last original host, every message must come from a new one.
    until("c can be spared", || cluster.host("c").run("maintenance on").code == 0);
    cluster.host_mut("c").stop();
    for topic in ["planned", "unplanned"] {
        let stored = cluster.shell().ok(&format!("read {topic}"));
        let stored: BTreeSet<&str> = stored.lines().collect();
        let acknowledged = fs::read_to_string(cluster.dir().join(topic)).unwrap();
        assert!(acknowledged.lines().count() > GROUPS, "{topic} had no load");
        assert_eq!(Vec::from_iter(acknowledged.lines().filter(|body| !stored.contains(body))), [""; 0], "{topic}");
    }
}

fn start(mode: Mode) -> Cluster {
    let mut cluster = Cluster::from_example(if mode == Mode::Controller { "controller" } else { "dledger" });
    let table = |number: usize| format!("[[broker]]\nbrokerName = 'broker-{number}'\nlistenPort = {}\n", free_port());
    cluster.edit(&Vec::from_iter((0..GROUPS).map(table)).concat());
    cluster.start();
    cluster.await_health(3 * GROUPS);
    cluster
}

fn add_host(cluster: &mut Cluster) {
    cluster.add_host("d", 3);
    set_lists(cluster, &["a", "b", "c", "d"]);
    reload(cluster, &["a", "b", "c"], "reload");
    cluster.host_mut("d").start();
    cluster.await_health(4 * GROUPS);
    until("the masters have spread by themselves", || masters_per_host(cluster) == [GROUPS / 4; 4]);
}

fn retire_host(cluster: &mut Cluster, mode: Mode) {
    cluster.host("a").run("maintenance on").ok();
    cluster.host_mut("a").stop();
    // The hosts share this machine, where a later empty one would take these stores for its own under a former name.
    fs::remove_dir_all(&cluster.host("a").data_dir).unwrap();
    cluster.remove_host("a");
    set_lists(cluster, &["b", "c", "d"]);
    if mode == Mode::Controller {
        cluster.edit("[controller]\nhosts = ['b', 'c', 'd']\non.d.controllerDLegerSelfId = 'n0'");
    }
    reload(cluster, &["b", "c", "d"], "reload --yes");
    if mode == Mode::Controller {
        forget(cluster, "127.0.0.1");
        until("d can be spared", || cluster.host("d").run("maintenance on").code == 0);
        cluster.host_mut("d").stop();
        cluster.host_mut("d").start();
        cluster.host("d").run("maintenance off").ok();
        cluster.host("d").await_ready();
    }
    cluster.await_health(3 * GROUPS);
}

fn replace_dead_host(cluster: &mut Cluster, mode: Mode) {
    cluster.host_mut("b").kill();
    fs::remove_dir_all(&cluster.host("b").data_dir).unwrap();
    cluster.edit("hosts.b.address = '127.0.0.5'");
    reload(cluster, &["c", "d"], "reload");
    cluster.host_mut("b").start();
    if mode == Mode::Controller {
        forget(cluster, "127.0.0.2");
        cluster.host("b").await_ready();
    }
    cluster.await_health(3 * GROUPS);
}

fn set_lists(cluster: &Cluster, names: &[&str]) {
    cluster.edit(&format!("namesrv.hosts = {names:?}\nproxy.hosts = {names:?}\ndefaults.hosts = {names:?}"));
}

fn reload(cluster: &Cluster, names: &[&str], command: &str) {
    for name in names {
        let plan = cluster.host(name).run(command).ok();
        assert!(plan.lines().all(|line| !line.starts_with("restart")), "{name}: {plan}");
    }
}

/// The command asks to be repeated while a stopped replica is still in a SyncStateSet.
fn forget(cluster: &Cluster, address: &str) {
    until("the old replicas are forgotten", || {
        cluster.shell().run(&format!("broker forget-host {address} --yes")).code == 0
    });
}

fn masters_per_host(cluster: &Cluster) -> Vec<usize> {
    let list: serde_json::Value = serde_json::from_str(&cluster.shell().run("broker list --json").stdout).unwrap();
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for master in list.as_array().unwrap().iter().filter(|broker| broker["id"] == 0) {
        let (host, _port) = master["address"].as_str().unwrap().split_once(':').unwrap();
        *counts.entry(host).or_default() += 1;
    }
    counts.into_values().collect()
}

fn until(description: &str, is_done: impl Fn() -> bool) {
    let deadline = Instant::now() + LONG_DEADLINE;
    while !is_done() {
        assert!(Instant::now() < deadline, "timed out waiting until {description}");
        thread::sleep(Duration::from_secs(2));
    }
}
