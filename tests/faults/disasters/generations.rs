//! Old hosts that return after a new group was started, and a new group's store that meets the old file.

use std::fs;

use super::{MESSAGES, assert_serves, await_advice, filled, until};
use crate::support::cluster::{Cluster, Host, Mode};
use crate::support::free_port;
use crate::support::shell::Shell;

const STAYS_OUT: &str = "this replica stays out with its data";

/// Returns the first line of the file `generation`, which a store of the first generation need not have.
fn generation_of(host: &Host) -> String {
    let content = fs::read_to_string(host.store("a").join("generation")).unwrap_or_default();
    content.lines().next().unwrap_or("generation=1").to_owned()
}

/// Starts a host whose replica must keep its store closed.
#[track_caller]
fn start_excluded(host: &mut Host) {
    let logged_before = host.log().len();
    host.start();
    until("the replica stays out", || host.log()[logged_before..].contains(STAYS_OUT));
    assert!(!host.log()[logged_before..].contains("broker started"));
}

/// Runs the command that `status` advises for the replicas that stay out.
#[track_caller]
fn rejoin(cluster: &Cluster, excluded: &[&Host]) {
    let master = &cluster.hosts[cluster.master()];
    let addresses = Vec::from_iter(excluded.iter().map(|host| host.broker("a")));
    addresses.iter().for_each(|address| await_advice(cluster, &format!("{address} (generation")));
    let command = format!("broker resync a --keep {}", master.broker("a"));
    await_advice(cluster, &command);
    cluster.shell().ok(&format!("{command} --yes"));
    for host in excluded {
        let quarantine = host.store("a").join("set-aside");
        until("the replica has the group's generation", || generation_of(host) == generation_of(master));
        let mut stores = fs::read_dir(quarantine).unwrap().map(|entry| entry.unwrap().path());
        assert!(stores.any(|store| store.join("commitlog").read_dir().is_ok_and(|files| files.count() >= 3)));
    }
}

fn rename_controller_dir(host: &Host) {
    let dir = host.data_dir.join("controller");
    fs::rename(&dir, dir.with_extension("old")).unwrap();
}

/// Continues with the host `a` alone, and returns the other two, which keep their files and stores.
fn lose_majority(cluster: &mut Cluster, mode: Mode) -> Vec<Host> {
    cluster.hosts.iter_mut().for_each(Host::kill);
    let old = cluster.hosts.split_off(1);
    old.iter().for_each(|host| cluster.remove_host(&host.name));
    cluster.edit("namesrv.hosts = ['a']\ndefaults.hosts = ['a']");
    if mode == Mode::Controller {
        cluster.edit("controller.hosts = ['a']");
        rename_controller_dir(cluster.host("a"));
    }
    cluster.host("a").run("restore --in-place --new-group --yes").ok();
    cluster.start();
    assert_serves(cluster, MESSAGES);
    old
}

fn old_hosts_stay_out_until_they_rejoin(mode: Mode) {
    let mut cluster = filled(Cluster::builder(mode));
    let old_file = fs::read_to_string(cluster.host("a").file.path()).unwrap();
    let mut old = lose_majority(&mut cluster, mode);
    old.iter_mut().for_each(start_excluded);
    cluster.shell().ok("send t after");

    // They remember the new group while it is down.
    cluster.host_mut("a").stop();
    old.iter_mut().for_each(Host::kill);
    old.iter_mut().for_each(start_excluded);
    cluster.start();
    cluster.host("a").await_ready();
    rejoin(&cluster, &Vec::from_iter(&old));

    // The new group grows with the old names and addresses.
    cluster.edit(&old_file);
    if mode == Mode::Controller {
        cluster.host_mut("a").stop();
        old.iter_mut().for_each(Host::stop);
        old.iter().for_each(rename_controller_dir);
    } else {
        cluster.host("a").run("reload --yes").ok();
    }
    cluster.hosts.extend(old);
    cluster.start();
    assert_serves(&cluster, MESSAGES + 2);
}

#[test]
fn a_lost_dledger_majority_that_returns_stays_out_until_it_rejoins() {
    old_hosts_stay_out_until_they_rejoin(Mode::Dledger);
}

#[test]
fn a_lost_majority_that_returns_in_controller_mode_stays_out_until_it_rejoins() {
    old_hosts_stay_out_until_they_rejoin(Mode::Controller);
}

#[test]
fn an_operator_can_go_back_to_the_old_generation() {
    let mut cluster = filled(Cluster::builder(Mode::Dledger));
    let old_file = fs::read_to_string(cluster.host("a").file.path()).unwrap();
    let mut old = lose_majority(&mut cluster, Mode::Dledger);
    old.iter_mut().for_each(start_excluded);
    let command = format!("broker resync a --keep {} --yes", old[0].broker("a"));
    assert!(cluster.shell().run(&command).stderr.contains("restart it with that group's file"));

    cluster.host_mut("a").stop();
    cluster.edit(&old_file);
    cluster.start();
    cluster.hosts.extend(old);
    await_advice(&cluster, "stay out with their data");
    let question = cluster.shell().run(&command.replace("--yes", "--dry-run"));
    let question = question.stdout + &question.stderr;
    assert!(!question.contains(" 0)") && question.contains("Nothing was changed"), "{question}");
    cluster.shell().ok(&command);
    until("the survivor has resynced", || generation_of(cluster.host("a")) == "generation=1");
    assert_serves(&cluster, MESSAGES);
}

/// Gives the learner `d` a file and a NameServer of its own, and restores it as a new group.
fn promote_for_a_drill(drill: &mut Host) {
    drill.stop();
    for host in ["a", "b", "c"] {
        drill.file.remove(&format!("hosts.{host}"));
        drill.file.remove(&format!("http.on.{host}"));
    }
    drill.file.remove("defaults.raft.learners");
    let routes = drill.data_dir.join("drill.json");
    drill.file.edit(&format!("namesrv.hosts = ['d']\nnamesrv.kvConfigPath = {routes:?}\ndefaults.hosts = ['d']"));
    drill.file.edit(&format!("namesrv.listenPort = {}", free_port()));
    drill.run("restore --in-place --new-group --yes").ok();
    drill.start();
    drill.await_ready();
    let shell = Shell::new(&drill.namesrv());
    shell.ok("status --wait 180s");
    shell.ok("send t drill");
}

#[test]
fn a_learner_that_was_promoted_for_a_drill_does_no_harm_with_the_ordinary_file() {
    let mut cluster = filled(Cluster::builder(Mode::Dledger).hosts(4).settings("defaults.raft.learners = ['n3']"));
    let ordinary_file = fs::read_to_string(cluster.host("d").file.path()).unwrap();
    let follower = (cluster.master() + 1) % 3;
    promote_for_a_drill(cluster.host_mut("d"));

    // A rolling restart of production meets the drill's master.
    cluster.hosts[follower].kill_and_restart();
    cluster.hosts[follower].await_ready();

    let drill = cluster.host_mut("d");
    drill.stop();
    fs::write(drill.file.path(), ordinary_file).unwrap();
    start_excluded(drill);
    cluster.shell().ok("send t production");

    // The drill fences nobody, even if all of production starts after it.
    cluster.hosts[..3].iter_mut().for_each(Host::stop);
    cluster.start();
    cluster.hosts[..3].iter().for_each(Host::await_ready);

    rejoin(&cluster, &[cluster.host("d")]);
    assert_serves(&cluster, MESSAGES + 1);
}
