//! The engine: all state of one broker and the order in which it changes (Java: the wiring in `BrokerController`).
//!
//! `core.rs` holds the state of all features (POP, transactions and so on), takes an `Event` and produces `Action`s. A
//! feature's state modules do not produce actions themselves. They return a feature-specific effect type, which the
//! feature's handler converts into actions. `machine.rs` combines the core with the store and runs turns; a turn
//! handles one batch of events. Neither the core nor the machine waits for I/O or reads a clock, so the deterministic
//! test simulators run the same code as the broker's actor task.
//!
//! The core decides little itself. It lends each handler the state that the handler needs, and passes the responses
//! that handlers return to `broker/responses/`. Its methods are grouped by what they coordinate:
//!
//! ```text
//! core.rs               events and due work          borrows.rs       the state that each handler may use
//! appends.rs            the results of appends       deletions.rs     deleting a topic or group in every feature
//! roles.rs              the results of elections     shutdown.rs      stopping every feature
//! metadata_records.rs   DLedger's metadata records   metrics.rs       the broker-wide metrics
//! housekeeping.rs       expiry of inactive clients
//! ```
//!
//! The state modules of a feature may use `context`, `effects`, `event`, `request`, `scan`, `change_counter` and
//! `internal_messages`. Handlers may also use the other modules, except `core` and `machine`.
//!
//! Invariant: actions are carried out in the order in which they were produced.

pub mod action;
mod appends;
mod borrows;
pub mod change_counter;
pub mod consumption;
pub mod context;
pub mod core;
mod deletions;
pub mod effects;
pub mod event;
mod housekeeping;
pub(crate) mod internal_messages;
pub mod machine;
mod metadata_records;
mod metrics;
pub mod request;
pub(crate) mod retention_pins;
mod roles;
pub mod scan;
mod shutdown;
pub(crate) mod turn_budget;
