//! `reload --all --restart` with hosts that run an older release.

use super::newer_program;
use crate::support::cluster::{Cluster, Host, Mode};
use crate::support::last_release;

const FAILED: i32 = 2;
const INCOMPLETE: i32 = 4;
const RESTART: &str = "reload --all --restart --yes";
const NO_ROUTE_WAIT: &str = "container.masters.route_wait = 0";

/// The revision of 0.1.3, the last release that cannot restart itself.
const WITHOUT_RESTART: &str = "cf6bc774";

#[test]
fn slow_one_command_upgrades_from_the_last_release_and_goes_back() {
    let older = last_release::program();
    let cluster = Cluster::builder(Mode::Dledger).release(older).installed().secured().settings(NO_ROUTE_WAIT).start();
    let shell = cluster.shell();
    shell.ok("topic create t --queues 1");
    for (program, body) in [(newer_program().as_path(), "before-upgrade"), (older, "before-way-back")] {
        shell.ok(&format!("send t {body}"));
        cluster.hosts.iter().for_each(|host| host.install_copy(program));
        shell.ok(RESTART);
        assert!(cluster.hosts.iter().all(Host::runs_installed_program));
        cluster.await_ready(3);
    }
    assert_eq!(shell.ok("read t"), "before-upgrade\nbefore-way-back\n");
}

#[test]
fn slow_a_host_can_go_back_to_a_release_without_restarts_which_is_then_named() {
    let older = last_release::build(WITHOUT_RESTART);
    let mut cluster = Cluster::builder(Mode::Dledger).installed().secured().settings(NO_ROUTE_WAIT).start();
    cluster.host("b").install_copy(&older);
    cluster.shell().ok(RESTART);
    cluster.await_ready(3);
    cluster.edit("defaults.regionId = 'new'\ncontainer.limits.io_threads = 7");
    cluster.shell().run("reload --all").expect(FAILED, "apply an unchecked file on b");
    let output = cluster.shell().run(RESTART).expect(INCOMPLETE, "a release before 0.1.4 runs on b,");
    assert!(output.contains("Applied 6 changes"), "{output}");
    assert!(cluster.hosts.iter().all(|host| host.restarts() == 1));
    cluster.host_mut("b").stop();
}
