//! The engine: all state of one broker and the order in which it changes (Java: the wiring in `BrokerController`).
//!
//! `machine.rs` runs a turn against the store. `core.rs` holds the state of all features, takes an `Event` and produces
//! `Action`s. Neither waits for I/O or reads a clock, so the simulators run the same code as the actor.
//!
//! The state of a feature may use `context`, `effects`, `event`, `request`, `scan`, `change_counter` and
//! `internal_messages`. The other modules are for handlers and the runtime.
//!
//! Invariant: actions are carried out in the order in which they were produced.

pub mod action;
pub mod change_counter;
pub mod consumption;
pub mod context;
pub mod core;
pub mod effects;
pub mod event;
pub(crate) mod internal_messages;
pub mod machine;
pub mod request;
pub(crate) mod retention_pins;
pub mod scan;
