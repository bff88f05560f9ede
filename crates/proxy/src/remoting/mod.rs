//! The Proxy for remoting clients. Its single address acts as their NameServer and as all of their brokers.
//!
//! ```text
//!  remotingListenPort -> PROXY protocol header, TLS -> HTTP/2 preface -> gRPC
//!                                   |
//!                                 frames -> relay (one for each client) -> link (one for each broker) <==> broker
//!                                             '- destination: selects the broker for a request
//! ```
//!
//! Each client has a dedicated connection (a link) to each broker that it uses, so brokers see the client as if it had
//! connected directly. Rebalancing, transaction check-backs, reply messages and `mqadmin consumerConnection` therefore
//! need no support from the Proxy, and Proxies need no coordination. `departure` and `arrival` move a consumer from one
//! Proxy to another.
//!
//! Invariants:
//! - Requests that name a broker, except pulls, are forwarded in arrival order, even if the client has disconnected in
//!   the meantime. The broker receives the client's latest heartbeat before these requests.
//! - A client's heartbeats and unregistrations take effect at each broker in the order in which the client sent them.
//! - A slow or unavailable broker delays only the requests that are meant for it.
//! - Requests that change topics, groups or configuration are never forwarded.

mod access;
mod arrival;
mod departure;
mod destination;
mod heartbeat;
mod link;
mod relay;

use std::collections::hash_map::{Entry, HashMap};
use std::fmt;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use mqcontainer_env::{AcceptedConnection, TaskKind};
use mqcontainer_ports::{Admission, AdmissionLimits, OpenPort, PortTable};
use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::requests;
use mqcontainer_remoting::{Client, Connection, ConnectionId, Greeter, Request, Service, handshake};
use parking_lot::Mutex;

use super::{Shared, grpc};
use departure::Stop;
use relay::Relay;

/// The first bytes of the HTTP/2 preface. No remoting frame starts with them: read as a frame length, they exceed
/// 1 GiB.
const HTTP2_PREFACE_START: &[u8] = b"PRI ";

const CUT_OFF_REASON: &str = "this host is cut off from its cluster, or has no replica that serves";

/// Opens the Proxy's remoting port.
pub(super) fn open(
    shared: &Arc<Shared>,
    link_client: Client,
    port_table: &PortTable,
) -> Result<OpenPort, mqcontainer_ports::Error> {
    let address = SocketAddr::new(shared.options.bind, shared.options.remoting_port);
    let service = Arc::new(RemotingService {
        shared: Arc::clone(shared),
        link_client,
        stop: Arc::default(),
        relays: Mutex::default(),
    });
    shared.spawn(TaskKind::Proxy, Arc::clone(&service).close_connections_when_cut_off());
    let admission = Admission::new(requests::Port::Broker, AdmissionLimits::default(), Arc::clone(&shared.env.clock));
    let port_table = port_table.with_greeter(service.clone()).with_trust(shared.access.trust().cloned());
    port_table.open(&shared.proxy_name, address, Some(&admission), service)
}

struct RemotingService {
    shared: Arc<Shared>,
    /// The remoting client that opens the connections of all links, and expires their timed-out calls.
    link_client: Client,
    stop: Arc<Stop>,
    /// The Proxy's state for each connected client.
    relays: Mutex<HashMap<ConnectionId, Arc<Relay>>>,
}

impl RemotingService {
    /// Runs until the Proxy stops.
    async fn close_connections_when_cut_off(self: Arc<Self>) {
        let mut changes = self.shared.client_gate.subscribe();
        loop {
            if self.shared.client_gate.is_closed() {
                let relays = Vec::from_iter(self.relays.lock().values().cloned());
                relays.iter().for_each(|relay| relay.client_connection.close(CUT_OFF_REASON));
            }
            tokio::select! {
                () = self.shared.env.tasks.cancelled() => return,
                _ = changes.changed() => {}
            }
        }
    }
}

impl Service for RemotingService {
    fn request(&self, Request { command, reply, connection }: Request) {
        if let Some(trust) = self.shared.access.trust().filter(|trust| !connection.has_standing(trust)) {
            return reply.respond(error_response(response::NO_PERMISSION, trust.refuse(connection.origin())));
        }
        let mut relays = self.relays.lock();
        let relay = match relays.entry(connection.id()) {
            Entry::Occupied(entry) => Arc::clone(entry.get()),
            Entry::Vacant(_) if self.shared.client_gate.is_closed() => return connection.close(CUT_OFF_REASON),
            Entry::Vacant(entry) => {
                Arc::clone(entry.insert(Relay::new(&self.shared, &self.link_client, &self.stop, connection)))
            }
        };
        drop(relays);
        relay.handle_request(command, reply);
    }

    fn closed(&self, connection: &Connection) {
        let relay = self.relays.lock().remove(&connection.id());
        if let Some(relay) = relay {
            relay.close();
        }
    }
}

/// Runs before a new connection's first frame is read. It negotiates TLS, and hands an HTTP/2 connection over to the
/// gRPC server if `grpc_on_remoting_port` is set.
impl Greeter for RemotingService {
    fn greet(
        &self,
        AcceptedConnection { stream, permit }: AcceptedConnection,
    ) -> Pin<Box<dyn Future<Output = Option<AcceptedConnection>> + Send + '_>> {
        let shared = &self.shared;
        Box::pin(async move {
            if shared.client_gate.is_closed() {
                return None;
            }
            let mut stream =
                handshake(stream, (shared.options.tls_mode, &shared.tls.remoting), &shared.transport).await?;
            let first_bytes =
                tokio::time::timeout(shared.transport.limits().idle, stream.look_ahead(HTTP2_PREFACE_START.len()));
            if !(first_bytes.await.ok()?.ok()?.starts_with(HTTP2_PREFACE_START) && shared.options.grpc_on_remoting_port)
            {
                return Some(AcceptedConnection { stream, permit });
            }
            grpc::spawn_connection(shared, AcceptedConnection { stream, permit });
            None
        })
    }

    fn dismiss_clients(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        let has_moving_clients = self.relays.lock().values().any(|relay| relay.departure.can_move());
        Box::pin(self.stop.run(has_moving_clients))
    }
}

/// Builds an error response that comes from the Proxy itself.
fn error_response(code: i32, remark: impl fmt::Display) -> Command {
    Command { code, remark: Some(remark.to_string()), ..Command::default() }
}
