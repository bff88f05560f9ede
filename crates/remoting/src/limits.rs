//! Resource limits and timeouts for connections.

use std::time::Duration;

/// Limits of all sockets of the process, set once at start.
///
/// The process-wide limits are shared by every port and every outgoing connection, so that the sum over
/// thousands of connections is bounded too.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Maximum number of open connections in the process. Further incoming ones are closed. The outgoing connections
    /// that a `Client` shares among its callers count too, but are opened even above the limit.
    pub connections: u64,
    /// Maximum number of requests in flight per connection. Reading pauses at the limit. Pulls and pops that have
    /// passed admission control do not count, because they may be held for a long time.
    pub inflight_per_connection: u32,
    /// Maximum bytes of requests in flight in the process. Reading pauses at the limit.
    pub request_bytes: usize,
    /// Maximum bytes of partially received frames in the process. It must be at least twice the maximum frame length.
    ///
    /// A big frame (64 KiB or more) counts with its whole length, and is read only once that length fits within the
    /// limit. When half of the limit is used, the shorter timeout `slow_frame` applies to receiving a frame.
    ///
    /// Smaller frames, and the first bytes of big ones, count against an additional budget whose size is half of this
    /// limit. While that budget is exhausted, a socket read takes at most 4 KiB, and every frame of 4 KiB or more
    /// counts as big.
    pub partial_bytes: usize,
    /// Pushes (one-way requests) and calls to a peer are refused while this many frames wait in its outbox (its queue
    /// of frames to write). Responses are never refused, because the limit on requests in flight bounds them.
    pub outbox_frames: usize,
    /// Reading from a peer pauses while more than this many bytes wait to be written to it.
    pub outbox_pause_bytes: usize,
    /// A connection is closed when more than this many bytes wait to be written to its peer. Responses that are subject
    /// to backpressure, such as those to pulls, do not count. They are already bounded, because their messages are read
    /// from the store only after the peer has received its earlier responses.
    pub outbox_bytes: usize,
    /// Maximum bytes waiting to be written in the process. At the limit, connections whose peers do not read are
    /// closed. Responses to the other peers may exceed the limit by 16 MiB.
    pub outbound_bytes: usize,
    /// Maximum number of outgoing requests per connection that await a response.
    pub calls_per_connection: usize,
    /// A connection is closed if it transfers no bytes for this long, or if one frame takes longer to arrive
    /// (`serverChannelMaxIdleTimeSeconds`).
    pub idle: Duration,
    /// Once half of `partial_bytes` is used, a connection is closed if one frame takes longer than this to arrive.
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
