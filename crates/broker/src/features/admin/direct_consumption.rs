//! An operator's request that a client consume one message.

use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_remoting::ConnectionId;

use crate::basics::request::RequestId;

/// A CONSUME_MESSAGE_DIRECTLY request whose message is being read from the commit log.
#[derive(Clone, Debug)]
pub struct DirectConsumption {
    pub(crate) reply_to: RequestId,
    pub(crate) client: ConnectionId,
    pub(crate) physical_offset: PhysicalOffset,
    /// The request to forward to the client, without its body.
    pub(crate) request: Command,
}
