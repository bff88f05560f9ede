//! Observability: metrics, the HTTP endpoint and logging.
//!
//! ```text
//! catalogue (every series) --> recorder (long-lived: series of the process) ---.
//!           '----------------> exposition (short-lived recorders: brokers) ----+--> http <-- Prometheus, curl
//!                                             the container's other routes ----'
//! logs: events on stderr
//! ```
//!
//! `catalogue` declares every time series, and `exposition` builds the response to a scrape. Series are recorded
//! through the `metrics` crate and rendered by `metrics-exporter-prometheus`. A recorder is the object in which those
//! crates store series. Brokers keep plain counters, which each scrape copies into new recorders. The series of a
//! removed broker or topic are therefore absent from the next response, and the counters of a restarted broker begin at
//! zero, as Prometheus expects.
//!
//! Invariants: only series in the catalogue can be written, docs/reference/metrics.md matches the catalogue, a response
//! is bounded in size, and no recorder is global. This crate must not depend on the components that it measures.

#![cfg(target_os = "linux")]
#![warn(clippy::too_many_lines)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]

pub mod build_info;
pub mod catalogue;
mod crate_targets;
pub mod exposition;
mod former_targets;
pub mod histogram;
pub mod http;
pub mod logs;
pub mod recorder;
