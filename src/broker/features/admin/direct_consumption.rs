//! An operator's request that a client consume one message.

use crate::broker::basics::request::RequestId;
use crate::protocol::command::Command;
use crate::protocol::ids::PhysicalOffset;
use crate::remoting::ConnectionId;

/// A CONSUME_MESSAGE_DIRECTLY request whose message is being read from the commit log.
#[derive(Clone, Debug)]
pub struct DirectConsumption {
    pub(crate) reply_to: RequestId,
    pub(crate) client: ConnectionId,
    pub(crate) physical_offset: PhysicalOffset,
    /// The request to forward to the client, without its body.
    pub(crate) request: Command,
}
