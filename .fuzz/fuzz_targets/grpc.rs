//! Fuzz target for gRPC parsing: `cargo +nightly fuzz run grpc`. The input must yield the same messages however it is
//! split, and receipt handles and transaction ids must survive a round trip.
#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use mqcontainer::proxy::grpc::authority::AuthorityMask;
use mqcontainer::proxy::grpc::frames::{self, FrameDecoder, FrameError};
use mqcontainer::proxy::grpc::metadata::PendingMetadata;
use mqcontainer::proxy::{Receipt, TransactionId};

fn messages(bytes: &[u8], piece: usize) -> Result<Vec<Bytes>, FrameError> {
    let (mut frames, mut messages) = (FrameDecoder::default(), Vec::new());
    for piece in bytes.chunks(piece) {
        frames.push(Bytes::copy_from_slice(piece));
        while let Some(message) = frames.pop(1 << 10)? {
            messages.push(message);
        }
    }
    Ok(messages)
}

fn masked(bytes: &[u8], piece: usize) -> Vec<u8> {
    let (mut mask, mut bytes) = (AuthorityMask::default(), bytes.to_vec());
    bytes.chunks_mut(piece).for_each(|piece| mask.apply(piece));
    bytes
}

fuzz_target!(|bytes: &[u8]| {
    assert_eq!(masked(bytes, 3), masked(bytes, usize::MAX));
    let mut filtered = bytes.to_vec();
    let kept = AuthorityMask::default().filter_headers(&mut filtered, &mut PendingMetadata::default());
    assert!(kept <= bytes.len() && (kept == 0) == bytes.is_empty());
    assert_eq!(messages(bytes, 3), messages(bytes, usize::MAX));
    assert!(frames::fields(bytes, 1).map(<[u8]>::len).sum::<usize>() <= bytes.len());
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    assert!(frames::parse_timeout(text).is_none() || text.is_ascii());
    if let Ok(receipt) = Receipt::parse(text) {
        assert_eq!(Receipt::parse(&receipt.to_string()).ok(), Some(receipt));
    }
    if let Ok(id) = TransactionId::parse(text) {
        assert_eq!(TransactionId::parse(&id.to_string()).ok(), Some(id));
    }
});
