//! The last step of a restart, which replaces the process with its program file unless a signal has asked it to stop.
//!
//! Signals stay unblocked, because the next program would inherit the mask. As at any start, PID 1 therefore ignores a
//! SIGTERM until it has read its file.

use std::ffi::c_int;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mqcontainer_env::{Program, ignores_hangup};
use mqcontainer_observe::logs;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::flag;

use super::{Outcome, report_start_failure};

const EXIT_CLEAN: c_int = 0;

/// Watches the stop signals with handlers of its own. Those of tokio only wake a task, which would never run if the
/// signal arrived just before `exec`. Blocking the signals is no alternative, because the new program would inherit the
/// mask.
pub(super) struct Replacement {
    pub(super) program: Program,
    has_stop_signal: Arc<AtomicBool>,
    /// Once this is set, a stop signal ends the process from within its handler.
    is_saved: Arc<AtomicBool>,
}

impl Replacement {
    pub(super) fn new(program: Program) -> io::Result<Replacement> {
        let replacement = Replacement { program, has_stop_signal: Arc::default(), is_saved: Arc::default() };
        for signal in [SIGTERM, SIGINT].into_iter().chain((!ignores_hangup()).then_some(SIGHUP)) {
            flag::register(signal, Arc::clone(&replacement.has_stop_signal))?;
            flag::register_conditional_shutdown(signal, EXIT_CLEAN, Arc::clone(&replacement.is_saved))?;
        }
        Ok(replacement)
    }

    /// Must be called after a clean shutdown. Returns only if the process has to exit instead.
    pub(super) fn exec(&self) -> Outcome {
        logs::flush();
        self.is_saved.store(true, Ordering::SeqCst);
        if self.has_stop_signal.load(Ordering::SeqCst) {
            tracing::info!("a stop signal has cancelled the restart");
            return Outcome::Clean;
        }
        let error = self.program.exec();
        let path = self.program.path().display();
        report_start_failure(&format!("cannot restart as {path}: {error}; restore that file and start the container"))
    }
}
