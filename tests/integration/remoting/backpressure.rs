//! Tests of backpressure: a limit pauses reading, rejects a request or closes the connection, and a paused connection
//! resumes.
//!
//! The test service echoes an `ECHO` request at once, and holds a `HOLD` or `SEND` request until the test calls
//! `release`. It responds to `blob` and `READ` requests with a body of the requested size. `READ` and `READ_HELD` first
//! wait for capacity in the outbox, which is a connection's queue of unsent frames.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use mqcontainer_env::{Clock, SystemClock};
use mqcontainer_ports::{Admission, AdmissionLimits, Lane, LaneLimits};
use mqcontainer_protocol::codes::response::SYSTEM_BUSY;
use mqcontainer_protocol::requests::Port;
use mqcontainer_remoting::{CloseReason, Limits, Service};

use crate::support::remoting::*;

#[tokio::test]
async fn requests_in_flight_pause_reading() {
    let server = Server::start(Limits { inflight_per_connection: 10, ..Limits::default() });
    let mut peer = server.peer().await;
    let commands: Vec<_> = (0..100).map(|n| request(HOLD, n, b"held")).collect();
    peer.send_bytes(&encode_frames(&commands)).await;
    for round in 0..10 {
        until("ten requests are held", || server.service.held() == 10).await;
        server.assert_serves_new_client().await;
        assert_eq!(server.service.held(), 10);
        server.service.release(10);
        for n in 0..10 {
            peer.expect_echo(round * 10 + n, b"held").await;
        }
    }
    assert_eq!(server.service.held(), 0);
}

#[tokio::test]
async fn oneways_in_flight_pause_reading_too() {
    let server = Server::start(Limits { inflight_per_connection: 10, ..Limits::default() });
    let mut peer = server.peer().await;
    let commands: Vec<_> = (0..30).map(|n| oneway(HOLD, n)).chain([request(ECHO, 30, b"last")]).collect();
    peer.send_bytes(&encode_frames(&commands)).await;
    for dispatched in [10, 20, 30] {
        until("ten more oneway requests are dispatched", || {
            server.service.oneways.load(Ordering::SeqCst) == dispatched
        })
        .await;
        server.service.release(10);
    }
    peer.expect_echo(30, b"last").await;
}

#[tokio::test]
async fn bytes_in_flight_pause_all_readers_and_wake_them() {
    let server = Server::start(Limits { request_bytes: 2000, ..Limits::default() });
    let mut first = server.peer().await;
    let mut second = server.peer().await;
    first.send_bytes(&encode_frames(&[request(HOLD, 1, &[1; 1500]), request(HOLD, 2, &[2; 1500])])).await;
    until("two requests are held", || server.service.held() == 2).await;
    let bytes_read = server.count(|c| &c.bytes_in);
    second.send(&request(HOLD, 3, &[3; 1500])).await;
    until("the third request is read", || server.count(|c| &c.bytes_in) > bytes_read).await;
    assert_eq!(server.service.held(), 2);
    server.service.release(2);
    first.expect_echo(1, &[1; 1500]).await;
    first.expect_echo(2, &[2; 1500]).await;
    until("the third request is held", || server.service.held() == 1).await;
    server.service.release(1);
    second.expect_echo(3, &[3; 1500]).await;
    assert_eq!(server.transport.request_bytes(), 0);
}

#[tokio::test]
async fn reading_pauses_for_a_peer_that_does_not_read() {
    const BLOB_BYTES: usize = 256 << 10;
    let limits = Limits { outbox_pause_bytes: 1 << 20, idle: Duration::from_millis(500), ..Limits::default() };
    let server = Server::start(limits);
    let mut peer = server.peer().await;
    // The 1000 responses would total 250 MiB. The requests are small, so that the client does not block on its own send
    // buffer.
    let commands: Vec<_> = (0..1000).map(|n| blob(n, BLOB_BYTES)).collect();
    peer.send_bytes(&encode_frames(&commands)).await;
    let mut peak = 0;
    until("the slow peer's connection is closed", || {
        peak = peak.max(server.transport.outbound_bytes());
        server.counters().closed(CloseReason::SlowPeer) == 1
    })
    .await;
    // The peak is the pause threshold plus the responses queued between two checks of that threshold.
    assert!((1 << 20..100 * BLOB_BYTES).contains(&peak), "{peak} bytes were queued");
    assert!(server.count(|c| &c.frames_in) < 1000, "the server should have stopped reading");
    assert_eq!(server.transport.outbound_bytes(), 0);
    server.assert_serves_new_client().await;
}

#[tokio::test]
async fn outbox_overflow_closes_the_connection() {
    let server = Server::start(Limits { outbox_bytes: 1 << 20, ..Limits::default() });
    let mut peer = server.peer().await;
    let commands: Vec<_> = (0..100).map(|n| request(HOLD, n, &[n as u8; 100_000])).collect();
    peer.send_bytes(&encode_frames(&commands)).await;
    until("all requests are held", || server.service.held() == 100).await;
    server.service.release(100);
    until("the slow peer's connection is closed", || server.counters().closed(CloseReason::SlowPeer) == 1).await;
    assert_eq!((server.transport.outbound_bytes(), server.transport.request_bytes()), (0, 0));
    server.assert_serves_new_client().await;
}

#[tokio::test]
async fn a_peer_that_reads_late_gets_everything() {
    let server = Server::start(Limits { outbox_pause_bytes: 100_000, ..Limits::default() });
    let mut peer = server.peer().await;
    let commands: Vec<_> = (0..200).map(|n| blob(n, 100_000)).collect();
    peer.send_bytes(&encode_frames(&commands)).await;
    until("responses are queued", || server.transport.outbound_bytes() > 100_000).await;
    for n in 0..200 {
        let response = peer.receive().await.expect("the server should respond");
        assert_eq!((response.opaque, response.body.len()), (n, 100_000));
    }
}

/// Consumers request far more data than the server may queue for them, but they read steadily.
#[tokio::test]
async fn steady_reader_receives_all_responses() {
    const PEERS: usize = 8;
    const RESPONSES: i32 = 60;
    const BYTES: usize = 400_000;
    let limits =
        Limits { outbox_pause_bytes: 1 << 20, outbox_bytes: 4 << 20, outbound_bytes: 4 << 20, ..Limits::default() };
    let server = Server::start(limits);
    let mut peers = Vec::new();
    for _ in 0..PEERS {
        let mut peer = server.peer().await;
        let commands: Vec<_> = (0..RESPONSES).map(|n| sized_request(READ, n, BYTES)).collect();
        peer.send_bytes(&encode_frames(&commands)).await;
        peers.push(peer);
    }
    let mut peak = 0;
    for _ in 0..RESPONSES {
        for peer in &mut peers {
            let response = peer.receive().await.expect("no connection should be closed");
            assert_eq!((response.code, response.body.len()), (0, BYTES));
            peak = peak.max(server.transport.outbound_bytes());
        }
    }
    // The peak is the limit plus one response per peer, because their reads may have started at the same time.
    assert!(peak <= (4 << 20) + PEERS * BYTES, "{peak} bytes were queued");
    assert_eq!((server.transport.outbound_bytes(), server.transport.request_bytes()), (0, 0));
}

/// The size of the responses is unknown when the first reads start, so together they exceed the outbox limit. A small
/// response queued after them must not get the connection closed.
#[tokio::test]
async fn unexpectedly_large_responses_do_not_mark_a_peer_slow() {
    const READS: i32 = 16;
    const BYTES: usize = 2 << 20;
    let limits = Limits { outbox_bytes: 1 << 20, ..Limits::default() };
    let server = Server::start(limits);
    let mut peer = server.peer().await;
    let body = vec![7; BYTES];
    let reads: Vec<_> = (0..READS).map(|n| request(READ_HELD, n, &body)).collect();
    peer.send_bytes(&encode_frames(&reads)).await;
    until("all reads have started", || server.service.held() == 16).await;
    peer.send(&request(HOLD, READS, b"small")).await;
    until("the small request is held", || server.service.held() == 17).await;
    server.service.release(16);
    assert!(server.transport.outbound_bytes() > 16 << 20, "the responses should still be queued");
    server.service.release(1);
    server.service.only_connection().push(oneway(ECHO, 0)).unwrap();
    for n in 0..READS {
        peer.expect_echo(n, &body).await;
    }
    peer.expect_echo(READS, b"small").await;
    assert_eq!(peer.receive().await.map(|pushed| pushed.code), Some(ECHO));
    assert_eq!(server.counters().closed(CloseReason::SlowPeer), 0);
}

/// A peer that never reads holds its share of the outbound buffer until it is closed. Other peers keep their shares.
#[tokio::test]
async fn stalled_reader_is_closed_while_others_continue() {
    let limits = Limits { outbound_bytes: 2 << 20, idle: Duration::from_millis(500), ..Limits::default() };
    let server = Server::start(limits);
    let commands: Vec<_> = (0..100).map(|n| sized_request(READ, n, 400_000)).collect();
    let mut stalled_peer = server.peer().await;
    stalled_peer.send_bytes(&encode_frames(&commands)).await;
    until("responses are queued", || server.transport.outbound_bytes() > 0).await;
    let mut reading_peer = server.peer().await;
    reading_peer.send_bytes(&encode_frames(&commands)).await;
    for n in 0..100 {
        assert_eq!(reading_peer.receive().await.map(|response| response.body.len()), Some(400_000), "{n}");
    }
    until("the stalled peer's connection is closed", || server.counters().closed(CloseReason::SlowPeer) == 1).await;
    drop(reading_peer);
    until("all request memory is released", || server.transport.request_bytes() == 0).await;
    assert_eq!(server.transport.outbound_bytes(), 0);
}

#[tokio::test]
async fn connections_beyond_the_limit_are_closed_at_once() {
    let server = Server::start(Limits { connections: 3, ..Limits::default() });
    let mut peers = Vec::new();
    for n in 0..3 {
        let mut peer = server.peer().await;
        peer.send(&request(ECHO, n, b"")).await;
        peer.expect_echo(n, b"").await;
        peers.push(peer);
    }
    server.peer().await.expect_closed().await;
    assert_eq!((server.count(|c| &c.refused), server.transport.open_connections()), (1, 3));
    drop(peers.pop());
    until("the server is below its connection limit", || server.transport.open_connections() == 2).await;
    server.assert_serves_new_client().await;
}

#[tokio::test]
async fn a_busy_broker_refuses_sends_and_still_takes_heartbeats() {
    // A lane is a class of requests (send, fetch or control) with its own limit on the requests in flight.
    let lane = LaneLimits { requests: 2, bytes: 1 << 20 };
    let limits = AdmissionLimits { send: lane, fetch: lane, control: lane, ..AdmissionLimits::default() };
    let admission = Admission::new(Port::Broker, limits, Arc::new(SystemClock::new()));
    let server = Server::start_with(Limits::default(), Some(&admission));
    let mut peer = server.peer().await;
    let sends: Vec<_> = (0..3).map(|n| request(SEND, n, b"message")).collect();
    peer.send_bytes(&encode_frames(&sends)).await;
    let refused = peer.receive().await.unwrap();
    assert_eq!((refused.opaque, refused.code), (2, SYSTEM_BUSY));
    assert_eq!(
        refused.remark.as_deref(),
        Some(
            "[OVERLOAD]system busy, start flow control for a while: the server has 2 send requests in flight, limit 2 \
             (fixed)"
        )
    );
    peer.send(&request(ECHO, 4, b"heartbeat")).await;
    peer.expect_echo(4, b"heartbeat").await;
    assert_eq!(admission.in_flight(Lane::Send).0, 2);
    server.service.release(2);
    peer.expect_echo(0, b"message").await;
    peer.expect_echo(1, b"message").await;
    assert_eq!((admission.in_flight(Lane::Send), admission.refused(Lane::Send)), ((0, 0), 1));
    peer.send(&request(SEND, 5, b"again")).await;
    until("the new send is admitted", || server.service.held() == 1).await;
    drop(peer);
    until("the connection is closed", || server.count(|c| &c.active) == 0).await;
    server.service.release(1);
    assert_eq!(admission.in_flight(Lane::Send), (0, 0));
}

/// A broker with a hung disk never responds to sends. However many brokers hang, a healthy broker must still have
/// capacity for requests.
#[tokio::test]
async fn hung_brokers_leave_capacity_for_others() {
    const HUNG_BROKERS: usize = 5;
    let limits = Limits { request_bytes: 24 << 20, ..Limits::default() };
    let server = Server::start(limits);
    server.transport.set_lane_count((HUNG_BROKERS + 1) * Lane::ALL.len());
    let clock = Arc::new(SystemClock::new());
    let open_port = || {
        let clock = Arc::clone(&clock) as Arc<dyn Clock>;
        let limits = AdmissionLimits { stall_timeout: Duration::from_millis(20), ..AdmissionLimits::default() };
        let admission = Admission::new(Port::Broker, limits, clock);
        let service = Arc::clone(&server.service) as Arc<dyn Service>;
        server.port_table.open(&owner(), "127.0.0.1:0".parse().unwrap(), Some(&admission), service).unwrap()
    };
    let ports: Vec<_> = (0..=HUNG_BROKERS).map(|_| open_port()).collect();
    let sends: Vec<_> = (0..100).map(|n| request(SEND, n, &[0; 100_000])).collect();
    let mut hung_peers = Vec::new();
    for port in &ports[..HUNG_BROKERS] {
        let mut peer = Peer::connect(port.address()).await;
        peer.send_bytes(&encode_frames(&sends)).await;
        // Admitted sends never get a response, so the first response is a rejection.
        let response = peer.receive().await.unwrap();
        assert_eq!(response.code, SYSTEM_BUSY, "{:?}", response.remark);
        hung_peers.push(peer);
    }
    server.assert_serves_new_client().await;
    let held = server.service.held();
    let mut healthy = Peer::connect(ports[HUNG_BROKERS].address()).await;
    for n in 0..3 {
        healthy.send(&request(SEND, n, &[0; 100_000])).await;
    }
    until("the healthy broker's sends are admitted", || server.service.held() == held + 3).await;
}

/// Starts a server whose send lane holds 1 MiB, and lets ten peers each send a request of 300,000 bytes. Each
/// returned task yields the response code of one request.
async fn start_large_sends(stall_timeout: Duration) -> (Server, Arc<Admission>, Vec<tokio::task::JoinHandle<i32>>) {
    let send = LaneLimits { requests: 100, bytes: 1 << 20 };
    let limits = AdmissionLimits { send, stall_timeout, ..AdmissionLimits::default() };
    let admission = Admission::new(Port::Broker, limits, Arc::new(SystemClock::new()));
    let server = Server::start_with(Limits::default(), Some(&admission));
    let mut response_codes = Vec::new();
    for _ in 0..10 {
        let mut peer = server.peer().await;
        response_codes.push(tokio::spawn(async move {
            peer.send(&request(SEND, 0, &vec![0; 300_000])).await;
            peer.receive().await.unwrap().code
        }));
    }
    (server, admission, response_codes)
}

#[tokio::test]
async fn large_sends_wait_and_leave_room_for_small_ones() {
    let (server, admission, response_codes) = start_large_sends(DEADLINE).await;
    until("three large sends are held", || server.service.held() == 3).await;
    let mut small = server.peer().await;
    small.send(&request(SEND, 0, b"small")).await;
    until("the small send is held too", || server.service.held() == 4).await;
    for _ in 0..11 {
        until("a send is held", || server.service.held() > 0).await;
        assert!(admission.in_flight(Lane::Send).1 <= 1 << 20);
        server.service.release(1);
    }
    for code in response_codes {
        assert_eq!(code.await.unwrap(), 0);
    }
    assert_eq!((admission.refused(Lane::Send), server.transport.partial_bytes()), (0, 0));
}

#[tokio::test]
async fn large_sends_to_a_stalled_broker_are_refused() {
    let (server, admission, _response_codes) = start_large_sends(Duration::from_millis(20)).await;
    until("each send is held or refused", || server.service.held() + admission.refused(Lane::Send) == 10).await;
    assert!(admission.refused(Lane::Send) >= 4, "at most three sends with a reservation and three without are held");
}
