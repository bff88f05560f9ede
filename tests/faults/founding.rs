//! Empty replicas begin a new log only if nothing shows that their name has one.

use std::fs;
use std::path::PathBuf;

use crate::support::cluster::{Cluster, Host, Mode};
use crate::support::until;

const REMEDY: &str = "run \"mqcontainer broker start-afresh a";

fn start_with_message(mode: Mode, hosts: usize) -> Cluster {
    let cluster = Cluster::builder(mode).hosts(hosts).start();
    send_first_message(&cluster, "old");
    cluster
}

fn send_first_message(cluster: &Cluster, body: &str) {
    let shell = cluster.shell();
    shell.ok("topic create orders --queues 1");
    shell.ok(&format!("send orders {body}"));
    assert_eq!(shell.ok("read orders --follow --count 1").trim(), body);
}

fn restart_without(cluster: &mut Cluster, dir: impl Fn(&Host) -> PathBuf) {
    for host in &mut cluster.hosts {
        host.stop();
        fs::remove_dir_all(dir(host)).unwrap();
    }
    cluster.start();
}

fn await_log(host: &Host, text: &str) {
    tokio::runtime::Runtime::new().unwrap().block_on(until(text, || async { host.log().contains(text) }));
}

fn check_lost_stores_need_the_command(mode: Mode, hosts: usize) {
    let mut cluster = start_with_message(mode, hosts);
    cluster.shell().run("broker start-afresh a --yes").expect(2, "has a master");
    cluster.shell().run("broker start-afresh typo --yes").expect(2, "no NameServer remembers typo");
    restart_without(&mut cluster, |host| host.store("a"));
    await_log(cluster.host("a"), REMEDY);
    assert_ne!(cluster.shell().run("status").code, 0);
    // The Controllers may still be electing their leader.
    cluster.shell().json_when("broker start-afresh a --yes", |result| result["name"] == "a");
    cluster.await_ready(hosts);
    send_first_message(&cluster, "new");
}

#[test]
fn an_emptied_dledger_group_starts_afresh_only_on_command() {
    check_lost_stores_need_the_command(Mode::Dledger, 3);
}

#[test]
fn slow_emptied_replicas_in_controller_mode_start_afresh_only_on_command() {
    check_lost_stores_need_the_command(Mode::Controller, 3);
}

#[test]
fn slow_an_emptied_master_and_slave_start_afresh_only_on_command() {
    check_lost_stores_need_the_command(Mode::MasterSlave, 2);
}

#[test]
fn slow_an_emptied_master_copies_the_log_of_its_acting_master() {
    let settings = "defaults.enableSlaveActingMaster = true\nnamesrv.supportActingMaster = true";
    let mut cluster = Cluster::builder(Mode::MasterSlave).hosts(2).settings(settings).start();
    send_first_message(&cluster, "old");
    cluster.host_mut("a").stop();
    fs::remove_dir_all(&cluster.host("a").data_dir).unwrap();
    cluster.start();
    cluster.await_ready(2);
    assert_eq!(cluster.shell().ok("read orders --follow --count 1"), "old\n");
}

#[test]
fn an_emptied_lone_broker_only_warns() {
    let mut cluster = start_with_message(Mode::MasterSlave, 1);
    restart_without(&mut cluster, |host| host.store("a"));
    cluster.await_ready(1);
    await_log(cluster.host("a"), "starts with an empty store, although its name has held data");
}

#[test]
fn a_store_at_the_path_of_an_earlier_example_is_not_left_behind() {
    let mut single = Cluster::from_example("single");
    single.start();
    single.await_ready(1);
    send_first_message(&single, "old");
    single.host_mut("a").stop();
    let mut store = single.host("a").store("broker-a");
    for cluster in [&single, &Cluster::from_example("dledger")] {
        let earlier_path = cluster.dir().join("broker-a");
        fs::rename(&store, &earlier_path).unwrap();
        cluster.host("a").run("check").expect(1, earlier_path.to_str().unwrap());
        store = earlier_path;
    }
}

#[test]
fn deleting_all_directories_resets_a_cluster_and_an_unused_name_blocks_nothing() {
    let mut cluster = start_with_message(Mode::Dledger, 3);
    restart_without(&mut cluster, |host| host.data_dir.clone());
    cluster.await_ready(3);
    restart_without(&mut cluster, |host| host.store("a"));
    cluster.await_ready(3);
    send_first_message(&cluster, "new");
}

#[test]
fn a_new_cluster_starts_with_one_host_absent() {
    std::thread::scope(|scope| {
        for mode in [Mode::MasterSlave, Mode::Controller, Mode::Dledger] {
            scope.spawn(move || {
                let mut cluster = Cluster::builder(mode).build();
                cluster.remove("defaults.raft");
                cluster.hosts.pop();
                cluster.start();
                cluster.hosts.iter().for_each(Host::await_ready);
            });
        }
    });
}
