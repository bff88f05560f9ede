//! Tests of the scripts in `deploy/bin` that replace Java's commands, of `mqcontainer health` and of the notifications
//! to systemd. Each test has its own network and PID namespaces, so it can use the default ports, and `mqshutdown` and
//! `health` see only its processes.

mod health;
mod home_dir;
mod scripts;
mod servers;
mod systemd;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use mqcontainer_env::ChildProcess;
use tempfile::TempDir;

use crate::support::namespaces::{mount_passwd, run_isolated};
use crate::support::process::isolated;
use crate::support::shell::Exited;
use crate::support::{DEADLINE, TestResult};

const BINARY: &str = env!("CARGO_BIN_EXE_mqcontainer");
const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/bin");

/// Configuration lines that keep a broker's files small.
const SMALL_STORE: &str = "mappedFileSizeCommitLog=16777216\n";

/// A home directory with an installation in `rocketmq-5.5.0`, laid out as in the Docker image.
struct Host {
    home: TempDir,
}

/// Runs the calling test in new namespaces.
fn on_new_host(test: impl FnOnce(&Host) -> TestResult<()>) -> TestResult<()> {
    // The harness names a test's thread after the test.
    run_isolated(|| {
        Exited::run(Command::new("ip").args(["link", "set", "lo", "up"]), b"").ok();
        let host = Host { home: tempfile::tempdir()? };
        mount_passwd(host.home.path(), host.home.path())?;
        fs::create_dir_all(host.bin())?;
        Exited::run(Command::new("cp").args(["-R", &format!("{SCRIPTS}/.")]).arg(host.bin()), b"").ok();
        std::os::unix::fs::symlink(BINARY, host.bin().join("mqcontainer"))?;
        test(&host)
    })
}

impl Host {
    fn path(&self, relative: &str) -> PathBuf {
        self.home.path().join(relative)
    }

    fn bin(&self) -> PathBuf {
        self.path("rocketmq-5.5.0/bin")
    }

    fn write(&self, relative: &str, text: &str) {
        let path = self.path(relative);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    /// Returns a command that runs the shell command `line` in the installation's `bin`.
    fn shell(&self, line: &str) -> Command {
        let mut command = isolated("sh");
        command.args(["-c", line]).current_dir(self.bin());
        command.env("HOME", self.home.path()).env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
        command
    }

    fn run(&self, line: &str) -> Exited {
        Exited::run(&mut self.shell(line), b"")
    }

    /// Starts `line` with `exec env`, so the returned process is the command itself and not a shell. `line` may begin
    /// with variables or with options of `env`. Stdout and stderr go to one file, as `docker logs` shows them.
    fn start(&self, line: &str) -> ChildProcess {
        let output = tempfile::Builder::new().disable_cleanup(true).tempfile_in(self.home.path()).unwrap();
        ChildProcess::start(&mut self.shell(&format!("exec env {line}")), output.path()).unwrap()
    }

    /// Starts `line` and waits until it prints `expected`.
    fn start_until(&self, line: &str, expected: &str) -> ChildProcess {
        let mut server = self.start(line);
        wait_for_output(&mut server, expected);
        server
    }
}

/// Waits until `condition` holds. `what` describes it for the panic message.
#[track_caller]
fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < DEADLINE, "timed out waiting until {what}");
        sleep(Duration::from_millis(20));
    }
}

#[track_caller]
fn wait_for_output(server: &mut ChildProcess, expected: &str) {
    wait_until(&format!("the server prints {expected:?}"), || {
        assert!(!server.has_exited(), "the server has exited:\n{}", server.output());
        server.output().contains(expected)
    });
}

/// Stops `server` with SIGTERM and returns all of its output.
fn stop(mut server: ChildProcess) -> String {
    server.terminate();
    wait_until("the server exits", || server.has_exited());
    server.output()
}

/// Returns the lines of `text` that report a successful start. The date of the Proxy's line is left out.
fn boot_lines(text: &str) -> Vec<&str> {
    const PROXY: &str = "rocketmq-proxy startup successfully";
    let lines = text.lines().map(|line| if line.ends_with(PROXY) { PROXY } else { line });
    lines.filter(|line| line.contains("boot success") || *line == PROXY).collect()
}

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).unwrap()
}
