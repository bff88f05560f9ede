//! Brokers, NameServers and clients of RocketMQ 4.9.

mod commands;
mod migration;

/// The last release of 4.9 whose servers are in Maven Central.
const VERSION: &str = "4.9.7";
