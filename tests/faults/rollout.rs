//! `mqcontainer reload --all` on real processes. The procedures under a stock client are in
//! `tests/interop/moving_masters/rollout.rs`.

use std::fs;
use std::net::TcpListener;
use std::time::{Duration, Instant};

use crate::support::cluster::{Cluster, Host, Mode};
use crate::support::shell::Background;
use crate::support::{DEADLINE, free_port, paths};

const FAILED: i32 = 2;
const INCOMPLETE: i32 = 4;
const RESTART: &str = "reload --all --restart --yes";
const NO_ROUTE_WAIT: &str = "container.masters.route_wait = 0";
const PENDING_CHANGE: &str = "container.limits.io_threads = 7";

fn start(mode: Mode) -> Cluster {
    Cluster::builder(mode).installed().settings(NO_ROUTE_WAIT).start()
}

fn restarts(cluster: &Cluster) -> Vec<usize> {
    cluster.hosts.iter().map(Host::restarts).collect()
}

fn await_note(command: &Background, text: &str) {
    while !command.next_stderr_line().contains(text) {}
}

#[track_caller]
fn assert_nothing_left(cluster: &Cluster) {
    let plan = cluster.shell().ok("reload --all --restart");
    assert_eq!(plan.matches("no changes").count(), cluster.hosts.len(), "{plan}");
}

#[test]
fn hosts_change_only_if_all_can_and_restart_in_their_process() {
    let mut cluster = start(Mode::Dledger);
    let shell = cluster.shell();
    shell.ok("topic create orders");
    shell.ok("send orders first");
    cluster.edit("defaults.regionId = 'new'");
    cluster.host("c").file.edit("defaults.regionId = 'other'");
    shell.run("reload --all").expect(FAILED, "no host was changed: host c: its ");
    cluster.edit("defaults.regionId = 'new'\ncontainer.on.a.limits.io_threads = 7");
    let applied = shell.ok("reload --all");
    assert!(applied.contains("Applied 6 changes. Changes on a stay pending"), "{applied}");

    let broken_check = "#!/bin/sh\necho mqcontainer 9; [ $1 = --version ] || { echo error: unknown key; exit 1; }";
    for (script, error) in [("", "--version"), ("#!/bin/sh", "is not mqcontainer"), (broken_check, "unknown key")] {
        cluster.host("b").install_script(script);
        shell.run(RESTART).expect(FAILED, error);
    }
    cluster.host("b").install_copy(paths::program().as_ref());
    shell.run("reload --all --restart").expect(FAILED, "add --yes to confirm");
    assert_eq!(restarts(&cluster), [0, 0, 0]);

    shell.ok(RESTART);
    assert_eq!(restarts(&cluster), [1, 1, 0]);
    assert!(cluster.host("b").runs_installed_program());
    assert_nothing_left(&cluster);
    cluster.await_health(3);
    assert_eq!(shell.ok("read orders"), "first\n");
    cluster.host_mut("b").stop();

    cluster.edit(&format!("defaults.regionId = 'last'\n{PENDING_CHANGE}"));
    shell.run("reload --all --restart --dry-run").expect(FAILED, "host b does not respond");
    shell.run("reload --all").expect(FAILED, "skip b");
    assert!(shell.run("reload --all --yes").expect(INCOMPLETE, "host b").contains("Applied 4 changes"));
}

#[test]
fn a_restart_does_not_take_a_master_away_from_its_store() {
    let cluster = Cluster::builder(Mode::MasterSlave).hosts(1).settings(NO_ROUTE_WAIT).start();
    let mistyped = cluster.dir().join("mistyped");
    // The shorter retention waits for the pending [archive], so no reload would restart the broker.
    cluster.edit(&format!(
        "archive.cache_size = '48MiB'\ndefaults.fileReservedTime = 1\ndefaults.storePathRootDir = '{}'",
        mistyped.display()
    ));
    cluster.shell().ok("reload --all --dry-run");
    cluster.shell().run(RESTART).expect(FAILED, "mistyped does not exist");
    assert_eq!(restarts(&cluster), [0]);
}

#[test]
fn slow_a_host_that_fails_after_its_restart_keeps_the_others_from_restarting() {
    let cluster = start(Mode::Controller);
    let shell = cluster.shell();
    // A new broker waits for the pending [archive], and `check` cannot know that its port is taken.
    let port = free_port();
    let occupied = TcpListener::bind(("0.0.0.0", port)).unwrap();
    let old = cluster.host("a").broker("a");
    cluster.edit(&format!(
        "archive.cache_size = '48MiB'\n[[broker]]\nbrokerName = 'a'\nlistenPort = {}\n\
         [[broker]]\nbrokerName = 'new'\nlistenPort = {port}",
        old.rsplit(':').next().unwrap()
    ));
    shell.run(RESTART).expect(FAILED, "it has restarted, but");
    shell.run("reload --all").expect(INCOMPLETE, "has failed");
    let repeated = shell.start(RESTART);
    await_note(&repeated, "has failed");
    assert_eq!(restarts(&cluster).iter().sum::<usize>(), 1);
    drop(occupied);
    assert_eq!(repeated.exit_code(), Some(0));
    assert_eq!(restarts(&cluster), [1, 1, 1]);
    cluster.await_health(6);
}

#[test]
fn slow_a_host_that_exits_at_its_restart_keeps_the_others_from_restarting() {
    let mut cluster = start(Mode::Dledger);
    let shell = cluster.shell();
    cluster.host("b").install_script("#!/bin/sh\necho mqcontainer 9; [ $1 = --version ] || [ $1 = check ]");
    shell.run(RESTART).expect(FAILED, "stopped at host b: host b has not returned");
    cluster.edit(PENDING_CHANGE);
    shell.run(RESTART).expect(FAILED, "no host was changed: host b does not respond");
    assert_eq!(restarts(&cluster), [0, 1, 0]);
    cluster.host("b").install_copy(paths::program().as_ref());
    cluster.host_mut("b").kill_and_restart();
    shell.ok(RESTART);
    assert_eq!(restarts(&cluster), [1, 1, 1]);
}

#[test]
fn slow_an_operators_maintenance_outlasts_the_restart() {
    let cluster = start(Mode::Dledger);
    cluster.host("c").run("maintenance on").ok();
    cluster.edit(PENDING_CHANGE);
    let command = cluster.shell().start(RESTART);
    await_note(&command, "host c stays in maintenance");
    await_note(&command, "is in maintenance");
    assert_eq!(restarts(&cluster), [0, 0, 1]);
    drop(command);
    cluster.host("c").run("maintenance off").ok();
    cluster.shell().ok(RESTART);
    assert_eq!(restarts(&cluster), [1, 1, 1]);
}

#[test]
fn slow_a_broker_is_added_restarted_and_removed_with_one_command_each() {
    for mode in [Mode::Controller, Mode::Dledger] {
        let cluster = start(mode);
        let old = cluster.host("a").broker("a");
        let kept = format!("[[broker]]\nbrokerName = 'a'\nlistenPort = {}\n", old.rsplit(':').next().unwrap());
        let added = format!("{kept}[[broker]]\nbrokerName = 'new'\nlistenPort = {}\n", free_port());
        let restarted = format!("{added}haTransferBatchSize = 65536");
        for (tables, replicas) in [(added, 6), (restarted, 6), (kept, 3)] {
            cluster.edit(&tables);
            assert!(cluster.shell().ok("reload --all --yes").contains("Applied 3 changes."));
            cluster.await_ready(replicas);
        }
    }
}

#[test]
fn slow_a_fixed_master_restarts_last_and_a_host_needs_no_broker() {
    let settings = "defaults.hosts = ['a', 'b']";
    let mut cluster = Cluster::builder(Mode::MasterSlave).settings(NO_ROUTE_WAIT).settings(settings).build();
    cluster.host_mut("a").start();
    cluster.start();
    cluster.await_ready(2);
    cluster.edit(PENDING_CHANGE);
    let output = cluster.shell().ok(RESTART);
    assert!(output.contains("[risk: it interrupts sends to a") && output.contains("restarted b, c, a."), "{output}");
    assert_nothing_left(&cluster);
}

#[test]
fn slow_a_stop_signal_during_the_shutdown_cancels_the_restart() {
    let mut cluster = Cluster::builder(Mode::MasterSlave).hosts(1).settings(NO_ROUTE_WAIT).start();
    // The shutdown waits for a NameServer that accepts connections and never responds.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let namesrvs = format!("{};{}", cluster.namesrvs(), silent.local_addr().unwrap());
    cluster.edit(&format!("container.namesrvAddr = '{namesrvs}'\n{PENDING_CHANGE}"));
    let _command = cluster.shell().start(RESTART);
    let started_at = Instant::now();
    while restarts(&cluster) == [0] {
        assert!(started_at.elapsed() < DEADLINE, "the restart has not begun");
        std::thread::sleep(Duration::from_millis(1));
    }
    cluster.host_mut("a").stop();
    assert!(cluster.host("a").log().contains("a stop signal has cancelled the restart"));
    assert!(!fs::exists(cluster.host("a").store("a").join("abort")).unwrap());
}

#[test]
fn slow_a_confirmed_command_goes_back_by_one_stage_of_security() {
    let cluster = Cluster::builder(Mode::Dledger).secured().settings(NO_ROUTE_WAIT).start();
    cluster.edit("security.stage = 'servers'");
    assert!(cluster.shell().ok(RESTART).contains("turns off access control"));
    assert_eq!(restarts(&cluster), [1, 1, 1]);
    assert_nothing_left(&cluster);
}
