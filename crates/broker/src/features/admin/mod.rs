//! Administrative requests about the broker as a whole (Java: `AdminBrokerProcessor`, `QueryMessageProcessor`).
//!
//! This feature has no state. It defines the queries that `handlers/admin/` builds and a reader task runs. Requests
//! that concern a single feature or table are in its handler: topics and groups in `handlers/metadata/`, replication
//! status in `handlers/ha/replication/`, offset resets in `handlers/offsets/`, and requests that are forwarded to
//! clients in `handlers/clients/`.

pub(crate) mod consume_progress;
pub(crate) mod consume_queue;
pub(crate) mod direct_consumption;
pub(crate) mod group_progress;
pub(crate) mod query_message;
pub(crate) mod stats;
#[cfg(test)]
mod tests;
pub(crate) mod trace;
