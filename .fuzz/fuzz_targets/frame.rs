//! Fuzz target for remoting frames: `cargo +nightly fuzz run frame`. The input must decode to the same frames whether
//! it arrives whole or split in two, and every frame must survive a round trip.
#![no_main]

use bytes::BytesMut;
use libfuzzer_sys::fuzz_target;
use mqcontainer_protocol::body::progress::ConsumeStats;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::frame::{self, FrameError};
use mqcontainer_protocol::json;

fn decode_all(input: &mut BytesMut, frames: &mut Vec<Command>) -> Result<(), FrameError> {
    loop {
        match frame::decode(input) {
            Ok(Some(command)) => frames.push(command),
            Ok(None) => return Ok(()),
            Err(error) => drop(frame::skip_unreadable(input, error)?),
        }
    }
}

fuzz_target!(|bytes: &[u8]| {
    let mut whole_frames = Vec::new();
    let whole_result = decode_all(&mut BytesMut::from(bytes), &mut whole_frames);

    // The first byte of the input selects the split position.
    let (first, second) = bytes.split_at(bytes.first().map_or(0, |byte| usize::from(*byte) % (bytes.len() + 1)));
    let (mut input, mut split_frames) = (BytesMut::from(first), Vec::new());
    let mut split_result = decode_all(&mut input, &mut split_frames);
    if split_result.is_ok() {
        input.extend_from_slice(second);
        split_result = decode_all(&mut input, &mut split_frames);
    }
    assert_eq!((&split_frames, split_result), (&whole_frames, whole_result));

    for command in whole_frames {
        let encoded = frame::encode_to_bytes(&command);
        assert_eq!(frame::decode(&mut BytesMut::from(&encoded[..])), Ok(Some(command.clone())));
        // Parsing the body as JSON may fail, but must not panic.
        let _any_outcome = json::from_request::<ConsumeStats>(&command.body.to_bytes());
    }
});
