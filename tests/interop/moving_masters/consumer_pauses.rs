//! Measures how long stock Java push consumers pause when they lose their Proxy. The tests require that all continue without
//! their periodic heartbeat, and miss nothing. Run them one at a time, with `--nocapture` to see the table.

use super::outage::{start_cluster, start_haproxy};
use crate::run::{self, ClientProgram};
use crate::server::{Server, skip_with_java_peer};
use crate::support::cluster::Mode;
use crate::support::free_port;
use crate::toolchain::{self, Java};

/// Longer than a test, which is the worst case.
const HEARTBEAT_MILLIS: &str = "3600000";

/// What happens to a host that runs a Proxy and a replica.
#[derive(Clone, Copy, Debug)]
enum Event {
    StopSlave,
    StopMaster,
    KillMaster,
}

#[test]
fn slow_consumers_continue_in_controller_mode() {
    measure(Mode::Controller, |java| &java.client_5_5_0, &[Event::StopSlave, Event::StopMaster, Event::KillMaster]);
}

#[test]
fn slow_consumers_continue_in_dledger_mode() {
    measure(Mode::Dledger, |java| &java.client_5_5_0, &[Event::StopSlave, Event::StopMaster, Event::KillMaster]);
}

#[test]
fn slow_consumers_of_4_9_8_continue() {
    measure(Mode::Dledger, |java| &java.client_4_9_8, &[Event::StopSlave]);
}

fn measure(mode: Mode, class_path: fn(&Java) -> &str, events: &[Event]) {
    let Some(java) = toolchain::java().filter(|_| !skip_with_java_peer()) else { return };
    if !toolchain::is_installed("haproxy", "-v") {
        return;
    }
    // Java's client sends a heartbeat when it reconnects to an IP address, but not to a name.
    let port = free_port();
    let balancer = format!("localhost:{port}");
    let mut cluster = start_cluster(mode, &balancer);
    let clients = Server::for_clients_of(&cluster);
    println!(
        "{mode:?} mode: the longest time without a new message from a queue\n\n\
         | Event | A lone consumer | Three consumers | Three orderly consumers | Their producer |\n|---|---|---|---|---|"
    );
    for event in events {
        // A new load balancer counts all Proxies as healthy from the start.
        let _haproxy = start_haproxy(&cluster, &format!("127.0.0.1:{port}"));
        let topic = format!("{event:?}");
        cluster.shell().ok(&format!("topic create {topic} --queues 3"));
        let command =
            run::command(class_path(java), &clients, "ConsumerPause", &[&balancer, &topic, HEARTBEAT_MILLIS], &[]);
        let mut program = ClientProgram::start(command, &clients);
        program.await_step("event", &[]);
        let (master, host_count) = (cluster.master(), cluster.hosts.len());
        match event {
            Event::StopSlave => cluster.hosts[(master + 1) % host_count].stop(),
            Event::StopMaster => cluster.hosts[master].stop(),
            Event::KillMaster => cluster.hosts[master].kill(),
        }
        program.confirm_step();
        let output = program.expect_success(&[]);
        println!("| {event:?} | {} |", output.lines().find_map(|line| line.strip_prefix("FIGURES ")).expect(&output));
        cluster.start();
        cluster.await_ready(host_count);
    }
}
