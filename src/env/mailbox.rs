//! Bounded queues between tasks.
//!
//! A mailbox holds a limited number of messages. Senders that may wait use `send`. All others use `try_send` and report
//! a failure to their client.

pub use tokio::sync::mpsc::error::{SendError, TrySendError};
pub use tokio::sync::mpsc::{Receiver, Sender, WeakSender};
pub use tokio::sync::oneshot;

/// A queue that holds at most `limit` messages.
#[must_use]
pub fn bounded<T>(limit: usize) -> (Sender<T>, Receiver<T>) {
    tokio::sync::mpsc::channel(limit.max(1))
}
