//! Resource limits and timeouts for connections. A push is a one-way request to a peer. The read throttle delays store
//! reads until the peer has received its earlier responses.

use std::time::Duration;

/// Limits of all sockets of the process, set once at start.
///
/// "Whole process" limits are shared by every port and every outgoing connection; they exist so that the sum over
/// thousands of connections is bounded too.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Open connections, whole process; further ones are accepted and closed at once.
    pub connections: u64,
    /// Requests in flight per connection, including held long polls; reading pauses at the limit.
    pub inflight_per_connection: u32,
    /// Bytes of requests in flight, whole process; reading pauses above it.
    pub request_bytes: usize,
    /// Bytes of partially received frames, whole process. It must be at least twice the maximum frame length.
    ///
    /// A frame of 64 KiB or more counts with its whole length, and reading it waits until it fits. Once half of the
    /// limit is used, connections with slow frames are closed. The first read of a frame (up to 64 KiB per connection)
    /// is allowed even above the limit. Otherwise incomplete short frames could use up the limit, and none of them
    /// could be completed.
    pub partial_bytes: usize,
    /// Frames waiting to be written to one peer before pushes to it are refused (responses are bounded by the requests
    /// in flight).
    pub outbox_frames: usize,
    /// Bytes waiting to be written to one peer above which nothing more is read from it.
    pub outbox_pause_bytes: usize,
    /// Bytes waiting to be written to one peer above which it is closed. Responses that passed the read throttle do not
    /// count.
    pub outbox_bytes: usize,
    /// Bytes waiting to be written, whole process; above it peers that do not read are closed.
    pub outbound_bytes: usize,
    /// Outgoing requests per connection that await a response.
    pub calls_per_connection: usize,
    /// A connection is closed if it transfers no bytes for this long, or if one frame takes longer to arrive
    /// (`serverChannelMaxIdleTimeSeconds`).
    pub idle: Duration,
    /// When `partial_bytes` runs short, a connection is closed if one frame takes longer than this to arrive.
    pub slow_frame: Duration,
    /// How long a stopping port waits for responses to requests in flight.
    pub drain: Duration,
    /// Whether a connection may begin with a PROXY protocol header (v1 or v2). Java always accepts one.
    pub proxy_protocol: bool,
}

const MIB: usize = 1024 * 1024;

impl Default for Limits {
    fn default() -> Self {
        Limits {
            connections: 20_000,
            inflight_per_connection: 16_384,
            request_bytes: 512 * MIB,
            partial_bytes: 128 * MIB,
            outbox_frames: 4096,
            outbox_pause_bytes: MIB,
            outbox_bytes: 64 * MIB,
            outbound_bytes: 256 * MIB,
            calls_per_connection: 1024,
            idle: Duration::from_secs(120),
            slow_frame: Duration::from_secs(5),
            drain: Duration::from_secs(1),
            proxy_protocol: true,
        }
    }
}

impl Limits {
    /// Returns the interval at which all connections are checked for timeouts (the sweep): an eighth of `idle`, but at
    /// most `slow_frame` and at most 5 s.
    #[must_use]
    pub fn sweep_interval(&self) -> Duration {
        let shortest = self.idle.min(self.slow_frame.saturating_mul(8));
        (shortest / 8).clamp(Duration::from_millis(1), Duration::from_secs(5))
    }
}
