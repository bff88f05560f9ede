//! Limits on the handshakes of accepted connections: a deadline, a cap on their number, and a share of the CPU.
//!
//! At the cap, a new handshake is not refused, because stalled peers could then lock all other clients out. Instead, it
//! evicts the oldest handshake of the IP address with the most handshakes in progress.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::{Clock, SystemClock};

/// Maximum number of TLS handshakes in progress on the ports that share the limits.
const TLS_HANDSHAKES_MAX: usize = 1024;

/// Deadline of a TLS handshake, measured from its first byte.
const TLS_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The shortest pause. Handshakes are throttled with pauses as long as the CPU time that they have used. That time
/// accumulates until it reaches this value, because timers are too coarse for shorter pauses.
const PAUSE_MIN: Duration = Duration::from_millis(2);

/// The longest pause. The CPU time of a handshake is estimated from the elapsed time. A measurement above this limit
/// means that the thread was preempted, so it does not justify a longer pause.
const PAUSE_MAX: Duration = Duration::from_millis(10);

/// Tracks the handshakes in progress and enforces the limits on them.
#[derive(Debug)]
pub struct HandshakeLimiter {
    timeout: Duration,
    pending: Mutex<PendingHandshakes>,
    clock: SystemClock,
    /// The computation time since the last pause. A handshake holds this lock during its expensive step, so only one
    /// computes at a time.
    compute_time: tokio::sync::Mutex<Duration>,
    /// The numbers of completed, failed, timed out and evicted handshakes.
    outcomes: [AtomicU64; 4],
}

/// The handshakes by source address and by order of arrival. Dropping a sender evicts its handshake.
#[derive(Debug, Default)]
struct PendingHandshakes {
    by_source: BTreeMap<IpAddr, BTreeMap<u64, oneshot::Sender<()>>>,
    count: usize,
    count_max: usize,
    last_id: u64,
}

impl PendingHandshakes {
    /// Adds a handshake, evicting another one at the cap. Returns its id, and a receiver that completes if it is
    /// evicted.
    fn insert(&mut self, source: IpAddr) -> (u64, oneshot::Receiver<()>) {
        if self.count >= self.count_max {
            let candidates = self.by_source.iter().filter_map(|(source, handshakes)| {
                Some((handshakes.len(), Reverse(*handshakes.first_key_value()?.0), *source))
            });
            if let Some((_, Reverse(oldest), busiest)) = candidates.max() {
                self.remove(busiest, oldest);
            }
        }
        let (sender, evicted) = oneshot::channel();
        self.last_id += 1;
        self.count += 1;
        self.by_source.entry(source).or_default().insert(self.last_id, sender);
        (self.last_id, evicted)
    }

    fn remove(&mut self, source: IpAddr, id: u64) {
        let Some(handshakes) = self.by_source.get_mut(&source) else { return };
        self.count -= usize::from(handshakes.remove(&id).is_some());
        if handshakes.is_empty() {
            self.by_source.remove(&source);
        }
    }
}

/// Removes a handshake, given by its source address and id, from the pending ones when it ends or is cancelled.
struct PendingGuard<'a>(&'a HandshakeLimiter, IpAddr, u64);

impl Drop for PendingGuard<'_> {
    fn drop(&mut self) {
        self.0.pending.lock().remove(self.1, self.2);
    }
}

impl HandshakeLimiter {
    /// Creates the limits for the TLS handshakes of a group of ports.
    #[must_use]
    pub fn for_tls() -> Arc<HandshakeLimiter> {
        HandshakeLimiter::new(TLS_HANDSHAKES_MAX, TLS_HANDSHAKE_TIMEOUT)
    }

    /// Creates limits of `count_max` handshakes, each of which may take `timeout`.
    #[must_use]
    pub fn new(count_max: usize, timeout: Duration) -> Arc<HandshakeLimiter> {
        Arc::new(HandshakeLimiter {
            timeout,
            pending: Mutex::new(PendingHandshakes { count_max, ..PendingHandshakes::default() }),
            clock: SystemClock::new(),
            compute_time: tokio::sync::Mutex::default(),
            outcomes: Default::default(),
        })
    }

    /// Returns the number of handshakes that have ended, for each outcome.
    #[must_use]
    pub fn outcomes(&self) -> [(&'static str, u64); 4] {
        let [completed, failed, timeout, evicted] = self.outcomes.each_ref().map(|count| count.load(Ordering::Relaxed));
        [("completed", completed), ("failed", failed), ("timeout", timeout), ("evicted", evicted)]
    }

    /// Runs the handshake of a peer at `source`.
    ///
    /// # Errors
    /// Returns the handshake's error, or [`io::ErrorKind::TimedOut`] if it is too slow or is evicted.
    pub async fn run<T>(&self, source: IpAddr, handshake: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        let (id, evicted) = self.pending.lock().insert(source);
        let _guard = PendingGuard(self, source, id);
        let [completed, failed, timeouts, evictions] = &self.outcomes;
        let timed_out = |reason| Err(io::Error::new(io::ErrorKind::TimedOut, reason));
        let (outcome_counter, result) = tokio::select! {
            result = handshake => (if result.is_ok() { completed } else { failed }, result),
            () = tokio::time::sleep(self.timeout) => (timeouts, timed_out("the handshake took too long")),
            _ = evicted => (evictions, timed_out("too many handshakes are in progress")),
        };
        outcome_counter.fetch_add(1, Ordering::Relaxed);
        result
    }

    /// Runs the expensive step of a handshake. These steps run one at a time, with pauses between them that are as long
    /// as the computations, so together they use at most half of one thread.
    pub(super) async fn run_cpu_limited<T>(&self, step: impl FnOnce() -> T) -> T {
        let mut compute_time = self.compute_time.lock().await;
        if *compute_time >= PAUSE_MIN {
            tokio::time::sleep(PAUSE_MAX.min(*compute_time)).await;
            *compute_time = Duration::ZERO;
        }
        let started = self.clock.monotonic();
        let result = step();
        *compute_time += self.clock.monotonic().saturating_sub(started);
        result
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    #[test]
    fn the_busiest_address_loses_its_oldest_handshake() {
        let mut pending = PendingHandshakes { count_max: 3, ..PendingHandshakes::default() };
        let hosts = [1, 2, 2, 2, 3];
        let handshakes = hosts.map(|host| pending.insert([10, 0, 0, host].into()).1);
        let is_evicted = handshakes.map(|mut evicted| evicted.try_recv() == Err(TryRecvError::Closed));
        assert_eq!(is_evicted, [false, true, true, false, false]);
        assert_eq!(pending.count, 3);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_handshake_ends_at_the_deadline_and_frees_its_slot() {
        let handshakes = HandshakeLimiter::for_tls();
        let stalled = handshakes.run([10, 0, 0, 1].into(), std::future::pending::<io::Result<()>>()).await;
        assert_eq!(stalled.unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert_eq!(handshakes.outcomes()[2], ("timeout", 1));
        assert!(handshakes.pending.lock().by_source.is_empty());
    }
}
