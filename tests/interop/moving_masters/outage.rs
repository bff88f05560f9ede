//! Measures how long stock Java producers cannot send when the only master of their topic moves. The tests require only
//! that every producer recovers. Run them one at a time, with `--nocapture` to see the table.

use std::fmt::Write as _;
use std::fs;
use std::net::SocketAddr;
use std::process::Command;

use crate::run::{ClientProgram, KillOnDrop};
use crate::server::{Server, skip_with_java_peer};
use crate::support::cluster::{Cluster, Mode};
use crate::support::free_port;
use crate::toolchain;

#[derive(Clone, Copy, Debug)]
enum Event {
    Handover,
    Kill,
    Freeze,
}

#[test]
fn slow_producers_recover_in_controller_mode() {
    measure(Mode::Controller);
}

#[test]
fn slow_producers_recover_in_dledger_mode() {
    measure(Mode::Dledger);
}

fn measure(mode: Mode) {
    let Some(java) = toolchain::java().filter(|_| !skip_with_java_peer()) else { return };
    if !toolchain::is_installed("haproxy", "-v") {
        return;
    }
    let balancer = format!("127.0.0.1:{}", free_port());
    let mut cluster = start_cluster(mode, &balancer);
    let clients = Server::for_clients_of(&cluster);
    cluster.shell().ok("topic create orders");
    let _haproxy = start_haproxy(&cluster, &balancer);
    let mut table = format!(
        "{mode:?} mode: the longest time without SEND_OK, for the best and the worst of three producers\n\n\
         | Event | Direct | Direct, `pollNameServerInterval` 1 s | Proxies behind one address |\n|---|---|---|---|\n"
    );
    for event in [Event::Handover, Event::Kill, Event::Freeze] {
        // New producers have just fetched their routes, which is the worst case.
        let mut program = ClientProgram::java(java, &clients, "Outage", &[&balancer, "orders"]);
        program.await_step("event", &[]);
        let master = cluster.master();
        let host = &mut cluster.hosts[master];
        match event {
            Event::Handover => drop(host.run("maintenance on --yes").ok()),
            Event::Kill => host.kill(),
            Event::Freeze => host.freeze(),
        }
        program.confirm_step();
        let output = program.expect_success(&[]);
        let cells = output.lines().find_map(|line| line.strip_prefix("FIGURES ")).expect(&output);
        writeln!(table, "| {event:?} | {cells} |").unwrap();
        match event {
            Event::Handover => drop(host.run("maintenance off --yes").ok()),
            Event::Kill => host.start(),
            Event::Freeze => break,
        }
        cluster.await_ready(cluster.hosts.len());
    }
    println!("{table}");
}

pub(super) fn start_cluster(mode: Mode, balancer: &str) -> Cluster {
    let mut cluster = Cluster::builder(mode).proxies().build();
    cluster.edit(&format!("proxy.remotingAccessAddr = {balancer:?}\ndefaults.enablePropertyFilter = true"));
    if mode == Mode::Controller {
        // This is the value in docs/deployment/controller-mode.md.
        cluster.edit("defaults.controllerHeartBeatTimeoutMills = 2000");
    } else {
        // The figures are for the default election timeout.
        cluster.remove("defaults.raft");
    }
    cluster.start();
    cluster.await_ready(cluster.hosts.len());
    cluster
}

/// Uses the settings for remoting clients in docs/deployment/cluster-file.md.
pub(super) fn start_haproxy(cluster: &Cluster, address: &str) -> KillOnDrop {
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
    option httpchk GET /servingz
    default-server check inter 1s fall 2 rise 1 on-marked-down shutdown-sessions
"
    );
    for host in &cluster.hosts {
        let proxy = host.address("proxy.remotingListenPort");
        let http: SocketAddr = host.http().parse().unwrap();
        writeln!(config, "    server {} {proxy} addr {} port {}", host.name, http.ip(), http.port()).unwrap();
    }
    let file = cluster.dir().join("haproxy.cfg");
    fs::write(&file, config).unwrap();
    KillOnDrop(Command::new("haproxy").args(["-db", "-f"]).arg(file).spawn().unwrap())
}
