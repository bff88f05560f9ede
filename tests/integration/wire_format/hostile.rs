//! Tests of the decoders with malformed input: recorded frames with bytes changed, truncated or repeated, using fixed
//! seeds.
//!
//! `.fuzz/` runs the frame and record decoders under cargo-fuzz for longer campaigns.

use bytes::BytesMut;
use mqcontainer_protocol::codes::request::PULL_MESSAGE;
use mqcontainer_protocol::frame::{self, MAX_FRAME};
use mqcontainer_protocol::headers::{pull::PullRequest, send::SendRequest};
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_protocol::{batch, json, properties};

use crate::wire_format::golden;

const MUTATIONS_PER_FRAME: u64 = 300;

/// The xorshift64* generator, which is random enough for a test and gives the same sequence on every machine.
struct XorShift(u64);

impl XorShift {
    fn new(seed: u64) -> XorShift {
        XorShift(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1)
    }

    /// Returns a random number below `limit`.
    fn below(&mut self, limit: usize) -> usize {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        (self.0.wrapping_mul(0x2545_F491_4F6C_DD1D) >> 33) as usize % limit
    }

    fn mutate(&mut self, bytes: &mut Vec<u8>) {
        const BOUNDARY_BYTES: [u8; 8] = [0, 1, 0x7F, 0x80, 0xFF, b'"', b'{', b'\\'];
        for _ in 0..=self.below(4) {
            if bytes.is_empty() {
                return;
            }
            let at = self.below(bytes.len());
            match self.below(5) {
                0 => bytes[at] ^= 1 << self.below(8),
                1 => bytes[at] = BOUNDARY_BYTES[self.below(BOUNDARY_BYTES.len())],
                2 => bytes.truncate(at),
                3 => bytes.insert(at, self.below(256) as u8),
                _ => {
                    let end = (at + self.below(16)).min(bytes.len());
                    bytes.extend_from_within(at..end);
                }
            }
        }
    }
}

/// Decodes frames as a connection does, until the input is incomplete or invalid. Returns the number of frames.
fn read_connection(bytes: &[u8]) -> usize {
    let mut input = BytesMut::from(bytes);
    let mut frames = 0;
    while let Ok(Some(command)) = frame::decode(&mut input) {
        frames += 1;
        let encoded = frame::encode_to_bytes(&command);
        assert_eq!(frame::decode(&mut BytesMut::from(&encoded[..])), Ok(Some(command.clone())));
        let body = command.body.to_bytes();
        // Run the header and body decoders too. They may reject the input, but must not panic.
        let decoded_count = SendRequest::decode(&command.ext).is_ok() as usize
            + PullRequest::decode(&command.ext).is_ok() as usize
            + json::from_request::<serde_json::Value>(&body).is_ok() as usize
            + batch::messages(&body).count();
        assert!(decoded_count <= 3 + body.len());
        read_record(&body);
    }
    if let Err(error) = frame::decode(&mut input) {
        let before = input.len();
        let is_skipped = frame::skip_unreadable(&mut input, error).is_ok();
        assert_eq!(is_skipped, input.len() < before);
    }
    assert!(input.len() <= bytes.len());
    frames
}

/// Returns whether `bytes` starts with a valid record. If so, asserts that the parsed record is the prefix of `bytes`
/// that its length field declares, and iterates over its properties, which must not panic.
fn read_record(bytes: &[u8]) -> bool {
    let Ok(view) = RecordView::parse(bytes, BodyCrc::Trust) else {
        return false;
    };
    let declared_length = u32::from_be_bytes(*bytes.first_chunk().unwrap()) as usize;
    assert_eq!(view.bytes, &bytes[..declared_length]);
    assert!(view.body.len() + view.topic.len() + view.properties.len() < declared_length);
    assert!(properties::pairs(view.properties).count() <= view.properties.len());
    true
}

#[test]
fn mutated_frames_never_panic_and_never_misread() {
    let mut decoded = 0;
    for (number, golden) in golden::all().iter().enumerate() {
        for seed in 0..MUTATIONS_PER_FRAME {
            let mut bytes = golden.bytes.clone();
            XorShift::new(seed << 16 | number as u64).mutate(&mut bytes);
            decoded += read_connection(&bytes);
        }
    }
    assert!(decoded > 0, "some mutated frames should still decode");
}

#[test]
fn mutated_records_never_panic_and_never_misread() {
    let golden = golden::all();
    let pull = golden.iter().find(|golden| golden.request == PULL_MESSAGE && golden.response == Some(0)).unwrap();
    let record = golden::decode(pull).body.to_bytes();
    assert!(read_record(&record));
    let mut decoded = 0;
    for seed in 0..20_000 {
        let mut bytes = record.to_vec();
        XorShift::new(seed).mutate(&mut bytes);
        decoded += usize::from(read_record(&bytes));
    }
    assert!((1..20_000).contains(&decoded), "{decoded}");
}

#[test]
fn random_bytes_are_rejected_unless_they_start_with_a_valid_length() {
    for seed in 0..20_000 {
        let mut rng = XorShift::new(seed);
        let mut bytes: Vec<u8> = (0..8 + rng.below(64)).map(|_| rng.below(256) as u8).collect();
        // Give half of the inputs a plausible length prefix.
        if seed % 2 == 0 {
            bytes[..2].fill(0);
        }
        let length = u32::from_be_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]) as usize;
        let refused = frame::decode(&mut BytesMut::from(&bytes[..])).is_err();
        assert!(refused || (4..=MAX_FRAME - 4).contains(&length), "{bytes:?}");
    }
}
