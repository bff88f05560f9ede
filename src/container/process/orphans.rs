//! Reaping of orphaned processes. In a PID namespace, such as a Docker container, the kernel makes PID 1 the parent of
//! every orphan, for example of a health probe whose shell was killed. An orphan that exits stays a zombie until PID 1
//! waits for it.

use rustix::process::{WaitOptions, getpid, wait};
use tokio::signal::unix::{SignalKind, signal};

/// Reaps every child that exits, if this process is PID 1. Otherwise returns at once. The server starts no child
/// processes itself, so no other code needs their exit status.
pub(super) async fn reap() {
    if !getpid().is_init() {
        return;
    }
    let Ok(mut child_exited) = signal(SignalKind::child()) else { return };
    loop {
        while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
        if child_exited.recv().await.is_none() {
            return;
        }
    }
}
