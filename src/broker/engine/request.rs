//! Request identifiers, the senders of requests, and the success responses that all handlers share.

use std::net::SocketAddr;

use crate::protocol::codes::response;
use crate::protocol::command::Command;
use crate::remoting::ConnectionId;

/// Identifies a request that awaits its response. The broker's actor uses it to find where to send the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// The sender of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Client {
    /// The connection.
    pub connection: ConnectionId,
    /// The client's address, which messages record as `bornHost`.
    pub remote: SocketAddr,
}

/// Returns a success response without a body.
#[must_use]
pub fn ok() -> Command {
    Command { code: response::SUCCESS, ..Command::default() }
}

/// Returns a success response whose body is JSON in the format that Java expects.
#[must_use]
pub fn ok_json(body: &impl serde::Serialize) -> Command {
    Command { body: crate::protocol::json::to_java(body).into(), ..ok() }
}
