//! `reload --all --restart` while a host runs the last release.

use crate::support::cluster::{Cluster, Mode};
use crate::support::last_release;

const FAILED: i32 = 2;
const INCOMPLETE: i32 = 4;
const RESTART: &str = "reload --all --restart --yes";
const NO_ROUTE_WAIT: &str = "container.masters.route_wait = 0";

#[test]
fn a_host_can_go_back_to_the_last_release_which_is_then_named() {
    let mut cluster = Cluster::builder(Mode::Dledger).installed().secured().settings(NO_ROUTE_WAIT).start();
    cluster.host("b").install_copy(last_release::program());
    cluster.shell().ok(RESTART);
    cluster.await_ready(3);
    cluster.edit("defaults.regionId = 'new'\ncontainer.limits.io_threads = 7");
    cluster.shell().run("reload --all").expect(FAILED, "apply an unchecked file on b");
    let output = cluster.shell().run(RESTART).expect(INCOMPLETE, "a release before 0.1.4 runs on b,");
    assert!(output.contains("Applied 6 changes"), "{output}");
    assert!(cluster.hosts.iter().all(|host| host.restarts() == 1));
    cluster.host_mut("b").stop();
}
