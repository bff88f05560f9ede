//! Tests of framing: every request arrives however TCP splits its bytes, and gets exactly one response.
//!
//! The test service echoes an `ECHO` request at once, holds a `HOLD` request until the test releases it, drops a `DROP`
//! request without responding, and responds to a `blob` request with a body of the requested size.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use mqcontainer_env::let_others_run;
use mqcontainer_protocol::codes::response::{REQUEST_CODE_NOT_SUPPORTED, SYSTEM_ERROR};
use mqcontainer_protocol::codes::{language, version};
use mqcontainer_protocol::command::Serialization;
use mqcontainer_remoting::Limits;

use crate::support::remoting::*;

#[tokio::test]
async fn response_echoes_opaque_and_codec_and_sets_version_and_language() {
    let server = Server::start(Limits::default());
    let mut peer = server.peer().await;
    for (opaque, codec) in [(5, Serialization::Json), (-6, Serialization::Binary)] {
        let mut command = request(ECHO, opaque, b"hello");
        (command.serialization, command.version) = (codec, version::CURRENT);
        command.ext.set("topic", "T");
        peer.send(&command).await;
        let response = peer.expect_echo(opaque, b"hello").await;
        assert_eq!(response.serialization, codec);
        assert_eq!(response.ext, command.ext);
        assert_eq!((response.version, response.language), (version::CURRENT, language::RUST));
    }
}

#[tokio::test]
async fn pipelined_responses_use_few_writes() {
    let server = Server::start(Limits::default());
    let mut peer = server.peer().await;
    let commands: Vec<_> = (0..200)
        .map(|n| if n % 2 == 0 { request(ECHO, n, b"pipelined") } else { binary(request(ECHO, n, b"pipelined")) })
        .collect();
    peer.send_bytes(&encode_frames(&commands)).await;
    for n in 0..200 {
        peer.expect_echo(n, b"pipelined").await;
    }
    assert_eq!(server.count(|c| &c.frames_in), 200);
    assert_eq!(server.count(|c| &c.frames_out), 200);
    let (reads, writes) = (server.count(|c| &c.reads), server.count(|c| &c.writes));
    // The connection writes its pending responses when it has dispatched all requests of a read, and also after every
    // 64 requests (`DISPATCH_BATCH_MAX`).
    assert!(writes <= reads + 200 / 64, "{reads} reads, {writes} writes");
}

/// The test's runtime has one thread, so the observer sees how many requests the connection's task handles in one poll.
#[tokio::test]
async fn a_busy_connection_lets_other_tasks_run() {
    const REQUESTS: usize = 5_000;
    let server = Server::start(Limits::default());
    let service = Arc::clone(&server.service);
    let observer = tokio::spawn(async move {
        let (mut seen, mut longest_run) = (0, 0);
        while seen < REQUESTS {
            let_others_run().await;
            let received = service.oneways.load(Ordering::SeqCst);
            (seen, longest_run) = (received, longest_run.max(received - seen));
        }
        longest_run
    });
    let mut peer = server.peer().await;
    peer.send_bytes(&encode_frames(&vec![oneway(ECHO, 1); REQUESTS])).await;
    let longest_run = with_deadline(observer).await.unwrap();
    // The task finishes its current step after `TIME_SLICE_FRAMES`, and a step handles fewer than 128 requests.
    assert!(longest_run < 256, "{longest_run} requests in one poll");
}

#[tokio::test]
async fn simultaneous_responses_share_one_write() {
    let server = Server::start(Limits::default());
    let mut peer = server.peer().await;
    let commands: Vec<_> = (0..100).map(|n| request(HOLD, n, b"held")).collect();
    peer.send_bytes(&encode_frames(&commands)).await;
    until("all requests are held", || server.service.held() == 100).await;
    let before = server.count(|c| &c.writes);
    // The test runs on the connection's thread, so the connection cannot write in between.
    server.service.release(100);
    for n in 0..100 {
        peer.expect_echo(n, b"held").await;
    }
    assert_eq!(server.count(|c| &c.writes) - before, 1);
}

#[tokio::test]
async fn frames_decode_at_any_split_point() {
    let server = Server::start(Limits::default());
    let commands = [request(ECHO, 1, b"first"), binary(request(ECHO, 2, b"second")), request(ECHO, 3, b"")];
    let bytes = encode_frames(&commands);
    for split_at in 1..bytes.len() {
        let mut peer = server.peer().await;
        let reads_before = server.count(|c| &c.reads);
        peer.send_bytes(&bytes[..split_at]).await;
        until("the first part is read", || server.count(|c| &c.reads) > reads_before).await;
        peer.send_bytes(&bytes[split_at..]).await;
        peer.expect_echo(1, b"first").await;
        peer.expect_echo(2, b"second").await;
        peer.expect_echo(3, b"").await;
    }
    assert_eq!(server.transport.partial_bytes(), 0);
}

#[tokio::test]
async fn frame_sent_byte_by_byte_is_decoded() {
    let server = Server::start(Limits::default());
    let mut peer = server.peer().await;
    for (sent, byte) in encode_frames(&[request(ECHO, 9, b"drip")]).iter().enumerate() {
        peer.send_bytes(&[*byte]).await;
        until("the byte is read", || server.count(|c| &c.bytes_in) == sent as u64 + 1).await;
    }
    peer.expect_echo(9, b"drip").await;
}

#[tokio::test]
async fn large_frames_are_served_and_their_memory_is_released() {
    let server = Server::start(Limits::default());
    let mut peer = server.peer().await;
    for (opaque, length) in [(1, 60_000), (2, 65_536), (3, 70_000), (4, 4 << 20), (5, 15 << 20), (6, 10)] {
        let body: Vec<u8> = (0..length).map(|n| (n % 251) as u8).collect();
        let bytes = encode_frames(&[request(ECHO, opaque, &body), request(ECHO, opaque + 100, b"small")]);
        let (mut reader, mut writer) = peer.stream.split();
        let sending = tokio::io::AsyncWriteExt::write_all(&mut writer, &bytes);
        let mut received = bytes::BytesMut::new();
        let receiving = async {
            let mut bodies = Vec::new();
            while bodies.len() < 2 {
                tokio::io::AsyncReadExt::read_buf(&mut reader, &mut received).await.unwrap();
                while let Some(response) = mqcontainer_protocol::frame::decode(&mut received).unwrap() {
                    bodies.push(response.body.to_bytes());
                }
            }
            bodies
        };
        let (sent, bodies) = with_deadline(async { tokio::join!(sending, receiving) }).await;
        sent.unwrap();
        assert!(bodies[0] == body && bodies[1] == b"small"[..]);
    }
    until("all buffer memory is released", || {
        server.transport.partial_bytes() == 0
            && server.transport.request_bytes() == 0
            && server.transport.outbound_bytes() == 0
    })
    .await;
}

#[tokio::test]
async fn oneway_requests_get_no_response() {
    let server = Server::start(Limits::default());
    let mut peer = server.peer().await;
    peer.send_bytes(&encode_frames(&[oneway(ECHO, 1), oneway(DROP, 2), oneway(12345, 3), request(ECHO, 4, b"end")]))
        .await;
    peer.expect_echo(4, b"end").await;
    assert_eq!(server.service.oneways.load(Ordering::SeqCst), 3);
    assert_eq!(server.count(|c| &c.frames_out), 1);
}

#[tokio::test]
async fn unknown_codes_and_dropped_reply_slots_get_error_responses() {
    let server = Server::start(Limits::default());
    let mut peer = server.peer().await;
    peer.send_bytes(&encode_frames(&[request(4711, 1, b""), request(DROP, 2, b"")])).await;
    let unknown = peer.receive().await.unwrap();
    assert_eq!((unknown.opaque, unknown.code), (1, REQUEST_CODE_NOT_SUPPORTED));
    assert_eq!(unknown.remark.as_deref(), Some(" request type 4711 not supported"));
    let dropped = peer.receive().await.unwrap();
    assert_eq!((dropped.opaque, dropped.code), (2, SYSTEM_ERROR));
    assert!(dropped.remark.unwrap().contains("given up"));
}

#[tokio::test]
async fn oversized_response_becomes_an_error() {
    let server = Server::start(Limits::default());
    let mut peer = server.peer().await;
    peer.send_bytes(&encode_frames(&[blob(1, 17 << 20), request(ECHO, 2, b"still here")])).await;
    let response = peer.receive().await.unwrap();
    assert_eq!((response.opaque, response.code), (1, SYSTEM_ERROR));
    assert!(response.remark.unwrap().contains("exceeds the maximum frame length"));
    peer.expect_echo(2, b"still here").await;
}

/// The task that creates a response may write it to the socket directly. The connection's task writes whatever the
/// socket did not accept, and any response that its creator drops unsent.
#[tokio::test]
async fn responses_arrive_once_and_in_order_from_any_writer() {
    const BODIES: [(u8, usize); 4] = [(1, 100), (2, 12 << 20), (3, 100), (4, 100)];
    let server = Server::start(Limits::default());
    let mut peer = server.peer().await;
    for (number, bytes) in BODIES {
        peer.send(&request(HOLD, i32::from(number), &vec![number; bytes])).await;
    }
    until("all requests are held", || server.service.held() == BODIES.len()).await;
    let writes = || server.count(|counters| &counters.writes);
    // `release_unsent` creates the response to the oldest held request, and leaves it to the caller to send or drop.
    server.service.release_unsent().send();
    assert_eq!(writes(), 1, "the response should be written immediately");
    // The next response is larger than the socket accepts in one write.
    server.service.release_unsent().send();
    server.service.release_unsent().send();
    let before = writes();
    drop(server.service.release_unsent());
    assert_eq!(writes(), before, "a dropped response should be left to the connection's task");
    for (number, bytes) in BODIES {
        peer.expect_echo(i32::from(number), &vec![number; bytes]).await;
    }
    until("the outbox is empty", || server.transport.outbound_bytes() == 0).await;
}
