//! A remoting port with a scripted service, and a peer that sends and receives raw frames.

use std::future::Future;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use mqcontainer_env::Tasks;
use mqcontainer_ports::{Admission, OpenPort, PortTable, not_supported};
use mqcontainer_protocol::command::{Body, Command, FLAG_ONEWAY, Serialization};
use mqcontainer_protocol::frame;
use mqcontainer_remoting::{Connection, Counters, Limits, ReplySlot, Request, Service, Transport, UnsentResponse};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

pub use super::DEADLINE;

/// Request code to which the service responds immediately, with the request's fields and body.
pub const ECHO: i32 = 9001;
/// Request code that the service holds until the test releases it.
pub const HOLD: i32 = 9002;
/// Request code whose reply slot the service drops without responding.
pub const DROP: i32 = 9003;
/// Request code to which the service responds immediately, with a body of the length in the field `bytes`.
pub const BLOB: i32 = 9004;
/// The request code `SEND_MESSAGE_V2`, which the service holds like `HOLD`.
pub const SEND: i32 = 310;
/// Request code that makes the service panic.
pub const PANIC: i32 = 9005;
/// Request code that works like `BLOB`, except that a task first waits for capacity in the connection's outbox.
pub const READ: i32 = 9006;
/// Request code that works like `HOLD`, except that a task first waits for capacity in the connection's outbox.
pub const READ_HELD: i32 = 9007;

/// A service whose reaction to a request is selected by the request codes above.
#[derive(Default)]
pub struct ScriptedService {
    pub held: Arc<Mutex<Vec<Request>>>,
    pub connections: Mutex<Vec<Connection>>,
    /// The number of oneway requests received.
    pub oneways: AtomicUsize,
    /// The number of connections that have closed.
    pub closed: AtomicUsize,
}

impl Service for ScriptedService {
    fn request(&self, request: Request) {
        let Request { command, reply, connection } = request;
        if command.is_oneway() {
            self.oneways.fetch_add(1, Ordering::SeqCst);
        }
        {
            let mut connections = self.connections.lock().unwrap();
            if connections.iter().all(|known| known.id() != connection.id()) {
                connections.push(connection.clone());
            }
        }
        match command.code {
            ECHO => reply.respond(Command { ext: command.ext, body: command.body, ..Command::default() }),
            HOLD | SEND => self.held.lock().unwrap().push(Request { command, reply, connection }),
            DROP => drop(reply),
            BLOB => {
                let length = command.ext.get("bytes").unwrap().parse().unwrap();
                reply.respond(Command { body: Body::from(vec![b'x'; length]), ..Command::default() });
            }
            PANIC => panic!("the test requested this panic"),
            READ => drop(tokio::spawn(respond_when_outbox_has_capacity(command, reply))),
            READ_HELD => {
                let (held, mut request) = (Arc::clone(&self.held), Request { command, reply, connection });
                drop(tokio::spawn(async move {
                    if request.reply.acquire_read_permit().await {
                        held.lock().unwrap().push(request);
                    }
                }));
            }
            other => reply.respond(not_supported(other)),
        }
    }

    fn closed(&self, connection: &Connection) {
        self.closed.fetch_add(1, Ordering::SeqCst);
        self.connections.lock().unwrap().retain(|known| known.id() != connection.id());
    }
}

async fn respond_when_outbox_has_capacity(command: Command, mut reply: ReplySlot) {
    if reply.acquire_read_permit().await {
        let length = command.ext.get("bytes").unwrap().parse().unwrap();
        reply.respond(Command { body: Body::from(vec![b'x'; length]), ..Command::default() });
    }
}

impl ScriptedService {
    /// Returns the number of held requests.
    pub fn held(&self) -> usize {
        self.held.lock().unwrap().len()
    }

    /// Responds to the oldest `count` held requests by echoing them.
    pub fn release(&self, count: usize) {
        let released: Vec<Request> = {
            let mut held = self.held.lock().unwrap();
            let count = count.min(held.len());
            held.drain(..count).collect()
        };
        for Request { command, reply, .. } in released {
            reply.respond(Command { ext: command.ext, body: command.body, ..Command::default() });
        }
    }

    /// Responds to the oldest held request without writing to the socket. The caller sends or drops the returned
    /// response.
    pub fn release_unsent(&self) -> UnsentResponse {
        let Request { command, reply, .. } = self.held.lock().unwrap().remove(0);
        reply.respond_deferred(Command { ext: command.ext, body: command.body, ..Command::default() }).unwrap()
    }

    pub fn only_connection(&self) -> Connection {
        let connections = self.connections.lock().unwrap();
        assert_eq!(connections.len(), 1);
        connections[0].clone()
    }
}

pub struct Server {
    pub service: Arc<ScriptedService>,
    pub transport: Arc<Transport>,
    pub port_table: PortTable,
    pub port: OpenPort,
    pub tasks: Tasks,
}

impl Server {
    pub fn start(limits: Limits) -> Server {
        Server::start_with(limits, None)
    }

    pub fn start_with(limits: Limits, admission: Option<&Arc<Admission>>) -> Server {
        Server::start_on(Transport::new(limits), admission)
    }

    pub fn start_on(transport: Arc<Transport>, admission: Option<&Arc<Admission>>) -> Server {
        let tasks = Tasks::new();
        let port_table = PortTable::new(&transport, &tasks);
        let service = Arc::new(ScriptedService::default());
        let any_port: SocketAddr = "127.0.0.1:0".parse().unwrap();
        let port = port_table.open(&owner(), any_port, admission, Arc::clone(&service) as Arc<dyn Service>).unwrap();
        Server { service, transport, port_table, port, tasks }
    }

    pub fn address(&self) -> SocketAddr {
        self.port.address()
    }

    pub fn counters(&self) -> &Counters {
        self.port.counters()
    }

    /// Returns the value of the port's counter that `counter` selects.
    pub fn count(&self, counter: impl Fn(&Counters) -> &std::sync::atomic::AtomicU64) -> u64 {
        counter(self.port.counters()).load(Ordering::SeqCst)
    }

    /// Opens a new connection to the server.
    pub async fn peer(&self) -> Peer {
        Peer::connect(self.address()).await
    }

    /// Asserts that a client on a new connection gets a response.
    pub async fn assert_serves_new_client(&self) {
        let mut peer = self.peer().await;
        peer.send(&request(ECHO, 77, b"well")).await;
        peer.expect_echo(77, b"well").await;
    }
}

/// Returns the name under which the tests open ports and clients. It appears in logs and errors.
pub fn owner() -> Arc<str> {
    Arc::from("test")
}

pub fn request(code: i32, opaque: i32, body: &[u8]) -> Command {
    Command { code, opaque, version: 1, body: Body::from(body.to_vec()), ..Command::default() }
}

pub fn oneway(code: i32, opaque: i32) -> Command {
    Command { flag: FLAG_ONEWAY, ..request(code, opaque, b"") }
}

/// Switches a command from the JSON header format to the binary one.
pub fn binary(command: Command) -> Command {
    Command { serialization: Serialization::Binary, ..command }
}

/// Builds a `BLOB` request for a response with a body of `bytes` bytes.
pub fn blob(opaque: i32, bytes: usize) -> Command {
    sized_request(BLOB, opaque, bytes)
}

/// Builds a request for a response with a body of `bytes` bytes.
pub fn sized_request(code: i32, opaque: i32, bytes: usize) -> Command {
    let mut command = request(code, opaque, b"");
    command.ext.set("bytes", bytes);
    command
}

pub fn encode_frames(commands: &[Command]) -> Bytes {
    let mut out = BytesMut::new();
    for command in commands {
        frame::encode(command, &mut out);
    }
    out.freeze()
}

/// A client that sends and receives raw frames on one TCP connection.
pub struct Peer {
    pub stream: TcpStream,
    buffer: BytesMut,
}

impl From<TcpStream> for Peer {
    fn from(stream: TcpStream) -> Peer {
        Peer { stream, buffer: BytesMut::new() }
    }
}

impl Peer {
    pub async fn connect(address: SocketAddr) -> Peer {
        let stream = with_deadline(TcpStream::connect(address)).await.unwrap();
        stream.set_nodelay(true).unwrap();
        Peer::from(stream)
    }

    pub async fn send(&mut self, command: &Command) {
        self.send_bytes(&frame::encode_to_bytes(command)).await;
    }

    pub async fn send_bytes(&mut self, bytes: &[u8]) {
        with_deadline(self.stream.write_all(bytes)).await.unwrap();
    }

    /// Sends bytes and ignores write errors, for tests in which the server may close the connection meanwhile.
    pub async fn try_send_bytes(&mut self, bytes: &[u8]) {
        let _ = with_deadline(self.stream.write_all(bytes)).await;
    }

    /// Returns the next frame, or `None` if the server closed the connection.
    pub async fn receive(&mut self) -> Option<Command> {
        loop {
            if let Some(command) = frame::decode(&mut self.buffer).unwrap() {
                return Some(command);
            }
            match with_deadline(self.stream.read_buf(&mut self.buffer)).await {
                Ok(0) | Err(_) => return None,
                Ok(_) => {}
            }
        }
    }

    pub async fn expect_echo(&mut self, opaque: i32, body: &[u8]) -> Command {
        let response = self.receive().await.expect("the server should respond");
        assert_eq!((response.opaque, response.code, response.is_response()), (opaque, 0, true));
        assert_eq!(response.body, Body::from(body.to_vec()));
        response
    }

    pub async fn expect_closed(&mut self) {
        if let Some(command) = self.receive().await {
            panic!("expected the connection to close, got {command:?}");
        }
    }
}

pub async fn with_deadline<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(DEADLINE, future).await.expect("the operation timed out")
}

/// Waits until `condition` holds.
pub async fn until(description: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + DEADLINE;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting until {description}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}
