//! Ctrl-C and SIGTERM, for a command that must report how far it got.

use std::pin::pin;

use tokio::signal::unix::{Signal, SignalKind, signal};

use super::Error;

/// Catches both signals, from its creation until the process ends.
pub(super) struct Interruption {
    interrupt: Signal,
    terminate: Signal,
    has_occurred: bool,
}

impl Interruption {
    pub fn catch() -> Result<Interruption, Error> {
        let catch = |kind| signal(kind).map_err(|error| Error::Failed(format!("cannot handle signals: {error}")));
        let interrupt = catch(SignalKind::interrupt())?;
        let terminate = catch(SignalKind::terminate())?;
        Ok(Interruption { interrupt, terminate, has_occurred: false })
    }

    /// Fails if a signal has arrived during earlier work.
    pub fn check(&self) -> Result<(), Error> {
        if self.has_occurred { Err(interrupted()) } else { Ok(()) }
    }

    /// Runs `work`, unless a signal has arrived or arrives meanwhile.
    pub async fn cancel<T>(&mut self, work: impl Future<Output = T>) -> Result<T, Error> {
        self.check()?;
        tokio::select! {
            biased;
            () = self.next_signal() => Err(interrupted()),
            result = work => Ok(result),
        }
    }

    /// Runs `work` to its end even after a signal, so that its result is known. A second signal abandons it.
    pub async fn complete<T>(&mut self, work: impl Future<Output = T>) -> Result<T, Error> {
        let mut work = pin!(work);
        if let Ok(result) = self.cancel(&mut work).await {
            return Ok(result);
        }
        tokio::select! {
            biased;
            result = work => Ok(result),
            () = self.next_signal() => Err(interrupted()),
        }
    }

    async fn next_signal(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
        self.has_occurred = true;
    }
}

fn interrupted() -> Error {
    Error::Failed("interrupted by a signal".to_owned())
}
