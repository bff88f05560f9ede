//! Misbehaving connections: peers that send malformed data, leave frames incomplete, stay idle, or never read
//! responses.

use std::io::ErrorKind;
use std::time::Duration;

use bytes::Bytes;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::frame;
use mqcontainer_protocol::headers::pull::PullRequest;
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_protocol::sys_flag;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::hostile::program::Program;
use crate::support::{DEADLINE, TestClient, TestResult, has_open_files};

/// Number of connections that start a frame and never finish it.
const PARTIAL_FRAMES: usize = 200;

/// Number of connections that never send anything.
const IDLE_CONNECTIONS: usize = 3_000;

/// Number of file descriptors that the test needs in addition to the idle connections.
const OTHER_DESCRIPTORS: u64 = 500;

/// Number of clients that never read responses. Each sends up to `PULLS` pulls, whose responses far exceed the server's
/// memory limit.
const NON_READING_CLIENTS: usize = 8;
const PULLS: usize = 3_000;

/// Builds a frame that declares `length`, whatever the real length of `rest` is.
fn frame_with_length(length: u32, rest: &[u8]) -> Vec<u8> {
    [&length.to_be_bytes(), rest].concat()
}

/// Builds a frame from a header word (serialization type and header length) and the header bytes.
fn frame_with_header(word: u32, header: &[u8]) -> Vec<u8> {
    frame_with_length(4 + header.len() as u32, &[&word.to_be_bytes(), header].concat())
}

fn json_header(header: &str) -> Vec<u8> {
    frame_with_header(header.len() as u32, header.as_bytes())
}

/// Returns pseudo-random bytes that are the same in every run.
fn random_bytes(seed: u32, length: usize) -> Vec<u8> {
    let mut state = seed;
    let step = |_| {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        (state >> 24) as u8
    };
    // The first byte makes the frame length invalid, so the server does not wait for more data.
    [0x7f].into_iter().chain((0..length).map(step)).collect()
}

fn malformed_inputs() -> Vec<(&'static str, Vec<u8>)> {
    vec![
        ("HTTP", b"GET /metrics HTTP/1.1\r\nHost: broker\r\n\r\n".to_vec()),
        ("noise", random_bytes(1, 4_096)),
        ("more noise", random_bytes(2, 100_000)),
        ("length 0", frame_with_length(0, &[])),
        ("length 3", frame_with_length(3, &[0, 0, 0])),
        ("length -1", frame_with_length(u32::MAX, &[])),
        ("length -2^31", frame_with_length(1 << 31, &[0; 64])),
        ("a byte more than 16 MiB", frame_with_length((16 << 20) + 1, &[])),
        ("2 GiB", frame_with_length(i32::MAX as u32, &[0; 64])),
        ("a header longer than its frame", frame_with_length(8, &[0, 0, 1, 0, 0, 0, 0, 0])),
        ("an unknown header codec", frame_with_header(0x0700_0004, b"abcd")),
        ("truncated JSON", json_header("{\"code\":10,\"opaque\":")),
        ("JSON that is not an object", json_header("[10]")),
        ("JSON, 100,000 deep", json_header(&"[".repeat(100_000))),
        ("fields, 100,000 deep", json_header(&format!("{{\"code\":10,\"extFields\":{}", "{\"a\":".repeat(100_000)))),
        ("a header that is not UTF-8", frame_with_header(4, b"\xff\xfe\xfd\xfc")),
        ("a short binary header", frame_with_header(0x0100_0003, b"abc")),
    ]
}

/// Sends each malformed input to each port and asserts that the server closes the connection. Returns the number of
/// connections closed.
pub async fn check_malformed_input_closes(program: &Program) -> TestResult<usize> {
    let fast_address = Program::fast_address(&program.default_broker)?;
    let mut count = 0;
    for address in [&program.default_broker, &fast_address, &program.admin, &program.namesrv] {
        for (name, bytes) in malformed_inputs() {
            let mut stream = TcpStream::connect(address).await?;
            // Ignore a write error, because the server may close the connection before everything is written.
            let _ = stream.write_all(&bytes).await;
            let closed = tokio::time::timeout(DEADLINE, wait_for_close(&mut stream)).await;
            assert!(closed.is_ok_and(|closed| closed), "{name}: the server responded or kept the connection open");
            count += 1;
        }
    }
    Ok(count)
}

/// Waits for the server to close the connection. Returns `false` if data arrives instead.
async fn wait_for_close(stream: &mut TcpStream) -> bool {
    match stream.read(&mut [0; 64]).await {
        Ok(read) => read == 0,
        Err(error) => matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe),
    }
}

/// Encodes a send request. The header fields "a" to "h" are the producer group, topic, default topic, default queue
/// count, queue ID, system flag, born timestamp and flag.
fn send_frame(body_bytes: usize) -> Bytes {
    let mut command = Command { code: request::SEND_MESSAGE_V2, ..Command::default() };
    for (name, value) in
        [("a", "g"), ("b", "Half"), ("c", "TBW102"), ("d", "4"), ("e", "0"), ("f", "0"), ("g", "0"), ("h", "0")]
    {
        command.ext.set(name, value);
    }
    command.body = vec![b'h'; body_bytes].into();
    frame::encode_to_bytes(&command)
}

/// Opens connections that each send part of a 2 MiB frame. Half of them omit only the last byte, which in total exceeds
/// the server's limit for partial frames. The others send only the first 100 bytes.
pub async fn partial_frames(program: &Program) -> TestResult<Vec<TcpStream>> {
    let bytes = send_frame(2 << 20);
    let mut streams = Vec::new();
    for number in 0..PARTIAL_FRAMES {
        let mut stream = TcpStream::connect(&program.default_broker).await?;
        let end = if number % 2 == 0 { bytes.len() - 1 } else { 100 };
        // The write may block, because the server stops reading when it reaches its memory limit.
        let written = tokio::time::timeout(Duration::from_millis(20), stream.write_all(&bytes[..end])).await;
        if let Ok(written) = written {
            written?;
        }
        streams.push(stream);
    }
    Ok(streams)
}

/// Sends a frame one byte at a time, so that the connection is never idle, until the server closes the connection.
pub async fn drip_frame(program: &Program) -> TestResult<()> {
    let mut stream = TcpStream::connect(&program.default_broker).await?;
    let bytes = send_frame(1 << 20);
    let dripping = async {
        for byte in &bytes {
            if stream.write_all(&[*byte]).await.is_err() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    assert!(
        tokio::time::timeout(DEADLINE, dripping).await.is_ok(),
        "the server never closed a connection that sends a frame byte by byte"
    );
    Ok(())
}

/// Opens connections that send nothing. If the file descriptor limit is too low, reports a skip and returns `None`.
pub async fn idle_connections(program: &Program) -> TestResult<Option<Vec<TcpStream>>> {
    if !has_open_files(IDLE_CONNECTIONS as u64 + OTHER_DESCRIPTORS) {
        return Ok(None);
    }
    let addresses = [
        &program.default_broker,
        &program.read_only_broker,
        &program.write_only_broker,
        &program.admin,
        &program.namesrv,
    ];
    let mut streams = Vec::new();
    for address in addresses.iter().cycle().take(IDLE_CONNECTIONS) {
        streams.push(TcpStream::connect(address).await?);
    }
    Ok(Some(streams))
}

/// Waits until the server has closed all of these connections.
pub async fn wait_until_all_closed(description: &str, streams: Vec<TcpStream>) {
    let closing = async {
        for mut stream in streams {
            assert!(wait_for_close(&mut stream).await, "{description}: received a response without a complete request");
        }
    };
    assert!(tokio::time::timeout(DEADLINE, closing).await.is_ok(), "{description}: still open");
}

/// Sends messages so large that every pull response is about 256 KiB.
pub async fn send_large_messages(program: &Program) -> TestResult<()> {
    let peer = TestClient::new();
    let body = "b".repeat(60_000);
    for _ in 0..16 {
        peer.send(&program.default_broker, "Big", &body).await?;
    }
    // Wait for the messages, because they become readable shortly after the send returns.
    assert!(!peer.pull_all(&program.default_broker, "Big", 16).await?.is_empty());
    Ok(())
}

/// Opens connections that pull gigabytes of messages and never read the responses.
pub async fn non_reading_connections(program: &Program) -> TestResult<Vec<TcpStream>> {
    let mut streams = Vec::new();
    for _ in 0..NON_READING_CLIENTS {
        let mut stream = TcpStream::connect(&program.default_broker).await?;
        for opaque in 0..PULLS {
            // The server stops reading or closes the connection long before the last pull.
            let pull = big_pull(opaque);
            let write = tokio::time::timeout(Duration::from_millis(200), stream.write_all(&pull));
            if !matches!(write.await, Ok(Ok(()))) {
                break;
            }
        }
        streams.push(stream);
    }
    Ok(streams)
}

fn big_pull(opaque: usize) -> Bytes {
    let opaque = i32::try_from(opaque).unwrap_or(i32::MAX);
    let mut command = Command { code: request::PULL_MESSAGE, opaque, ..Command::default() };
    PullRequest {
        consumer_group: "glutton",
        topic: "Big",
        queue_offset: QueueOffset(0),
        max_msg_nums: 32,
        sys_flag: sys_flag::pull::SUBSCRIPTION,
        subscription: Some("*"),
        expression_type: Some("TAG"),
        ..PullRequest::default()
    }
    .encode(&mut command.ext);
    frame::encode_to_bytes(&command)
}
