//! Activity indicators of one connection. The connection's task updates them, and a periodic check of all connections
//! (the sweep) reads them to detect timeouts. The atomics guard no other data, so relaxed ordering is enough.

use std::sync::atomic::{AtomicBool, AtomicU32};

#[derive(Debug, Default)]
pub(super) struct Activity {
    /// Incremented by every read and write that transferred bytes.
    pub(super) io_count: AtomicU32,
    /// Incremented for every complete frame received.
    pub(super) frames_received: AtomicU32,
    /// Whether part of a frame has arrived and the rest is still missing.
    pub(super) has_partial_frame: AtomicBool,
    /// Whether the socket's send buffer is full.
    pub(super) is_write_blocked: AtomicBool,
    /// Whether writes are blocked and no bytes were transferred between the last two sweeps. The sweep sets this flag.
    pub(super) is_stalled: AtomicBool,
    /// 0 unless a response is due. It then starts at 1 and grows with each sweep, until any response arrives.
    pub(super) silent_sweeps: AtomicU32,
}
