//! Statistics and metrics of a broker (Java: `BrokerStatsManager`, `BrokerMetricsManager`, `ConsumerLagCalculator`).
//!
//! Features count in `stats/` and `transactions.rs`, and the runtime in `stages.rs`. For a scrape, `collector.rs` asks
//! the actor for a `snapshot.rs` in chunks, which `handler.rs` builds, and computes `lag.rs` outside the actor.
//!
//! Invariant: a scrape does not block the broker, and a stalled broker does not block the scrape of others.

pub(crate) mod collector;
pub(crate) mod handler;
pub(crate) mod lag;
pub mod snapshot;
pub mod stages;
pub mod stats;
#[cfg(test)]
mod tests;
pub mod transactions;
