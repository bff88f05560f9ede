//! The engine: all state of one broker and the order in which it changes (Java: the wiring in `BrokerController`).
//!
//! `core.rs` holds the state of all features (POP, transactions and so on), takes an `Event` and produces `Action`s. A
//! feature's state modules do not produce actions themselves. They return a feature-specific effect type, which the
//! feature's handler converts into actions. `machine.rs` combines the core with the store and runs turns; a turn
//! handles one batch of events. Neither the core nor the machine waits for I/O or reads a clock, so the deterministic
//! test simulators run the same code as the broker's actor task.
//!
//! The state modules of a feature may use `context`, `effects`, `event`, `request`, `scan`, `change_counter` and
//! `internal_messages`. The engine's other modules are only for request handlers and the runtime.
//!
//! Invariant: actions are carried out in the order in which they were produced.

pub mod action;
pub mod change_counter;
pub mod consumption;
pub mod context;
pub mod core;
pub mod effects;
pub mod event;
mod housekeeping;
pub(crate) mod internal_messages;
pub mod machine;
pub mod request;
pub(crate) mod retention_pins;
pub mod scan;
pub(crate) mod turn_budget;
