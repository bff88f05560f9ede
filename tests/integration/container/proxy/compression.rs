//! Compressed gRPC calls, and compressed bodies that are large once decompressed.

use std::io::{Read, Write};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::{GzEncoder, ZlibEncoder};
use mqcontainer_proxy::api::*;
use prost::Message as _;

use super::client::*;
use super::*;
use crate::support::send_command;

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn compressed_frame(payload: &[u8]) -> Vec<u8> {
    [&[1], &(payload.len() as u32).to_be_bytes()[..], payload].concat()
}

async fn send_compressed(client: &Client, payload: &[u8]) -> Call {
    let mut call = client.open("SendMessage").await;
    call.write(compressed_frame(payload), true);
    call
}

/// Returns an encoded `SendMessageRequest` with one message whose body has `body_bytes` bytes.
fn send_request(body_bytes: usize) -> Vec<u8> {
    SendMessageRequest { messages: vec![Message { body: vec![b'x'; body_bytes].into(), ..message("id") }] }
        .encode_to_vec()
}

#[apply(simulated_test!)]
async fn gzip_calls_are_served() {
    let cluster = Cluster::with_topic("NORMAL", "").await;
    let mut client = cluster.client("c").await;
    client.headers.push(("grpc-encoding", "gzip".to_owned()));
    for body_bytes in [10, 600_000] {
        let mut call = send_compressed(&client, &gzip(&send_request(body_bytes))).await;
        assert_eq!(call.next::<SendMessageResponse>().await.unwrap().status, Some(Code::Ok.into()));
        assert!(client.next_message(&simple_poll(HOUR)).await.body == vec![b'x'; body_bytes]);
    }
    let mut telemetry = client.open("Telemetry").await;
    let settings = Settings {
        client_type: Some(ClientType::Producer.into()),
        pub_sub: Some(settings::PubSub::Publishing(Publishing::default())),
        ..Settings::default()
    };
    let command = TelemetryCommand { status: None, command: Some(telemetry_command::Command::Settings(settings)) };
    telemetry.write(compressed_frame(&gzip(&command.encode_to_vec())).repeat(2), false);
    assert!(telemetry.next_command().await.is_some() && telemetry.next_command().await.is_some());
}

#[apply(simulated_test!)]
async fn an_invalid_compressed_request_fails_only_its_own_call() {
    let cluster = Cluster::with_topic("NORMAL", "grpcMaxInboundMessageSize = \"1MiB\"").await;
    let client = cluster.client("c").await;
    let valid = gzip(&send_request(10));
    let (too_large, truncated) = (gzip(&send_request(1 << 20)), &valid[..valid.len() - 1]);
    // The gRPC statuses are RESOURCE_EXHAUSTED (8), INVALID_ARGUMENT (3) and UNIMPLEMENTED (12). The last payload is
    // the magic number of Zstandard.
    for (payload, status) in [(&too_large[..], "8"), (truncated, "3"), (b"\x28\xb5\x2f\xfd", "12")] {
        assert_eq!(send_compressed(&client, payload).await.status().await, status);
    }
    client.send(message("next")).await;
}

#[apply(simulated_test!)]
async fn decompressed_bytes_count_against_the_memory_budget() {
    let cluster = Cluster::with_topic("NORMAL", "limits.request_bytes = \"1MiB\"").await;
    let client = cluster.client("c").await;
    // gRPC status 8 is `RESOURCE_EXHAUSTED`.
    assert_eq!(send_compressed(&client, &gzip(&send_request(2 << 20))).await.status().await, "8");
}

#[apply(simulated_test!)]
async fn a_body_is_not_decompressed_beyond_what_the_client_accepts() {
    let cluster = Cluster::with_topic("NORMAL", "").await;
    let body = vec![b'x'; 4 << 20];
    let mut zlib = ZlibEncoder::new(Vec::new(), Compression::fast());
    zlib.write_all(&body).unwrap();
    let mut send = send_command(TOPIC, None, zlib.finish().unwrap().into());
    // The header field `f` is `sysFlag`, and 0x301 marks the body as compressed with zlib.
    send.ext.set("f", 0x301);
    for (language, encoding) in [("JAVA", Encoding::Identity), ("DOTNET", Encoding::Gzip), ("HTTP", Encoding::Gzip)] {
        cluster.call_all_brokers(send.clone()).await;
        let mut client = cluster.client(language).await;
        client.headers.push(("x-mq-language", language.to_owned()));
        let received = client.next_message(&simple_poll(HOUR)).await;
        assert_eq!(system_properties(&received).body_encoding(), encoding, "{language}");
        let mut decoded = received.body.to_vec();
        if encoding == Encoding::Gzip {
            decoded.clear();
            GzDecoder::new(&received.body[..]).read_to_end(&mut decoded).unwrap();
        }
        assert!(decoded == body, "{language}");
    }
}
