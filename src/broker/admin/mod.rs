//! Administrative requests about the broker as a whole (Java: `AdminBrokerProcessor`, `QueryMessageProcessor`).
//!
//! This feature has handlers only. Requests that concern a single feature are in that feature: topics and groups in
//! `metadata/`, replication status in `ha/replication/`, offset resets in `offsets/`, and requests that are forwarded
//! to clients in `clients/`.

pub mod handler;
#[cfg(test)]
mod tests;
