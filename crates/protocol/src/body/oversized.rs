//! Compression of response bodies that do not fit into a frame, such as a table of 100,000 topics.
//!
//! This is an mqcontainer extension. The requester opts in with a header field, which Java ignores.

use std::io::Write;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::ZlibEncoder;

use super::register::inflate;
use crate::command::Command;
use crate::frame::MAX_FRAME;

/// The longest body that fits into a frame together with an ordinary header.
pub const BODY_BYTES_MAX: usize = MAX_FRAME - (64 << 10);

/// The maximum size of a body after decompression.
const INFLATED_BYTES_MAX: u64 = 256 << 20;

/// How long a broker waits for another broker to send a metadata table, such as all topics. The response may queue
/// behind other large tables before it is serialized and compressed.
pub const TABLE_TIMEOUT_MILLIS: u64 = 30_000;

/// The request field that permits a compressed response.
const ACCEPTS_ZLIB: &str = "acceptsZlib";
/// The response field that marks a compressed body.
const IS_ZLIB: &str = "isZlib";

/// Permits a compressed response to `request`. The caller must read the response with [`decompressed_body`].
pub fn accept_compression(request: &mut Command) {
    request.ext.set(ACCEPTS_ZLIB, true);
}

/// Returns whether the response to `request` may be compressed.
#[must_use]
pub fn accepts_compression(request: &Command) -> bool {
    request.ext.get(ACCEPTS_ZLIB) == Some("true")
}

/// Compresses the body of a response if it is longer than [`BODY_BYTES_MAX`].
#[must_use]
pub fn compress_if_too_long(mut response: Command) -> Command {
    if response.body.len() > BODY_BYTES_MAX {
        let mut encoder = ZlibEncoder::new(Vec::new(), Compression::fast());
        if let Ok(compressed) = encoder.write_all(&response.body.to_bytes()).and_then(|()| encoder.finish()) {
            response.body = compressed.into();
            response.ext.set(IS_ZLIB, true);
        }
    }
    response
}

/// Returns whether the body of a response is compressed.
#[must_use]
pub fn is_compressed(response: &Command) -> bool {
    response.ext.get(IS_ZLIB) == Some("true")
}

/// Returns the body of a response, decompressed if necessary.
///
/// # Errors
/// The compressed data is invalid, or longer than 256 MiB after decompression.
pub fn decompressed_body(response: &Command) -> Result<Bytes, String> {
    let body = response.body.to_bytes();
    if !is_compressed(response) {
        return Ok(body);
    }
    inflate(&body, INFLATED_BYTES_MAX)
        .map(Bytes::from)
        .map_err(|_| format!("the compressed response is invalid or expands to more than {INFLATED_BYTES_MAX} bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_body_that_exceeds_a_frame_is_compressed() {
        for (length, expects_compression) in [(BODY_BYTES_MAX, false), (BODY_BYTES_MAX + 1, true)] {
            let body = Bytes::from(vec![b'x'; length]);
            let response = compress_if_too_long(Command { body: body.clone().into(), ..Command::default() });
            assert_eq!(
                (response.body.len() < length, is_compressed(&response)),
                (expects_compression, expects_compression)
            );
            assert!(decompressed_body(&response).unwrap() == body);
        }
    }
}
