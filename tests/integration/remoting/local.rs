//! Who calls a port of the same process needs no socket, and finds all as with one: each test runs both ways.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use mqcontainer::dispatch::{Admission, AdmissionLimits, LaneLimits};
use mqcontainer::env::{SystemClock, Tasks};
use mqcontainer::protocol::codes::response;
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::requests::Port;
use mqcontainer::remoting::{CallError, Client, CloseReason, Connection, Limits, PushError, Service, Transport};
use tokio::task::JoinHandle;

use crate::remoting::harness::*;

/// How a client reaches the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    Socket,
    Local,
}

const BOTH: [Way; 2] = [Way::Socket, Way::Local];

/// A server, and a client that knows it by its address only.
struct World {
    server: Server,
    client: Client,
    /// What the server asks the client for.
    asked: Arc<Script>,
    tasks: Tasks,
    way: Way,
}

impl World {
    fn new(way: Way, limits: Limits, admission: Option<&Arc<Admission>>) -> World {
        let server = Server::start_with(limits.clone(), admission);
        let transport = match way {
            // As of another process: its transport knows nothing of the server's ports.
            Way::Socket => Transport::new(limits),
            Way::Local => Arc::clone(&server.transport),
        };
        let (tasks, asked) = (Tasks::new(), Arc::new(Script::default()));
        let service = Arc::clone(&asked) as Arc<dyn Service>;
        let client = Client::new(&owner(), &transport, Arc::new(SystemClock::new()), &tasks, Some(service));
        World { server, client, asked, tasks, way }
    }

    fn call(&self, command: Command) -> JoinHandle<Result<Command, CallError>> {
        let (client, address) = (self.client.clone(), self.server.address().to_string());
        tokio::spawn(async move { client.call(&address, command, DEADLINE).await })
    }

    async fn answer(&self, command: Command) -> Command {
        in_time(self.call(command)).await.unwrap().unwrap()
    }

    /// The server's end of the connection over which the client calls.
    async fn introduced(&self) -> Connection {
        self.answer(request(ECHO, 0, b"")).await;
        self.server.script.only_connection()
    }

    /// No byte went through a socket, or all did; and nothing is left of it.
    async fn end(self) {
        let World { server, client, tasks, way, .. } = self;
        assert_eq!(server.count(|c| &c.reads) == 0, way == Way::Local, "{way:?}");
        tasks.cancel();
        in_time(tasks.ended()).await;
        until("the client's connections are closed", || client.counters().active.load(Ordering::SeqCst) == 0).await;
        until("the server's are", || server.transport.open_connections() == 0).await;
        assert_eq!((server.transport.request_bytes(), server.transport.outbound_bytes()), (0, 0), "{way:?}");
        assert_eq!(server.script.closed.load(Ordering::SeqCst) as u64, server.count(|c| &c.accepted), "{way:?}");
    }
}

#[tokio::test]
async fn each_request_has_one_answer() {
    for way in BOTH {
        let world = World::new(way, Limits::default(), None);
        let calls: Vec<_> = (0..200_u8).map(|n| world.call(request(ECHO, 0, &[n; 10]))).collect();
        for (n, call) in calls.into_iter().enumerate() {
            let answer = in_time(call).await.unwrap().unwrap();
            assert_eq!(answer.body.to_bytes(), vec![u8::try_from(n).unwrap(); 10], "{way:?}");
        }
        assert_eq!(world.answer(request(DROP, 0, b"")).await.code, response::SYSTEM_ERROR);
        assert_eq!(world.answer(request(4711, 0, b"")).await.code, response::REQUEST_CODE_NOT_SUPPORTED);
        assert_eq!(world.server.count(|c| &c.accepted), 1, "{way:?}");
        let connection = world.server.script.only_connection();
        assert_eq!(
            (connection.remote().ip(), connection.local()),
            (world.server.address().ip(), world.server.address())
        );
        world.client.oneway(&world.server.address().to_string(), request(ECHO, 0, b"")).await.unwrap();
        until("the oneway arrives", || world.server.script.oneways.load(Ordering::SeqCst) == 1).await;
        world.end().await;
    }
}

#[tokio::test]
async fn what_is_too_much_is_refused_or_waits() {
    for way in BOTH {
        let lane = LaneLimits { requests: 2, bytes: 1 << 20 };
        let limits = AdmissionLimits { send: lane, ..AdmissionLimits::default() };
        let admission = Admission::new(Port::Broker, limits, Arc::new(SystemClock::new()));
        let world = World::new(way, Limits { inflight_per_connection: 4, ..Limits::default() }, Some(&admission));
        let sends = [world.call(request(SEND, 0, b"")), world.call(request(SEND, 0, b""))];
        until("both are there", || world.server.script.held() == 2).await;
        let refused = world.answer(request(SEND, 0, b"")).await;
        assert_eq!(refused.code, response::SYSTEM_BUSY, "{way:?}");
        assert!(refused.remark.unwrap().contains("the broker has 2 send requests in flight, limit 2"), "{way:?}");
        let others: Vec<_> = (0..8).map(|_| world.call(request(HOLD, 0, b""))).collect();
        until("there is no room", || world.server.script.held() == 4).await;
        let connection = world.server.script.only_connection();
        for call in sends.into_iter().chain(others) {
            until("the next one comes", || world.server.script.held() > 0).await;
            assert!(connection.in_flight() <= 4, "{way:?}");
            world.server.script.release(1);
            assert_eq!(in_time(call).await.unwrap().unwrap().code, response::SUCCESS);
        }
        world.end().await;
    }
}

#[tokio::test]
async fn a_server_tells_and_asks_its_client() {
    for way in BOTH {
        let world = World::new(way, Limits { outbox_frames: 4, ..Limits::default() }, None);
        let connection = world.introduced().await;
        // The connection's task shares this thread, so nothing leaves between the pushes.
        let pushed: Vec<_> = (0..6).map(|_| connection.push(request(40, 0, b"")).is_ok()).collect();
        assert_eq!(pushed, [true, true, true, true, false, false], "{way:?}");
        until("the notices arrive", || world.asked.oneways.load(Ordering::SeqCst) == 4).await;
        let answer = in_time(connection.call(request(ECHO, 0, b"from above"), DEADLINE)).await.unwrap();
        assert_eq!(answer.body.to_bytes(), b"from above".as_slice());
        world.end().await;
    }
}

#[tokio::test]
async fn long_answers_are_read_when_the_client_has_room() {
    for way in BOTH {
        let world = World::new(way, Limits { outbox_pause_bytes: 1 << 17, ..Limits::default() }, None);
        let calls: Vec<_> = (0..40).map(|_| world.call(long(READ, 0, 1 << 18))).collect();
        for call in calls {
            assert_eq!(in_time(call).await.unwrap().unwrap().body.len(), 1 << 18);
        }
        world.end().await;
    }
}

#[tokio::test]
async fn either_side_hears_that_the_other_has_closed() {
    for way in BOTH {
        let world = World::new(way, Limits::default(), None);
        let connection = world.introduced().await;
        let held = world.call(request(HOLD, 0, b""));
        until("it is there", || world.server.script.held() == 1).await;
        connection.close("test");
        assert_eq!(in_time(held).await.unwrap(), Err(CallError::Closed(CloseReason::Peer)), "{way:?}");
        until("the client's side is told", || world.asked.closed.load(Ordering::SeqCst) == 1).await;
        world.server.script.release(1);

        let connection = world.introduced().await;
        let asked = tokio::spawn({
            let connection = connection.clone();
            async move { connection.call(request(HOLD, 0, b""), DEADLINE).await }
        });
        until("it is there", || world.asked.held() == 1).await;
        world.client.close(&world.server.address().to_string(), "test");
        assert_eq!(in_time(asked).await.unwrap(), Err(CallError::Closed(CloseReason::Peer)), "{way:?}");
        until("the server is told", || world.server.script.closed.load(Ordering::SeqCst) == 2).await;
        assert_eq!(connection.push(request(40, 0, b"")), Err(PushError::Closed(CloseReason::Peer)));
        world.asked.release(1);

        let panicked = in_time(world.call(request(PANIC, 0, b""))).await.unwrap();
        assert_eq!(panicked, Err(CallError::Closed(CloseReason::Peer)), "{way:?}");
        assert_eq!(world.server.counters().closed(CloseReason::Panicked), 1, "{way:?}");
        world.introduced().await;
        world.end().await;
    }
}

#[tokio::test]
async fn a_port_that_closes_answers_what_it_has_and_is_gone() {
    for way in BOTH {
        let world = World::new(way, Limits { drain: Duration::from_millis(200), ..Limits::default() }, None);
        let (answered, left) = (world.call(request(HOLD, 0, b"")), world.call(request(HOLD, 0, b"")));
        until("both are there", || world.server.script.held() == 2).await;
        let World { server, client, .. } = world;
        let Server { opened, script, transport, .. } = server;
        let address = opened.address().to_string();
        let closing = tokio::spawn(opened.close());
        until("nobody listens", || std::net::TcpStream::connect(&address).is_err()).await;
        script.release(1);
        assert_eq!(in_time(answered).await.unwrap().unwrap().code, response::SUCCESS, "{way:?}");
        assert_eq!(in_time(left).await.unwrap(), Err(CallError::Closed(CloseReason::Peer)), "{way:?}");
        in_time(closing).await.unwrap();
        script.release(1);
        match in_time(client.call(&address, request(ECHO, 0, b""), DEADLINE)).await {
            Err(CallError::Connect { reason, .. }) => assert!(reason.contains("refused"), "{way:?}: {reason}"),
            other => panic!("{way:?}: {other:?}"),
        }
        until("all are closed", || transport.open_connections() == 0).await;
        assert_eq!((transport.request_bytes(), transport.outbound_bytes()), (0, 0), "{way:?}");
    }
}

#[tokio::test]
async fn a_port_on_all_addresses_is_found_by_each_name_of_this_machine() {
    let server = Server::start(Limits::default());
    let service = Arc::clone(&server.script) as Arc<dyn Service>;
    let everywhere = server.dispatch.open(&owner(), "0.0.0.0:0".parse().unwrap(), None, service).unwrap();
    let tasks = Tasks::new();
    let client = Client::new(&owner(), &server.transport, Arc::new(SystemClock::new()), &tasks, None);
    for host in ["127.0.0.1", "127.0.0.2", "0.0.0.0"] {
        let address = format!("{host}:{}", everywhere.address().port());
        in_time(client.call(&address, request(ECHO, 0, b""), DEADLINE)).await.unwrap();
    }
    let counters = everywhere.counters();
    assert_eq!((counters.accepted.load(Ordering::SeqCst), counters.reads.load(Ordering::SeqCst)), (3, 0));
}
