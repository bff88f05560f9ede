//! The runtime of a broker: everything that waits for I/O (Java: the thread pools and services of `BrokerController`).
//!
//! `startup.rs` opens the store and starts the actor (`actor/`), and `handle.rs` is the only way to reach it.
//! `readers.rs` reads the store outside the actor, and `replication_tasks.rs` runs the connections to other replicas.
//!
//! Invariant: the meaning of a request is decided by the engine. The runtime carries out actions and reports events.

pub(crate) mod actor;
pub mod handle;
pub(crate) mod readers;
pub(crate) mod replication_tasks;
pub(crate) mod startup;
