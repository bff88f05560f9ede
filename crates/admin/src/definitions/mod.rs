//! Definitions: the topics, groups, request modes, users and policies of a cluster.
//!
//! ```text
//! brokers --fetch--> Snapshot (one per broker) --drift--> what differs between the brokers
//!                       |   \--Document::merge--> Document <--Document::parse-- TOML or JSON
//!                       v                            |
//!                     diff <--Document::for_broker---+
//!                       |
//!                     plan --> Steps, each with its risk or obstacle --apply--> brokers
//! ```
//!
//! Only `fetch`, `needs`, `placement`, `apply` and `store_tables` do I/O.
//!
//! Invariants:
//! - System, retry and dead letter topics and built-in groups are not definitions, so they are never compared or
//!   changed. The only exception is the retry topic of a deleted group.
//! - A plan deletes only when asked to, and only the kinds of definitions that the document covers.
//! - No error, difference or `Debug` output contains a password.

mod apply;
mod declared;
mod diff;
mod document;
mod drift;
mod fetch;
mod lenient;
mod model;
mod needs;
mod nested_teams;
mod order;
mod placement;
mod plan;
mod review;
mod risks;
mod store_tables;

pub use diff::{Difference, FieldChange};
pub use document::Document;
pub use drift::Drift;
pub use fetch::ClusterDefinitions;
pub use model::{Key, Kind};
pub use needs::Needs;
pub use plan::{Plan, PlanOptions, Step};
pub use review::Review;
pub use store_tables::StoreTables;
