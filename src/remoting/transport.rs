//! What all sockets of the process share: limits, budgets, identities, and how often they may log.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering};

use super::budget::Budget;
use super::local_ports::LocalPorts;
use super::{ConnectionId, Limits};
use crate::env::{ConnectionLimit, WhenFull};
use crate::protocol::frame::MAX_FRAME;

/// Why connections are refused, and what to do.
const TOO_MANY_CONNECTIONS: &str =
    "too many are open in this process; see limits.connections and the limit of open files (ulimit -Hn)";

/// One per process; ports and clients are made from it.
#[derive(Debug)]
pub struct Transport {
    limits: Limits,
    connection_ids: AtomicU64,
    /// Open connections, both directions: [`Limits::connections`], or fewer where the process may not open so many files.
    connection_limit: Arc<ConnectionLimit>,
    /// Those who share the bytes of requests.
    lane_count: AtomicUsize,
    /// Requests read and not answered.
    pub(super) requests: Budget,
    /// Frames that have not arrived completely.
    pub(super) partial: Budget,
    /// Bytes waiting to be written.
    pub(super) outbound: Budget,
    pub(super) log_limiter: LogRateLimiter,
    pub(super) local_ports: LocalPorts,
}

impl Transport {
    /// Nothing open yet.
    ///
    /// # Panics
    /// If `partial_bytes` has no room for two frames: the longest one could then wait for ever.
    #[must_use]
    pub fn new(limits: Limits) -> Arc<Transport> {
        assert!(limits.partial_bytes >= 2 * MAX_FRAME, "partial_bytes is less than two frames");
        Arc::new(Transport {
            connection_ids: AtomicU64::new(0),
            connection_limit: ConnectionLimit::new(limits.connections, WhenFull::Close(TOO_MANY_CONNECTIONS)),
            lane_count: AtomicUsize::new(1),
            requests: Budget::new(limits.request_bytes),
            partial: Budget::with_batched_wakeups(limits.partial_bytes),
            outbound: Budget::with_batched_wakeups(limits.outbound_bytes),
            log_limiter: LogRateLimiter::default(),
            local_ports: LocalPorts::default(),
            limits,
        })
    }

    /// The limits it was made with.
    #[must_use]
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Connections open now, both directions.
    #[must_use]
    pub fn open_connections(&self) -> u64 {
        self.connection_limit.in_use()
    }

    /// Bytes of requests that are not answered yet.
    #[must_use]
    pub fn request_bytes(&self) -> usize {
        self.requests.used()
    }

    /// Bytes held for frames that have not arrived completely.
    #[must_use]
    pub fn partial_bytes(&self) -> usize {
        self.partial.used()
    }

    /// Bytes waiting to be written.
    #[must_use]
    pub fn outbound_bytes(&self) -> usize {
        self.outbound.used()
    }

    pub(super) fn next_connection_id(&self) -> ConnectionId {
        ConnectionId(self.connection_ids.fetch_add(1, Ordering::Relaxed) + 1)
    }

    /// How many lanes of brokers and of other owners of ports share [`Limits::request_bytes`]: a quarter of it belongs to each in equal parts, and of the rest
    /// each may have as much as it leaves to others. So those that are stuck never take all, and one that is alone has plenty.
    pub fn set_lane_count(&self, lane_count: usize) {
        self.lane_count.store(lane_count.max(1), Ordering::SeqCst);
    }

    /// Bytes of requests that one of them may hold now.
    pub(super) fn request_share(&self) -> usize {
        let guaranteed = self.limits.request_bytes / 4;
        let available = (self.limits.request_bytes - guaranteed).saturating_sub(self.requests.used());
        available.max(guaranteed / self.lane_count.load(Ordering::Relaxed))
    }

    /// From now on at most so many connections are open, and never more than [`Limits::connections`]. Those that are stay.
    pub fn set_connection_limit(&self, connections: u64) {
        self.connection_limit.set_limit(connections.min(self.limits.connections));
    }

    /// Each open connection has one of them.
    pub(crate) fn connection_limit(&self) -> &Arc<ConnectionLimit> {
        &self.connection_limit
    }

    /// Now and then whoever waits for bytes looks again.
    pub(super) fn wake_waiters(&self) {
        self.partial.wake_waiters();
        self.outbound.wake_waiters();
    }
}

/// Log lines that peers can cause: so many per sweep of any port, the rest is counted.
#[derive(Debug, Default)]
pub(super) struct LogRateLimiter {
    written: AtomicU32,
    suppressed: AtomicU32,
}

impl LogRateLimiter {
    const PER_SWEEP: u32 = 20;

    /// Whether the line may be written.
    pub(super) fn allow(&self) -> bool {
        let allowed = self.written.fetch_add(1, Ordering::Relaxed) < Self::PER_SWEEP;
        if !allowed {
            self.suppressed.fetch_add(1, Ordering::Relaxed);
        }
        allowed
    }

    /// A new interval begins; returns how many lines were swallowed.
    pub(super) fn begin_interval(&self) -> u32 {
        self.written.store(0, Ordering::Relaxed);
        self.suppressed.swap(0, Ordering::Relaxed)
    }
}
