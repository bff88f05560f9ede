//! Frames of AutoSwitchHA, as a Java 5.5.0 broker sent them: as master of two messages in two epochs, then as slave with `syncFromLastFile`.

use bytes::{Bytes, BytesMut};
use mqcontainer::protocol::auto_switch::{MasterFrame, SlaveFrame};
use mqcontainer::protocol::ha::{Epoch, FrameError};
use mqcontainer::protocol::ids::{BrokerId, PhysicalOffset};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

const OF_MASTER: &str = "000000010000001800000000000001ba000000020000000100000000000000000000000200000000000000dd\
                         000000020000000200000000000001b80000000200000000000000dd00000000000001ba6502\
                         000000020000000000000000000001ba0000000200000000000000dd00000000000001ba";
const OF_SLAVE: &str = "00000001000100000000000000000001\
                        0000000200000000000001ba";

fn bytes(hex: &str) -> Vec<u8> {
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

/// The frames of bytes that come in pieces of that length.
fn frames<T>(
    bytes: &[u8],
    piece: usize,
    decode: fn(&mut BytesMut) -> Result<Option<T>, FrameError>,
) -> Result<Vec<T>, FrameError> {
    let (mut buffer, mut frames) = (BytesMut::new(), Vec::new());
    for piece in bytes.chunks(piece) {
        buffer.extend_from_slice(piece);
        while let Some(frame) = decode(&mut buffer)? {
            frames.push(frame);
        }
    }
    Ok(frames)
}

#[test]
fn javas_frames_are_read_and_written() {
    let (end, epochs) =
        (PhysicalOffset(442), [(1, 0), (2, 221)].map(|(number, start)| Epoch { number, start: PhysicalOffset(start) }));
    let transfer = |at, bytes| MasterFrame::Transfer {
        at: PhysicalOffset(at),
        epoch: epochs[1],
        confirmed: end,
        bytes: Bytes::from_static(bytes),
    };
    let of_master = [MasterFrame::Welcome { end, epochs: epochs.into() }, transfer(440, b"e\x02"), transfer(442, b"")];
    let of_slave =
        [SlaveFrame::Hello { broker: BrokerId(1), from_last_file: true, is_learner: false }, SlaveFrame::Report(end)];
    assert_eq!(frames(&bytes(OF_MASTER), 1, MasterFrame::decode).unwrap(), of_master);
    assert_eq!(frames(&bytes(OF_SLAVE), 1, SlaveFrame::decode).unwrap(), of_slave);
    let mut written = Vec::new();
    for frame in of_master {
        let body = frame.encode(&mut written);
        written.extend(body);
    }
    of_slave.into_iter().for_each(|frame| frame.encode(&mut written));
    assert_eq!(written, [bytes(OF_MASTER), bytes(OF_SLAVE)].concat());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn damaged_frames_are_read_alike_however_they_are_split(at: usize, byte: u8, piece in 1..50_usize) {
        let [master, slave] = [OF_MASTER, OF_SLAVE].map(|hex| {
            let mut bytes = bytes(hex);
            bytes[at % (hex.len() / 2)] = byte;
            bytes
        });
        prop_assert_eq!(frames(&master, piece, MasterFrame::decode), frames(&master, usize::MAX, MasterFrame::decode));
        prop_assert_eq!(frames(&slave, piece, SlaveFrame::decode), frames(&slave, usize::MAX, SlaveFrame::decode));
    }
}
