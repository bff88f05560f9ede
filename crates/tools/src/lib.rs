//! Commands that do not run a broker service: `commands` holds the subcommands that use and administer any cluster,
//! `bench` measures a cluster, `mqadmin` replaces Java's tool of that name, `import` converts a Java DLedger directory
//! into a store, `backup` backs up and restores stores, `archive` inspects an archive and restores a store from it,
//! and `secure` generates credentials and certificates.
//! `connection` holds the options with which a command connects to a cluster, `progress` draws a progress bar, and
//! `rebuild` builds the consume queues of a new store.
//!
//! This crate must not depend on the container, and brokers must not depend on it.

#![cfg(target_os = "linux")]
#![warn(clippy::too_many_lines)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]

pub mod archive;
pub mod backup;
pub mod bench;
pub mod commands;
mod conflicts;
pub mod connection;
mod durations;
pub mod import;
pub mod mqadmin;
pub mod progress;
mod rebuild;
pub mod secure;
