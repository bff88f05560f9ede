//! Statistics and metrics of a broker (Java: `BrokerStatsManager`, `BrokerMetricsManager`).

pub(crate) mod collector;
pub(crate) mod handler;
pub(crate) mod lag;
pub mod snapshot;
pub mod stages;
pub mod stats;
#[cfg(test)]
mod tests;
pub mod transactions;
