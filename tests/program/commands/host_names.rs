//! The names of a cluster file's hosts in the start output and in `broker elect`.

use std::process::Stdio;

use crate::support::cluster::{Cluster, Mode};
use crate::support::process::{Process, isolated};
use crate::support::{paths, until};

/// Runs the host `a` until it prints a line with `expected`, and returns its output.
fn start_output(cluster: &Cluster, expected: &str) -> String {
    let mut command = isolated(paths::program());
    command.args(["run", "--host", "a", "-c"]).arg(cluster.host("a").file.path()).current_dir(cluster.dir());
    Process::start_until_output(command.stderr(Stdio::null()), expected).unwrap().1
}

#[test]
fn the_start_output_names_its_host() {
    let cluster = Cluster::builder(Mode::Dledger).hosts(3).build();
    let output = start_output(&cluster, " brokers serve after ");
    assert!(output.lines().any(|line| line.split_whitespace().eq(["host", "a"])), "{output}");
}

#[test]
fn a_waiting_start_names_the_hosts_that_are_down() {
    for mode in [Mode::Dledger, Mode::Controller] {
        let mut cluster = Cluster::builder(mode).hosts(5).build();
        cluster.host_mut("b").start();
        let output = start_output(&cluster, "waiting for host c (127.0.0.3:");
        let line = output.lines().last().unwrap();
        assert!(line.contains("host d") && line.contains("host e") && !line.contains("host b"), "{output}");
    }
}

#[test]
fn a_master_is_elected_by_the_name_or_address_of_its_host() {
    for mode in [Mode::Dledger, Mode::Controller] {
        let cluster = Cluster::builder(mode).hosts(3).start();
        let shell = cluster.shell();
        let host = &cluster.hosts[(cluster.master() + 1) % 3];
        for name in [&host.name, &host.ip()] {
            shell.json_when(&format!("broker elect a {name} --yes"), |master| master["address"] == host.broker("a"));
            shell.json_when("broker list", |all| all[0]["id"] == 0 && all[0]["address"] == host.broker("a"));
        }
        shell.run("broker elect a z --yes").expect(2, "no running replica z; choose one of ");
        shell.run("broker elect a b --id 1").expect(2, "cannot be used with");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_election_notes_that_an_automatic_rebalance_may_undo_it() {
    for (mode, key) in [
        (Mode::Dledger, "container.masters.rebalance_delay"),
        (Mode::Controller, "controller.election.rebalance_delay"),
    ] {
        let cluster = Cluster::builder(mode).hosts(3).settings(&format!("{key} = '1h'")).start();
        let shell = cluster.shell();
        let elect = format!("broker elect a {} --dry-run", cluster.hosts[(cluster.master() + 1) % 3].name);
        until("the replica can be elected", || async { shell.run(&elect).code == 0 }).await;
        shell.run(&elect).expect(0, &format!("{} is set, so an automatic", key.split_once('.').unwrap().1));
    }
}
