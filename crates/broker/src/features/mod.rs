//! The state and decisions of each feature. A feature depends on the tables and the basics, but on no other feature.
//!
//! ```text
//! send/          sends, batches, request-reply     pull/       pulls and long polling
//! pop/           POP, acks, revive, assignment     lite/       lite topics
//! transactions/  half messages, check-backs        retry/      retry topics and dead letters
//! scheduled/     delay/ (levels) and timer/        retention/  the retention of single topics, and purges
//! responses/     responses that await durability   admin/      statistics and message queries
//! access/        users and policies                ha/         replication, repair and the HA modes
//! ```
//!
//! A feature returns plain values or effects (requests for side effects, in a type of its own). Its handler, which has
//! the same name in `broker/handlers/`, turns them into actions. The `mod.rs` and the tests of a feature cover its
//! handler too.

pub(crate) mod access;
pub(crate) mod admin;
pub mod ha;
pub mod lite;
pub mod pop;
pub mod pull;
pub mod responses;
pub mod retention;
pub(crate) mod retry;
pub mod scheduled;
pub mod send;
pub mod transactions;
