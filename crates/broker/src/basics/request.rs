//! Request identifiers, the senders of requests, and the decoding and success responses that all handlers share.

use std::net::SocketAddr;

use mqcontainer_protocol::body::group::SubscriptionGroupConfig;
use mqcontainer_protocol::body::oversized;
use mqcontainer_protocol::codes::{response, version};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::json;
use mqcontainer_remoting::ConnectionId;
use serde::de::DeserializeOwned;

use crate::basics::error::Error;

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
pub(crate) fn ok() -> Command {
    Command { code: response::SUCCESS, ..Command::default() }
}

/// Returns a success response whose body is JSON in the format that Java expects.
#[must_use]
pub(crate) fn ok_json(body: &impl serde::Serialize) -> Command {
    Command { body: mqcontainer_protocol::json::to_java(body).into(), ..ok() }
}

/// The first client version that sends its own maximum number of retries (Java: `V3_4_9`).
const CLIENT_RECONSUME_TIMES_MIN_VERSION: i32 = version::V3_4_9;

/// Returns whether a response that has `response_bytes` of records can take another without exceeding a frame. The first
/// record always fits.
pub(crate) fn fits_into_response(response_bytes: usize, record: &[u8]) -> bool {
    response_bytes == 0 || response_bytes + record.len() <= oversized::BODY_BYTES_MAX
}

/// Returns the maximum number of retries: `requested` if the client sent it and has version 3.4.9 or later, otherwise
/// the group's setting.
pub(crate) fn reconsume_times_max(command: &Command, requested: Option<i32>, group: &SubscriptionGroupConfig) -> i32 {
    match requested {
        Some(times) if command.version >= CLIENT_RECONSUME_TIMES_MIN_VERSION => times,
        _ => group.retry_max_times,
    }
}

/// Returns the invisible time that a pop or a change of that time requests, unless it is negative.
pub(crate) fn checked_invisible_time(millis: i64) -> Result<i64, Error> {
    let reason = || format!("invisibleTime is {millis}, expected 0 or more milliseconds");
    if millis >= 0 { Ok(millis) } else { Err(Error::InvalidParameter { reason: reason() }) }
}

/// Decodes a request body from Java's JSON dialect.
pub(crate) fn decode_body<T: DeserializeOwned>(command: &Command) -> Result<T, Error> {
    json::from_request(&command.body.to_bytes())
        .map_err(|error| Error::Body { code: command.code, reason: error.to_string() })
}
