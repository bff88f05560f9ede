//! A stock Java producer with a queue selector keeps its keys' queues while a master's host is killed and restarted.

use crate::run::ClientProgram;
use crate::server::{Server, skip_with_java_peer};
use crate::support::cluster::{Cluster, Mode};
use crate::toolchain;

#[test]
fn slow_no_key_moves_in_controller_mode() {
    check(Mode::Controller);
}

#[test]
fn slow_no_key_moves_in_dledger_mode() {
    check(Mode::Dledger);
}

fn check(mode: Mode) {
    const BROKERS: &[&str] = &["x", "y"];
    let Some(java) = toolchain::java().filter(|_| !skip_with_java_peer()) else { return };
    let mut cluster = Cluster::builder(mode).brokers(BROKERS).start();
    cluster.shell().ok("topic create orders --queues 2");
    let clients = Server::for_clients_of(&cluster);
    let mut program = ClientProgram::java(java, &clients, "KeyedSends", &["orders"]);
    program.await_step("kill", &[]);
    let master = cluster.master();
    cluster.hosts[master].kill();
    program.confirm_step();
    program.await_step("restart", &[]);
    cluster.hosts[master].start();
    cluster.await_ready(cluster.hosts.len() * BROKERS.len());
    program.confirm_step();
    program.expect_success(&[]);
}
