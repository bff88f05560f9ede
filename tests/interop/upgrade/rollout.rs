//! `reload --all --restart` with hosts that run the last release.

use super::newer_program;
use crate::support::cluster::{Cluster, Host, Mode};
use crate::support::last_release;

const RESTART: &str = "reload --all --restart --yes";
const NO_ROUTE_WAIT: &str = "container.masters.route_wait = 0";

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
