//! A restore that leaves out some replicas of a group.

use super::{MESSAGES, assert_serves, await_advice, filled, until};
use crate::support::cluster::{Cluster, Host, Mode};

const UNDONE: &str = "the restore of a was undone";
const LOGGED: &str = "this restored replica has received newer data";

/// Returns a cluster with one more message than its backup.
fn backed_up(mode: Mode) -> Cluster {
    let cluster = filled(Cluster::builder(mode));
    cluster.host("a").run(&format!("backup {}", cluster.dir().join("saved").display())).ok();
    assert_serves(&cluster, MESSAGES);
    cluster
}

/// Stops all hosts, and restores the named ones. Returns the notes of the last restore.
fn restore(cluster: &mut Cluster, hosts: &[&str], options: &str) -> String {
    cluster.shell().json_when("broker list", |brokers| {
        brokers.as_array().unwrap().iter().all(|it| it["id"] == 0 || it["replication_lag_bytes"] == 0)
    });
    cluster.hosts.iter_mut().for_each(Host::stop);
    let line = format!("restore {} {options}", cluster.dir().join("saved").display());
    let mut notes = String::new();
    for host in hosts {
        let restored = cluster.host(host).run(&line);
        notes.clone_from(&restored.stderr);
        restored.ok();
    }
    notes
}

#[track_caller]
fn await_report(cluster: &Cluster) {
    await_advice(cluster, &format!("{UNDONE}: it left out a on host c ({}), and", cluster.host("c").broker("a")));
}

fn restore_without_host_c(cluster: &mut Cluster, options: &str) {
    let notes = restore(cluster, &["a", "b"], options);
    assert!(notes.contains("on host a (a) and host c (a) before"), "{notes}");
}

/// Starts the hosts that are stopped, and checks the report before and after a crash of the restored ones.
fn check_report(cluster: &mut Cluster) {
    cluster.start();
    await_report(cluster);
    assert!(cluster.host("b").log().contains(LOGGED));
    for host in ["a", "b"] {
        cluster.host_mut(host).kill();
    }
    cluster.start();
    await_report(cluster);
    assert_ne!(cluster.shell().run("status").code, 0);
    until("doctor reports the restore", || cluster.shell().run("doctor").stdout.contains(UNDONE));
}

#[test]
fn an_undone_restore_of_a_dledger_group_is_reported_until_it_is_repeated() {
    let mut cluster = backed_up(Mode::Dledger);
    restore_without_host_c(&mut cluster, "--yes");
    check_report(&mut cluster);

    restore(&mut cluster, &["a", "b", "c"], "--yes --new-group");
    cluster.start();
    assert_serves(&cluster, MESSAGES);
    cluster.await_health(3);
    assert!(!cluster.host("c").log().contains(LOGGED));
}

#[test]
fn the_advice_for_a_member_that_a_new_group_has_left_out_completes_the_restore() {
    let mut cluster = backed_up(Mode::Dledger);
    restore_without_host_c(&mut cluster, "--yes --new-group");
    for host in ["a", "b"] {
        cluster.host_mut(host).start();
    }
    let master = cluster.hosts[cluster.master()].broker("a");
    cluster.start();
    await_advice(&cluster, &format!("{} (generation 1) stay out with their data", cluster.host("c").broker("a")));
    let command = format!("broker resync a --keep {master}");
    await_advice(&cluster, &command);
    cluster.shell().ok(&format!("{command} --yes"));
    cluster.await_health(3);
    assert_serves(&cluster, MESSAGES);
}

/// Also checks that the restore of a single replica is no problem.
fn accept_an_undone_restore(mode: Mode) {
    let mut cluster = backed_up(mode);
    restore(&mut cluster, &["b"], "--yes");
    cluster.start();
    until("the replica has caught up", || cluster.host("b").log().contains(LOGGED));
    cluster.await_ready(3);

    restore_without_host_c(&mut cluster, "--yes");
    check_report(&mut cluster);
    cluster.hosts.iter().for_each(Host::await_ready);
    until("all replicas are cleared", || cluster.shell().run("broker clear-findings a").code == 0);
    assert_serves(&cluster, MESSAGES + 1);
}

#[test]
fn slow_an_undone_restore_in_controller_mode_is_reported_until_it_is_accepted() {
    accept_an_undone_restore(Mode::Controller);
}

#[test]
fn slow_an_undone_restore_of_a_master_and_a_slave_is_reported_until_it_is_accepted() {
    accept_an_undone_restore(Mode::MasterSlave);
}
