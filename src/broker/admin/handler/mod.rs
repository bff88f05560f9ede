//! Administrative requests, one file per request family.

pub(crate) mod broker_config;
pub(crate) mod cleanup;
pub mod consume_progress;
pub mod consume_queue;
pub mod query_message;
pub(crate) mod runtime_info;
pub mod stats;
