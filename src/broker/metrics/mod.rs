//! Statistics and metrics of a broker (Java: `BrokerStatsManager`, `BrokerMetricsManager`, `ConsumerLagCalculator`).
//!
//! Features update the counters in `stats/` and `transactions.rs`, and the runtime updates those in `stages.rs`. For a
//! scrape, `collector.rs` requests a snapshot (`snapshot.rs`) from the actor, which builds it in chunks (`handler.rs`).
//! Consumer lag (`lag.rs`) is computed outside the actor.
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
