//! Sending messages (Java: `SendMessageProcessor`, `ReplyMessageProcessor`).

pub mod handler;
pub(crate) mod property_limit;
pub(crate) mod resend;
pub(crate) mod result;
#[cfg(test)]
mod tests;
pub mod unique_ids;
