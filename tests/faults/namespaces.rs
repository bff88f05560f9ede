//! A world for one test: the test runs once more in namespaces of its own, in which it is root and process 1.
//!
//! Whatever it starts and whatever interfaces it makes end with it, by the kernel's hand, so nothing is left to clean up after a
//! failure. Named namespaces (`ip netns`) would outlive a test that is killed, and need root.

use std::process::Command;

use crate::support::{Outcome, skip};

/// Set in the world.
const INSIDE_ENV_VAR: &str = "CLUSTER_WORLD";

/// Everything ends with the test.
const UNSHARE_FLAGS: [&str; 5] = ["--net", "--pid", "--fork", "--kill-child", "--mount-proc"];
/// For those who are not root outside.
const USER_NAMESPACE_FLAGS: [&str; 2] = ["--user", "--map-root-user"];

/// Runs `body`, which is the test of this name, in a world of its own. A machine that does not allow it, or that lacks unshare or ip, skips
/// the test.
pub fn run_isolated(test: &str, body: impl FnOnce() -> Outcome<()>) -> Outcome<()> {
    if std::env::var_os(INSIDE_ENV_VAR).is_some() {
        return body();
    }
    let Some(mut command) = unshare() else {
        skip("needs `unshare`, `ip`, and permission to create network namespaces with TUN interfaces");
        return Ok(());
    };
    let output = command
        .arg(std::env::current_exe()?)
        .args(["--exact", test, "--nocapture"])
        .env(INSIDE_ENV_VAR, "1")
        .output()?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    println!("{stdout}{}", String::from_utf8_lossy(&output.stderr));
    // A name that no test has would pass without a test.
    let passed = output.status.success() && stdout.contains(" 1 passed");
    if passed { Ok(()) } else { Err(format!("{test}: {}", output.status).into()) }
}

/// The command that makes a world, by root's right or by that of a user namespace.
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
