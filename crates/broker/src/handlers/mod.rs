//! The handlers, which decode requests, connect a feature or table to the rest of the broker, and turn its effects into
//! actions. Each has the name of its feature or table, and may use the handlers that ARCHITECTURE.md lists before it.
//!
//! A handler names the state that it touches: as parameters, or as the fields of a struct of borrows that
//! `engine/borrows.rs` builds. Code that needs the whole `Core` belongs in `engine/`.
//!
//! Requests about users and policies bypass the actor, and are served by the tasks in `runtime/access/`.

pub(crate) mod admin;
pub(crate) mod clients;
pub mod ha;
pub(crate) mod lite;
pub(crate) mod metadata;
pub(crate) mod metrics;
pub(crate) mod offsets;
pub(crate) mod pop;
pub mod pull;
pub(crate) mod responses;
pub(crate) mod retention;
pub(crate) mod retry;
pub(crate) mod scheduled;
pub(crate) mod send;
pub(crate) mod transactions;
