//! Statistics and metrics of a broker (Java: `BrokerStatsManager`, `BrokerMetricsManager`, `ConsumerLagCalculator`).
//!
//! Request handlers update the counters in `stats/` and `transactions.rs`, and the broker's I/O code updates the timing
//! histograms in `stages.rs`. For a Prometheus scrape, `runtime/metrics_collector.rs` requests a snapshot
//! (`snapshot.rs`) from the actor (the task that owns the broker's state), which builds it in chunks
//! (`engine/metrics.rs`, `handlers/metrics.rs`). Consumer lag (`lag.rs`) is computed outside the actor.
//!
//! Invariant: a scrape does not block the broker, and a stalled broker does not block the scrape of the other brokers.

pub(crate) mod lag;
pub mod snapshot;
pub mod stages;
pub mod stats;
#[cfg(test)]
mod tests;
pub mod transactions;
