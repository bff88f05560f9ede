//! Tests of frame encoding and decoding.

use proptest::prelude::*;

use super::*;
use crate::codes::{language, request};
use crate::command::{ExtFields, FLAG_ONEWAY, FLAG_RESPONSE};
use crate::json::REPAIR_BYTES_MAX;

fn sample_command(serialization: Serialization) -> Command {
    let mut ext = ExtFields::default();
    ext.set("topic", "a \"quoted\" \\ topic\u{1}\n");
    ext.set("queueId", 3);
    Command {
        code: 10,
        language: language::RUST,
        version: 513,
        opaque: -7,
        flag: FLAG_ONEWAY,
        remark: Some("ä\u{1F600}\t".into()),
        ext,
        body: Body::One(Bytes::from_static(b"body")),
        serialization,
    }
}

fn decode_all(input: &mut BytesMut) -> Vec<Command> {
    std::iter::from_fn(|| decode(input).unwrap()).collect()
}

fn check_round_trip(command: &Command) {
    let mut bytes = BytesMut::from(&encode_to_bytes(command)[..]);
    assert_eq!(decode(&mut bytes), Ok(Some(command.clone())));
    assert_eq!(decode(&mut bytes), Ok(None));
}

/// Builds a frame with this header and no body. `serialize_type` is 0 for JSON and 1 for binary.
fn frame(serialize_type: u8, header: &[u8]) -> BytesMut {
    let mut bytes = BytesMut::new();
    bytes.put_u32(4 + header.len() as u32);
    bytes.put_u32(u32::from(serialize_type) << 24 | header.len() as u32);
    bytes.put_slice(header);
    bytes
}

fn assert_json_header_decodes_to(header: &str, expected: &Command) {
    let mut bytes = frame(0, header.as_bytes());
    assert_eq!(decode(&mut bytes), Ok(Some(expected.clone())), "{header}");
}

#[test]
fn both_codecs_round_trip() {
    check_round_trip(&Command::default());
    check_round_trip(&sample_command(Serialization::Json));
    check_round_trip(&sample_command(Serialization::Binary));
    check_round_trip(&Command { code: request::POP_MESSAGE, ..sample_command(Serialization::Binary) });
    // The binary header has 16 bits for the code, which truncates POP_MESSAGE to 3442. The decoder restores the full
    // code only in requests, so a response with code 3442 must stay unchanged.
    check_round_trip(&Command { code: 3442, flag: FLAG_RESPONSE, ..sample_command(Serialization::Binary) });
}

#[test]
fn json_keys_are_written_in_java_order() {
    let bytes = encode_to_bytes(&sample_command(Serialization::Json));
    let expected = concat!(
        r#"{"code":10,"extFields":{"topic":"a \"quoted\" \\ topic\u0001\n","queueId":"3"},"flag":2,"language":"RUST","#,
        r#""opaque":-7,"remark":"ä😀\t","serializeTypeCurrentRPC":"JSON","version":513}"#,
        "body"
    );
    assert_eq!(std::str::from_utf8(&bytes[8..]).unwrap(), expected);
}

#[test]
fn json_is_read_as_tolerantly_as_by_java() {
    let plain = Command { code: 34, language: language::GO, ..Command::default() };
    assert_json_header_decodes_to(r#"{"code":34,"language":"GO"}"#, &plain);
    assert_json_header_decodes_to(
        r#" {"code":34,"language":9,"remark":null,"extFields":null,"new":{"a":[1,{}]}} "#,
        &plain,
    );
    let with_language = |language| Command { language, ..plain.clone() };
    assert_json_header_decodes_to(r#"{"code":34,"language":"COBOL"}"#, &with_language(language::OTHER));
    assert_json_header_decodes_to(r#"{"code":34,"language":1000}"#, &with_language(language::OTHER));
    assert_json_header_decodes_to(r#"{"code":34,"language":null}"#, &with_language(language::JAVA));
    let mut ext = ExtFields::default();
    for (name, value) in [("s", "x"), ("i", "-1"), ("b", "true"), ("f", "1.5"), ("u", "ü/")] {
        ext.set(name, value);
    }
    let fields = Command { ext, ..plain };
    assert_json_header_decodes_to(
        r#"{"extFields":{"n":null,"s":"y","i":-1,"b":true,"f":1.5,"o":{"a":1},"l":[[2]],"s":"x","u":"\u00fc\/"},"code":34,"language":"GO"}"#,
        &fields,
    );
}

fn check_error(mut bytes: BytesMut, expected: &FrameError) {
    let before = bytes.clone();
    assert_eq!(decode(&mut bytes).as_ref(), Err(expected));
    assert_eq!(bytes, before, "an error must not consume input");
}

#[test]
fn invalid_lengths_are_rejected_before_the_rest_of_the_frame_arrives() {
    let length_error = |length: i32| FrameError::Length { length };
    for invalid in [-1, 0, 3, i32::MIN, MAX_FRAME as i32 - 3, i32::MAX] {
        check_error(BytesMut::from(&invalid.to_be_bytes()[..]), &length_error(invalid));
    }
    let longest = BytesMut::from(&(MAX_FRAME as i32 - 4).to_be_bytes()[..]);
    assert_eq!(decode(&mut longest.clone()), Ok(None));
    // Builds the start of a frame of length 10. The header word has the serialize type in its top byte and the header
    // length in the lower three bytes.
    let frame_prefix = |header_word: u32| {
        let mut bytes = BytesMut::from(&10_u32.to_be_bytes()[..]);
        bytes.put_u32(header_word);
        bytes
    };
    check_error(frame_prefix(7), &FrameError::HeaderLength { header: 7, frame: 6 });
    check_error(frame_prefix(2 << 24 | 6), &FrameError::SerializeType(2));
    assert_eq!(decode(&mut frame_prefix(6)), Ok(None));
}

#[test]
fn other_protocols_are_detected() {
    check_error(BytesMut::from(&b"\x16\x03\x01\x02\x00"[..]), &FrameError::Tls);
    for first in ["GET ", "POST", "PRI ", "PROX"] {
        let error = FrameError::OtherProtocol { first: first.into() };
        check_error(BytesMut::from(format!("{first}...").as_bytes()), &error);
    }
}

#[test]
fn malformed_headers_give_specific_errors() {
    for header in ["", "x", "[]", "{\"code\":\"ten\"}", "{\"code\":1", "{}x", "{\"code\":99999999999}"] {
        let result = decode(&mut frame(0, header.as_bytes()));
        assert!(matches!(result, Err(FrameError::Json(_))), "{header}: {result:?}");
    }
    let nested = format!("{{\"x\":{}", "[".repeat(100_000));
    assert!(matches!(decode(&mut frame(0, nested.as_bytes())), Err(FrameError::Json(_))));

    let valid_frame = encode_to_bytes(&sample_command(Serialization::Binary));
    // Cut off the 8-byte frame prefix and the 4-byte body.
    let header = &valid_frame[8..valid_frame.len() - 4];
    // In the binary header, the remark's length is at byte 13, its text at 17, and the length of the first field name
    // at 28.
    let corrupted = |at: usize, value: &[u8]| {
        let mut bad = header.to_vec();
        bad[at..at + value.len()].copy_from_slice(value);
        frame(1, &bad)
    };
    let length_error = |field, length, left| FrameError::BinaryLength { field, length, left };
    check_error(frame(1, &header[..12]), &length_error("flag", 4, 3));
    check_error(corrupted(13, &[0xFF; 4]), &length_error("remark", -1, header.len() - 17));
    check_error(corrupted(13, &[0x7F, 0, 0, 0]), &length_error("remark", 0x7F00_0000, header.len() - 17));
    // The decoder replaces invalid UTF-8 with U+FFFD in a header of up to `REPAIR_BYTES_MAX` bytes. In a longer header,
    // invalid UTF-8 is an error.
    let long_remark = Command { remark: Some("x".repeat(REPAIR_BYTES_MAX)), ..sample_command(Serialization::Binary) };
    let mut too_long_to_repair = BytesMut::from(&encode_to_bytes(&long_remark)[..]);
    too_long_to_repair[PREFIX_BYTES + 17] = 0xFF;
    check_error(too_long_to_repair, &FrameError::NotUtf8 { field: "remark" });
    check_error(corrupted(28, &[0xFF, 0xFF]), &length_error("field name", -1, header.len() - 30));
}

#[test]
fn the_number_of_header_fields_is_limited() {
    let command_with_fields = |count: usize| {
        let mut command = Command::default();
        for number in 0..count {
            command.ext.set(&format!("f{number}"), "");
        }
        command
    };
    check_round_trip(&command_with_fields(MAX_EXT_FIELDS));
    let mut json = BytesMut::from(&encode_to_bytes(&command_with_fields(MAX_EXT_FIELDS + 1))[..]);
    let error = decode(&mut json).unwrap_err().to_string();
    assert!(error.contains("more than 1024 header fields"), "{error}");
    let binary = Command { serialization: Serialization::Binary, ..command_with_fields(MAX_EXT_FIELDS + 1) };
    let mut binary = BytesMut::from(&encode_to_bytes(&binary)[..]);
    assert_eq!(decode(&mut binary), Err(FrameError::TooManyFields));
}

#[test]
fn the_body_is_not_copied() {
    let mut bytes = BytesMut::from(&encode_to_bytes(&sample_command(Serialization::Json))[..]);
    let end = bytes.as_ptr_range().end;
    let decoded = decode(&mut bytes).unwrap().unwrap();
    let [body] = decoded.body.pieces() else {
        panic!("one piece expected, not {:?}", decoded.body);
    };
    assert_eq!(body.as_ptr_range().end, end);
}

#[test]
fn the_frame_length_covers_all_body_pieces() {
    let pieces = Command {
        body: Body::Many(vec![Bytes::from_static(b"bo"), Bytes::from_static(b"dy")]),
        ..sample_command(Serialization::Binary)
    };
    let mut head = BytesMut::from(&b"before"[..]);
    encode_head(&pieces, &mut head);
    let whole = encode_to_bytes(&sample_command(Serialization::Binary));
    // Leave out "before" on the left and the 4-byte body on the right.
    assert_eq!(head[6..], whole[..whole.len() - 4]);
    check_round_trip(&pieces);
}

fn any_command() -> impl Strategy<Value = Command> {
    let numbers = (any::<i16>(), 0_u8..14, any::<i16>(), any::<i32>(), any::<i32>());
    let texts = (
        proptest::option::of("\\PC{1,12}|[\u{0}-\u{7f}]{1,12}"),
        proptest::collection::btree_map("[a-zA-Z\u{0}\"\\\\]{1,12}", "\\PC{0,12}|[\u{0}-\u{7f}]{0,12}", 0..6),
    );
    (numbers, texts, any::<Vec<u8>>(), any::<bool>()).prop_map(|(numbers, (remark, fields), body, binary)| {
        let (code, language, version, opaque, flag) = numbers;
        let mut ext = ExtFields::default();
        for (name, value) in fields {
            ext.set(&name, value);
        }
        let (code, version) = (i32::from(code), i32::from(version));
        let is_response = flag & FLAG_RESPONSE != 0;
        Command {
            code: if is_response { code } else { crate::codes::restore_truncated_request(code) },
            language,
            version,
            opaque,
            flag,
            remark,
            ext,
            body: body.into(),
            serialization: if binary { Serialization::Binary } else { Serialization::Json },
        }
    })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..Default::default() })]
    #[test]
    fn every_command_round_trips(command in any_command()) {
        check_round_trip(&command);
    }

    #[test]
    fn decoding_does_not_depend_on_how_the_input_is_split(
        commands in proptest::collection::vec(any_command(), 1..4),
        cuts in proptest::collection::vec(any::<prop::sample::Index>(), 0..8),
    ) {
        let bytes: Vec<u8> = commands.iter().flat_map(|command| encode_to_bytes(command).to_vec()).collect();
        let mut cuts: Vec<usize> = cuts.iter().map(|cut| cut.index(bytes.len())).collect();
        cuts.extend([0, bytes.len()]);
        cuts.sort_unstable();
        let (mut input, mut decoded) = (BytesMut::new(), Vec::new());
        for part in cuts.windows(2) {
            input.extend_from_slice(&bytes[part[0]..part[1]]);
            decoded.extend(decode_all(&mut input));
        }
        prop_assert_eq!(decoded, commands);
        prop_assert!(input.is_empty());
    }
}
