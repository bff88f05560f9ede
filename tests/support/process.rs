//! A container in a process of its own, which can be killed.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, ExitStatus, Stdio};

use rustix::process::{Pid, Signal};

use super::Outcome;

/// A running process; its end ends it.
pub struct Process {
    child: Child,
}

impl Process {
    /// Runs `command`, which runs a container, and waits until all its brokers serve.
    pub fn start(command: &mut Command) -> Outcome<Process> {
        let (process, output) = Process::begin(command)?;
        let last = output.lines().last().and_then(|last| last.split_once(" brokers serve after "));
        match last.and_then(|(serving, _)| serving.split_once(" of ")) {
            Some((serving, all)) if serving == all => Ok(process),
            _ => Err(format!("not all brokers serve:\n{output}").into()),
        }
    }

    /// The same without asking how many serve: a group may elect its leader a little later. Returns what the program said too.
    pub fn begin(command: &mut Command) -> Outcome<(Process, String)> {
        Process::start_until_output(command, " brokers serve after ")
    }

    /// Runs any program, and waits for a line with these words.
    pub fn start_until_output(command: &mut Command, expected: &str) -> Outcome<(Process, String)> {
        let mut child = command.stdout(Stdio::piped()).spawn()?;
        let stdout = child.stdout.take();
        let process = Process { child };
        let mut lines = BufReader::new(stdout.ok_or("no stdout")?);
        let mut output = String::new();
        while lines.read_line(&mut output)? > 0 {
            if output.lines().last().is_some_and(|last| last.contains(expected)) {
                return Ok((process, output));
            }
        }
        Err(format!("the process ended before its brokers served:\n{output}").into())
    }

    /// SIGKILL: nothing is flushed, nothing is said.
    pub fn kill(mut self) -> Outcome<()> {
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    /// SIGTERM, and a clean end.
    pub fn stop(mut self) -> Outcome<()> {
        self.signal(Signal::TERM)?;
        let status = self.child.wait()?;
        if status.success() { Ok(()) } else { Err(format!("not a clean stop: {status}").into()) }
    }

    /// Its end, which somebody has asked for.
    pub fn wait_for_exit(mut self) -> Outcome<ExitStatus> {
        Ok(self.child.wait()?)
    }

    /// Its name in /proc.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends it a signal.
    pub fn signal(&self, signal: Signal) -> Outcome<()> {
        Ok(rustix::process::kill_process(Pid::from_child(&self.child), signal)?)
    }
}

impl Drop for Process {
    /// Whoever fails leaves no process behind.
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
