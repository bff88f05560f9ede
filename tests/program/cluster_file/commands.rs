//! Commands against running hosts.

use std::fs;

use super::run_with_file;
use crate::support::cluster::{Cluster, Host, Mode};

#[test]
fn a_machine_without_the_secrets_and_variables_of_the_hosts_can_use_their_file() {
    let cluster = Cluster::builder(Mode::MasterSlave).hosts(1).secured().start();
    let secrets = cluster.secrets().display().to_string();
    let file = &cluster.host("a").file;
    file.edit("defaults.storePathCommitLog = '${env:DISK}/log'");
    let text = fs::read_to_string(file.path()).unwrap();
    for line in ["status", "topic list", "maintenance on --dry-run --host a"] {
        let line = format!("{line} --timeout 60s");
        run_with_file(&text, &line, &[]).ok();
        let without_secrets = text.replace(&secrets, "missing");
        run_with_file(&without_secrets, &line, &[]).expect(2, "use --connection");
        run_with_file(&without_secrets, &format!("{line} --connection {secrets}"), &[]).ok();
    }
    run_with_file(&text.replace("kvConfigPath", "kvConfigPth"), "reload --host a", &[]).expect(1, "unknown key");
}

#[test]
fn a_host_may_run_one_server_and_no_broker() {
    for (mode, server) in [(Mode::Controller, "controller"), (Mode::Dledger, "proxy"), (Mode::MasterSlave, "namesrv")] {
        let mut cluster = Cluster::builder(mode).proxies().build();
        cluster.add_host("d", 3);
        cluster.edit(&format!("{server}.hosts = ['d']"));
        let host = cluster.host_mut("d");
        host.run("check").ok();
        host.start();
        host.run("reload --timeout 60s").ok();
        assert!(host.run("maintenance on --yes --timeout 60s").ok().starts_with("Host d is in maintenance"));
        host.file.edit("defaults.on.d.flushDiskType = 'NEVER'");
        host.run("check").expect(1, "flushDiskType");
    }
}

#[test]
fn the_hosts_of_a_dledger_group_remove_it_in_any_order() {
    remove_in_every_order(Mode::Dledger);
}

#[test]
fn slow_the_hosts_of_a_controlled_group_remove_it_in_any_order() {
    remove_in_every_order(Mode::Controller);
}

#[test]
fn slow_the_hosts_of_a_configured_master_remove_it_in_any_order() {
    remove_in_every_order(Mode::MasterSlave);
}

/// Removes three brokers, with the master's host in the first, second and third place.
fn remove_in_every_order(mode: Mode) {
    let cluster = Cluster::builder(mode).brokers(&["b0", "b1", "b2", "kept"]).start();
    for place in 0..3 {
        let master = cluster.master();
        delete_first_broker(&cluster);
        for turn in 0..3 {
            let host = &cluster.hosts[(master + 3 - place + turn) % 3];
            host.run("reload --timeout 60s").expect(2, &format!("no host keeps b{place}"));
            host.run("reload --yes --timeout 60s").ok();
            assert!(host.store(&format!("b{place}")).exists());
        }
        let remaining = 9 - 3 * place;
        cluster.shell().json_when("broker list", |brokers| brokers.as_array().unwrap().len() == remaining);
        cluster.await_health(remaining);
    }
}

fn delete_first_broker(cluster: &Cluster) {
    let file: toml::Table = fs::read_to_string(cluster.host("a").file.path()).unwrap().parse().unwrap();
    cluster.edit(&format!("broker = {}", toml::Value::from(file["broker"].as_array().unwrap()[1..].to_vec())));
}

#[test]
fn the_old_file_brings_a_removed_broker_back_with_all_messages() {
    let cluster = Cluster::builder(Mode::Controller).start();
    let (shell, master) = (cluster.shell(), cluster.master());
    let hosts = [1, 0, 2].map(|distance| &cluster.hosts[(master + distance) % 3]);
    let reload = |host: &Host| drop(host.run("reload --yes --timeout 60s").ok());
    let old_file = fs::read_to_string(hosts[0].file.path()).unwrap();
    shell.ok("topic create t");
    cluster.remove("broker");
    reload(hosts[0]);
    // Sends can fail until the stopped replica has left the SyncStateSet.
    shell.json_when("send t latest", |_| true);
    hosts[1..].iter().copied().for_each(reload);
    let controller = hosts[0].address("controller.listenPort");
    let known = shell.run(&format!("broker forget a --all --controller {controller} --dry-run")).stderr;
    assert!(known.contains("Controller of a forget the replica") || known.contains("is still running"), "{known}");

    cluster.edit(&old_file);
    hosts.into_iter().for_each(reload);
    cluster.await_ready(3);
    assert!(shell.ok("read t --follow --count 1").contains("latest"));
}

#[test]
fn a_reload_and_a_maintenance_agree_on_whether_a_replica_can_stop() {
    let cluster = Cluster::builder(Mode::Dledger).settings("container.masters.route_wait = '0s'").start();
    let master = cluster.master();
    let [first, second] = [1, 2].map(|distance| &cluster.hosts[(master + distance) % 3]);
    second.file.edit("defaults.enableLmq = true");
    let objections = || {
        let plan = second.run("reload --dry-run --timeout 60s").ok();
        [plan.contains("sends fail"), second.run("maintenance on --dry-run --timeout 60s").code != 0]
    };
    assert_eq!(objections(), [false; 2]);
    first.run("maintenance on --timeout 60s").ok();
    assert_eq!(objections(), [true; 2]);
}
