//! The procedures of `docs/operations/disasters.md`.

use std::fs;

use serde_json::Value;

use super::{BODY_BYTES, FAILED, INCOMPLETE, MESSAGES, assert_serves, await_advice, filled, until};
use crate::support::cluster::{Cluster, Host, Mode};

fn lose(host: &mut Host) {
    host.kill();
    fs::remove_dir_all(&host.data_dir).unwrap();
}

/// Starts the host at `index` with an empty disk.
fn replace_disk(cluster: &mut Cluster, index: usize, mode: Mode, old_ip: &str) {
    let store = cluster.hosts[index].store("a");
    if mode == Mode::MasterSlave {
        fs::create_dir_all(&store).unwrap();
        fs::write(store.join("give-way"), "").unwrap();
    }
    cluster.start();
    cluster.hosts[index].await_ready();
    if mode == Mode::Controller {
        until("the old replica is forgotten", || {
            cluster.shell().run(&format!("broker forget-host {old_ip} --yes")).stdout.contains("Forgot 1 ")
        });
    }
}

fn lose_the_disk_and_then_the_host_of_the_master(mode: Mode) {
    let mut cluster = filled(Cluster::builder(mode));
    let master = cluster.master();
    let ip = cluster.hosts[master].ip();
    lose(&mut cluster.hosts[master]);
    replace_disk(&mut cluster, master, mode, &ip);
    assert_serves(&cluster, MESSAGES);

    let master = cluster.master();
    let (name, ip) = (cluster.hosts[master].name.clone(), cluster.hosts[master].ip());
    lose(&mut cluster.hosts[master]);
    cluster.edit(&format!("hosts.{name}.address = '127.0.0.4'"));
    for host in cluster.hosts.iter().filter(|host| host.name != name) {
        host.run("reload").ok();
    }
    replace_disk(&mut cluster, master, mode, &ip);
    assert_serves(&cluster, MESSAGES + 1);
}

#[test]
fn a_disk_and_a_host_are_replaced_without_elections() {
    lose_the_disk_and_then_the_host_of_the_master(Mode::MasterSlave);
}

#[test]
fn a_disk_and_a_host_are_replaced_in_controller_mode() {
    lose_the_disk_and_then_the_host_of_the_master(Mode::Controller);
}

#[test]
fn a_disk_and_a_host_are_replaced_in_dledger_mode() {
    lose_the_disk_and_then_the_host_of_the_master(Mode::Dledger);
}

#[track_caller]
fn assert_shows_logs(cluster: &Cluster, count: usize) {
    let shown: Value =
        serde_json::from_str(&cluster.shell().run("broker show a --json").expect(INCOMPLETE, "")).unwrap();
    let is_full = |log: &&Value| log["offset"].as_u64() > Some((MESSAGES * BODY_BYTES) as u64) && log["epoch"].is_i64();
    assert_eq!(shown["logs"].as_array().unwrap().iter().filter(is_full).count(), count, "{shown}");
}

#[test]
fn forgetting_a_host_that_stays_away_after_a_power_failure_gives_a_master() {
    let mut cluster = filled(Cluster::builder(Mode::Controller));
    cluster.hosts.iter().for_each(Host::freeze);
    for host in &mut cluster.hosts {
        host.kill();
        fs::write(host.store("a").join("raftLife"), "an earlier boot").unwrap();
    }
    let lost = cluster.hosts.pop().unwrap();
    cluster.start();
    let command = format!("broker forget-host {}", lost.ip());
    await_advice(&cluster, &command);
    assert_shows_logs(&cluster, 2);

    let shell = cluster.shell();
    shell.run(&command).expect(FAILED, "give up the messages of a that only this host has");
    assert!(shell.ok(&format!("{command} --yes")).contains("Forgot 1 stopped replica"));
    cluster.hosts.iter().for_each(Host::await_ready);
    until("the messages are readable", || shell.run("read t").stdout.lines().count() == MESSAGES);
    assert!(!shell.run("status").stdout.contains("forget-host"), "there is nothing left to forget");
}

/// Returns a cluster whose file lists only the running host `a`.
fn lose_majority(mode: Mode) -> Cluster {
    let mut cluster = filled(Cluster::builder(mode));
    for name in ["b", "c"] {
        lose(cluster.host_mut(name));
        cluster.remove_host(name);
    }
    cluster.edit("namesrv.hosts = ['a']\ndefaults.hosts = ['a']");
    cluster
}

#[test]
fn the_only_surviving_dledger_member_is_told_how_to_go_on() {
    let mut cluster = lose_majority(Mode::Dledger);
    let command = "restore --in-place --new-group";
    let reload = cluster.host("a").run("reload --yes");
    assert!(reload.code != 0 && reload.stderr.contains(command), "{reload:?}");
    cluster.host_mut("a").kill_and_restart();
    await_advice(&cluster, command);
    assert_shows_logs(&cluster, 1);

    cluster.host_mut("a").stop();
    cluster.host("a").run(&format!("{command} --yes")).ok();
    cluster.start();
    assert_serves(&cluster, MESSAGES);
}

#[test]
fn the_only_surviving_host_in_controller_mode_starts_a_new_group() {
    let mut cluster = lose_majority(Mode::Controller);
    cluster.edit("controller.hosts = ['a']");
    let host = cluster.host_mut("a");
    host.stop();
    fs::rename(host.data_dir.join("controller"), host.data_dir.join("controller.old")).unwrap();
    host.run("restore --in-place --new-group --yes").ok();
    cluster.start();
    assert_serves(&cluster, MESSAGES);
}
