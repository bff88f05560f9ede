//! Fuzz target for commit log records: `cargo +nightly fuzz run record`. A parsed record has exactly its declared
//! length and survives a round trip. Results named `_any_...` are ignored: those calls only must not panic.
#![no_main]

use bytes::BytesMut;
use libfuzzer_sys::fuzz_target;
use mqcontainer_protocol::record::{self, BodyCrc, MAGIC_V1, MAGIC_V2, RecordFrame, RecordView};
use mqcontainer_protocol::{batch, properties};

fuzz_target!(|bytes: &[u8]| {
    let _any_count = batch::messages(bytes).count();
    check_round_trip(bytes);
    // Write a valid size and magic code, so that the fuzzer gets past those checks.
    for magic in [MAGIC_V1, MAGIC_V2] {
        let mut framed = bytes.to_vec();
        if framed.len() >= 8 {
            framed[..4].copy_from_slice(&(bytes.len() as i32).to_be_bytes());
            framed[4..8].copy_from_slice(&magic.to_be_bytes());
            check_round_trip(&framed);
        }
    }
});

fn check_round_trip(bytes: &[u8]) {
    let _any_frame = RecordFrame::parse(bytes);
    let Ok(view) = RecordView::parse(bytes, BodyCrc::Trust) else {
        return;
    };
    assert_eq!(view.bytes, &bytes[..view.bytes.len()]);
    assert_eq!(RecordFrame::parse(view.bytes).map(|frame| frame.body), Some(view.body));
    let _any_count = properties::pairs(view.properties).count();
    let list = mqcontainer_protocol::lmq::dispatch_list(view.properties).unwrap_or_default();
    assert!(mqcontainer_protocol::lmq::stored_offsets(list, view.properties).all(|(_, offset)| offset.0 >= 0));
    let mut encoded = BytesMut::new();
    assert!(record::encode(&view.to_new(), &mut encoded).is_ok());
    record::patch(&mut encoded, view.queue_offset, view.physical_offset, view.store_timestamp);
    let reparsed = RecordView::parse(&encoded, BodyCrc::Check).map(|view| (view.to_new(), view.queue_offset));
    assert_eq!(reparsed, Ok((view.to_new(), view.queue_offset)));
}
