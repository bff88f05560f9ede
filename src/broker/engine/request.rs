//! Request identifiers, their senders, and the success responses that all features share.

use std::net::SocketAddr;

use crate::protocol::codes::response;
use crate::protocol::command::Command;
use crate::remoting::ConnectionId;

/// A request that still waits for its answer. The actor keeps the reply slot under this number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// Who sent a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Client {
    /// The connection.
    pub connection: ConnectionId,
    /// The other end, as messages store it (`bornHost`).
    pub remote: SocketAddr,
}

/// A success without more.
#[must_use]
pub fn ok() -> Command {
    Command { code: response::SUCCESS, ..Command::default() }
}

/// A success with a JSON body in Java's dialect.
#[must_use]
pub fn ok_json(body: &impl serde::Serialize) -> Command {
    Command { body: crate::protocol::json::to_java(body).into(), ..ok() }
}
