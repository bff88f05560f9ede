//! Timer messages (Java: `TimerMessageStore`, `RecallMessageProcessor`).

pub mod dequeue_state;
pub mod enqueue;
pub(crate) mod handler;
pub mod recent_recalls;
#[cfg(test)]
mod tests;
