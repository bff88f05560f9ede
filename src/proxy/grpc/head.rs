//! The headers of a call that the Proxy reads, and how they get past `h2`, which would copy and hash each name and value. Pure.

use std::collections::VecDeque;
use std::time::Duration;

use super::frames;
use crate::protocol::codes::language;

const TIMEOUT: &[u8] = b"grpc-timeout";
const CLIENT_ID: &[u8] = b"x-mq-client-id";
const LANGUAGE: &[u8] = b"x-mq-language";

/// Heads that wait for their calls. Further ones go through `h2`.
const WAITING_MAX: usize = 64;

/// What the headers of one call say. Of two with one name the first counts.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Head {
    /// How long the client waits.
    pub timeout: Option<Duration>,
    /// Its id. Copied, or a stream would keep the buffer that it came in.
    pub id: Option<Box<str>>,
    /// The number of its language.
    pub language: Option<u8>,
}

impl Head {
    pub(super) fn reads(name: &[u8]) -> bool {
        matches!(name, TIMEOUT | CLIENT_ID | LANGUAGE)
    }

    pub(super) fn see(&mut self, name: &[u8], value: &[u8]) {
        let text = || str::from_utf8(value).ok();
        match name {
            TIMEOUT if self.timeout.is_none() => self.timeout = text().and_then(frames::timeout),
            CLIENT_ID if self.id.is_none() => self.id = text().map(|id| id.trim().into()),
            LANGUAGE if self.language.is_none() => self.language = text().map(language::number),
            _ => {}
        }
    }
}

/// Those of one connection that are read, until `h2` hands out their streams. It does that in order, but not for those that it refuses.
#[derive(Default)]
pub struct Heads {
    waiting: VecDeque<(u32, Head)>,
    last_stream: u32,
}

impl Heads {
    /// An empty head for a stream that is new, if there is room.
    pub(super) fn begin(&mut self, stream: u32) -> Option<&mut Head> {
        let is_new = stream > self.last_stream;
        self.last_stream = self.last_stream.max(stream);
        if !is_new || self.waiting.len() == WAITING_MAX {
            return None;
        }
        self.waiting.push_back((stream, Head::default()));
        self.waiting.back_mut().map(|(_, head)| head)
    }

    /// What was read for a stream; those before it are forgotten.
    pub fn take(&mut self, stream: u32) -> Head {
        let passed = std::iter::from_fn(|| self.waiting.pop_front_if(|(waiting, _)| *waiting <= stream));
        let own = passed.last().filter(|(last, _)| *last == stream);
        if self.waiting.is_empty() {
            // An idle connection keeps nothing.
            self.waiting = VecDeque::new();
        }
        own.map(|(_, head)| head).unwrap_or_default()
    }
}
