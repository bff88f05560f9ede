//! One broker: a mailbox, one owner task, a pure core, a store.
//!
//! ```text
//! dispatch --Request--> handle --mailbox--> actor --inputs--> machine: core (parts, requests/, hold, persist: pure) and store
//!                                            ^  |                |
//!             readers, I/O pool --results----+  +<---actions-----+
//!                                               |
//!                                reply slots, connections, other brokers, jobs, config/*.json
//! ```
//!
//! What a broker knows is divided among parts. They own their tables, are tested alone and know nothing of each other; a function names those
//! that it borrows, and all of them may look at the [`engine::context::Turn`]: time, settings, log, role. What needs most of them has the whole
//! [`engine::core::Core`]: the order of events, the answer gate, changes of role, sends, pulls, and the entries of POP, lite topics and transactions.
//!
//! ```text
//! catalogue/    topics, groups and their changes          clients/     who is connected, locks of queues
//! consumption/  offsets, pulls that wait for messages     schedule/    what is delivered later
//! answers/      who waits until a promise is safe         leadership/  who decides the role; logs of the others (role/, raft/, controlled/, replicas.rs)
//! transactions/ half messages, until their producers decide
//! ```
//!
//! Two folders join parts, as requests do:
//!
//! ```text
//! pop/          the leases of consumption/ with topics and the log: polls, acks, messages that come again
//! lite/         the same for lite topics, with their subscribers
//! ```
//!
//! `retry_topics.rs` joins topics, offsets and POP for the admin operations that apply to retries.
//!
//! The actor drains its mailbox into one batch: many requests become one write, one sync, one round of replies. Pulls and
//! lookups are read by tasks of their own from the store's view and do not pass through the append lane.
//!
//! Invariants: one task changes the state; every request is answered exactly once; nothing is answered before it is as safe
//! as the flush mode promises; nothing is handed out above the confirmed offset.
//! Must not know: who listens on which port, other brokers, NameServers.

pub mod admin;
pub mod clients;
pub mod engine;
pub mod error;
pub mod filter;
pub mod ha;
pub mod lite;
pub mod metadata;
pub mod metrics;
pub mod offsets;
pub mod pop;
pub mod pull;
pub mod requests;
pub mod responses;
pub mod retry;
pub mod runtime;
pub mod scheduled;
pub mod send;
#[cfg(test)]
mod testing;
pub mod transactions;

pub use ha::acting_master::escape::Escaped;
pub use ha::controller_mode::{ReplicaRole, ReplicaStatus};
pub use ha::dledger::RaftStatus;
pub use ha::member_group::follower_id;
pub use ha::member_group::{Members, Presence};
pub use ha::replication::catch_up::{Copying, Original};
pub use ha::slave_sync::Fetched;
pub use ha::upstream::Upstream;
pub use metrics::snapshot::Snapshot;
pub use runtime::actor::LocalLinks;
pub use runtime::handle::{Exit, Handle, Started};
pub use runtime::readers::{delayed_units, offsets_of_time};
pub use runtime::replication_tasks::link_options;
pub use runtime::startup::{Links, NameServers, StartError, copies_anew, open, owner, start};

// Former paths of public modules, kept for existing users of the library. This crate uses the current paths only.
#[doc(hidden)]
pub use self::{
    engine::{action, change_counter as changes, consumption, context as turn, core, event, machine, scan},
    ha::{
        self as leadership, acting_master::escape, controller_mode as controlled, dledger as raft,
        member_group as group, replication::handler::slave as copying, replication::links as replicas,
    },
    metadata as catalogue,
    metrics::{snapshot, stages, stats},
    responses as answers,
    runtime::handle,
    scheduled as schedule,
    send::unique_ids,
};
