//! What the index search for a TRACE_MESSAGE request looks for, and what it has found.

use std::sync::Arc;

use mqcontainer_auth::RecordScope;
use mqcontainer_protocol::body::trace::StoredCopy;
use mqcontainer_protocol::ids::QueueOffset;

use crate::basics::request::RequestId;
use crate::tables::filter::retry::RetryFilter;

#[derive(Clone, Debug)]
pub(crate) struct TraceScan {
    pub(crate) request_id: RequestId,
    pub(crate) broker: String,
    pub(crate) topic: Arc<str>,
    pub(crate) group: Option<Arc<str>>,
    pub(crate) key: String,
    pub(crate) scope: RecordScope,
    /// The filter of each of the group's retry topics.
    pub(crate) retry_filters: Vec<(String, Arc<RetryFilter>)>,
}

/// The result of the index search for a TRACE_MESSAGE request.
#[derive(Debug)]
pub struct TraceScanResult {
    pub(crate) scan: TraceScan,
    pub(crate) found: Result<Found, String>,
}

#[derive(Debug)]
pub(crate) struct Found {
    pub(crate) copies: Vec<FoundCopy>,
    pub(crate) gaps: Vec<String>,
    pub(crate) searched_until: i64,
}

#[derive(Debug)]
pub(crate) struct FoundCopy {
    pub(crate) copy: StoredCopy,
    pub(crate) light_queues: Vec<LightQueue>,
}

/// A lite topic or light message queue that a message lists.
#[derive(Debug)]
pub(crate) struct LightQueue {
    pub(crate) name: Arc<str>,
    /// The message's offset, or `None` if the queue has since been deleted.
    pub(crate) offset: Option<QueueOffset>,
}
