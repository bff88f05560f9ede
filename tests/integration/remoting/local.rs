//! Tests of in-process connections. A client that calls a port of its own process uses no socket, but must see the same
//! behaviour. The tests therefore run both over a socket and in process.
//!
//! The test service echoes an `ECHO` request at once, holds a `HOLD` or `SEND` request until the test releases it,
//! drops a `DROP` request without responding, and responds to a `READ` request with a body of the requested size. A
//! `PANIC` request makes the service panic.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use mqcontainer_env::{SystemClock, Tasks};
use mqcontainer_ports::{Admission, AdmissionLimits, LaneLimits};
use mqcontainer_protocol::codes::request::NOTIFY_CONSUMER_IDS_CHANGED;
use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::requests::Port;
use mqcontainer_remoting::{CallError, Client, CloseReason, Connection, Limits, PushError, Service, Transport};
use tokio::task::JoinHandle;

use crate::support::remoting::*;

/// The way in which a client reaches the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ConnectMode {
    Socket,
    Local,
}

const BOTH_MODES: [ConnectMode; 2] = [ConnectMode::Socket, ConnectMode::Local];

/// A server, and a client that knows it by its address only.
struct Fixture {
    server: Server,
    client: Client,
    /// The client's service, which handles requests from the server.
    client_service: Arc<ScriptedService>,
    tasks: Tasks,
    mode: ConnectMode,
}

impl Fixture {
    fn new(mode: ConnectMode, limits: Limits, admission: Option<&Arc<Admission>>) -> Fixture {
        let server = Server::start_with(limits.clone(), admission);
        let transport = match mode {
            // A separate transport does not know the server's ports, so the client behaves as if it were in another
            // process.
            ConnectMode::Socket => Transport::new(limits),
            ConnectMode::Local => Arc::clone(&server.transport),
        };
        let (tasks, client_service) = (Tasks::new(), Arc::new(ScriptedService::default()));
        let dyn_service = Arc::clone(&client_service) as Arc<dyn Service>;
        let client = Client::new(&owner(), &transport, Arc::new(SystemClock::new()), &tasks, Some(dyn_service));
        Fixture { server, client, client_service, tasks, mode }
    }

    fn call(&self, command: Command) -> JoinHandle<Result<Command, CallError>> {
        let (client, address) = (self.client.clone(), self.server.address().to_string());
        tokio::spawn(async move { client.call(&address, command, DEADLINE).await })
    }

    async fn call_and_wait(&self, command: Command) -> Command {
        with_deadline(self.call(command)).await.unwrap().unwrap()
    }

    /// Sends one request and returns the server's end of the client's connection.
    async fn server_connection(&self) -> Connection {
        self.call_and_wait(request(ECHO, 0, b"")).await;
        self.server.service.only_connection()
    }

    /// Asserts that a socket was used only in `Socket` mode, then closes the client and asserts that all resources are
    /// released.
    async fn finish(self) {
        let Fixture { server, client, tasks, mode, .. } = self;
        assert_eq!(server.count(|c| &c.reads) == 0, mode == ConnectMode::Local, "{mode:?}");
        tasks.cancel();
        with_deadline(tasks.ended()).await;
        until("the client's connections are closed", || client.counters().active.load(Ordering::SeqCst) == 0).await;
        until("the server's connections are closed", || server.transport.open_connections() == 0).await;
        assert_eq!((server.transport.request_bytes(), server.transport.outbound_bytes()), (0, 0), "{mode:?}");
        assert_eq!(server.service.closed.load(Ordering::SeqCst) as u64, server.count(|c| &c.accepted), "{mode:?}");
    }
}

#[tokio::test]
async fn each_request_gets_one_response() {
    for mode in BOTH_MODES {
        let fixture = Fixture::new(mode, Limits::default(), None);
        let calls: Vec<_> = (0..200_u8).map(|n| fixture.call(request(ECHO, 0, &[n; 10]))).collect();
        for (n, call) in calls.into_iter().enumerate() {
            let response = with_deadline(call).await.unwrap().unwrap();
            assert_eq!(response.body.to_bytes(), vec![u8::try_from(n).unwrap(); 10], "{mode:?}");
        }
        assert_eq!(fixture.call_and_wait(request(DROP, 0, b"")).await.code, response::SYSTEM_ERROR);
        assert_eq!(fixture.call_and_wait(request(4711, 0, b"")).await.code, response::REQUEST_CODE_NOT_SUPPORTED);
        assert_eq!(fixture.server.count(|c| &c.accepted), 1, "{mode:?}");
        let connection = fixture.server.service.only_connection();
        assert_eq!(
            (connection.remote().ip(), connection.local()),
            (fixture.server.address().ip(), fixture.server.address())
        );
        fixture.client.oneway(&fixture.server.address().to_string(), request(ECHO, 0, b"")).await.unwrap();
        until("the oneway request arrives", || fixture.server.service.oneways.load(Ordering::SeqCst) == 1).await;
        fixture.finish().await;
    }
}

/// In process, a responder passes small responses directly to their calls, unless the connection's task waits for them.
#[tokio::test]
async fn responses_that_the_responder_sends_free_their_memory_and_admit_waiting_requests() {
    for mode in BOTH_MODES {
        let fixture = Fixture::new(mode, Limits { inflight_per_connection: 4, ..Limits::default() }, None);
        let service = &fixture.server.service;
        for (count, body_bytes) in [(1, 10), (10, 10), (2, 100_000)] {
            let calls: Vec<_> = (0..count).map(|n| fixture.call(request(HOLD, 0, &vec![n; body_bytes]))).collect();
            for left in (1..=usize::from(count)).rev() {
                until("the next request arrives", || service.held() == left.min(4)).await;
                service.release_unsent().send();
            }
            for (n, call) in (0..).zip(calls) {
                let response = with_deadline(call).await.unwrap().unwrap();
                assert_eq!(response.body.to_bytes(), vec![n; body_bytes], "{mode:?}");
            }
            until("the responses' memory is free", || fixture.server.transport.outbound_bytes() == 0).await;
        }
        fixture.finish().await;
    }
}

#[tokio::test]
async fn excess_requests_are_rejected_or_wait() {
    for mode in BOTH_MODES {
        let send_limits = LaneLimits { requests: 2, bytes: 1 << 20 };
        let limits = AdmissionLimits { send: send_limits, ..AdmissionLimits::default() };
        let admission = Admission::new(Port::Broker, limits, Arc::new(SystemClock::new()));
        let fixture = Fixture::new(mode, Limits { inflight_per_connection: 4, ..Limits::default() }, Some(&admission));
        let sends = [fixture.call(request(SEND, 0, b"")), fixture.call(request(SEND, 0, b""))];
        until("both sends are held", || fixture.server.service.held() == 2).await;
        let refused = fixture.call_and_wait(request(SEND, 0, b"")).await;
        assert_eq!(refused.code, response::SYSTEM_BUSY, "{mode:?}");
        assert!(refused.remark.unwrap().contains("the server has 2 send requests in flight, limit 2"), "{mode:?}");
        let others: Vec<_> = (0..8).map(|_| fixture.call(request(HOLD, 0, b""))).collect();
        until("the connection reaches its in-flight limit", || fixture.server.service.held() == 4).await;
        let connection = fixture.server.service.only_connection();
        for call in sends.into_iter().chain(others) {
            until("the next request arrives", || fixture.server.service.held() > 0).await;
            assert!(connection.in_flight() <= 4, "{mode:?}");
            fixture.server.service.release(1);
            assert_eq!(with_deadline(call).await.unwrap().unwrap().code, response::SUCCESS);
        }
        fixture.finish().await;
    }
}

#[tokio::test]
async fn server_pushes_to_and_calls_its_client() {
    for mode in BOTH_MODES {
        let fixture = Fixture::new(mode, Limits { outbox_frames: 4, ..Limits::default() }, None);
        let connection = fixture.server_connection().await;
        // The connection's task shares this thread, so nothing is sent between the pushes.
        let pushed: Vec<_> =
            (0..6).map(|_| connection.push(request(NOTIFY_CONSUMER_IDS_CHANGED, 0, b"")).is_ok()).collect();
        assert_eq!(pushed, [true, true, true, true, false, false], "{mode:?}");
        until("the notifications arrive", || fixture.client_service.oneways.load(Ordering::SeqCst) == 4).await;
        let response = with_deadline(connection.call(request(ECHO, 0, b"from above"), DEADLINE)).await.unwrap();
        assert_eq!(response.body.to_bytes(), b"from above".as_slice());
        fixture.finish().await;
    }
}

#[tokio::test]
async fn large_responses_wait_for_outbox_capacity() {
    for mode in BOTH_MODES {
        let fixture = Fixture::new(mode, Limits { outbox_pause_bytes: 1 << 17, ..Limits::default() }, None);
        let calls: Vec<_> = (0..40).map(|_| fixture.call(sized_request(READ, 0, 1 << 18))).collect();
        for call in calls {
            assert_eq!(with_deadline(call).await.unwrap().unwrap().body.len(), 1 << 18);
        }
        fixture.finish().await;
    }
}

#[tokio::test]
async fn each_side_is_notified_when_the_other_closes() {
    for mode in BOTH_MODES {
        let fixture = Fixture::new(mode, Limits::default(), None);
        let connection = fixture.server_connection().await;
        let held = fixture.call(request(HOLD, 0, b""));
        until("the server holds the request", || fixture.server.service.held() == 1).await;
        connection.close("test");
        assert_eq!(with_deadline(held).await.unwrap(), Err(CallError::Closed(CloseReason::Peer)), "{mode:?}");
        until("the client's service is notified of the close", || {
            fixture.client_service.closed.load(Ordering::SeqCst) == 1
        })
        .await;
        fixture.server.service.release(1);

        let connection = fixture.server_connection().await;
        let server_call = tokio::spawn({
            let connection = connection.clone();
            async move { connection.call(request(HOLD, 0, b""), DEADLINE).await }
        });
        until("the client holds the request", || fixture.client_service.held() == 1).await;
        fixture.client.close(&fixture.server.address().to_string(), "test");
        assert_eq!(with_deadline(server_call).await.unwrap(), Err(CallError::Closed(CloseReason::Peer)), "{mode:?}");
        until("the server's service is notified of the close", || {
            fixture.server.service.closed.load(Ordering::SeqCst) == 2
        })
        .await;
        assert_eq!(
            connection.push(request(NOTIFY_CONSUMER_IDS_CHANGED, 0, b"")),
            Err(PushError::Closed(CloseReason::Peer))
        );
        fixture.client_service.release(1);

        let panicked = with_deadline(fixture.call(request(PANIC, 0, b""))).await.unwrap();
        assert_eq!(panicked, Err(CallError::Closed(CloseReason::Peer)), "{mode:?}");
        assert_eq!(fixture.server.counters().closed(CloseReason::Panicked), 1, "{mode:?}");
        fixture.server_connection().await;
        fixture.finish().await;
    }
}

#[apply(simulated_test!)]
async fn closing_port_drains_then_refuses_connections() {
    for mode in BOTH_MODES {
        let fixture = Fixture::new(mode, Limits { drain: Duration::from_millis(200), ..Limits::default() }, None);
        let (completed, abandoned) = (fixture.call(request(HOLD, 0, b"")), fixture.call(request(HOLD, 0, b"")));
        until("both requests are held", || fixture.server.service.held() == 2).await;
        let Fixture { server, client, .. } = fixture;
        let Server { port, service, transport, .. } = server;
        let address = port.address().to_string();
        let closing = tokio::spawn(port.close());
        until("the port stops listening", || std::net::TcpStream::connect(&address).is_err()).await;
        service.release(1);
        assert_eq!(with_deadline(completed).await.unwrap().unwrap().code, response::SUCCESS, "{mode:?}");
        assert_eq!(with_deadline(abandoned).await.unwrap(), Err(CallError::Closed(CloseReason::Peer)), "{mode:?}");
        with_deadline(closing).await.unwrap();
        service.release(1);
        match with_deadline(client.call(&address, request(ECHO, 0, b""), DEADLINE)).await {
            Err(CallError::Connect { reason, .. }) => assert!(reason.contains("refused"), "{mode:?}: {reason}"),
            other => panic!("{mode:?}: {other:?}"),
        }
        until("all connections are closed", || transport.open_connections() == 0).await;
        assert_eq!((transport.request_bytes(), transport.outbound_bytes()), (0, 0), "{mode:?}");
    }
}

#[tokio::test]
async fn wildcard_port_is_reached_in_process_by_any_loopback_address() {
    let server = Server::start(Limits::default());
    let service = Arc::clone(&server.service) as Arc<dyn Service>;
    let wildcard_port = server.port_table.open(&owner(), "0.0.0.0:0".parse().unwrap(), None, service).unwrap();
    let tasks = Tasks::new();
    let client = Client::new(&owner(), &server.transport, Arc::new(SystemClock::new()), &tasks, None);
    for host in ["127.0.0.1", "127.0.0.2", "0.0.0.0"] {
        let address = format!("{host}:{}", wildcard_port.address().port());
        with_deadline(client.call(&address, request(ECHO, 0, b""), DEADLINE)).await.unwrap();
    }
    let counters = wildcard_port.counters();
    assert_eq!((counters.accepted.load(Ordering::SeqCst), counters.reads.load(Ordering::SeqCst)), (3, 0));
}
