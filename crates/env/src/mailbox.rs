//! Mailboxes: bounded channels between tasks.
//!
//! A mailbox holds a limited number of items. Senders that may wait use `send`. All others use `try_send` and, if the
//! mailbox is full, drop the item or fail the request that they are serving.

pub use tokio::sync::mpsc::error::{SendError, TrySendError};
pub use tokio::sync::mpsc::{Receiver, Sender, WeakSender};
pub use tokio::sync::oneshot;

/// Creates a mailbox that holds at most `limit` items.
#[must_use]
pub fn bounded<T>(limit: usize) -> (Sender<T>, Receiver<T>) {
    tokio::sync::mpsc::channel(limit.max(1))
}
