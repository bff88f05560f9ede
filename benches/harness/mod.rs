//! What the benches share: processes, deployments of brokers, load on them, pictures.
//!
//! ```text
//! deployment: NameServer + brokers, ours or Java's --process--> /proc
//!      ^
//! replicated: a master with its slaves or a DLedger group, and sends to them
//!      ^
//! generator: one run of `mqcontainer bench send|consume` -> figures of it and of the servers' CPU
//! scrape: what our servers count themselves, from /metrics
//! figures, table, machine, chart: what came out, where, and drawn
//! ```

#![allow(dead_code, reason = "each bench uses its part")]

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
