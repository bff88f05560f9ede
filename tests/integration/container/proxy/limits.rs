//! Resource limits of the Proxy, which keep one client from starving the others.

use mqcontainer_proxy::api::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::client::*;
use super::*;

const LONG_POLLS_METRIC: &str = "mqcontainer_proxy_long_polls";
/// The bytes of requests and responses that the Proxy holds in memory.
const HELD_BYTES_METRIC: &str = "mqcontainer_proxy_held_bytes";

/// The gRPC status of a call that exceeds a limit.
const RESOURCE_EXHAUSTED: &str = "8";

#[apply(simulated_test!)]
async fn consecutive_pings_are_all_acknowledged() {
    let cluster = Cluster::with_topic("NORMAL", "").await;
    let socket = tokio::net::TcpStream::connect(cluster.client("c").await.address).await.unwrap();
    let (_calls, mut connection) = h2::client::handshake(socket).await.unwrap();
    let mut pings = connection.ping_pong().unwrap();
    tokio::spawn(connection);
    for _ in 0..4 {
        tokio::time::timeout(crate::support::DEADLINE, pings.ping(h2::Ping::opaque())).await.unwrap().unwrap();
    }
}

/// The frame after the pings is never completed, as in a slow upload. A Proxy that postponed the pings until the end of
/// that frame would never acknowledge them.
#[apply(simulated_test!)]
async fn pings_are_acknowledged_during_an_upload() {
    const SETTINGS: u8 = 4;
    const PING: u8 = 6;
    // An HTTP/2 frame header has nine bytes: a length of three bytes, the frame type, the flags and the stream id.
    let frame = |kind: u8, payload: &[u8]| [&[0, 0, payload.len() as u8, kind, 0, 0, 0, 0, 0], payload].concat();
    let cluster = Cluster::with_topic("NORMAL", "").await;
    let mut socket = tokio::net::TcpStream::connect(cluster.client("c").await.address).await.unwrap();
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    let unfinished = frame(SETTINGS, &[0; 60])[..20].to_vec();
    let sent = [preface, frame(SETTINGS, &[]), frame(PING, &[1; 8]), frame(PING, &[2; 8]), unfinished];
    socket.write_all(&sent.concat()).await.unwrap();
    let read_pongs = async {
        let mut pongs = Vec::new();
        while pongs.len() < 2 {
            let mut header = [0; 9];
            socket.read_exact(&mut header).await.unwrap();
            let mut payload = vec![0; header[2].into()];
            socket.read_exact(&mut payload).await.unwrap();
            pongs.extend((header[3] == PING).then_some(payload));
        }
        pongs
    };
    assert_eq!(tokio::time::timeout(crate::support::DEADLINE, read_pongs).await.unwrap(), [[1; 8], [2; 8]]);
}

#[apply(simulated_test!)]
async fn long_polls_are_limited_and_do_not_block_acks() {
    let cluster = Cluster::with_topic(
        "NORMAL",
        "grpcMaxConcurrentCallsPerConnection = 4\nlimits.long_polls = \
         3\ngrpcClientConsumerMaxLongPollingTimeoutMillis = \"1h\"",
    )
    .await;
    let (mut greedy, other) = (cluster.client("greedy").await, cluster.client("other").await);
    greedy.deadline = "1H";
    greedy.send(message("m")).await;
    let received = greedy.next_message(&push_poll()).await;
    let mut pending_polls = Vec::new();
    for (client, polls) in [(&greedy, 2), (&other, 3)] {
        while pending_polls.len() < polls {
            pending_polls.push(client.start("ReceiveMessage", &push_poll()).await);
        }
        cluster.until_metric(LONG_POLLS_METRIC, polls as f64).await;
        assert_eq!(client.receive(&push_poll()).await.0, Code::TooManyRequests);
    }
    assert_eq!(greedy.ack(&received).await, Code::Ok);
    drop((greedy, other));
    cluster.until_metric(LONG_POLLS_METRIC, 0.0).await;
}

/// A session is the state that the Proxy keeps for one client id.
#[apply(simulated_test!)]
async fn sessions_are_bounded() {
    let cluster = Cluster::with_topic("NORMAL", "limits.sessions = 1").await;
    let (first, second) = (cluster.client("first").await, cluster.client("second").await);
    assert_eq!(first.call_for_code("Heartbeat", &heartbeat()).await, Code::Ok);
    assert_eq!(second.call_for_code("Heartbeat", &heartbeat()).await, Code::TooManyRequests);
    assert_eq!(second.open("Telemetry").await.status().await, RESOURCE_EXHAUSTED);
    assert_eq!(
        first.call_for_code("NotifyClientTermination", &NotifyClientTerminationRequest::default()).await,
        Code::Ok
    );
    assert_eq!(second.call_for_code("Heartbeat", &heartbeat()).await, Code::Ok);
}

fn large_message(id: &str) -> Message {
    Message { body: vec![7; 400_000].into(), ..message(id) }
}

#[tokio::test]
async fn a_client_that_stops_reading_neither_blocks_others_nor_keeps_messages() {
    let cluster = Cluster::with_topic("NORMAL", "limits.response_bytes = \"1MiB\"").await;
    let (stuck, other) = (cluster.client("stuck").await, cluster.client("other").await);
    other.send(large_message("unread")).await;
    let _unread = stuck.start("ReceiveMessage", &simple_poll(HOUR)).await;
    until("the Proxy holds an unread response", || async {
        cluster.metric(&[HELD_BYTES_METRIC, "response"]).await > 0.0
    })
    .await;
    other.send(large_message("no-room")).await;
    assert_eq!(stuck.receive(&simple_poll(HOUR)).await.0, Code::TooManyRequests);
    assert_eq!(system_properties(&other.next_message(&simple_poll(HOUR)).await).message_id, "no-room");
    drop(stuck);
    assert_eq!(system_properties(&other.next_message(&simple_poll(HOUR)).await).message_id, "unread");
    cluster.until_metric(HELD_BYTES_METRIC, 0.0).await;
}

#[apply(simulated_test!)]
async fn unfinished_requests_use_only_their_connections_share_of_memory() {
    let cluster = Cluster::with_topic("NORMAL", "limits.request_bytes = \"1MiB\"").await;
    let (stuck, request) = (cluster.client("stuck").await, SendMessageRequest { messages: vec![large_message("m")] });
    let mut unfinished = stuck.open("SendMessage").await;
    unfinished.write(mqcontainer_proxy::grpc::frames::encode_frame(&request)[..200_000].to_vec(), false);
    cluster.until_metric(HELD_BYTES_METRIC, 200_000.0).await;
    assert_eq!(stuck.start("SendMessage", &request).await.status().await, RESOURCE_EXHAUSTED);
    stuck.send(message("small")).await;
    cluster.client("other").await.send(large_message("m")).await;
    drop(stuck);
    cluster.until_metric(HELD_BYTES_METRIC, 0.0).await;
}

#[apply(simulated_test!)]
async fn an_idle_connection_is_closed_unless_it_has_a_stream() {
    let cluster = Cluster::with_topic("NORMAL", "grpcClientIdleTimeMills = 1000").await;
    let listening = cluster.client("listening").await;
    let _telemetry = listening.open_telemetry(producer_settings()).await;
    for _ in 0..4 {
        let idle = cluster.client("idle").await;
        until("the idle connection is closed", || async { idle.connection.is_finished() }).await;
    }
    listening.send(message("m")).await;
}
