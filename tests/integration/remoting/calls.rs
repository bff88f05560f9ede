//! Tests of requests from the server to its clients, and of outgoing connections.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use mqcontainer_env::mailbox::oneshot;
use mqcontainer_env::{SystemClock, Tasks};
use mqcontainer_protocol::codes::request::{GET_CONSUMER_RUNNING_INFO, NOTIFY_CONSUMER_IDS_CHANGED};
use mqcontainer_protocol::command::{Command, FLAG_ONEWAY, FLAG_RESPONSE};
use mqcontainer_remoting::{CallError, Client, CloseReason, Connection, Limits, PushError, Service, Transport};

use crate::support::remoting::*;

/// Connects a peer and exchanges one request. Returns the peer and the server's handle to its connection.
async fn connected_peer(server: &Server) -> (Peer, Connection) {
    let mut peer = server.peer().await;
    peer.send(&request(ECHO, 1, b"")).await;
    peer.expect_echo(1, b"").await;
    let connection = server.service.only_connection();
    (peer, connection)
}

/// Sends a request from the server to its client, in a new task.
fn call(connection: &Connection, timeout: Duration) -> tokio::task::JoinHandle<Result<Command, CallError>> {
    let connection = connection.clone();
    tokio::spawn(async move { connection.call(request(GET_CONSUMER_RUNNING_INFO, 0, b"who are you"), timeout).await })
}

#[tokio::test]
async fn responses_are_matched_in_any_order() {
    let server = Server::start(Limits::default());
    let (mut peer, connection) = connected_peer(&server).await;
    let calls = [call(&connection, DEADLINE), call(&connection, DEADLINE)];
    let mut requests = vec![peer.receive().await.unwrap(), peer.receive().await.unwrap()];
    requests.reverse();
    for received in requests {
        assert_eq!((received.code, received.flag), (GET_CONSUMER_RUNNING_INFO, 0));
        let body = received.opaque.to_string();
        peer.send(&Command { flag: FLAG_RESPONSE, ..request(0, received.opaque, body.as_bytes()) }).await;
    }
    for call in calls {
        let response = with_deadline(call).await.unwrap().unwrap();
        assert_eq!(response.body.to_bytes(), response.opaque.to_string().as_bytes());
    }
}

#[tokio::test]
async fn calls_fail_on_timeout_limit_and_close() {
    let server = Server::start(Limits { calls_per_connection: 2, ..Limits::default() });
    let (mut peer, connection) = connected_peer(&server).await;
    let timeout = Duration::from_millis(20);
    let timed_out = with_deadline(call(&connection, timeout)).await.unwrap();
    assert_eq!(timed_out, Err(CallError::Timeout { remote: connection.remote(), timeout }));
    // A response that arrives after the timeout is ignored.
    let received = peer.receive().await.unwrap();
    peer.send_bytes(&encode_frames(&[
        Command { flag: FLAG_RESPONSE, ..request(0, received.opaque, b"") },
        request(ECHO, 2, b""),
    ]))
    .await;
    peer.expect_echo(2, b"").await;
    let waiting = [call(&connection, DEADLINE), call(&connection, DEADLINE)];
    for _ in 0..2 {
        peer.receive().await.unwrap();
    }
    let too_many = with_deadline(call(&connection, DEADLINE)).await.unwrap();
    assert_eq!(too_many, Err(CallError::TooManyCalls { remote: connection.remote(), limit: 2 }));
    drop(peer);
    for call in waiting {
        assert_eq!(with_deadline(call).await.unwrap(), Err(CallError::Closed(CloseReason::Peer)));
    }
    let after_close = with_deadline(call(&connection, DEADLINE)).await.unwrap();
    assert_eq!(after_close, Err(CallError::Push(PushError::Closed(CloseReason::Peer))));
}

/// Forwards a request from the server to its client, and returns a receiver for the result.
fn forward(connection: &Connection, timeout: Duration) -> oneshot::Receiver<Result<Command, CallError>> {
    let (sender, receiver) = oneshot::channel();
    connection.forward(request(GET_CONSUMER_RUNNING_INFO, 0, b""), timeout, |result| {
        sender.send(result).unwrap();
        None
    });
    receiver
}

#[tokio::test]
async fn forwarded_calls_end_on_timeout_response_and_close() {
    // `slow_frame` shortens the interval of the sweeps.
    let server = Server::start(Limits { slow_frame: Duration::from_millis(10), ..Limits::default() });
    let (mut peer, connection) = connected_peer(&server).await;
    let answered = forward(&connection, DEADLINE);
    let unanswered = forward(&connection, DEADLINE);
    let timeout = Duration::from_millis(20);
    let timed_out = with_deadline(forward(&connection, timeout)).await.unwrap();
    assert_eq!(timed_out, Err(CallError::Timeout { remote: connection.remote(), timeout }));

    let first = peer.receive().await.unwrap();
    peer.send(&Command { flag: FLAG_RESPONSE, ..request(0, first.opaque, b"answer") }).await;
    assert_eq!(with_deadline(answered).await.unwrap().unwrap().body.to_bytes(), "answer");

    connection.close("test");
    assert_eq!(with_deadline(unanswered).await.unwrap(), Err(CallError::Closed(CloseReason::Asked)));
    let after_close = with_deadline(forward(&connection, DEADLINE)).await.unwrap();
    assert_eq!(after_close, Err(CallError::Push(PushError::Closed(CloseReason::Asked))));
}

#[tokio::test]
async fn pushes_arrive_as_oneway_and_never_wait() {
    let server = Server::start(Limits { outbox_frames: 4, ..Limits::default() });
    let (mut peer, connection) = connected_peer(&server).await;
    // The connection's task shares this thread, so nothing is written between the pushes.
    let pushed: Vec<_> =
        (0..6).map(|_| connection.push(request(NOTIFY_CONSUMER_IDS_CHANGED, 0, b"")).is_ok()).collect();
    assert_eq!(pushed, [true, true, true, true, false, false]);
    for _ in 0..4 {
        let notification = peer.receive().await.unwrap();
        assert_eq!((notification.code, notification.flag), (NOTIFY_CONSUMER_IDS_CHANGED, FLAG_ONEWAY));
    }
    connection.close("test");
    peer.expect_closed().await;
    // `Asked` means that this side closed the connection on purpose.
    assert_eq!(
        connection.push(request(NOTIFY_CONSUMER_IDS_CHANGED, 0, b"")),
        Err(PushError::Closed(CloseReason::Asked))
    );
    assert_eq!(server.counters().closed(CloseReason::Asked), 1);
}

fn client(limits: Limits, service: Option<Arc<dyn Service>>) -> (Client, Tasks, Arc<Transport>) {
    let transport = Transport::new(limits);
    let tasks = Tasks::new();
    let client = Client::new(&owner(), &transport, Arc::new(SystemClock::new()), &tasks, service);
    (client, tasks, transport)
}

#[tokio::test]
async fn callers_of_one_address_share_a_connection() {
    let server = Server::start(Limits::default());
    let (client, tasks, transport) = client(Limits::default(), None);
    let address = server.address().to_string();
    let calls: Vec<_> = (0..50)
        .map(|n| {
            let (client, address) = (client.clone(), address.clone());
            tokio::spawn(async move {
                let response = client.call(&address, request(ECHO, 0, &[n; 10]), DEADLINE).await.unwrap();
                assert_eq!(response.body.to_bytes(), [n; 10].as_slice());
            })
        })
        .collect();
    for call in calls {
        with_deadline(call).await.unwrap();
    }
    assert_eq!(server.count(|c| &c.accepted), 1);
    client.oneway(&address, request(ECHO, 0, b"")).await.unwrap();
    until("the oneway request arrives", || server.service.oneways.load(Ordering::SeqCst) == 1).await;
    tasks.cancel();
    with_deadline(tasks.ended()).await;
    assert_eq!(transport.open_connections(), 0);
}

#[tokio::test]
async fn client_reconnects_after_disconnect() {
    let server = Server::start(Limits::default());
    let (client, _tasks, _transport) = client(Limits::default(), None);
    let address = server.address().to_string();
    for round in 1..=3 {
        with_deadline(client.call(&address, request(ECHO, 0, b""), DEADLINE)).await.unwrap();
        assert_eq!(server.count(|c| &c.accepted), round);
        server.service.only_connection().close("test");
        until("the client notices the disconnect", || client.counters().active.load(Ordering::SeqCst) == 0).await;
    }
}

#[tokio::test]
async fn calls_to_an_unreachable_server_report_connection_refused() {
    let (client, _tasks, _transport) = client(Limits::default(), None);
    let closed_address = {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.local_addr().unwrap().to_string()
    };
    let mut reasons = Vec::new();
    for _ in 0..2 {
        match with_deadline(client.call(&closed_address, request(ECHO, 0, b""), DEADLINE)).await {
            Err(CallError::Connect { address, reason }) => {
                assert_eq!(address, closed_address);
                reasons.push(reason);
            }
            other => panic!("{other:?}"),
        }
    }
    assert!(reasons.iter().all(|reason| reason.contains("refused")), "{reasons:?}");
}

#[tokio::test]
async fn a_server_calls_its_client_over_the_clients_connection() {
    let server = Server::start(Limits::default());
    let client_service = Arc::new(ScriptedService::default());
    let (client, _tasks, _transport) = client(Limits::default(), Some(Arc::clone(&client_service) as Arc<dyn Service>));
    let address = server.address().to_string();
    with_deadline(client.call(&address, request(ECHO, 0, b""), DEADLINE)).await.unwrap();
    let connection = server.service.only_connection();
    let response = with_deadline(connection.call(request(ECHO, 0, b"from above"), DEADLINE)).await.unwrap();
    assert_eq!(response.body.to_bytes(), b"from above".as_slice());
    connection.push(request(NOTIFY_CONSUMER_IDS_CHANGED, 0, b"")).unwrap();
    until("the notification arrives", || client_service.oneways.load(Ordering::SeqCst) == 1).await;
}

#[apply(simulated_test!)]
async fn idle_outgoing_connections_are_closed() {
    let server = Server::start(Limits::default());
    let (client, _tasks, transport) = client(Limits { idle: Duration::from_millis(100), ..Limits::default() }, None);
    with_deadline(client.call(&server.address().to_string(), request(ECHO, 0, b""), DEADLINE)).await.unwrap();
    until("the idle connection is closed", || client.counters().closed(CloseReason::Idle) == 1).await;
    assert_eq!(transport.open_connections(), 0);
}

#[tokio::test]
async fn a_connection_to_a_server_that_responds_to_nothing_is_replaced() {
    let server = Server::start(Limits::default());
    let (client, tasks, _) = client(Limits { idle: Duration::from_millis(400), ..Limits::default() }, None);
    let address = server.address().to_string();
    // The requests keep the connection from being closed as idle.
    with_deadline(async {
        while client.counters().closed(CloseReason::Asked) == 0 {
            client.call(&address, request(HOLD, 0, b""), Duration::from_millis(20)).await.unwrap_err();
        }
        // On a stalled machine, the short timeout can close the next connection too.
        while client.call(&address, request(ECHO, 0, b""), DEADLINE).await.is_err() {
            tokio::task::yield_now().await;
        }
    })
    .await;
    assert!(server.count(|c| &c.accepted) > 1);
    tasks.cancel();
}
