//! What all sockets of the process share: limits, budgets, identities, and how often they may log.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering};

use super::budget::Budget;
use super::own_ports::OwnPorts;
use super::{ConnectionId, Limits};
use crate::env::{Places, WhenFull};
use crate::protocol::frame::MAX_FRAME;

/// Why connections are refused, and what to do.
const TOO_MANY: &str =
    "too many are open in this process; see limits.connections and the limit of open files (ulimit -Hn)";

/// One per process; ports and clients are made from it.
#[derive(Debug)]
pub struct Transport {
    limits: Limits,
    connection_ids: AtomicU64,
    /// Open connections, both directions: [`Limits::connections`], or fewer where the process may not open so many files.
    places: Arc<Places>,
    /// Those who share the bytes of requests.
    sharers: AtomicUsize,
    /// Requests read and not answered.
    pub(super) requests: Budget,
    /// Frames that have not arrived completely.
    pub(super) partial: Budget,
    /// Bytes waiting to be written.
    pub(super) outbound: Budget,
    pub(super) complaints: Complaints,
    pub(super) own_ports: OwnPorts,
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
            places: Places::new(limits.connections, WhenFull::Close(TOO_MANY)),
            sharers: AtomicUsize::new(1),
            requests: Budget::new(limits.request_bytes),
            partial: Budget::in_steps(limits.partial_bytes),
            outbound: Budget::in_steps(limits.outbound_bytes),
            complaints: Complaints::default(),
            own_ports: OwnPorts::default(),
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
        self.places.taken()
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
    pub fn share_out(&self, sharers: usize) {
        self.sharers.store(sharers.max(1), Ordering::SeqCst);
    }

    /// Bytes of requests that one of them may hold now.
    pub(super) fn request_share(&self) -> usize {
        let own = self.limits.request_bytes / 4;
        let left = (self.limits.request_bytes - own).saturating_sub(self.requests.used());
        left.max(own / self.sharers.load(Ordering::Relaxed))
    }

    /// From now on at most so many connections are open, and never more than [`Limits::connections`]. Those that are stay.
    pub fn allow(&self, connections: u64) {
        self.places.allow(connections.min(self.limits.connections));
    }

    /// Each open connection has one of them.
    pub(crate) fn places(&self) -> &Arc<Places> {
        &self.places
    }

    /// Now and then whoever waits for bytes looks again.
    pub(super) fn wake_waiting(&self) {
        self.partial.wake_waiting();
        self.outbound.wake_waiting();
    }
}

/// Log lines that peers can cause: so many per sweep of any port, the rest is counted.
#[derive(Debug, Default)]
pub(super) struct Complaints {
    written: AtomicU32,
    swallowed: AtomicU32,
}

impl Complaints {
    const PER_SWEEP: u32 = 20;

    /// Whether the line may be written.
    pub(super) fn allowed(&self) -> bool {
        let allowed = self.written.fetch_add(1, Ordering::Relaxed) < Self::PER_SWEEP;
        if !allowed {
            self.swallowed.fetch_add(1, Ordering::Relaxed);
        }
        allowed
    }

    /// A new interval begins; returns how many lines were swallowed.
    pub(super) fn begin_interval(&self) -> u32 {
        self.written.store(0, Ordering::Relaxed);
        self.swallowed.swap(0, Ordering::Relaxed)
    }
}
