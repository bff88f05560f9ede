//! Activity indicators that a connection's task updates for the periodic timeout sweep. They synchronize no other data.

use std::sync::atomic::{AtomicBool, AtomicU32};

#[derive(Debug, Default)]
pub(super) struct Activity {
    /// Incremented by every read and write that transferred bytes.
    pub(super) progress: AtomicU32,
    /// Incremented for every complete frame received.
    pub(super) frames: AtomicU32,
    /// Part of a frame has arrived.
    pub(super) in_frame: AtomicBool,
    /// The socket's send buffer is full.
    pub(super) blocked: AtomicBool,
    /// The socket is blocked and made no progress between the last two sweeps.
    pub(super) stalled: AtomicBool,
}
