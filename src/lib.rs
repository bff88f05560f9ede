//! `mqcontainer`: many RocketMQ brokers in one process.
//!
//! The binary's entry point is [`cli::main`]. To embed a container in your own program, use [`Container::launch`]:
//!
//! ```no_run
#![doc = include_str!("../examples/embed.rs")]
//! ```
//!
//! Use the items at the crate root and [`admin`] in new code. The released paths in `config`, `container`, `protocol`,
//! `namesrv`, `remoting` and `bench` keep compiling, but they expose the server's internals. The other modules are
//! public only for tests and benchmarks. They are hidden from this documentation and may change at any time.
//!
//! The modules on the path of one message:
//!
//! ```text
//! socket -> remoting (bytes -> frames, many per read)
//!        -> ports (local port -> broker; admission control; exactly one response)
//!        -> broker (mailbox -> one actor task -> pure core)
//!        -> store (one write for a whole batch) -> flush (releases the responses that waited for it)
//!        -> remoting (one vectored write for all responses of a batch)
//! afterwards: store::dispatch::reput (commit log -> consume queue, index; wakes long polls)
//! ```
//!
//! Each broker is an actor: one task owns its state and takes requests from a queue, its mailbox. The "pure core" is
//! the broker's logic, which does no I/O.
//!
//! ARCHITECTURE.md lists the dependencies that are allowed between modules.

// On systems other than Linux, the library is empty, so that a build fails only with the explanation in main.rs.
#![cfg(target_os = "linux")]
#![warn(clippy::too_many_lines)]

pub mod cli;

#[doc(hidden)]
pub mod java_commands;

pub mod container;

#[doc(hidden)]
pub mod proxy;

#[doc(hidden)]
pub mod cluster;

pub mod remoting;

#[doc(hidden)]
pub mod ports;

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
pub mod auth;

#[doc(hidden)]
pub mod env;

#[doc(hidden)]
pub mod observe;

pub mod admin;

#[doc(hidden)]
pub mod tools;

pub use auth::{Credentials, Secret};
pub use config::{Errors, Warning};
pub use container::{Addresses, BrokerStatus, Configuration, Container, NotReady, StartError, State};
pub use tools::bench;
