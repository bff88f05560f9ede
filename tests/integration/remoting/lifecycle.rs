//! Tests of opening and closing ports and connections.
//!
//! The test service echoes an `ECHO` request at once, and holds a `HOLD` request until the test releases it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use mqcontainer_env::SystemClock;
use mqcontainer_ports::{Admission, AdmissionLimits, Error};
use mqcontainer_protocol::codes::request::PULL_MESSAGE;
use mqcontainer_protocol::codes::response::{SERVICE_NOT_AVAILABLE, SYSTEM_ERROR};
use mqcontainer_protocol::command::FLAG_RESPONSE;
use mqcontainer_protocol::requests::Port;
use mqcontainer_remoting::{CloseReason, Limits, ReplySlot, Service};

use crate::support::remoting::*;

#[apply(simulated_test!)]
async fn idle_connections_are_closed() {
    let server = Server::start(Limits { idle: Duration::from_millis(100), ..Limits::default() });
    let mut silent = server.peer().await;
    let mut used = server.peer().await;
    used.send(&request(ECHO, 1, b"")).await;
    used.expect_echo(1, b"").await;
    silent.expect_closed().await;
    used.expect_closed().await;
    until("both connections are counted as closed for idleness", || server.counters().closed(CloseReason::Idle) == 2)
        .await;
    assert_eq!(server.service.closed.load(Ordering::SeqCst), 2);
}

#[tokio::test]
async fn closing_port_drains_pending_responses() {
    let server = Server::start(Limits { drain: DEADLINE, ..Limits::default() });
    let mut peer = server.peer().await;
    let mut idle = server.peer().await;
    let commands: Vec<_> = (0..5).map(|n| request(HOLD, n, b"last words")).collect();
    peer.send_bytes(&encode_frames(&commands)).await;
    until("all requests are held", || server.service.held() == 5).await;
    let Server { service, port, port_table, .. } = server;
    let closing = tokio::spawn(port.close());
    idle.expect_closed().await;
    // Requests that arrive after the port has started to close are not read.
    peer.send(&request(ECHO, 9, b"too late")).await;
    service.release(5);
    for n in 0..5 {
        peer.expect_echo(n, b"last words").await;
    }
    peer.expect_closed().await;
    with_deadline(closing).await.unwrap();
    assert_eq!(port_table.ports().len(), 0);
    assert_eq!(service.closed.load(Ordering::SeqCst), 2);
}

#[tokio::test]
async fn a_closing_port_responds_to_the_next_pull_of_a_consumer() {
    let admission = Admission::new(Port::Broker, AdmissionLimits::default(), Arc::new(SystemClock::new()));
    let server = Server::start_with(Limits { drain: DEADLINE, ..Limits::default() }, Some(&admission));
    let mut idle = server.peer().await;
    let mut consumer = server.peer().await;
    consumer.send_bytes(&encode_frames(&[request(PULL_MESSAGE, 1, b""), request(HOLD, 2, b"")])).await;
    assert_eq!(consumer.receive().await.map(|response| response.opaque), Some(1));
    until("the request is held", || server.service.held() == 1).await;
    let Server { service, port, .. } = server;
    let closing = tokio::spawn(port.close());
    idle.expect_closed().await;
    consumer.send(&request(PULL_MESSAGE, 3, b"")).await;
    assert_eq!(consumer.receive().await.map(|response| response.code), Some(SERVICE_NOT_AVAILABLE));
    let released_at = Instant::now();
    service.release(1);
    consumer.expect_echo(2, b"").await;
    consumer.expect_closed().await;
    assert!(released_at.elapsed() >= Duration::from_millis(250), "the consumer had no time to pull again");
    with_deadline(closing).await.unwrap();
}

#[tokio::test]
async fn drain_times_out() {
    let server = Server::start(Limits { drain: Duration::from_millis(50), ..Limits::default() });
    let mut peer = server.peer().await;
    peer.send(&request(HOLD, 1, b"")).await;
    until("the request is held", || server.service.held() == 1).await;
    let Server { service, port, transport, .. } = server;
    let counters = Arc::clone(port.counters());
    with_deadline(port.close()).await;
    peer.expect_closed().await;
    assert_eq!(counters.closed(CloseReason::Stopped), 1);
    service.release(1);
    assert_eq!((transport.request_bytes(), transport.open_connections()), (0, 0));
}

#[tokio::test]
async fn a_port_can_be_closed_and_opened_again() {
    let server = Server::start(Limits::default());
    let address = server.address();
    let Server { service, port, port_table, .. } = server;
    let mut port = port;
    for round in 0..3 {
        let mut peer = Peer::connect(address).await;
        peer.send(&request(ECHO, round, b"")).await;
        peer.expect_echo(round, b"").await;
        with_deadline(port.close()).await;
        peer.expect_closed().await;
        assert!(tokio::net::TcpStream::connect(address).await.is_err());
        port = port_table.open(&owner(), address, None, Arc::clone(&service) as Arc<dyn Service>).unwrap();
    }
    let listed: Vec<_> = port_table.ports().iter().map(|listed_port| listed_port.address).collect();
    assert_eq!(listed, [address]);
}

#[tokio::test]
async fn port_conflict_error_names_the_owner() {
    let server = Server::start(Limits::default());
    let duplicate = server.port_table.open(
        &Arc::from("broker-b"),
        server.address(),
        None,
        Arc::clone(&server.service) as Arc<dyn Service>,
    );
    match duplicate.err() {
        // `owner` tried to open the port, and `holder` already has it.
        Some(Error::Taken { owner, address, holder }) => {
            assert_eq!((&*owner, address, &*holder), ("broker-b", server.address(), "test"));
        }
        other => panic!("{other:?}"),
    }
    let foreign_listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = foreign_listener.local_addr().unwrap();
    let failed = server.port_table.open(&owner(), taken, None, Arc::clone(&server.service) as Arc<dyn Service>);
    assert!(matches!(failed.err(), Some(Error::Bind { address, .. }) if address == taken));
    assert_eq!(server.port_table.ports().len(), 1, "a failed open must not register a port");
    server.assert_serves_new_client().await;
}

#[tokio::test]
async fn dropping_a_port_or_cancelling_tasks_closes_connections() {
    let server = Server::start(Limits::default());
    let mut peer = server.peer().await;
    peer.send(&request(ECHO, 1, b"")).await;
    peer.expect_echo(1, b"").await;
    let second = server
        .port_table
        .open(&owner(), "127.0.0.1:0".parse().unwrap(), None, Arc::clone(&server.service) as Arc<dyn Service>)
        .unwrap();
    let mut other = Peer::connect(second.address()).await;
    drop(second);
    other.expect_closed().await;
    server.tasks.cancel();
    peer.expect_closed().await;
}

/// A `ReplySlot` accepts the one response to a request. A local slot passes it to a future instead of a connection.
#[tokio::test]
async fn local_reply_slot_delivers_the_response() {
    let sent_request = binary(request(ECHO, 12, b""));
    let (slot, response) = ReplySlot::local(&sent_request);
    slot.respond(request(0, 99, b"here"));
    let response = with_deadline(response).await.unwrap();
    assert_eq!(
        (response.opaque, response.serialization, response.flag),
        (12, sent_request.serialization, FLAG_RESPONSE)
    );
    let (slot, response) = ReplySlot::local(&sent_request);
    drop(slot);
    assert_eq!(with_deadline(response).await.unwrap().code, SYSTEM_ERROR);
}
