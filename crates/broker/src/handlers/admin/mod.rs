//! Administrative requests for the broker's configuration, cleanup, statistics and store lookups, one file per request
//! family. The requests that change topics and groups are in `broker/handlers/metadata/`.

pub(crate) mod broker_config;
pub(crate) mod cleanup;
pub(crate) mod consume_queue;
pub(crate) mod group_progress;
pub(crate) mod pending_work;
pub(crate) mod query_message;
pub(crate) mod retention_info;
pub(crate) mod runtime_info;
pub(crate) mod stats;
pub(crate) mod trace;
pub(crate) mod waits;
