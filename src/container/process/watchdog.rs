//! A periodic callback that is no longer called when the async runtime is stuck, so that an observer such as systemd's
//! watchdog can detect the hang.

use std::pin::pin;
use std::time::Duration;

/// Runs `future` to completion and meanwhile calls `callback`: once at the start, and then after each `interval`.
///
/// The calls stop while every worker thread is blocked, even if the caller is not on a worker thread, because only
/// worker threads advance the timers of a multi-threaded runtime.
pub(super) async fn with_periodic_callback<T>(
    interval: Duration,
    mut callback: impl FnMut(),
    future: impl Future<Output = T>,
) -> T {
    let mut future = pin!(future);
    loop {
        callback();
        if let Ok(output) = tokio::time::timeout(interval, &mut future).await {
            return output;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::sync::mpsc;

    use tokio::runtime::Builder;
    use tokio::time::{sleep, timeout};

    use super::*;

    #[test]
    fn heartbeat_pauses_while_every_worker_is_blocked() {
        const INTERVAL: Duration = Duration::from_millis(1);
        let workers = Builder::new_multi_thread().worker_threads(1).enable_time().build().unwrap();
        // The test needs timers of its own, because those of the blocked runtime stand still.
        let observer = Builder::new_current_thread().enable_time().build().unwrap();
        let beats = Cell::new(0);
        let (release, released) = mpsc::channel::<()>();
        let (report_blocked, blocked) = mpsc::channel();
        workers.spawn(async move {
            report_blocked.send(()).unwrap();
            released.recv().unwrap();
        });
        blocked.recv().unwrap();

        let mut heartbeat =
            pin!(with_periodic_callback(INTERVAL, || beats.set(beats.get() + 1), std::future::pending::<()>()));
        let mut heartbeat = std::future::poll_fn(|context| {
            let _runtime = workers.enter();
            heartbeat.as_mut().poll(context)
        });
        observer.block_on(async {
            assert!(timeout(INTERVAL * 50, &mut heartbeat).await.is_err());
            assert_eq!(beats.get(), 1);
            release.send(()).unwrap();
            while beats.get() < 3 {
                tokio::select! {
                    () = &mut heartbeat => {}
                    () = sleep(INTERVAL) => {}
                }
            }
        });
    }
}
