//! `mqcontainer`: many RocketMQ brokers in one process.
//!
//! The program is [`cli::main`]. A program of one's own starts the same with [`Container::launch`]:
//!
//! ```no_run
#![doc = include_str!("../examples/embed.rs")]
//! ```
//!
//! What stands at this page's root is promised: it changes only with a new major version. So are the paths of `config`, `container`, `protocol`,
//! `namesrv`, `remoting` and `bench`. The other modules can be reached by tests and benches, are not in this documentation, and change when they have to.
//!
//! The way of one message, and the order of the modules in `lib.rs`:
//!
//! ```text
//! socket -> remoting (bytes -> frames, many per read)
//!        -> dispatch (local port -> broker; admission; answers exactly once)
//!        -> broker (mailbox -> one owner task -> pure core)
//!        -> store (one write for a whole batch) -> flush (who may be answered now)
//!        -> remoting (one vectored write for all replies of a batch)
//! behind it: store::follow (commit log -> consume queue, index; wakes long polls)
//! ```
//!
//! ARCHITECTURE.md has the table of who may know whom.

pub mod cli;

pub mod container;

#[doc(hidden)]
pub mod proxy;

#[doc(hidden)]
pub mod cluster;

pub mod remoting;

#[doc(hidden)]
pub mod dispatch;

#[doc(hidden)]
pub mod broker;

#[doc(hidden)]
pub mod controller;

#[doc(hidden)]
pub mod quorum;

#[doc(hidden)]
pub mod store;

#[doc(hidden)]
pub mod replication;

#[doc(hidden)]
pub mod raft;

pub mod namesrv;

pub mod protocol;

pub mod config;

#[doc(hidden)]
pub mod env;

#[doc(hidden)]
pub mod observe;

#[doc(hidden)]
pub mod tools;

pub use config::{Errors, Warning};
pub use container::{Addresses, BrokerStatus, Configuration, Container, NotReady, StartError, State};
pub use tools::bench;
