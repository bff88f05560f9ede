//! A producer's request to cancel a timer message.

use std::net::SocketAddr;

use mqcontainer_protocol::recall::RecallHandle;

use crate::basics::request::RequestId;

/// A validated recall request.
#[derive(Clone, Debug)]
pub struct Recall {
    pub(crate) request_id: RequestId,
    pub(crate) handle: RecallHandle,
    pub(crate) client: SocketAddr,
    pub(crate) producer_group: String,
}

/// The status of a timer according to the key index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimerStatus {
    /// No entry was found: the timer is still waiting, the index is disabled or not up to date, or the lookup failed.
    Unknown,
    /// The timer was already recalled.
    Recalled,
    /// The timer was already delivered. The time in its handle lies in the future only because the clock has since been
    /// set back.
    Delivered,
}
