//! The headers of a call that the Proxy reads, and how they get past `h2`, which would copy and hash each name and value. Pure.

use std::collections::VecDeque;
use std::time::Duration;

use super::frames;
use crate::protocol::codes::language;

const TIMEOUT: &[u8] = b"grpc-timeout";
const CLIENT_ID: &[u8] = b"x-mq-client-id";
const LANGUAGE: &[u8] = b"x-mq-language";

/// Heads that wait for their calls. Further ones go through `h2`.
const PENDING_MAX: usize = 64;

/// What the headers of one call say. Of two with one name the first counts.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct CallMetadata {
    /// How long the client waits.
    pub timeout: Option<Duration>,
    /// Its id. Copied, or a stream would keep the buffer that it came in.
    pub client_id: Option<Box<str>>,
    /// The number of its language.
    pub language: Option<u8>,
}

impl CallMetadata {
    pub(super) fn is_used_header(name: &[u8]) -> bool {
        matches!(name, TIMEOUT | CLIENT_ID | LANGUAGE)
    }

    pub(super) fn add_header(&mut self, name: &[u8], value: &[u8]) {
        let text = || str::from_utf8(value).ok();
        match name {
            TIMEOUT if self.timeout.is_none() => self.timeout = text().and_then(frames::parse_timeout),
            CLIENT_ID if self.client_id.is_none() => self.client_id = text().map(|client_id| client_id.trim().into()),
            LANGUAGE if self.language.is_none() => self.language = text().map(language::number),
            _ => {}
        }
    }
}

/// Those of one connection that are read, until `h2` hands out their streams. It does that in order, but not for those that it refuses.
#[derive(Default)]
pub struct PendingMetadata {
    waiting: VecDeque<(u32, CallMetadata)>,
    last_stream: u32,
}

impl PendingMetadata {
    /// An empty head for a stream that is new, if there is room.
    pub(super) fn begin(&mut self, stream: u32) -> Option<&mut CallMetadata> {
        let is_new = stream > self.last_stream;
        self.last_stream = self.last_stream.max(stream);
        if !is_new || self.waiting.len() == PENDING_MAX {
            return None;
        }
        self.waiting.push_back((stream, CallMetadata::default()));
        self.waiting.back_mut().map(|(_, metadata)| metadata)
    }

    /// What was read for a stream; those before it are forgotten.
    pub fn take(&mut self, stream: u32) -> CallMetadata {
        let popped = std::iter::from_fn(|| self.waiting.pop_front_if(|(pending_stream, _)| *pending_stream <= stream));
        let matching = popped.last().filter(|(last, _)| *last == stream);
        if self.waiting.is_empty() {
            // An idle connection keeps nothing.
            self.waiting = VecDeque::new();
        }
        matching.map(|(_, metadata)| metadata).unwrap_or_default()
    }
}
