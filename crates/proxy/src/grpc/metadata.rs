//! The request headers that the Proxy uses. The `h2` crate would copy and hash each name and value, so these headers
//! are extracted from the incoming frames before `h2` sees them. The extracted values wait in a queue until `h2` yields
//! the stream that they belong to. This module does no I/O.

use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use mqcontainer_protocol::codes::language;
use mqcontainer_protocol::short_text::ShortText;

use super::frames;

const TIMEOUT: &[u8] = b"grpc-timeout";
const CLIENT_ID: &[u8] = b"x-mq-client-id";
const LANGUAGE: &[u8] = b"x-mq-language";
const AUTHORIZATION: &[u8] = b"authorization";
const DATE_TIME: &[u8] = b"x-mq-date-time";
const FORWARDED_ADDRESS: &[u8] = b"rpc-remote-address";

/// The maximum number of streams whose extracted headers are queued. The headers of further streams are left for `h2`
/// to decode.
const PENDING_STREAMS_MAX: usize = 64;

/// The header values of one call. If a header occurs twice, the first valid value is used.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct CallMetadata {
    /// How long the client waits for the call to complete.
    pub timeout: Option<Duration>,
    /// The client id. It is a copy, because a slice of the receive buffer would keep that whole buffer allocated for as
    /// long as the stream lasts.
    pub client_id: Option<Box<str>>,
    /// The client's language, as a code of the remoting protocol.
    pub language: Option<u8>,
    /// The headers that access control reads.
    pub access: AccessHeaders,
}

/// The headers with which a client identifies itself.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct AccessHeaders {
    /// The user's name and signature.
    pub authorization: Option<Box<str>>,
    /// The `x-mq-date-time` header, which is the text that the client signs. Clients send it with every call, so it is
    /// stored without an allocation.
    pub date_time: Option<ShortText>,
    /// The client's address as reported by a gateway. It is used only if the gateway is configured as a trusted proxy.
    pub forwarded_address: Option<IpAddr>,
}

impl CallMetadata {
    pub(super) fn is_used_header(name: &[u8]) -> bool {
        matches!(name, TIMEOUT | CLIENT_ID | LANGUAGE | AUTHORIZATION | DATE_TIME | FORWARDED_ADDRESS)
    }

    pub(super) fn add_header(&mut self, name: &[u8], value: &[u8]) {
        let text = || str::from_utf8(value).ok();
        match name {
            TIMEOUT if self.timeout.is_none() => self.timeout = text().and_then(frames::parse_timeout),
            CLIENT_ID if self.client_id.is_none() => self.client_id = text().map(|client_id| client_id.trim().into()),
            LANGUAGE if self.language.is_none() => self.language = text().map(language::number),
            AUTHORIZATION if self.access.authorization.is_none() => self.access.authorization = text().map(Box::from),
            DATE_TIME if self.access.date_time.is_none() => self.access.date_time = text().map(ShortText::from),
            FORWARDED_ADDRESS if self.access.forwarded_address.is_none() => {
                self.access.forwarded_address = text().and_then(parse_address);
            }
            _ => {}
        }
    }
}

/// Parses an IP address with or without a port.
fn parse_address(text: &str) -> Option<IpAddr> {
    text.parse().or_else(|_| text.parse::<SocketAddr>().map(|address| address.ip())).ok()
}

/// The extracted headers of one connection, queued until `h2` yields their streams. `h2` yields streams in order, but
/// skips those that it refuses.
#[derive(Default)]
pub struct PendingMetadata {
    /// Stream ids with their headers, in ascending order of id.
    waiting: VecDeque<(u32, CallMetadata)>,
    highest_stream_id: u32,
}

impl PendingMetadata {
    /// Queues empty metadata for `stream` and returns it. Returns `None` if the stream is not new or the queue is full.
    pub(super) fn begin(&mut self, stream: u32) -> Option<&mut CallMetadata> {
        let is_new = stream > self.highest_stream_id;
        self.highest_stream_id = self.highest_stream_id.max(stream);
        if !is_new || self.waiting.len() == PENDING_STREAMS_MAX {
            return None;
        }
        self.waiting.push_back((stream, CallMetadata::default()));
        self.waiting.back_mut().map(|(_, metadata)| metadata)
    }

    /// Removes and returns the metadata of `stream`, and discards that of earlier streams.
    pub fn take(&mut self, stream: u32) -> CallMetadata {
        let popped = std::iter::from_fn(|| self.waiting.pop_front_if(|(pending_stream, _)| *pending_stream <= stream));
        let matching = popped.last().filter(|(last, _)| *last == stream);
        if self.waiting.is_empty() {
            // Free the allocation, so that an idle connection holds no memory for the queue.
            self.waiting = VecDeque::new();
        }
        matching.map(|(_, metadata)| metadata).unwrap_or_default()
    }
}
