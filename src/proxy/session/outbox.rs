//! The way into a telemetry stream. Not a channel: an empty one takes a KiB, and nearly all of these stay empty.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use tokio::sync::Notify;

use super::Session;
use crate::proxy::budget::Account;
use crate::proxy::locked;

/// Commands that wait for one client.
const QUEUED_MAX: usize = 4_096;

/// The stream owns it; its session only knows of it.
pub(in crate::proxy) struct TelemetryOutbox {
    frames: Mutex<VecDeque<Bytes>>,
    account: Arc<Account>,
    pub(super) notify: Notify,
}

impl TelemetryOutbox {
    pub(super) fn new(account: &Arc<Account>) -> TelemetryOutbox {
        TelemetryOutbox { frames: Mutex::default(), account: Arc::clone(account), notify: Notify::new() }
    }

    /// Whether there was room for it.
    pub(super) fn push(&self, frame: Vec<u8>) -> bool {
        let mut frames = locked(&self.frames);
        let (true, Ok(frame)) = (frames.len() < QUEUED_MAX, self.account.hold(frame)) else { return false };
        frames.push_back(frame);
        self.notify.notify_one();
        true
    }

    /// None when the session has ended. Nothing is lost when the future is dropped.
    pub(in crate::proxy) async fn next(&self, session: &Session) -> Option<Bytes> {
        while !session.has_ended() {
            if let Some(frame) = locked(&self.frames).pop_front() {
                return Some(frame);
            }
            self.notify.notified().await;
        }
        None
    }
}
