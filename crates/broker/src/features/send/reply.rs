//! A reply message of request-reply messaging that is being handled.

use mqcontainer_protocol::ids::QueueId;
use mqcontainer_remoting::ConnectionId;
use mqcontainer_store::NewMessage;

use crate::basics::request::RequestId;
use crate::tables::metrics::stats::MessageKind;

/// A reply that is being pushed to the requester, or is being stored after the push.
#[derive(Debug)]
pub struct PendingReply {
    /// The replier's request, which waits for the response.
    pub(crate) request_id: RequestId,
    /// The queue id reported to the replier.
    pub(crate) queue: QueueId,
    pub(crate) kind: MessageKind,
    /// The reply in the form in which it will be stored.
    pub(crate) message: NewMessage,
}

/// The client that waits for a reply.
#[derive(Debug, PartialEq, Eq)]
pub enum Requester {
    /// It has this connection to the broker.
    Connected(ConnectionId),
    /// It has this client id, and may be connected to another broker.
    Elsewhere(String),
}

/// Why the requester has not responded to a reply.
#[derive(Debug)]
pub enum PushFailure {
    /// No broker has offered a connection to the requester.
    NotFound {
        /// The address of a broker that may have one, and what kept it from offering it.
        obstacle: Option<String>,
    },
    /// The reply was not passed to another broker for this reason.
    Refused(String),
    /// The push has failed for this reason.
    NoResponse(String),
}
