//! Tests over the frames in `tests/fixtures/frames`, which were recorded from Java RocketMQ. Each file holds one frame,
//! and the README there explains the file names.

use std::collections::BTreeSet;
use std::path::Path;

use bytes::{BufMut, BytesMut};
use mqcontainer_protocol::codes::{request, request_name};
use mqcontainer_protocol::command::{Command, Serialization};
use mqcontainer_protocol::frame;

use crate::wire_format::{bodies, headers};

/// One recorded frame.
pub(crate) struct GoldenFrame {
    pub(crate) name: String,
    pub(crate) bytes: Vec<u8>,
    /// Whether the header has the binary format instead of JSON.
    pub(crate) binary: bool,
    /// The request code. For a response, it is the code of the corresponding request.
    pub(crate) request: i32,
    /// The response code, or `None` if the frame is a request.
    pub(crate) response: Option<i32>,
}

/// Returns all recorded frames, sorted by name.
pub(crate) fn all() -> Vec<GoldenFrame> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/frames");
    let mut frames: Vec<GoldenFrame> = std::fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "bin"))
        .map(|path| from_file_name(path.file_stem().unwrap().to_str().unwrap(), std::fs::read(&path).unwrap()))
        .collect();
    frames.sort_by(|a, b| a.name.cmp(&b.name));
    frames
}

fn from_file_name(name: &str, bytes: Vec<u8>) -> GoldenFrame {
    let parts: Vec<&str> = name.split('-').collect();
    let [_version, codec, code, direction, rest @ ..] = parts.as_slice() else {
        panic!("{name} is not VERSION-CODEC-CODE-DIRECTION[-N]");
    };
    let response_code = rest.first().map_or(0, |code| code.parse().unwrap());
    GoldenFrame {
        name: name.to_owned(),
        bytes,
        binary: *codec == "binary",
        request: code.parse().unwrap(),
        response: (*direction == "response").then_some(response_code),
    }
}

pub(crate) fn decode(golden: &GoldenFrame) -> Command {
    let mut input = BytesMut::from(&golden.bytes[..]);
    let command = frame::decode(&mut input).unwrap().unwrap();
    assert!(input.is_empty(), "{}: the file must hold exactly one frame", golden.name);
    command
}

#[test]
fn frames_match_their_file_names_and_round_trip_byte_for_byte() {
    for golden in all() {
        let command = decode(&golden);
        let name = &golden.name;
        assert_eq!(command.serialization == Serialization::Binary, golden.binary, "{name}");
        assert_eq!(command.is_response(), golden.response.is_some(), "{name}");
        assert_eq!(command.code, golden.response.unwrap_or(golden.request), "{name}");
        assert!(request_name(golden.request).is_some(), "{name}");
        let written = frame::encode_to_bytes(&command);
        // Skip the frame length and the header length, which differ if the empty fields were removed.
        assert_eq!(written[8..], without_empty_fields(&golden.bytes)[8..], "{name}");
        if written.len() == golden.bytes.len() {
            assert_eq!(written, golden.bytes, "{name}");
        }
    }
}

/// Removes `"extFields":{}` from a frame. Java writes it for a header class without values, and every decoder treats it
/// like absent fields.
fn without_empty_fields(frame: &[u8]) -> Vec<u8> {
    const EMPTY: &[u8] = b"\"extFields\":{},";
    match frame.windows(EMPTY.len()).position(|part| part == EMPTY) {
        Some(at) => [&frame[..at], &frame[at + EMPTY.len()..]].concat(),
        None => frame.to_vec(),
    }
}

#[test]
fn frames_may_arrive_byte_by_byte() {
    for golden in all() {
        let mut input = BytesMut::new();
        let (last, before) = golden.bytes.split_last().unwrap();
        for byte in before {
            input.put_u8(*byte);
            assert_eq!(frame::decode(&mut input), Ok(None), "{}", golden.name);
        }
        input.put_u8(*last);
        assert_eq!(frame::decode(&mut input), Ok(Some(decode(&golden))), "{}", golden.name);
    }
}

#[test]
fn typed_headers_hold_every_field() {
    for golden in all() {
        headers::check(&golden, &decode(&golden));
    }
}

#[test]
fn typed_bodies_hold_every_json_field() {
    for golden in all() {
        bodies::check(&golden, &decode(&golden));
    }
}

/// Guards against lost recordings: each request code that clients commonly use must have a recorded request and
/// response.
#[test]
fn every_common_request_code_has_a_recorded_request_and_response() {
    let recorded: BTreeSet<(bool, i32)> =
        all().iter().map(|golden| (golden.response.is_some(), golden.request)).collect();
    for code in [
        request::PULL_MESSAGE,
        request::QUERY_MESSAGE,
        request::QUERY_CONSUMER_OFFSET,
        request::SEARCH_OFFSET_BY_TIMESTAMP,
        request::GET_MAX_OFFSET,
        request::GET_MIN_OFFSET,
        request::VIEW_MESSAGE_BY_ID,
        request::HEART_BEAT,
        request::CONSUMER_SEND_MSG_BACK,
        request::GET_CONSUMER_LIST_BY_GROUP,
        request::LOCK_BATCH_MQ,
        request::REGISTER_BROKER,
        request::GET_ROUTEINFO_BY_TOPIC,
        request::SEND_MESSAGE_V2,
        request::SEND_BATCH_MESSAGE,
        request::LITE_PULL_MESSAGE,
    ] {
        assert!(recorded.contains(&(false, code)) && recorded.contains(&(true, code)), "{code}");
    }
}
