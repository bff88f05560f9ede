//! Tests against AutoSwitchHA frames recorded from a Java 5.5.0 broker: first as a master with two messages in two
//! epochs, then as a slave with `syncFromLastFile`.

use bytes::{Bytes, BytesMut};
use mqcontainer_protocol::auto_switch::{MasterFrame, SlaveFrame};
use mqcontainer_protocol::ha::{Epoch, FrameError};
use mqcontainer_protocol::ids::{BrokerId, PhysicalOffset};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

const MASTER_FRAMES_HEX: &str = "000000010000001800000000000001ba000000020000000100000000000000000000000200000000000000dd000000020000000200000000000001b80000000200000000000000dd00000000000001ba6502000000020000000000000000000001ba0000000200000000000000dd00000000000001ba";
const SLAVE_FRAMES_HEX: &str = "00000001000100000000000000000001\
                        0000000200000000000001ba";

fn decode_hex(hex: &str) -> Vec<u8> {
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

/// Decodes all frames in `bytes`, feeding the decoder `chunk_bytes` bytes at a time.
fn frames<T>(
    bytes: &[u8],
    chunk_bytes: usize,
    decode: fn(&mut BytesMut) -> Result<Option<T>, FrameError>,
) -> Result<Vec<T>, FrameError> {
    let (mut buffer, mut frames) = (BytesMut::new(), Vec::new());
    for chunk in bytes.chunks(chunk_bytes) {
        buffer.extend_from_slice(chunk);
        while let Some(frame) = decode(&mut buffer)? {
            frames.push(frame);
        }
    }
    Ok(frames)
}

#[test]
fn java_frames_round_trip() {
    let (end, epochs) =
        (PhysicalOffset(442), [(1, 0), (2, 221)].map(|(number, start)| Epoch { number, start: PhysicalOffset(start) }));
    let transfer = |at, bytes| MasterFrame::Transfer {
        at: PhysicalOffset(at),
        epoch: epochs[1],
        confirmed: end,
        bytes: Bytes::from_static(bytes),
    };
    // `Welcome` and `Hello` are the two sides of the handshake. `end` is the commit log's max offset, `at` is the
    // offset of the transferred bytes, and `Report` acknowledges an offset.
    let master_frames =
        [MasterFrame::Welcome { end, epochs: epochs.into() }, transfer(440, b"e\x02"), transfer(442, b"")];
    let slave_frames =
        [SlaveFrame::Hello { broker: BrokerId(1), from_last_file: true, is_learner: false }, SlaveFrame::Report(end)];
    assert_eq!(frames(&decode_hex(MASTER_FRAMES_HEX), 1, MasterFrame::decode).unwrap(), master_frames);
    assert_eq!(frames(&decode_hex(SLAVE_FRAMES_HEX), 1, SlaveFrame::decode).unwrap(), slave_frames);
    let mut written = Vec::new();
    for frame in master_frames {
        let body = frame.encode(&mut written);
        written.extend(body);
    }
    slave_frames.into_iter().for_each(|frame| frame.encode(&mut written));
    assert_eq!(written, [decode_hex(MASTER_FRAMES_HEX), decode_hex(SLAVE_FRAMES_HEX)].concat());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn corrupt_frames_decode_the_same_however_they_are_split(at: usize, byte: u8, chunk_bytes in 1..50_usize) {
        let [master, slave] = [MASTER_FRAMES_HEX, SLAVE_FRAMES_HEX].map(|hex| {
            let mut bytes = decode_hex(hex);
            bytes[at % (hex.len() / 2)] = byte;
            bytes
        });
        prop_assert_eq!(frames(&master, chunk_bytes, MasterFrame::decode), frames(&master, usize::MAX, MasterFrame::decode));
        prop_assert_eq!(frames(&slave, chunk_bytes, SlaveFrame::decode), frames(&slave, usize::MAX, SlaveFrame::decode));
    }
}
