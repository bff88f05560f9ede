//! A deadline for waits on a child process, which the standard library does not offer.

use std::process::Child;
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};

use rustix::process::{Pid, Signal, kill_process};

use super::LONG_DEADLINE;

/// Kills a process after [`LONG_DEADLINE`], unless this value is dropped first. That ends any wait for its output or
/// its exit.
#[must_use]
pub struct Watchdog {
    _cancel_on_drop: SyncSender<()>,
}

impl Watchdog {
    pub fn start(child: &Child) -> Watchdog {
        let pid = Pid::from_child(child);
        let (sender, cancelled) = sync_channel(0);
        std::thread::spawn(move || {
            if cancelled.recv_timeout(LONG_DEADLINE) == Err(RecvTimeoutError::Timeout) {
                eprintln!("killing process {}, for which the test has waited {LONG_DEADLINE:?}", pid.as_raw_pid());
                let _has_exited = kill_process(pid, Signal::KILL);
            }
        });
        Watchdog { _cancel_on_drop: sender }
    }
}
