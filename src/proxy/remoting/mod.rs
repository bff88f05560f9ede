//! Clients of the remoting protocol through one address: the Proxy is their NameServer and all their brokers.
//!
//! ```text
//!  remotingListenPort -> PROXY header, TLS -> "PRI " -> gRPC
//!                                   |
//!                                 frames -> relay (one for each client) -> link (one for each of its brokers) <==> broker
//!                                             '- destination (pure): whose request is it
//! ```
//!
//! Each client has a connection of its own to each broker that it uses. So brokers know it as if it had come directly: rebalancing, checks of
//! transactions, replies and `mqadmin consumerConnection` need nothing of the Proxy, and Proxies nothing of each other.
//!
//! Invariants:
//! - Requests that name a broker, pulls aside, reach it in the order in which they came, after the client's latest heartbeat, also when the client has gone meanwhile.
//! - A broker that is slow or away holds up only what is for it.
//! - Nothing that changes topics, groups or configuration passes.

mod destination;
mod link;
mod relay;

use std::collections::HashMap;
use std::fmt;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};

use super::{Shared, grpc, locked};
use crate::dispatch::{self, Admission, AdmissionLimits, Dispatch, OpenPort};
use crate::env::AcceptedConnection;
use crate::protocol::command::Command;
use crate::protocol::requests;
use crate::remoting::{Client, Connection, ConnectionId, Greeter, Request, Service, handshake};
use relay::Relay;

/// How HTTP/2 begins. As the length of a frame it would be more than a GiB.
const HTTP2_PREFACE_START: &[u8] = b"PRI ";

/// Opens the port.
pub(super) fn open(shared: &Arc<Shared>, outgoing: Client, dispatch: &Dispatch) -> Result<OpenPort, dispatch::Error> {
    let address = SocketAddr::new(shared.options.bind, shared.options.remoting_port);
    let port = Arc::new(RemotingService { shared: Arc::clone(shared), outgoing, relays: Mutex::default() });
    let admission = Admission::new(requests::Port::Broker, AdmissionLimits::default(), Arc::clone(&shared.env.clock));
    dispatch.with_greeter(port.clone()).open(&shared.owner, address, Some(&admission), port)
}

struct RemotingService {
    shared: Arc<Shared>,
    /// Sweeps and drains the connections of all links.
    outgoing: Client,
    relays: Mutex<HashMap<ConnectionId, Arc<Relay>>>,
}

impl Service for RemotingService {
    fn request(&self, Request { command, reply, connection }: Request) {
        let mut relays = locked(&self.relays);
        let relay = relays.entry(connection.id());
        let relay = Arc::clone(relay.or_insert_with(|| Relay::new(&self.shared, &self.outgoing, connection)));
        drop(relays);
        relay.handle_request(command, reply);
    }

    fn closed(&self, connection: &Connection) {
        let relay = locked(&self.relays).remove(&connection.id());
        if let Some(relay) = relay {
            relay.close();
        }
    }
}

impl Greeter for RemotingService {
    fn greet(
        &self,
        AcceptedConnection { stream, permit }: AcceptedConnection,
    ) -> Pin<Box<dyn Future<Output = Option<AcceptedConnection>> + Send + '_>> {
        let shared = &self.shared;
        Box::pin(async move {
            let mut stream = handshake(stream, &shared.tls, &shared.transport).await?;
            let first =
                tokio::time::timeout(shared.transport.limits().idle, stream.look_ahead(HTTP2_PREFACE_START.len()));
            if !(first.await.ok()?.ok()?.starts_with(HTTP2_PREFACE_START) && shared.options.grpc_on_remoting_port) {
                return Some(AcceptedConnection { stream, permit });
            }
            grpc::spawn_connection(shared, AcceptedConnection { stream, permit });
            None
        })
    }
}

/// An answer of the Proxy itself that says no.
fn error_response(code: i32, remark: impl fmt::Display) -> Command {
    Command { code, remark: Some(remark.to_string()), ..Command::default() }
}
