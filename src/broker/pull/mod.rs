//! Pulling messages (Java: `PullMessageProcessor`, `PullRequestHoldService`).

pub mod handler;
pub mod long_poll;
#[cfg(test)]
mod tests;
