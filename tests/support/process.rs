//! Runs a container as a child process, so that a test can kill it.

use std::ffi::OsStr;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, ExitStatus, Stdio};

use rustix::process::{Pid, Signal};

use super::TestResult;
use super::simulation::require_real_time;
use super::watchdog::Watchdog;

/// Returns a command whose environment is empty, so that the developer's variables cannot affect a test. Only the
/// variable that tells an instrumented program where to write its coverage is passed on.
pub fn isolated(program: impl AsRef<OsStr>) -> Command {
    const COVERAGE_FILE: &str = "LLVM_PROFILE_FILE";
    let mut command = Command::new(program);
    command.env_clear().envs(std::env::var_os(COVERAGE_FILE).map(|file| (COVERAGE_FILE, file)));
    command.envs(crate::namespaces::is_isolated().then_some((crate::TRUSTED_NETWORKS, crate::network::ALL_ADDRESSES)));
    command
}

/// A running child process, which is killed when this value is dropped.
pub struct Process {
    child: Child,
}

impl Process {
    /// Runs `command`, which must start a container, and waits for its startup banner. Fails unless all brokers are
    /// serving.
    pub fn start(command: &mut Command) -> TestResult<Process> {
        let (process, output) = Process::start_until_banner(command)?;
        // The banner's last line begins with "N of M brokers serve after".
        let last = output.lines().last().and_then(|last| last.split_once(" brokers serve after "));
        match last.and_then(|(serving, _)| serving.split_once(" of ")) {
            Some((serving, all)) if serving == all => Ok(process),
            _ => Err(format!("not all brokers are serving:\n{output}").into()),
        }
    }

    /// Runs `command` and waits for the startup banner, without requiring that all brokers are serving, because a
    /// DLedger group may elect its leader later. Also returns the output so far.
    pub fn start_until_banner(command: &mut Command) -> TestResult<(Process, String)> {
        Process::start_until_output(command, " brokers serve after ")
    }

    /// Runs any program and waits until it prints a line that contains `expected`. Also returns the output so far.
    pub fn start_until_output(command: &mut Command, expected: &str) -> TestResult<(Process, String)> {
        require_real_time("a server in another process");
        let mut child = command.stdout(Stdio::piped()).spawn()?;
        let _watchdog = Watchdog::start(&child);
        let stdout = child.stdout.take();
        let process = Process { child };
        let mut lines = BufReader::new(stdout.ok_or("no stdout")?);
        let mut output = String::new();
        while lines.read_line(&mut output)? > 0 {
            if output.lines().last().is_some_and(|last| last.contains(expected)) {
                return Ok((process, output));
            }
        }
        Err(format!("the process exited before it was ready:\n{output}").into())
    }

    /// Kills the process with SIGKILL, so that it can neither flush nor notify its peers.
    pub fn kill(mut self) -> TestResult<()> {
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    /// Sends SIGTERM and waits for the process to exit. Fails unless it exits successfully.
    pub fn stop(self) -> TestResult<()> {
        self.signal(Signal::TERM)?;
        let status = self.wait_for_exit()?;
        if status.success() { Ok(()) } else { Err(format!("the process did not shut down cleanly: {status}").into()) }
    }

    /// Waits for the process to exit. The caller must already have triggered the shutdown.
    pub fn wait_for_exit(mut self) -> TestResult<ExitStatus> {
        let _watchdog = Watchdog::start(&self.child);
        Ok(self.child.wait()?)
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    pub fn signal(&self, signal: Signal) -> TestResult<()> {
        Ok(rustix::process::kill_process(Pid::from_child(&self.child), signal)?)
    }
}

impl Drop for Process {
    /// Kills the process, so that a failed test does not leave it running.
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
