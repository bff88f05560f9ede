//! Reaping of orphaned processes. In a PID namespace, such as a Docker container, the kernel makes PID 1 the parent of
//! every orphan, for example of a health probe whose shell was killed. An orphan that exits stays a zombie until PID 1
//! waits for it.

use rustix::process::{WaitOptions, getpid, wait};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Mutex, MutexGuard};

/// Held by whoever collects the exit status of a child.
static CHILDREN: Mutex<()> = Mutex::const_new(());

/// Suspends the reaping until the result is dropped, so that the caller gets the exit status of its own child.
pub(in crate::container) async fn pause() -> MutexGuard<'static, ()> {
    CHILDREN.lock().await
}

/// Reaps every child that exits, if this process is PID 1. Otherwise returns at once.
pub(super) async fn reap() {
    if !getpid().is_init() {
        return;
    }
    let Ok(mut child_exited) = signal(SignalKind::child()) else { return };
    loop {
        let children = CHILDREN.lock().await;
        while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
        drop(children);
        if child_exited.recv().await.is_none() {
            return;
        }
    }
}
