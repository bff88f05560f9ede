//! Three running hosts are secured, get a new secret and a new program, each with `reload --all --restart`. A stock Java
//! client sees no error, lost message or duplicate, although the operator makes a mistake in each procedure.

use std::fs;
use std::process::Command;

use super::rolling_restart::{create_application, java_client};
use crate::access::closed_cluster::password;
use crate::run::{ClientProgram, jvm};
use crate::server::{Server, skip_with_java_peer};
use crate::support::cluster::{Cluster, Host, Mode};
use crate::support::paths;
use crate::support::shell::Exited;
use crate::toolchain;

const FAILED: i32 = 2;
const RESTART: &str = "reload --all --restart --yes";

/// With the default interval of 30 seconds, the 21 restarts would wait for twelve minutes.
const ROUTE_INTERVAL: &str = "-DrouteMillis=2000";
const ROUTE_WAIT: &str = "container.masters.route_wait = '6s'";

const NEW_SECRET: &str = "5c1f0e6b7a9d4c3e8f2a1b0c9d8e7f6a";

#[test]
fn slow_no_client_notices_in_controller_mode() {
    change_under_load(Mode::Controller);
}

#[test]
fn slow_no_client_notices_in_dledger_mode() {
    change_under_load(Mode::Dledger);
}

fn change_under_load(mode: Mode) {
    let Some(java) = toolchain::java().filter(|_| !skip_with_java_peer()) else { return };
    let cluster = Cluster::builder(mode).brokers(&["a", "b"]).proxies().installed().settings(ROUTE_WAIT).start();
    let servers = Server::for_clients_of(&cluster);
    let start_client = |mut command: Command, name: &str| {
        command.args([&servers.namesrv, name, &password(name)]).env("JAVA_TOOL_OPTIONS", ROUTE_INTERVAL);
        let mut program = ClientProgram::start(command, &servers);
        program.await_step("restarts", &[]);
        program
    };

    cluster.shell().ok("topic create open --queues 2");
    cluster.shell().ok("group create open");
    let mut plaintext = jvm(&java.client_5_5_0);
    plaintext.arg(format!("-Duser.home={}", cluster.dir().display())).arg("Steady");
    let mut client = start_client(plaintext, "open");
    prepare(&cluster);
    client.confirm_step();
    client.expect_pass(&[]);

    create_application(&cluster, "app");
    let mut client = start_client(java_client(&java.client_5_5_0, cluster.dir(), &cluster.secrets()), "app");
    close(&cluster);
    rotate(&cluster);
    upgrade(&cluster);
    client.confirm_step();
    client.expect_pass(&[]);
    cluster.await_health(6);
    for host in &cluster.hosts {
        assert_eq!(host.restarts(), 7, "host {} must restart once for each edit", host.name);
        assert!(!host.log().contains(NEW_SECRET));
    }
}

fn prepare(cluster: &Cluster) {
    let hosts = Vec::from_iter(cluster.hosts.iter().map(Host::ip)).join(",");
    let mut secure = Command::new(paths::program());
    Exited::run(secure.args(["secure", "--host", &hosts, "--ca-key", "ca.key"]).current_dir(cluster.dir()), b"").ok();
    cluster.edit(&format!("[security]\ndirectory = {:?}\nstage = 'prepare'", cluster.secrets()));
    cluster.edit("tls.on.c.server.keyPath = 'missing.key'");
    assert_refused(cluster, "", "missing.key");
    cluster.remove("tls");
    cluster.shell().ok(RESTART);
}

fn close(cluster: &Cluster) {
    cluster.remove("security.stage");
    assert_refused(cluster, "", "would not agree on the use of TLS");
    cluster.edit("security.stage = 'servers'");
    interrupt_and_repeat(cluster, "to fetch their routes");
    cluster.remove("security.stage");
    cluster.shell().ok(RESTART);
}

fn rotate(cluster: &Cluster) {
    let [main, alternate] = ["container.secret", "container.alternate"].map(|name| cluster.secrets().join(name));
    let old_secret = fs::read_to_string(&main).unwrap();
    let old_credentials = format!(" --access-key container --secret-key {}", old_secret.trim());
    fs::write(&main, NEW_SECRET).unwrap();
    assert_refused(cluster, "", "a new secret must first be their alternate");
    assert_refused(cluster, &old_credentials, "does not accept this host's next credentials");

    fs::write(&main, &old_secret).unwrap();
    fs::write(&alternate, NEW_SECRET).unwrap();
    cluster.shell().ok(RESTART);

    fs::rename(&alternate, &main).unwrap();
    assert_refused(cluster, "", "does not sign with credentials that this host would accept");
    fs::write(&alternate, &old_secret).unwrap();
    interrupt_and_repeat(cluster, "has not returned");

    fs::remove_file(&alternate).unwrap();
    cluster.shell().ok(RESTART);
    assert_refused(cluster, &old_credentials, "NO_PERMISSION");
}

fn upgrade(cluster: &Cluster) {
    cluster.hosts.iter().for_each(|host| host.install_copy(paths::program().as_ref()));
    cluster.host("b").install_script("#!/bin/sh\nexit 1");
    assert_refused(cluster, "", "host b: the container cannot restart");
    cluster.host("b").install_copy(paths::program().as_ref());
    cluster.shell().ok(RESTART);
    assert!(cluster.hosts.iter().all(Host::runs_installed_program));
}

#[track_caller]
fn assert_refused(cluster: &Cluster, options: &str, reason: &str) {
    let exited = cluster.shell().run(&format!("{RESTART}{options}"));
    assert!(exited.stderr.contains("no host was changed") && !exited.stderr.contains(NEW_SECRET), "{exited:#?}");
    exited.expect(FAILED, reason);
}

/// Kills the command when it has printed `note`.
fn interrupt_and_repeat(cluster: &Cluster, note: &str) {
    let command = cluster.shell().start(RESTART);
    while !command.next_stderr_line().contains(note) {}
    drop(command);
    cluster.shell().ok(RESTART);
}
