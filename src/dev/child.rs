//! The user's command, and the signals that stop it.

use std::future::poll_fn;
use std::io::{self, IsTerminal};
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, ExitCode, ExitStatus};
use std::task::Poll;
use std::time::Duration;

use mqcontainer_env::ignores_hangup;
use mqcontainer_observe::logs;
use rustix::process::{Pid, Signal, kill_process};
use tokio::signal::unix::{self, SignalKind};

/// How long the command may take to exit after a stop signal. The broker still serves during that time.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

// The exit codes of a POSIX shell.
const NOT_EXECUTABLE: u8 = 126;
const NOT_FOUND: u8 = 127;
const SIGNAL_BASE: i32 = 128;

/// The signals that would otherwise end the process before it has removed its store.
pub(super) struct StopSignals(Vec<(Signal, unix::Signal)>);

impl StopSignals {
    pub fn listen() -> io::Result<StopSignals> {
        let hangup = (!ignores_hangup()).then_some(Signal::HUP);
        let listen = |signal: Signal| Ok((signal, unix::signal(SignalKind::from_raw(signal.as_raw()))?));
        let signals = [Signal::INT, Signal::TERM, Signal::QUIT].into_iter().chain(hangup);
        signals.map(listen).collect::<io::Result<_>>().map(StopSignals)
    }

    pub async fn recv(&mut self) -> Signal {
        poll_fn(|context| {
            let received =
                self.0.iter_mut().find_map(|(signal, stream)| stream.poll_recv(context).is_ready().then_some(*signal));
            received.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

/// Returns the exit code that a shell reports for a process with this `status`.
fn exit_code(status: ExitStatus) -> ExitCode {
    let code = status.code().or_else(|| Some(SIGNAL_BASE + status.signal()?));
    code.and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from)
}

/// Returns the exit code for a run that `signal` has cut short.
pub(super) fn interrupted_by(signal: Signal) -> ExitCode {
    exit_code(ExitStatus::from_raw(signal.as_raw()))
}

/// Runs `command` to its end, and returns its exit code.
pub(super) async fn run(command: &mut Command, signals: &mut StopSignals) -> io::Result<ExitCode> {
    let mut exits = unix::signal(SignalKind::child())?;
    let mut child = match command.spawn() {
        Ok(child) => child,
        Err(error) => {
            logs::print_error(&format_args!("cannot run {:?}: {error}", command.get_program()));
            return Ok(ExitCode::from(if error.kind() == io::ErrorKind::NotFound {
                NOT_FOUND
            } else {
                NOT_EXECUTABLE
            }));
        }
    };
    let signal = tokio::select! {
        code = wait(&mut child, &mut exits) => return code,
        signal = signals.recv() => signal,
    };
    // A terminal has sent these to the command too, and many test runners skip their cleanup at a second one.
    let is_from_keyboard = [Signal::INT, Signal::QUIT].contains(&signal) && io::stdin().is_terminal();
    if !is_from_keyboard {
        kill_process(Pid::from_child(&child), signal)?;
    }
    if let Ok(code) = tokio::time::timeout(STOP_TIMEOUT, wait(&mut child, &mut exits)).await {
        return code;
    }
    logs::print_warning(&format_args!("killing the command, which has not exited {STOP_TIMEOUT:?} after the signal"));
    child.kill()?;
    wait(&mut child, &mut exits).await
}

async fn wait(child: &mut Child, exits: &mut unix::Signal) -> io::Result<ExitCode> {
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(exit_code(status));
        }
        exits.recv().await;
    }
}
