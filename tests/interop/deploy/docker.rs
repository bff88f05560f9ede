//! Helpers for tests on a host that runs Docker. Containers are given by name.

use super::clients::{self, ClientSettings};
use super::host::{Host, Kind, PROGRAM};
use super::run;

/// Starts a host that has the image `mqcontainer` and its base images. Returns `None` if the test is skipped.
pub fn start_host() -> Option<Host> {
    let host = clients::build().then(|| Host::start(Kind::Docker))??;
    run(host.script("build-image").args([PROGRAM, "mqcontainer"]));
    Some(host)
}

/// Returns a field of a container's state, such as `ExitCode`.
pub fn state(host: &Host, container: &str, field: &str) -> String {
    host.exec(&format!("docker inspect --format '{{{{.State.{field}}}}}' {container}")).ok().trim().to_owned()
}

/// Waits until a container has logged `line` and passes the image's health check.
#[track_caller]
pub fn await_started(host: &Host, container: &str, line: &str) {
    host.await_exec(&format!("docker logs {container} 2>&1"), line);
    host.await_exec(&format!("docker ps --filter 'name=^{container}$'"), "(healthy)");
}

/// Returns the settings of a client in a new container of the Docker network `network`.
pub fn client_in<'a>(host: &Host, network: &str, address: &'a str) -> ClientSettings<'a> {
    let id = host.exec(&format!("docker run -d --no-healthcheck --network {network} mqcontainer sleep infinity")).ok();
    ClientSettings::beside(state(host, id.trim(), "Pid").parse().unwrap(), address)
}

/// Lets the host reach containers only through published ports, as with Docker Desktop.
pub fn block_direct_access(host: &Host) {
    // docker-proxy connects directly too, so the rule applies to everything but the group that it runs in.
    host.exec("iptables -A OUTPUT -o br-+ -p tcp --syn -m owner ! --gid-owner docker -j REJECT").ok();
}
