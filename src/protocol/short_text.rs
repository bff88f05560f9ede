//! The key of a message on its way into an answer.

use std::ops::Deref;

use smallvec::SmallVec;

/// A text that needs no memory of its own up to 56 bytes, such as the unique key that clients give a message: 32, over gRPC 34, with IPv6 56.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShortText {
    bytes: SmallVec<[u8; 56]>,
}

impl From<&str> for ShortText {
    fn from(text: &str) -> ShortText {
        ShortText { bytes: SmallVec::from_slice(text.as_bytes()) }
    }
}

impl Deref for ShortText {
    type Target = str;

    fn deref(&self) -> &str {
        let text = std::str::from_utf8(&self.bytes);
        debug_assert!(text.is_ok(), "it was a text");
        text.unwrap_or_default()
    }
}
