//! Shared code of the benchmarks: processes, broker deployments, load generation and charts.
//!
//! ```text
//! deployment: NameServer + brokers (mqcontainer or Java) --process--> /proc
//!      ^
//! replicated: a master with its slaves or a DLedger group, and sends to them
//!      ^
//! generator: one run of `mqcontainer bench send|consume` -> its results and the servers' CPU time
//! flood: pre-encoded sends that saturate a broker
//! scrape: mqcontainer's own metrics, from /metrics
//! output, table, machine, chart: result files, medians, machine description, charts
//! ```

#![allow(dead_code, reason = "each bench uses only part of the harness")]

pub use mqcontainer::bench::chart;

pub mod deployment;
pub mod flood;
pub mod generator;
pub mod machine;
pub mod output;
pub mod process;
pub mod replicated;
pub mod scrape;
pub mod table;
