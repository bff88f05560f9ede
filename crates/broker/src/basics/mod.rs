//! The lowest layer of a broker: types and functions that all other layers use. They depend on no other part of the
//! broker.

pub mod change_counter;
pub mod context;
pub mod durability;
pub(crate) mod effects;
pub mod error;
pub(crate) mod internal_messages;
pub mod request;
pub mod scan;
