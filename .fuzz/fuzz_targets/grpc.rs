//! Fuzz target for gRPC parsing: `cargo +nightly fuzz run grpc`. The input must yield the same messages however it is
//! split, and receipt handles and transaction ids must survive a round trip.
#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use mqcontainer_proxy::grpc::authority::HeaderRewriter;
use mqcontainer_proxy::grpc::frames::{self, FrameDecoder, FrameError};
use mqcontainer_proxy::grpc::metadata::PendingMetadata;
use mqcontainer_proxy::{Receipt, TransactionId};

/// Decodes gRPC messages of at most 1 KiB from `bytes`, which arrive in chunks of `chunk_bytes`.
fn messages(bytes: &[u8], chunk_bytes: usize) -> Result<Vec<Bytes>, FrameError> {
    let (mut frames, mut messages) = (FrameDecoder::default(), Vec::new());
    for chunk in bytes.chunks(chunk_bytes) {
        frames.push(Bytes::copy_from_slice(chunk));
        while let Some(message) = frames.pop(1 << 10)? {
            messages.push(message);
        }
    }
    Ok(messages)
}

/// Returns HTTP/2 input with the value of the `:authority` header overwritten, processed in chunks of `chunk_bytes`.
fn masked(bytes: &[u8], chunk_bytes: usize) -> Vec<u8> {
    let (mut rewriter, mut bytes) = (HeaderRewriter::default(), bytes.to_vec());
    bytes.chunks_mut(chunk_bytes).for_each(|chunk| rewriter.apply(chunk));
    bytes
}

fuzz_target!(|bytes: &[u8]| {
    assert_eq!(masked(bytes, 3), masked(bytes, usize::MAX));
    let mut filtered = bytes.to_vec();
    let kept_bytes = HeaderRewriter::default().filter_headers(&mut filtered, &mut PendingMetadata::default());
    assert!(kept_bytes <= bytes.len() && (kept_bytes == 0) == bytes.is_empty());
    assert_eq!(messages(bytes, 3), messages(bytes, usize::MAX));
    assert!(frames::length_delimited_fields(bytes, 1).map(<[u8]>::len).sum::<usize>() <= bytes.len());
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    assert!(frames::parse_timeout(text).is_none() || text.is_ascii());
    if let Ok(receipt) = Receipt::parse(text) {
        assert_eq!(Receipt::parse(&receipt.to_string()).ok(), Some(receipt));
    }
    if let Ok(id) = TransactionId::parse(text) {
        assert_eq!(TransactionId::parse(&id.to_string()).ok(), Some(id));
    }
});
