//! The user's command, and the processes that it starts.
//!
//! The command stays in the process group of `dev`, like a command of a shell script. Input, Ctrl-C, Ctrl-Z and
//! pipelines therefore work as they would without `dev`, and so does a SIGKILL to the group, which `dev` cannot pass on.
//! The price is that a stop signal to the whole group arrives twice: from its sender and from `dev`.

use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitCode, ExitStatus};
use std::time::Duration;

use mqcontainer_env::descendants;
use mqcontainer_observe::logs;
use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitOptions, getpgid, getpid, kill_process, kill_process_group, set_child_subreaper, wait,
};
use signal_hook::low_level::emulate_default_handler;
use tokio::signal::unix::{self, SignalKind};

use super::signals::{Received, StopSignals};

/// How long the command's processes may take to exit after a stop signal. The broker still serves during that time.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

// The exit codes of a POSIX shell.
const NOT_EXECUTABLE: i32 = 126;
const NOT_FOUND: i32 = 127;
const SIGNAL_BASE: i32 = 128;

/// Ends this process by SIGINT if `status` says so, because a shell abandons its script or loop only then. Otherwise it
/// returns the exit code that a shell reports for a process with this `status`.
pub(crate) fn exit_like(status: ExitStatus) -> ExitCode {
    // The first process of a PID namespace cannot be ended by a signal of its own.
    if status.signal() == Some(Signal::INT.as_raw()) && !getpid().is_init() {
        let _is_known_signal = emulate_default_handler(Signal::INT.as_raw()).is_ok();
    }
    let code = status.code().or_else(|| Some(SIGNAL_BASE + status.signal()?));
    code.and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from)
}

/// Returns the status of a run that `signal` has cut short.
pub(super) fn interrupted_by(signal: Signal) -> ExitStatus {
    ExitStatus::from_raw(signal.as_raw())
}

/// Runs `command` to its end, and returns its status.
pub(super) async fn run(command: &mut Command, signals: &mut StopSignals) -> io::Result<ExitStatus> {
    let exits = unix::signal(SignalKind::child())?;
    let mut job = match Job::start(command, exits) {
        Ok(job) => job,
        Err(error) => {
            logs::print_error(&format_args!("cannot run {:?}: {error}", command.get_program()));
            let code = if error.kind() == io::ErrorKind::NotFound { NOT_FOUND } else { NOT_EXECUTABLE };
            // The exit code is the second byte of a wait status.
            return Ok(ExitStatus::from_raw(code << 8));
        }
    };
    loop {
        let received = tokio::select! {
            biased;
            received = signals.recv_with_origin() => received,
            status = job.wait_for_command() => return status,
        };
        match received {
            Received::Key(signal) => job.pass_on_key(signal),
            Received::Sent(signal) => return job.stop(signal).await,
        }
    }
}

/// A command with everything that it has started.
struct Job {
    command: Pid,
    /// Set once the command has been reaped. Another process may then get its id.
    status: Option<ExitStatus>,
    /// The children that `dev` has inherited through `exec`, such as the `tee` of `> >(tee log)`.
    bystanders: Vec<Pid>,
    /// SIGCHLD.
    exits: unix::Signal,
}

impl Job {
    fn start(command: &mut Command, exits: unix::Signal) -> io::Result<Job> {
        // A process whose parent exits then remains a descendant. Emulators may refuse this, and the command still works.
        let _is_subreaper = set_child_subreaper(Some(getpid())).is_ok();
        let bystanders = descendants(&[]).iter().map(|process| process.pid).collect();
        let child = command.spawn()?;
        Ok(Job { command: Pid::from_child(&child), status: None, bystanders, exits })
    }

    async fn wait_for_command(&mut self) -> io::Result<ExitStatus> {
        loop {
            if let Some(status) = self.reap()? {
                return Ok(status);
            }
            self.exits.recv().await;
        }
    }

    /// The command decides what a key means. It has got it from the terminal, unless it has founded a process group, as
    /// timeout(1) does. Without `dev`, that would be the terminal's group.
    fn pass_on_key(&self, signal: Signal) {
        if getpgid(Some(self.command)) == Ok(self.command) {
            let _kill_result = kill_process_group(self.command, signal);
        }
    }

    /// Ends all processes, and returns the command's status.
    async fn stop(&mut self, signal: Signal) -> io::Result<ExitStatus> {
        self.send(signal);
        // A suspended process would not handle the signal.
        self.send(Signal::CONT);
        if let Ok(status) = tokio::time::timeout(STOP_TIMEOUT, self.wait_for_all(None)).await {
            return status;
        }
        logs::print_warning(&format_args!("killing what is left of the command {STOP_TIMEOUT:?} after the signal"));
        let result = tokio::time::timeout(STOP_TIMEOUT, self.wait_for_all(Some(Signal::KILL))).await;
        result.unwrap_or_else(|_| Err(io::Error::other("one of its processes could not be killed")))
    }

    /// Waits until no process is left. `signal` is repeated, so that it also reaches a process that has just been forked.
    async fn wait_for_all(&mut self, signal: Option<Signal>) -> io::Result<ExitStatus> {
        loop {
            if let Some(status) = self.reap()?
                && descendants(&self.bystanders).is_empty()
            {
                return Ok(status);
            }
            if let Some(signal) = signal {
                self.send(signal);
            }
            self.exits.recv().await;
        }
    }

    /// Reaps the children that have exited, including adopted ones, and returns the command's status if it has one.
    fn reap(&mut self) -> io::Result<Option<ExitStatus>> {
        loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some((pid, status))) if pid == self.command && self.status.is_none() => {
                    self.status = Some(ExitStatus::from_raw(status.as_raw()));
                }
                Ok(Some(_)) => {}
                Ok(None) | Err(Errno::CHILD) => return Ok(self.status),
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Sends `signal` once to each process. Failures are ignored, because a process may have exited meanwhile.
    fn send(&self, signal: Signal) {
        let mut others = descendants(&self.bystanders);
        // The command is known even if `/proc` is not available.
        if self.status.is_none() {
            others.retain(|process| process.pid != self.command);
            let _kill_result = kill_process(self.command, signal);
        }
        for process in others {
            let _kill_result = kill_process(process.pid, signal);
        }
    }
}
