//! Signs of life that a connection's task leaves for the sweep; nothing is ordered by them.

use std::sync::atomic::{AtomicBool, AtomicU32};

#[derive(Debug, Default)]
pub(super) struct Activity {
    /// Grows with every read and write that moved bytes.
    pub(super) progress: AtomicU32,
    /// Grows with every complete frame.
    pub(super) frames: AtomicU32,
    /// Part of a frame has arrived.
    pub(super) in_frame: AtomicBool,
    /// The socket takes no more bytes now.
    pub(super) blocked: AtomicBool,
    /// It took none between the last two sweeps either.
    pub(super) stalled: AtomicBool,
}
