//! Threads for work that waits for another machine, such as a request to a bucket. On the I/O pool, such work would
//! delay fsyncs for as long as that machine hangs.

use std::io;
use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::ThreadWait;

/// The nice value of background threads. The kernel then gives them a tenth of a core that others also want.
const BACKGROUND_NICE: i32 = 10;

/// Runs each piece of work on a thread of its own, up to a limit. Clones share the limit.
#[derive(Clone, Debug)]
pub struct WaitingThreads {
    name: &'static str,
    permits: Arc<Semaphore>,
    is_background: bool,
}

/// The right to start one thread.
pub struct ReservedThread {
    threads: WaitingThreads,
    permit: Option<OwnedSemaphorePermit>,
}

impl WaitingThreads {
    /// Allows `threads_max` threads with this name.
    #[must_use]
    pub fn new(name: &'static str, threads_max: usize) -> WaitingThreads {
        WaitingThreads { name, permits: Arc::new(Semaphore::new(threads_max)), is_background: false }
    }

    /// Gives the threads a lower CPU priority.
    #[must_use]
    pub fn in_background(self) -> WaitingThreads {
        WaitingThreads { is_background: true, ..self }
    }

    /// Waits for a thread, in order of arrival.
    pub async fn reserve(&self) -> ReservedThread {
        ReservedThread { threads: self.clone(), permit: Arc::clone(&self.permits).acquire_owned().await.ok() }
    }
}

impl ReservedThread {
    /// Runs `work`, which continues even if the caller stops waiting.
    ///
    /// # Errors
    /// The thread could not be started, or `work` panicked.
    pub async fn run<T: Send + 'static>(self, work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
        let ReservedThread { threads, permit } = self;
        let (sender, receiver) = oneshot::channel();
        std::thread::Builder::new().name(threads.name.to_owned()).spawn(move || {
            let _permit = permit;
            if threads.is_background {
                // On Linux, this changes only the calling thread. The work is correct at any priority.
                let _ignored = rustix::process::nice(BACKGROUND_NICE);
            }
            let _caller_may_be_gone = sender.send(work());
        })?;
        let _wait = ThreadWait::begin();
        receiver.await.map_err(|_| io::Error::other("the thread has panicked; see the log"))
    }
}
