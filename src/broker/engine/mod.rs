//! The engine: the state of one broker, the order of a turn, and the events and actions that enter and leave it.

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
