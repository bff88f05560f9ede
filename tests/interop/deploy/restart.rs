//! Tests of `reload --all --restart` under systemd, and on the first process of a Docker container.

use std::time::Duration;

use super::docker;
use super::host::{Host, Kind};
use super::package::{CONFIG, build, install, property};
use crate::support::host_disk;

const RESTART: &str = "mqcontainer reload --all --restart --yes --timeout 1m";
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

fn cluster_file(host: &Host, io_threads: usize) -> String {
    format!(
        "hosts.a = {{ id = 0, address = '127.0.0.1' }}\ncontainer.limits.io_threads = {io_threads}\n\
         namesrv.hosts = ['a']\n[[broker]]\nbrokerName = 'orders'\nhosts = ['a']\nlistenPort = 10911\n\
         mappedFileSizeCommitLog = '16MiB'\n{}",
        host_disk::warning_level_setting(&host.directory())
    )
}

#[test]
fn slow_under_systemd_the_new_program_outlives_the_stop_timeout() {
    let Some(host) = &Host::start(Kind::Systemd) else { return };
    build(host, "1.0");
    install(host, "1.0");
    host.write(CONFIG, &cluster_file(host, 4));
    let settings = format!("[Service]\nEnvironment=MQCONTAINER_HOST=a\nTimeoutStopSec={}\n", STOP_TIMEOUT.as_secs());
    host.write("/etc/systemd/system/mqcontainer.service.d/override.conf", &settings);
    host.exec("systemctl daemon-reload; systemctl start mqcontainer").ok();
    host.await_exec("mqcontainer send orders first", "");
    let pid = property(host, "MainPID");

    host.exec("cd /usr/bin; cp mqcontainer new; mv new mqcontainer").ok();
    assert!(host.exec(&format!("{RESTART} -c {CONFIG}")).ok().contains("restarted a."));
    std::thread::sleep(2 * STOP_TIMEOUT);
    let state = ["ActiveState", "MainPID", "NRestarts"].map(|name| property(host, name));
    assert_eq!(state, ["active", pid.as_str(), "0"]);
    host.exec(&format!("test /proc/{pid}/exe -ef /usr/bin/mqcontainer")).ok();
    host.await_exec("mqcontainer read orders", "first");
    host.exec("systemctl stop mqcontainer").ok();
    assert_eq!(property(host, "Result"), "success");
}

#[test]
fn slow_the_first_process_of_a_container_restarts_and_still_stops_on_a_signal() {
    const FILE: &str = "/srv/conf/cluster.toml";
    let Some(host) = &docker::start_host() else { return };
    host.write(FILE, &cluster_file(host, 4));
    host.exec(&format!("docker run -d --name mq -v /srv/conf:/srv/conf mqcontainer mqcontainer -c {FILE} --host a"))
        .ok();
    host.await_exec("docker exec mq mqcontainer send orders first", "");
    assert_eq!(host.exec("docker exec mq cat /proc/1/comm").ok(), "mqcontainer\n");

    for io_threads in [5, 6] {
        host.write(FILE, &cluster_file(host, io_threads));
        assert!(host.exec(&format!("docker exec mq {RESTART} -c {FILE}")).ok().contains("restarted a."));
        host.await_exec("docker exec mq mqcontainer read orders", "first");
    }
    host.await_exec("docker exec mq mqcontainer health", "");
    host.exec("docker stop --time 90 mq").ok();
    assert_eq!(docker::state(host, "mq", "ExitCode"), "0");
}
