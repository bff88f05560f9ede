//! The queue of outgoing commands for a gRPC client's telemetry stream. Each command is one encoded frame. The queue is
//! not a channel because an empty channel takes 1 KiB, and nearly all of these queues stay empty.
//!
//! A `Session` is the Proxy's state for one gRPC client. Queued frames are charged to the connection's `MemoryAccount`,
//! its part of the Proxy's memory budget.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Session;
use crate::budget::MemoryAccount;

/// The maximum number of commands queued for one client.
const QUEUED_COMMANDS_MAX: usize = 4_096;

/// The outgoing frames of one telemetry stream. The stream owns the outbox, and the session holds only a weak
/// reference.
pub(crate) struct TelemetryOutbox {
    frames: Mutex<VecDeque<Bytes>>,
    account: Arc<MemoryAccount>,
    /// Wakes `next` when a frame is queued or the session ends.
    pub(super) notify: Notify,
}

impl TelemetryOutbox {
    pub(super) fn new(account: &Arc<MemoryAccount>) -> TelemetryOutbox {
        TelemetryOutbox { frames: Mutex::default(), account: Arc::clone(account), notify: Notify::new() }
    }

    /// Queues a frame. Returns `false` if the queue is full or the memory budget is exhausted.
    pub(super) fn push(&self, frame: Vec<u8>) -> bool {
        let mut frames = self.frames.lock();
        let (true, Ok(frame)) = (frames.len() < QUEUED_COMMANDS_MAX, self.account.charge_buffer(frame)) else {
            return false;
        };
        frames.push_back(frame);
        self.notify.notify_one();
        true
    }

    /// Waits for the next frame, or returns `None` once the session has ended. This method is cancel safe.
    pub(crate) async fn next(&self, session: &Session) -> Option<Bytes> {
        while !session.has_ended() {
            if let Some(frame) = self.frames.lock().pop_front() {
                return Some(frame);
            }
            self.notify.notified().await;
        }
        None
    }
}
