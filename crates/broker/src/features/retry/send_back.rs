//! A consumer's request to retry a message, and the warning about a dead letter that was not stored.

use std::sync::Arc;

use mqcontainer_auth::RecordScope;
use mqcontainer_protocol::ids::{PhysicalOffset, QueueId};

use crate::basics::context::BrokerContext;
use crate::basics::error::Error;
use crate::basics::request::RequestId;

/// A CONSUMER_SEND_MSG_BACK request whose message is being read from the commit log.
#[derive(Clone, Debug)]
pub struct SendBack {
    pub(crate) request_id: RequestId,
    pub(crate) physical_offset: PhysicalOffset,
    /// The messages that access control allows this request to name.
    pub(crate) scope: RecordScope,
    pub(crate) group: Arc<str>,
    pub(crate) retry_queue_count: i32,
    pub(crate) retry_queue: QueueId,
    pub(crate) unit_mode: bool,
    pub(crate) delay_level: i32,
    pub(crate) max_reconsume_times: i32,
}

/// Logs that a dead letter could not be stored. Clients retry silently, so only the broker can alert the operator.
pub(crate) fn warn_dead_letter_failed(context: &BrokerContext, topic: &str, group: &str, error: &Error) {
    tracing::warn!(
        broker = %context.label, topic, group, %error,
        "dead letter not stored; the message stays in its queue, and an ordered consumer waits until a later \
         attempt succeeds"
    );
}
