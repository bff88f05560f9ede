//! A start notices what is missing or wrong, and following its advice loses nothing that another replica has.

use std::fs::{self, File};
use std::path::PathBuf;

use super::{
    BODY_BYTES, FILE_BYTES, MESSAGES, assert_refuses_to_start, assert_serves, filled, forget_replaced_replica, until,
};
use crate::support::cluster::{Cluster, Host, Mode};
use crate::support::shell::Exited;

fn log_file(host: &Host, index: u64) -> PathBuf {
    host.store("a").join(format!("commitlog/{:020}", index * FILE_BYTES))
}

/// Deletes the log files from `index` on, including one that was created in advance.
fn remove_log_from(host: &Host, index: u64) {
    let files = (index..).map(|index| log_file(host, index)).take_while(|file| file.exists());
    files.for_each(|file| fs::remove_file(file).unwrap());
}

fn set_log_file_length(host: &Host, index: u64, len: u64) {
    File::options().write(true).open(log_file(host, index)).unwrap().set_len(len).unwrap();
}

/// Expects the refusal of a short log, and runs the command that it names.
fn accept_short_log(host: &mut Host) {
    assert_refuses_to_start(host, "is missing or incomplete");
    Exited::run(&mut host.run("check").advice("restore", |line| format!("{line} --yes")), b"").ok();
}

#[test]
fn a_lone_broker_with_a_short_log_starts_only_on_request_and_its_consumers_skip_nothing() {
    struct Loss {
        apply: fn(&Host),
        messages_left: usize,
    }
    let losses = [
        Loss { apply: |host| remove_log_from(host, 2), messages_left: 20 },
        Loss { apply: |host| remove_log_from(host, 1), messages_left: 10 },
        Loss {
            apply: |host| {
                remove_log_from(host, 3);
                set_log_file_length(host, 2, 2 * BODY_BYTES as u64);
            },
            messages_left: 21,
        },
        // The file was copied before it had a message.
        Loss { apply: |host| fs::write(log_file(host, 2), vec![0; FILE_BYTES as usize]).unwrap(), messages_left: 20 },
    ];
    for Loss { apply, messages_left } in losses {
        let mut cluster = filled(Cluster::builder(Mode::MasterSlave).hosts(1));
        cluster.shell().ok("group create g");
        cluster.shell().ok("group reset g --topic t --to last --yes");
        cluster.hosts[0].stop();
        apply(&cluster.hosts[0]);
        accept_short_log(&mut cluster.hosts[0]);
        cluster.start();
        assert_serves(&cluster, messages_left);
        assert_eq!(cluster.shell().json("group show g")["lag"], 1);
        cluster.hosts[0].kill_and_restart();
        assert_serves(&cluster, messages_left + 1);
    }
}

#[test]
fn a_refused_store_is_intact_when_its_file_is_back() {
    let mut cluster = filled(Cluster::builder(Mode::MasterSlave).hosts(1));
    let host = &mut cluster.hosts[0];
    host.stop();
    let content = fs::read(log_file(host, 2)).unwrap();
    remove_log_from(host, 2);
    let problem = format!("{} is missing", log_file(host, 2).display());
    assert_refuses_to_start(host, &problem);
    // The next file may have been created in advance.
    let older = [0, 1].map(|index| fs::read(log_file(host, index)).unwrap());
    remove_log_from(host, 0);
    fs::write(log_file(host, 3), vec![0; content.len()]).unwrap();
    assert_refuses_to_start(host, "has no commit log files");
    for (index, content) in (0..).zip(older.iter().chain([&content])) {
        fs::write(log_file(host, index), content).unwrap();
    }
    cluster.start();
    assert_serves(&cluster, MESSAGES);
}

/// Returns the cluster after its master has lost the end of its log and fetched it again.
fn master_fetches_the_end_of_its_log(mode: Mode) -> Cluster {
    let mut cluster = filled(Cluster::builder(mode));
    let master = cluster.master();
    cluster.hosts[master].stop();
    let content = fs::read(log_file(&cluster.hosts[master], 1)).unwrap();
    remove_log_from(&cluster.hosts[master], 1);
    accept_short_log(&mut cluster.hosts[master]);
    cluster.start();
    assert_serves(&cluster, MESSAGES);
    assert!(fs::read(log_file(&cluster.hosts[master], 1)).unwrap() == content);
    cluster
}

#[test]
fn a_configured_master_fetches_the_end_of_its_log_on_request_and_a_slave_by_itself() {
    let mut cluster = master_fetches_the_end_of_its_log(Mode::MasterSlave);
    cluster.host_mut("b").stop();
    remove_log_from(cluster.host("b"), 1);
    cluster.start();
    assert_serves(&cluster, MESSAGES + 1);
    let [on_master, on_slave] = ["a", "b"].map(|name| fs::read(log_file(cluster.host(name), 1)).unwrap());
    assert!(on_master == on_slave);
}

#[test]
fn a_master_without_its_epoch_file_makes_no_slave_give_up_messages() {
    let mut cluster = filled(Cluster::builder(Mode::MasterSlave).hosts(2));
    cluster.host_mut("a").stop();
    cluster.start();
    assert_serves(&cluster, MESSAGES);
    cluster.host_mut("a").stop();
    fs::remove_file(cluster.host("a").store("a").join("epochFileCheckpoint")).unwrap();
    cluster.start();
    assert_serves(&cluster, MESSAGES + 1);
    assert!(!cluster.host("b").store("a").join("set-aside").exists());
}

#[test]
fn a_renamed_host_starts_once_its_directory_is_renamed_too() {
    let mut cluster = filled(Cluster::builder(Mode::Controller).hosts(1));
    cluster.host_mut("a").stop();
    let old_dir = cluster.host("a").data_dir.clone();
    cluster.remove_host("a");
    cluster.add_host("mq1", 0);
    cluster.edit("namesrv.hosts = ['mq1']\ncontroller.hosts = ['mq1']\ndefaults.hosts = ['mq1']");
    let host = cluster.host_mut("mq1");
    assert_refuses_to_start(host, "rename all its directories");
    host.run("check").expect(1, &format!("{} has some of a", old_dir.join("a").display()));
    assert!(!host.data_dir.exists());
    fs::rename(old_dir, &host.data_dir).unwrap();
    cluster.start();
    assert_serves(&cluster, MESSAGES);
}

#[test]
fn a_machine_with_the_name_of_a_running_host_does_not_serve() {
    let mut cluster = filled(Cluster::builder(Mode::MasterSlave).hosts(2));
    // This machine has its own address and disk, but takes itself for the host b.
    let mut elsewhere = Cluster::empty();
    let machine = elsewhere.add_container("b", "127.0.0.3");
    let http = machine.http();
    let text = fs::read_to_string(cluster.host("b").file.path()).unwrap();
    let text = text.replace(cluster.dir().to_str().unwrap(), machine.data_dir.to_str().unwrap());
    fs::write(machine.file.path(), text).unwrap();
    machine.file.edit(&format!("container.bindAddress = '127.0.0.3'\nhttp.on.b.listen = '{http}'"));
    let advice = "host b is already running";
    assert_refuses_to_start(machine, advice);
    assert_serves(&cluster, MESSAGES);

    // If it starts first, it stops when the real host appears.
    cluster.host_mut("b").stop();
    machine.start();
    let refusals = machine.log().matches(advice).count();
    cluster.start();
    until("the second broker stops", || machine.log().matches(advice).count() > refusals);
    assert!(!cluster.host("b").log().contains(advice));
}

#[test]
fn slow_a_replica_in_controller_mode_fetches_the_end_of_its_log_and_rejoins_without_its_state_files() {
    let mut cluster = master_fetches_the_end_of_its_log(Mode::Controller);
    let slave = (cluster.master() + 1) % 3;
    let host = &mut cluster.hosts[slave];
    host.stop();
    let controller_state = host.data_dir.join(format!("controller/controller-n{slave}/state"));
    for (file, advice) in [(controller_state, "move it away"), (host.store("a").join("brokerIdentity"), "remove it")] {
        fs::write(&file, "corrupt").unwrap();
        assert_refuses_to_start(host, advice);
        fs::remove_file(file).unwrap();
    }
    cluster.start();
    forget_replaced_replica(&cluster, &cluster.hosts[slave].ip());
    assert_serves(&cluster, MESSAGES + 1);
}

#[test]
fn slow_a_dledger_member_fetches_the_end_of_its_log_and_rejoins_without_its_raft_state() {
    let mut cluster = master_fetches_the_end_of_its_log(Mode::Dledger);
    let follower = (cluster.master() + 1) % 3;
    let host = &mut cluster.hosts[follower];
    host.stop();
    let state = host.store("a").join("raftState");
    fs::write(&state, "").unwrap();
    assert_refuses_to_start(host, "remove only this file");
    fs::remove_file(state).unwrap();
    cluster.start();
    assert_serves(&cluster, MESSAGES + 1);
}
