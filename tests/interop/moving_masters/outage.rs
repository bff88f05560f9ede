//! Measures how long stock Java producers cannot send when the only master of their topic moves. The tests require only
//! that every producer recovers. Run them one at a time, with `--nocapture` to see the table.

use std::fmt::Write as _;
use std::fs;
use std::process::Command;

use serde_json::Value;

use super::cluster::{Cluster, Host, Mode, Settings};
use crate::run::{ClientProgram, KillOnDrop};
use crate::server::skip_with_java_peer;
use crate::support::free_port;
use crate::toolchain;

#[derive(Clone, Copy, Debug)]
enum Event {
    Handover,
    Kill,
    Freeze,
}

#[test]
fn producers_recover_in_controller_mode() {
    measure(Mode::Controller);
}

#[test]
fn producers_recover_in_dledger_mode() {
    measure(Mode::Dledger);
}

fn measure(mode: Mode) {
    let Some(java) = toolchain::java().filter(|_| !skip_with_java_peer()) else { return };
    if !toolchain::is_installed("haproxy", "-v") {
        return;
    }
    let balancer = format!("127.0.0.1:{}", free_port());
    let proxy_keys = &format!("remotingAccessAddr = {balancer:?}\n");
    // This is the value in docs/deployment/controller-mode.md.
    let broker_keys = if mode == Mode::Controller { "controllerHeartBeatTimeoutMills = 2000\n" } else { "" };
    let mut cluster = Cluster::start(&Settings { mode, broker_names: &["a"], broker_keys, proxy_keys, tables: "" });
    cluster.run("topic create orders");
    let _haproxy = start_haproxy(&cluster, &balancer);
    let mut table = format!(
        "{mode:?} mode: the longest time without SEND_OK, for the best and the worst of three producers\n\n\
         | Event | Direct | Direct, `pollNameServerInterval` 1 s | Proxies behind one address |\n|---|---|---|---|\n"
    );
    for event in [Event::Handover, Event::Kill, Event::Freeze] {
        // New producers have just fetched their routes, which is the worst case.
        let mut program = ClientProgram::java(java, &cluster.clients, "Outage", &[&balancer, "orders"]);
        program.await_step("event", &[]);
        let host = host_of_master(&mut cluster);
        match event {
            Event::Handover => drop(host.run("maintenance on --yes")),
            Event::Kill => host.server.as_mut().unwrap().kill(),
            Event::Freeze => host.server.as_ref().unwrap().freeze(),
        }
        program.confirm_step();
        let output = program.expect_success(&[]);
        let cells = output.lines().find_map(|line| line.strip_prefix("FIGURES ")).expect(&output);
        writeln!(table, "| {event:?} | {cells} |").unwrap();
        match event {
            Event::Handover => drop(host.run("maintenance off --yes")),
            Event::Kill => host.start(),
            Event::Freeze => break,
        }
        cluster.await_health();
    }
    println!("{table}");
}

fn host_of_master(cluster: &mut Cluster) -> &mut Host {
    let brokers: Value = serde_json::from_str(&cluster.run("broker list --json")).unwrap();
    assert_eq!(brokers[0]["id"], 0, "{brokers}");
    let has_master = |host: &&mut Host| brokers[0]["address"] == format!("127.0.0.1:{}", host.broker_ports[0]);
    cluster.hosts.iter_mut().find(has_master).unwrap()
}

/// Uses the settings for remoting clients in docs/deployment/load-balancers.md.
fn start_haproxy(cluster: &Cluster, address: &str) -> KillOnDrop {
    let mut config = format!(
        "global
    maxconn 256
listen proxies
    bind {address}
    mode tcp
    balance roundrobin
    timeout connect 1s
    timeout client 24d
    timeout server 24d
    option redispatch 1
    option httpchk GET /livez
    default-server check inter 1s fall 2 rise 1 on-marked-down shutdown-sessions
"
    );
    for (number, Host { remoting_port, http_port, .. }) in cluster.hosts.iter().enumerate() {
        writeln!(config, "    server proxy{number} 127.0.0.1:{remoting_port} port {http_port}").unwrap();
    }
    let file = cluster.clients.directory().join("haproxy.cfg");
    fs::write(&file, config).unwrap();
    KillOnDrop(Command::new("haproxy").args(["-db", "-f"]).arg(file).spawn().unwrap())
}
