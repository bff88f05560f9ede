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
//! that it borrows, and all of them may look at the [`turn::Turn`]: time, settings, log, role. What needs most of them has the whole
//! [`core::Core`]: the order of events, the answer gate, changes of role, sends, pulls, and the entries of POP, lite topics and transactions.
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

pub mod action;
mod actor;
mod answering;
pub mod answers;
pub mod catalogue;
mod catch_up;
pub mod changes;
pub mod clients;
pub mod consumption;
pub mod controlled;
pub mod copying;
pub mod core;
mod delivery;
pub mod error;
pub mod escape;
pub mod event;
mod files;
pub mod group;
pub mod handle;
mod keeping;
mod lag;
pub mod leadership;
mod left_out;
mod links;
pub mod lite;
pub mod machine;
mod metadata;
mod open;
pub mod pop;
mod property_limit;
mod queue_ends;
pub mod raft;
mod readers;
pub mod replicas;
pub mod requests;
mod retry_topics;
mod role;
mod saving;
pub mod scan;
pub mod schedule;
pub mod snapshot;
pub mod stages;
pub mod stats;
mod survey;
#[cfg(test)]
mod testing;
mod timing;
mod tombstone;
pub mod transactions;
pub mod turn;
pub mod unique_ids;
mod upstream;

pub use actor::LocalLinks;
pub use catch_up::{Copying, Original};
pub use controlled::{ReplicaRole, ReplicaStatus};
pub use escape::Escaped;
pub use group::{Members, Presence};
pub use handle::{Exit, Handle, Started};
pub use links::link_options;
pub use metadata::Fetched;
pub use open::{Links, NameServers, StartError, copies_anew, open, owner, start};
pub use raft::RaftStatus;
pub use raft::entry::follower_id;
pub use readers::{delayed_units, offsets_of_time};
pub use snapshot::Snapshot;
pub use upstream::Upstream;
