//! Tests of correctly framed requests with unusual or unreadable headers, which never close a connection, and of the
//! headers that old clients receive.

use mqcontainer_protocol::codes::{language, response, version};
use mqcontainer_protocol::command::{Command, Serialization};
use mqcontainer_protocol::frame;
use mqcontainer_remoting::Limits;

use crate::support::remoting::*;

fn json_frame(header: impl AsRef<[u8]>) -> Vec<u8> {
    let (header, length) = (header.as_ref(), header.as_ref().len() as u32);
    [&(4 + length).to_be_bytes(), &length.to_be_bytes(), header].concat()
}

/// Builds a binary frame with the one header field `k`. The field's value ends the frame.
fn binary_frame(opaque: i32, value: &str) -> Vec<u8> {
    let mut command = binary(request(ECHO, opaque, b""));
    command.ext.set("k", value);
    frame::encode_to_bytes(&command).to_vec()
}

#[tokio::test]
async fn headers_that_java_can_read_are_served() {
    let server = Server::start(Limits::default());
    let mut peer = server.peer().await;
    let with_value =
        |value: &[u8]| json_frame([br#"{"code":9001,"opaque":7,"extFields":{"k":""#, value, br#""}}"#].concat());
    let mut truncated_character = binary_frame(7, "ab");
    *truncated_character.last_mut().unwrap() = 0xf0;
    for (bytes, expected) in [
        (with_value(br"a\ud83d"), "a?"),
        (with_value(br"\uDE00\ud83d\ud83d\ude00\ud83d\u0002"), "??😀?\u{2}"),
        (with_value(br"\\ud83d\ud83d"), r"\ud83d?"),
        (with_value(b"KEYS\x01k\x02"), "KEYS\u{1}k\u{2}"),
        (with_value(b"a\xf0\x9f"), "a\u{fffd}"),
        (truncated_character, "a\u{fffd}"),
        (json_frame(r#"{"Code":9001,"OPAQUE":7,"Language":"dotnet","ExtFields":{"k":"v"}}"#), "v"),
        (json_frame(r#"{"code":"9001","opaque":7.0,"flag":null,"language":-1,"remark":5,"extFields":{"k":"v"}}"#), "v"),
        (json_frame(r#"{code:9001,opaque:7,,extFields:{'k':'"it\'s"'},}"#), r#""it's""#),
    ] {
        peer.send_bytes(&bytes).await;
        assert_eq!(peer.expect_echo(7, b"").await.ext.get("k"), Some(expected));
    }
}

#[tokio::test]
async fn an_unreadable_header_fails_only_its_request() {
    let server = Server::start(Limits::default());
    let mut peer = server.peer().await;
    let fields: String = (0..2_000).map(|number| format!(r#""f{number}":"","#)).collect();
    let mut bad_value_length = binary_frame(7, "");
    *bad_value_length.last_mut().unwrap() = 100;
    for (bytes, serialization) in [
        (json_frame(r#"{"code":4294967306,"opaque":7}"#), Serialization::Json),
        (json_frame(r#"{"extFields":[],"Opaque":"7"}"#), Serialization::Json),
        (json_frame(format!(r#"{{"extFields":{{{fields}"z":""}},"opaque":7}}"#)), Serialization::Json),
        (json_frame(format!(r#"{{"code":"{}","opaque":7}}"#, "x".repeat(2 << 20))), Serialization::Json),
        (json_frame(r#"{"extFields":{"flag":"2","k":"a"b"},"flag":0,"opaque": 7}"#), Serialization::Json),
        (bad_value_length, Serialization::Binary),
    ] {
        peer.send_bytes(&[&bytes[..], &encode_frames(&[request(ECHO, 8, b"next")])].concat()).await;
        let failure = peer.receive().await.unwrap();
        assert_eq!((failure.code, failure.opaque, failure.serialization), (response::SYSTEM_ERROR, 7, serialization));
        let remark = failure.remark.unwrap();
        assert!(remark.starts_with("the header of the request cannot be read: ") && remark.len() < 300, "{remark}");
        peer.expect_echo(8, b"next").await;
    }
    // These frames get no response: the first is oneway (flag 2), and the second has no readable `opaque`.
    for without_response in [r#"{"code":[],"flag":2,"opaque":7}"#, r#"{"code":9001,"opaque":"seven"}"#] {
        peer.send_bytes(&json_frame(without_response)).await;
        peer.send(&request(ECHO, 8, b"next")).await;
        peer.expect_echo(8, b"next").await;
    }
    assert_eq!(server.transport.request_bytes(), 0);
}

#[tokio::test]
async fn an_unreadable_response_fails_only_its_call() {
    let server = Server::start(Limits::default());
    let mut peer = server.peer().await;
    peer.send(&request(ECHO, 1, b"")).await;
    peer.expect_echo(1, b"").await;
    let connection = server.service.only_connection();
    let respond = async {
        let opaque = peer.receive().await.unwrap().opaque;
        peer.send_bytes(&json_frame(format!(r#"{{"code":{{}},"flag":1,"opaque":{opaque}}}"#))).await;
    };
    let (result, ()) = tokio::join!(connection.call(Command::default(), DEADLINE), respond);
    assert_eq!(result.unwrap().code, response::SYSTEM_ERROR);
    peer.send(&request(ECHO, 2, b"")).await;
    peer.expect_echo(2, b"").await;
}

#[tokio::test]
async fn responses_and_requests_name_a_language_that_the_client_knows() {
    for (version, expected) in [(version::V4_9_3, language::JAVA), (version::V4_9_4, language::RUST)] {
        let server = Server::start(Limits::default());
        let mut peer = server.peer().await;
        peer.send(&Command { version, ..request(ECHO, 1, b"") }).await;
        assert_eq!(peer.expect_echo(1, b"").await.language, expected);
        // The second command stands for a request that the Proxy forwards from a broker. It already has a version and a
        // language, and that language must be adapted to the client too.
        for pushed in [Command::default(), Command { version: 1, language: language::RUST, ..Command::default() }] {
            server.service.only_connection().push(pushed).unwrap();
            assert_eq!(peer.receive().await.unwrap().language, expected);
        }
    }
}
