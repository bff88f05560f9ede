//! Per-port connection and traffic counters, which are exported as Prometheus metrics.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// The reason why a connection ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CloseReason {
    /// The peer closed the connection.
    Peer,
    /// The operating system reported an error (reset, time-out).
    Io,
    /// No bytes were read or written for the idle timeout.
    Idle,
    /// One frame, or the TLS handshake, took too long.
    SlowFrame,
    /// The peer does not read the responses that are written to it.
    SlowPeer,
    /// The bytes were not a remoting frame (for example, an HTTP request), or the TLS handshake was refused.
    BadFrame,
    /// This process closed the connection deliberately, through `Connection::close`.
    Asked,
    /// The port or client is shutting down.
    Stopped,
    /// The task of the connection panicked.
    Panicked,
}

impl CloseReason {
    /// All reasons, in the order of the counters.
    pub const ALL: [CloseReason; 9] = [
        CloseReason::Peer,
        CloseReason::Io,
        CloseReason::Idle,
        CloseReason::SlowFrame,
        CloseReason::SlowPeer,
        CloseReason::BadFrame,
        CloseReason::Asked,
        CloseReason::Stopped,
        CloseReason::Panicked,
    ];

    /// The value of the metric label.
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            CloseReason::Peer => "peer",
            CloseReason::Io => "io",
            CloseReason::Idle => "idle",
            CloseReason::SlowFrame => "slow_frame",
            CloseReason::SlowPeer => "slow_peer",
            CloseReason::BadFrame => "bad_frame",
            CloseReason::Asked => "asked",
            CloseReason::Stopped => "stopped",
            CloseReason::Panicked => "panicked",
        }
    }
}

/// Counters of one port, or of all outgoing connections of a client. All but `active` and the bytes held now only
/// increase.
///
/// `frames_in / reads` and `frames_out / writes` show how well batching works.
#[derive(Debug, Default)]
pub struct Counters {
    /// Connections open now.
    pub active: AtomicU64,
    /// Connections accepted by a port, or opened by a client.
    pub accepted: AtomicU64,
    /// Connections closed at once because of [`Limits::connections`](super::Limits::connections).
    pub refused: AtomicU64,
    /// `accept` calls that failed.
    pub accept_errors: AtomicU64,
    /// Bytes read.
    pub bytes_in: AtomicU64,
    /// Bytes written.
    pub bytes_out: AtomicU64,
    /// Frames read.
    pub frames_in: AtomicU64,
    /// Frames handed to the socket.
    pub frames_out: AtomicU64,
    /// `read` calls that returned bytes.
    pub reads: AtomicU64,
    /// `write` calls that wrote bytes.
    pub writes: AtomicU64,
    /// Bytes held now for frames that have not arrived completely.
    pub(super) partial_frame_bytes: AtomicUsize,
    /// Bytes of the outbound budget held now.
    pub(super) outbound_bytes: AtomicUsize,
    /// Connections that have ended, indexed by `CloseReason`.
    closed: [AtomicU64; CloseReason::ALL.len()],
}

impl Counters {
    /// Connections that ended for `reason`.
    #[must_use]
    pub fn closed(&self, reason: CloseReason) -> u64 {
        self.closed[reason as usize].load(Ordering::Relaxed)
    }

    pub(super) fn count_closed(&self, reason: CloseReason) {
        add(&self.closed[reason as usize], 1);
    }
}

/// Adds to a counter. `Relaxed` is enough, because statistics synchronize no other data.
pub(super) fn add(counter: &AtomicU64, amount: usize) {
    counter.fetch_add(amount as u64, Ordering::Relaxed);
}
