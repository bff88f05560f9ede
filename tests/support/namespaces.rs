//! Linux namespace isolation for a test. The test binary runs that test again in new namespaces, where it is root and
//! PID 1.
//!
//! When the test exits, the kernel removes all its processes and network interfaces, so a failure leaves nothing to
//! clean up. Named namespaces (`ip netns`) would outlive a killed test and require root.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::{TRUSTED_NETWORKS, TestResult, network, skip};

/// Environment variable that is set when the test runs inside the namespaces.
const INSIDE_ENV_VAR: &str = "CLUSTER_WORLD";

/// Flags for `unshare` that make all processes, interfaces and mounts end with the test.
const UNSHARE_FLAGS: [&str; 5] = ["--net", "--pid", "--fork", "--kill-child", "--mount-proc"];
/// Additional `unshare` flags for users who are not root.
const USER_NAMESPACE_FLAGS: [&str; 2] = ["--user", "--map-root-user"];

/// Runs `body` in new namespaces. The test is skipped if the machine does not allow namespaces or lacks `unshare` or
/// `ip`. The containers that it starts trust the simulated network.
pub fn run_isolated(body: impl FnOnce() -> TestResult<()>) -> TestResult<()> {
    if is_isolated() {
        return body();
    }
    let Some(mut command) = unshare() else {
        skip("needs `unshare`, `ip`, and permission to create network namespaces with TUN interfaces");
        return Ok(());
    };
    // The harness names a test's thread after the test.
    let thread = std::thread::current();
    let test = thread.name().ok_or("the test has no name")?;
    let output = command
        .arg(std::env::current_exe()?)
        .args(["--exact", test, "--nocapture"])
        .env(INSIDE_ENV_VAR, "1")
        .env(TRUSTED_NETWORKS, network::ALL_ADDRESSES)
        .output()?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    println!("{stdout}{}", String::from_utf8_lossy(&output.stderr));
    // Check the count as well, because the name of any other thread would run no test and still succeed.
    let passed = output.status.success() && stdout.contains(" 1 passed");
    if passed { Ok(()) } else { Err(format!("{test}: {}", output.status).into()) }
}

/// Returns whether this process runs inside [`run_isolated`].
pub(crate) fn is_isolated() -> bool {
    std::env::var_os(INSIDE_ENV_VAR).is_some()
}

/// Returns an `unshare` command that works on this machine, either as root or with a user namespace.
fn unshare() -> Option<Command> {
    let flag_sets = [UNSHARE_FLAGS.to_vec(), [&USER_NAMESPACE_FLAGS[..], &UNSHARE_FLAGS].concat()];
    let command = |flags: &[&str]| {
        let mut command = Command::new("unshare");
        command.args(flags);
        command
    };
    let works = |flags: &&Vec<&str>| {
        let probe = command(flags).args(["ip", "tuntap", "add", "mode", "tun", "name", "probe"]).output();
        probe.is_ok_and(|output| output.status.success())
    };
    flag_sets.iter().find(works).map(|flags| command(flags))
}

/// Runs a shell script and requires that it succeeds.
pub fn run_script(script: &str) -> TestResult<()> {
    let status = Command::new("sh").args(["-ec", script]).status()?;
    if status.success() { Ok(()) } else { Err(format!("{script}: {status}").into()) }
}

/// Makes a file in `dir` the only source of users. Its one user is root, with the home directory `home`, where Java's
/// commands store their data and logs. Use it only inside [`run_isolated`].
pub fn mount_passwd(dir: &Path, home: &Path) -> TestResult<()> {
    std::fs::write(dir.join("passwd"), format!("root:x:0:0::{}:/bin/sh\n", home.display()))?;
    std::fs::write(dir.join("users.nsswitch"), "passwd: files\nhosts: files\n")?;
    let dir = dir.display();
    run_script(&format!("mount --bind {dir}/passwd /etc/passwd; mount --bind {dir}/users.nsswitch /etc/nsswitch.conf"))
}

/// A replacement for /etc/hosts that stands in for DNS. Use it only inside [`run_isolated`].
pub struct HostsFile(PathBuf);

impl HostsFile {
    /// Makes a file in `dir` the only source of host names. At first it knows only `localhost`.
    pub fn mount(dir: &Path) -> TestResult<HostsFile> {
        let hosts = HostsFile(dir.join("hosts"));
        hosts.set("")?;
        std::fs::write(dir.join("nsswitch.conf"), "hosts: files\n")?;
        run_script(&format!("for f in hosts nsswitch.conf; do mount --bind {}/$f /etc/$f; done", dir.display()))?;
        Ok(hosts)
    }

    /// Replaces all names except `localhost` with these lines in the format of hosts(5).
    pub fn set(&self, lines: &str) -> TestResult<()> {
        Ok(std::fs::write(&self.0, format!("127.0.0.1 localhost\n{lines}"))?)
    }
}
