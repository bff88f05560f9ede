//! A container in a process of its own, which can be killed.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use mqcontainer::config::Config;
use mqcontainer::container::{self, Exit};
use mqcontainer::observe::logs;
use rustix::process::{Pid, Signal};

use super::ExampleResult;

/// Runs a container as `mqcontainer -c FILE` does. Examples call this when they start their own binary as a child
/// process.
pub fn run_container(file: &Path) -> ExampleResult<()> {
    logs::start(Some("error"), None)?;
    // The configuration loader needs the host's files, environment variables and IP address.
    let host_env = container::host_env();
    let (config, _warnings) = Config::load(file, &std::fs::read(file)?, &host_env)?;
    match container::run(config, host_env) {
        Exit::Clean => Ok(()),
        exit => Err(format!("{exit:?}").into()),
    }
}

/// A running child process, which is killed when dropped.
pub struct Process {
    child: Child,
}

impl Process {
    /// Runs `command`, which runs a container, and waits for its startup summary. Also returns the output so far.
    ///
    /// The summary need not report all brokers as serving, because a DLedger group may elect its leader a little later.
    pub fn start_until_summary(command: &mut Command) -> ExampleResult<(Process, String)> {
        let mut child = command.stdout(Stdio::piped()).spawn()?;
        let stdout = child.stdout.take();
        let process = Process { child };
        let mut lines = BufReader::new(stdout.ok_or("no stdout")?);
        let mut output = String::new();
        while lines.read_line(&mut output)? > 0 {
            if output.lines().last().is_some_and(|last| last.contains(" brokers serve after ")) {
                return Ok((process, output));
            }
        }
        Err(format!("the process ended before its brokers served:\n{output}").into())
    }

    /// Kills the process with SIGKILL, so it can neither flush data nor notify its peers.
    pub fn kill(mut self) -> ExampleResult<()> {
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    /// Sends SIGTERM and waits. Fails unless the process exits successfully.
    pub fn stop(mut self) -> ExampleResult<()> {
        rustix::process::kill_process(Pid::from_child(&self.child), Signal::TERM)?;
        let status = self.child.wait()?;
        if status.success() { Ok(()) } else { Err(format!("not a clean stop: {status}").into()) }
    }
}

impl Drop for Process {
    /// Kills the process, so that a failing example does not leave it running.
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
