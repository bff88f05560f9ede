//! The Proxy's own parsers (gRPC frames, HTTP/2 headers, receipt handles and ids), tested mostly on generated input.
//!
//! The Proxy preprocesses a connection's bytes before the `h2` crate reads them. `HeaderRewriter` overwrites the value
//! of the `:authority` header with `x` characters. Its header filter removes unused headers and extracts the ones that
//! the Proxy needs into `PendingMetadata`.

use std::time::Duration;

use mqcontainer_protocol::codes::language;
use mqcontainer_proxy::grpc::authority::HeaderRewriter;
use mqcontainer_proxy::grpc::frames::{self, FrameDecoder};
use mqcontainer_proxy::grpc::metadata::{CallMetadata, PendingMetadata};
use mqcontainer_proxy::{Receipt, TransactionId};
use proptest::collection::vec;
use proptest::prelude::*;

// Sizes, frame types and flags from RFC 9113 (HTTP/2). The parsers ignore the contents of the connection preface.
const PREFACE_BYTES: usize = 24;
const FRAME_HEADER_BYTES: usize = 9;
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;
const END_HEADERS: u8 = 0x04;
const PRIORITY: u8 = 0x20;

/// HPACK-encoded header fields, each with a flag that says whether the header filter must pass it on to `h2`.
const FIELDS: &[(&[u8], bool)] = &[
    (b"\x83", true),
    (b"\x3f\xe1\x1f", true),
    (b"\x04\x01/", true),
    (b"\x00\x05:path\x01/", true),
    // Headers that the Proxy normally extracts itself. It leaves these to `h2`, because the value is not a plain word,
    // the value is Huffman-coded, or the field is added to the dynamic table.
    (b"\x00\x0ex-mq-client-id\x02c\n", true),
    (b"\x10\x0cgrpc-timeout\x8211", true),
    (b"\x40\x0dx-mq-language\x02GO", true),
    // A field that is added to the dynamic table, a field whose name is in that table, and a field with a Huffman-coded
    // name.
    (b"\x40\x02te\x01t", true),
    (b"\x0f\x2f\x01c", true),
    (b"\x00\x82\x49\x7f\x01t", true),
    (b"\x00\x02te\x08trailers", false),
    // `authorization`, by its index in the static table.
    (b"\x0f\x08\x01a", true),
    // More unused headers, which the filter removes: `x-mq-request-id`, `www-authenticate` and `:authority`.
    (b"\x10\x0fx-mq-request-id\x81\x07", false),
    (b"\x0f\x2e\x00", false),
    (b"\x01\x03a,b", false),
];

/// Builds an HTTP/2 frame on stream 1.
fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags, 0, 0, 0, 1], payload].concat()
}

/// Passes each socket read through the header filter and returns the bytes that remain.
fn filtered_bytes<'b>(reads: impl IntoIterator<Item = &'b [u8]>) -> Vec<u8> {
    let mut rewriter = HeaderRewriter::default();
    let reads = reads.into_iter().map(<[u8]>::to_vec).flat_map(|mut read| {
        let kept = rewriter.filter_headers(&mut read, &mut PendingMetadata::default());
        assert_eq!(
            kept == 0,
            read.is_empty(),
            "a read that is filtered down to nothing would look like the end of the connection"
        );
        read.into_iter().take(kept)
    });
    reads.collect()
}

/// Builds the bytes of a connection: the preface, a HEADERS frame and a DATA frame that both contain `noise`, and a
/// HEADERS frame with a priority whose fields end with `authority` and one more field.
fn connection_bytes(noise: &[u8], authority: &[&[u8]]) -> Vec<u8> {
    let before = b"\0\0\0\x01\x01\x3f\xe1\x1f\x83\x04\x01\x41\x40\x0a:authorize\x01a\x0f\x01\x01b";
    let fields = [&before[..], &authority.concat(), b"\x04\x01/"].concat();
    [
        vec![1; PREFACE_BYTES],
        frame(HEADERS, END_HEADERS, noise),
        frame(DATA, 0, noise),
        frame(HEADERS, END_HEADERS | PRIORITY, &fields),
    ]
    .concat()
}

#[test]
fn an_authority_may_span_a_continuation_frame() {
    let block = |first: &[u8], rest: &[u8]| {
        [vec![1; PREFACE_BYTES], frame(HEADERS, 0, first), frame(CONTINUATION, END_HEADERS, rest)].concat()
    };
    assert_eq!(filtered_bytes([&block(b"\x41\x84ab", b"cd\x83")[..]]), block(b"\x41\x04xx", b"xx\x83"));
}

/// Builds the HEADERS frame of a call on `stream`. The client id in it is the stream's number.
fn headers_frame(stream: u8) -> Vec<u8> {
    let id = format!("\x00\x0ex-mq-client-id\x03{stream:03}");
    let mut bytes = frame(
        HEADERS,
        END_HEADERS,
        &[b"\x83\x10\x0cgrpc-timeout\x021S", id.as_bytes(), b"\x00\x0dx-mq-language\x02GO"].concat(),
    );
    bytes[8] = stream;
    bytes
}

#[test]
fn a_header_is_either_extracted_for_its_stream_or_left_in_place() {
    let (mut rewriter, mut pending) = (HeaderRewriter::default(), PendingMetadata::default());
    rewriter.apply(&mut [1; PREFACE_BYTES]);
    // If the headers are extracted, only the frame header and the one byte of the `:method` field remain.
    let mut extracts_headers = |pending: &mut PendingMetadata, stream| {
        let mut read = headers_frame(stream);
        let kept = rewriter.filter_headers(&mut read, pending);
        assert!(kept == FRAME_HEADER_BYTES + 1 || read == headers_frame(stream));
        kept == FRAME_HEADER_BYTES + 1
    };
    assert!(extracts_headers(&mut pending, 1));
    assert!(!extracts_headers(&mut pending, 1), "trailers must not be treated as request headers");
    assert_eq!(
        (5..200).step_by(2).filter(|stream| extracts_headers(&mut pending, *stream)).count(),
        // The limit is 64 calls, and stream 1 is still pending.
        63,
        "the number of calls with pending metadata must be bounded"
    );
    assert_eq!(pending.take(3), CallMetadata::default());
    let expected = CallMetadata {
        timeout: Some(Duration::from_secs(1)),
        client_id: Some("007".into()),
        language: Some(language::GO),
        ..CallMetadata::default()
    };
    assert_eq!(pending.take(7), expected);
    assert_eq!(pending.take(5), CallMetadata::default(), "the metadata of a refused stream must be discarded");
    assert_eq!(pending.take(199), CallMetadata::default());
    assert!(extracts_headers(&mut pending, 201));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(27), ..ProptestConfig::default() })]

    #[test]
    fn messages_are_decoded_however_the_stream_is_split(sent in vec(vec(any::<u8>(), 0..40), 0..6), chunk_bytes in 1..80_usize) {
        let stream: Vec<u8> = sent.iter().flat_map(frames::encode_frame).collect();
        let (mut frames, mut output) = (FrameDecoder::default(), Vec::new());
        for chunk in stream.chunks(chunk_bytes) {
            frames.push(chunk.to_vec().into());
            while let Some(message) = frames.pop(64).unwrap() {
                output.push(frames::length_delimited_fields(&message, 1).next().unwrap_or_default().to_vec());
            }
        }
        prop_assert_eq!((output, frames.is_empty()), (sent, true));
    }

    #[test]
    fn only_the_authority_is_masked(
        noise in vec(any::<u8>(), 0..300),
        name in prop::sample::select(vec![&b"\x41"[..], b"\x01", b"\x40\x0a:authority"]),
        (length, huffman) in (1..250_u8, 0..2_u8),
        chunk_bytes in 1..400_usize,
    ) {
        let length_prefix = |flag| if length < 127 { vec![flag | length] } else { vec![flag | 127, length - 127] };
        let mut read = connection_bytes(&noise, &[name, &length_prefix(huffman << 7), &vec![b':'; length.into()]]);
        let mut rewriter = HeaderRewriter::default();
        read.chunks_mut(chunk_bytes).for_each(|chunk| rewriter.apply(chunk));
        let expected = connection_bytes(&noise, &[name, &length_prefix(0), &vec![b'x'; length.into()]]);
        let second_frame = PREFACE_BYTES + FRAME_HEADER_BYTES + noise.len();
        prop_assert_eq!(&read[second_frame..], &expected[second_frame..]);
    }

    #[test]
    fn only_unused_headers_are_removed(
        fields in vec(prop::sample::select(FIELDS), 0..20),
        (flags, priority) in prop::sample::select(vec![(0, &b""[..]), (PRIORITY, b"\0\0\0\0\0")]),
        split_at in any::<prop::sample::Index>(),
    ) {
        let long_field = [&b"\x00\x01a\x7f\x81\x01"[..], &[0; 256]].concat();
        let all_fields: Vec<u8> = long_field.iter().chain(fields.iter().flat_map(|field| field.0)).copied().collect();
        let kept_fields: Vec<u8> = fields.iter().filter(|field| field.1).flat_map(|field| field.0).copied().collect();
        // The last field continues in a CONTINUATION frame, and the DATA frame's payload looks like a HEADERS frame.
        let call_frames = |fields| {
            let headers = frame(HEADERS, flags, &[priority, fields, b"\x00\x02te\x02t"].concat());
            [headers, frame(CONTINUATION, END_HEADERS, b"t"), frame(DATA, 0, &frame(HEADERS, END_HEADERS, &all_fields))].concat()
        };
        let (preface, sent, filtered) = (&[1; PREFACE_BYTES][..], call_frames(&all_fields), call_frames(&kept_fields));
        prop_assert_eq!(filtered_bytes([&[preface, &sent, &sent].concat()[..]]), [preface, &filtered, &filtered].concat());
        let (begin, end) = sent.split_at(split_at.index(sent.len()));
        let output = filtered_bytes([preface, begin, &[end, &sent].concat()]);
        prop_assert!(output.ends_with(&filtered) && [sent.len(), filtered.len()].contains(&(output.len() - PREFACE_BYTES - filtered.len())));
    }

    #[test]
    fn arbitrary_headers_never_alter_the_next_frame(noise in vec(prop_oneof![0..4_u8, any::<u8>()], 0..60), flags: u8) {
        let next = frame(DATA, 0, &noise);
        let output = filtered_bytes([&[vec![1; PREFACE_BYTES], frame(HEADERS, flags, &noise), next.clone()].concat()[..]]);
        prop_assert_eq!(&output[PREFACE_BYTES + FRAME_HEADER_BYTES + usize::from(output[PREFACE_BYTES + 2])..], next);
    }

    #[test]
    fn fields_lie_within_their_message(bytes in vec(prop_oneof![0..16_u8, any::<u8>()], 0..40)) {
        prop_assert!(frames::length_delimited_fields(&bytes, 1).map(|field| field.len() + 2).sum::<usize>() <= bytes.len());
    }

    #[test]
    fn receipts_and_transaction_ids_round_trip(
        receipt in "([1-9][0-9]{0,8} ){4}[0-2] [a-z.-]{1,9}( [1-9][0-9]{0,8}){3}( r)?",
        id in "[a-z:]{1,9}(:[1-9][0-9]{0,17}){2}",
    ) {
        prop_assert_eq!(&Receipt::parse(&receipt).unwrap().to_string(), &receipt);
        prop_assert_eq!(&TransactionId::parse(&id).unwrap().to_string(), &id);
    }
}

#[test]
fn a_timeout_has_a_number_and_a_unit() {
    let millis = |text| frames::parse_timeout(text).map(|time| time.as_millis());
    assert_eq!(
        ["1H", "1M", "1S", "1m", "2000u", "3000000n"].map(millis),
        [3_600_000, 60_000, 1_000, 1, 2, 3].map(Some)
    );
    assert_eq!(["", "S", "5", "-1S", "1秒"].map(millis), [None; 5]);
}
