//! One broker (Java: `BrokerController`): a mailbox, one actor task, an engine without I/O, and a store.
//!
//! A request reaches the actor's mailbox through a `Handle`. The actor passes it as an event to the engine, which
//! routes it to a handler. The handler updates the state and returns actions, which the actor carries out. The results
//! of reads and I/O jobs return to the actor as further events.
//!
//! The directories are layers. Each depends only on those below it in this list:
//!
//! ```text
//! runtime/    the actor and the other tasks, which do the I/O
//! engine/     all state (`Core`), request routing, role changes and the order of a turn
//! handlers/   decode requests and connect one feature or table to the rest of the broker
//! messages/   `Action` and `Event`
//! features/   the state and decisions of sends, pulls, POP, HA and so on, independent of each other
//! tables/     topics, groups, offsets, clients and counters, which every feature may use
//! basics/     errors, request ids, the context and durability conditions
//! ```
//!
//! A handler has the name of its feature or table: the state of POP is in `features/pop/`, and its requests are handled
//! in `handlers/pop/`. ARCHITECTURE.md gives the order within each layer, and `tests/repo/layers.rs` enforces it.
//!
//! The actor drains its mailbox into one batch, called a turn: many requests share one write, one fsync and one round
//! of responses. Pulls and lookups read the store's view in separate tasks and do not pass through the append path.
//!
//! Invariants:
//! - Only the actor task changes the state.
//! - Every request that is not one-way gets exactly one response. The response is not sent before the result is as
//!   durable as the flush mode promises, unless the wait times out.
//! - No message is delivered before the store has confirmed it, that is, made it readable
//!   (`store/commit_log/flush.rs`).
//!
//! A broker neither binds its ports nor registers with the NameServers. The container does both, and gives the broker
//! its channels to other brokers (`PeerChannels`). `registration/` only decides what the container sends, and when.

#![cfg(target_os = "linux")]
#![warn(clippy::too_many_lines)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]

pub mod basics;
pub mod engine;
pub mod features;
pub mod handlers;
pub mod messages;
pub mod registration;
pub mod runtime;
pub mod tables;
#[cfg(test)]
mod testing;

pub use basics::context::follower_id;
pub use features::access::AccessContext;
pub use features::ha::acting_master::escape::EscapeRequest;
pub use features::ha::controller_mode::{ReplicaRole, ReplicaStatus};
pub use features::ha::dledger::RaftStatus;
pub use features::ha::member_group::{Members, OnlineStatus};
pub use features::ha::replication::catch_up::{CatchUpStatus, UpstreamStatus};
pub use features::ha::slave_sync::FetchedTable;
pub use features::ha::upstream::MasterAddresses;
pub use handlers::ha::placement::replicas_needed;
pub use runtime::actor::LocalLinks;
pub use runtime::archive::ArchiveResources;
pub use runtime::handle::{Exit, Handle, StartedBroker};
pub use runtime::live_settings::{Duty, LiveState};
pub use runtime::open::{open, open_with_archive};
pub use runtime::replication_tasks::link_options;
pub use runtime::requesters::Neighbors;
pub use runtime::startup::{NameServers, PeerChannels, RaftSender, StartError, start};
pub use tables::metrics::snapshot::Snapshot;
