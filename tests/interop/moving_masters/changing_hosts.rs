//! Twelve groups run from one cluster file, and their hosts change by the steps of `docs/operations/move-replicas.md`.
//! A stock Java client loses no message, and sees no error or duplicate during the planned steps.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};
use std::{fs, thread};

use super::cluster::Mode;
use crate::run::{ClientProgram, jvm};
use crate::server::{Server, skip_with_java_peer};
use crate::support::hosts::Hosts;
use crate::support::{LONG_DEADLINE, free_port};
use crate::toolchain;

const GROUPS: usize = 12;

#[test]
fn nothing_is_lost_in_controller_mode() {
    change_hosts_under_load(Mode::Controller);
}

#[test]
fn nothing_is_lost_in_dledger_mode() {
    change_hosts_under_load(Mode::Dledger);
}

fn change_hosts_under_load(mode: Mode) {
    let Some(java) = toolchain::java().filter(|_| !skip_with_java_peer()) else { return };
    let mut hosts = start(mode);
    let start_client = |hosts: &Hosts, name: &str, expects_crash: bool| {
        hosts.run(&format!("topic create {name} --queues 1")).ok();
        hosts.run(&format!("group create {name}")).ok();
        let clients = Server::empty(hosts.dir(), namesrvs(hosts), Vec::new());
        let mut command = jvm(&java.client_5_5_0);
        command
            .arg(format!("-Duser.home={}", hosts.dir().display()))
            .arg(format!("-Dacknowledged={}", hosts.dir().join(name).display()))
            .arg(format!("-Dcrash={expects_crash}"))
            .args(["Steady", clients.namesrv.as_str(), name, "unused-password"]);
        let mut program = ClientProgram::start(command, &clients);
        program.await_step("restarts", &[]);
        program
    };

    let mut client = start_client(&hosts, "planned", false);
    add_host(&mut hosts);
    retire_host(&mut hosts, mode);
    client.confirm_step();
    client.expect_pass(&[]);

    let mut client = start_client(&hosts, "unplanned", true);
    replace_dead_host(&mut hosts, mode);
    client.confirm_step();
    client.expect_pass(&[]);

    // Without the last original host, every message must come from a new one.
    until("c can be spared", || hosts.run_on("c", "maintenance on").code == 0);
    hosts.take("c").stop().unwrap();
    for topic in ["planned", "unplanned"] {
        let stored = hosts.run(&format!("read {topic}")).ok();
        let stored: BTreeSet<&str> = stored.lines().collect();
        let acknowledged = fs::read_to_string(hosts.dir().join(topic)).unwrap();
        assert!(acknowledged.lines().count() > GROUPS, "{topic} had no load");
        assert_eq!(Vec::from_iter(acknowledged.lines().filter(|body| !stored.contains(body))), [""; 0], "{topic}");
    }
}

/// Returns the current NameServers. Java's consumer can fail to start if its list has a retired one.
fn namesrvs(hosts: &Hosts) -> String {
    let mut addresses = Vec::new();
    for host in hosts.file["hosts"].as_table().unwrap().values() {
        addresses.push(format!("{}:{}", host["address"].as_str().unwrap(), hosts.namesrv_port));
    }
    addresses.join(";")
}

fn start(mode: Mode) -> Hosts {
    let mut hosts = Hosts::from_example(if mode == Mode::Controller { "controller" } else { "dledger" });
    let table = |number: usize| format!("[[broker]]\nbrokerName = 'broker-{number}'\nlistenPort = {}\n", free_port());
    hosts.edit(&Vec::from_iter((0..GROUPS).map(table)).concat());
    // With DLedger's default timeout, a busy machine causes unplanned elections.
    hosts.edit("defaults.raft.election_timeout_millis = '3000;4000'");
    hosts.edit(&format!("http.on.b.listen = '127.0.0.1:{}'", free_port()));
    hosts.start(&["a", "b", "c"]);
    hosts.await_health(3 * GROUPS);
    hosts
}

fn add_host(hosts: &mut Hosts) {
    hosts.edit("hosts.d = { id = 3, address = '127.0.0.4' }");
    hosts.edit(&format!("http.on.d.listen = '127.0.0.1:{}'", free_port()));
    set_lists(hosts, &["a", "b", "c", "d"]);
    reload(hosts, &["a", "b", "c"], "reload");
    hosts.start(&["d"]);
    hosts.await_health(4 * GROUPS);
    until("the masters have spread by themselves", || masters_per_host(hosts) == [GROUPS / 4; 4]);
}

fn retire_host(hosts: &mut Hosts, mode: Mode) {
    hosts.run_on("a", "maintenance on").ok();
    hosts.take("a").stop().unwrap();
    hosts.file["hosts"].as_table_mut().unwrap().remove("a");
    set_lists(hosts, &["b", "c", "d"]);
    if mode == Mode::Controller {
        hosts.edit("[controller]\nhosts = ['b', 'c', 'd']\non.d.controllerDLegerSelfId = 'n0'");
    }
    reload(hosts, &["b", "c", "d"], "reload --yes");
    if mode == Mode::Controller {
        forget(hosts, "127.0.0.1");
        until("d can be spared", || hosts.run_on("d", "maintenance on").code == 0);
        hosts.take("d").stop().unwrap();
        hosts.start(&["d"]);
        hosts.run_on("d", "maintenance off").ok();
        await_readiness(hosts, "d");
    }
    hosts.await_health(3 * GROUPS);
}

fn replace_dead_host(hosts: &mut Hosts, mode: Mode) {
    hosts.take("b").kill().unwrap();
    fs::remove_dir_all(hosts.dir().join("b")).unwrap();
    hosts.edit("hosts.b.address = '127.0.0.5'");
    reload(hosts, &["c", "d"], "reload");
    hosts.start(&["b"]);
    if mode == Mode::Controller {
        forget(hosts, "127.0.0.2");
        await_readiness(hosts, "b");
    }
    hosts.await_health(3 * GROUPS);
}

fn set_lists(hosts: &mut Hosts, names: &[&str]) {
    hosts.edit(&format!("namesrv.hosts = {names:?}\nproxy.hosts = {names:?}\ndefaults.hosts = {names:?}"));
}

fn reload(hosts: &Hosts, names: &[&str], command: &str) {
    for name in names {
        let plan = hosts.run_on(name, command).ok();
        assert!(plan.lines().all(|line| !line.starts_with("restart")), "{name}: {plan}");
    }
}

/// The command asks to be repeated while a stopped replica is still in a SyncStateSet.
fn forget(hosts: &Hosts, address: &str) {
    until("the old replicas are forgotten", || hosts.run(&format!("broker forget-host {address} --yes")).code == 0);
}

fn await_readiness(hosts: &Hosts, name: &str) {
    let address = hosts.file["http"]["on"][name]["listen"].as_str().unwrap();
    until("the new Controller is ready", || {
        let mut stream = TcpStream::connect(address).unwrap();
        stream.write_all(format!("GET /readyz HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        response.split(' ').nth(1) == Some("200")
    });
}

fn masters_per_host(hosts: &Hosts) -> Vec<usize> {
    let list: serde_json::Value = serde_json::from_str(&hosts.run("broker list --json").stdout).unwrap();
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
