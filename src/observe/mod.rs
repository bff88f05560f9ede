//! What an operator sees: metrics, the HTTP endpoint, logs.
//!
//! ```text
//! catalogue (every series) --> recorder (long-lived: series of the process) ---.
//!           '----------------> exposition (short-lived recorders: brokers) ----+--> http <-- Prometheus, curl
//!                                              the container's other pages ----'
//! logs: events on stderr
//! ```
//!
//! Series are recorded through the `metrics` crate and rendered by `metrics-exporter-prometheus`. Brokers keep plain
//! counters, which each scrape copies into new recorders. So the series of a removed broker or topic are gone from the next
//! response, and the counters of a restarted broker begin at zero, as Prometheus expects.
//!
//! Invariants: a series that is not in the catalogue cannot be written; docs/reference/metrics.md is the catalogue; a page is bounded;
//! no recorder is global.
//! Must not know: who keeps the numbers.

pub mod catalogue;
pub mod exposition;
pub mod http;
pub mod logs;
pub mod recorder;
