//! The engine: all state of one broker and the order in which it changes (Java: the wiring in `BrokerController`).
//!
//! `core.rs` holds the state of all features (POP, transactions and so on), takes an `Event` and produces `Action`s. A
//! feature's state modules do not produce actions themselves. They return a feature-specific effect type, which the
//! feature's handler converts into actions. `machine.rs` combines the core with the store and runs turns; a turn
//! handles one batch of events. Neither the core nor the machine waits for I/O or reads a clock, so the deterministic
//! test simulators run the same code as the broker's actor task.
//!
//! The core decides little itself. It lends each handler the state that the handler needs, and passes the responses
//! that handlers return to `handlers/responses.rs`. Its methods are grouped by what they coordinate:
//!
//! ```text
//! core.rs               events and due work          borrows.rs       the state that each handler may use
//! appends.rs            the results of appends       deletions.rs     deleting a topic or group in every feature
//! roles.rs              the results of elections     shutdown.rs      stopping every feature
//! metadata_records.rs   DLedger's metadata records   metrics.rs       the broker-wide metrics
//! housekeeping.rs       expiry of inactive clients   requests/        routing requests to handlers
//! ha/                   elections and replication    term_state.rs    passing state on to the next master
//! expiring_groups/      deleting idle groups         queue_ends/      offsets beyond the end of their queue
//! group_starts/         starts that other brokers know
//! ```
//!
//! Invariant: actions are carried out in the order in which they were produced.

mod appends;
mod borrows;
pub mod core;
mod deletions;
mod expiring_groups;
mod filter_changes;
mod group_starts;
pub mod ha;
mod housekeeping;
pub mod machine;
mod metadata_records;
mod metrics;
mod queue_ends;
pub(crate) mod requests;
pub(crate) mod retention_pins;
mod roles;
mod shutdown;
mod term_snapshot;
mod term_state;
mod unread;
