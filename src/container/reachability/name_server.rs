//! Sends the stock clients of a cut-off NameServer to another one. They keep their routes meanwhile.
//!
//! A query is refused as after a restart ([`Refusals`]). Go's client instead loses its connection at once, because it
//! repeats a query at the next NameServer only if it got no response. Idle connections are closed too, so that a client
//! does not spend its next poll here.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use mqcontainer_env::Clock;
use mqcontainer_namesrv::Refusals;
use mqcontainer_protocol::body::reachability::CUT_OFF_FIELD;
use mqcontainer_protocol::codes::{language, request};
use mqcontainer_protocol::command::{Command, FLAG_FROM_PROXY};
use mqcontainer_protocol::topic_name::SYNC_BROKER_MEMBER_PREFIX;
use mqcontainer_remoting::{Connection, ConnectionId, Request, Service};

use super::Reachability;

const REMARK: &str = "this NameServer reaches no master and no other host; try another one";

/// The stock clients that have asked the NameServer for routes.
#[derive(Default)]
pub(super) struct RouteClients {
    are_turned_away: bool,
    /// The process's connection limit bounds this table.
    connections: HashMap<ConnectionId, Connection>,
    refused: Refusals,
}

impl RouteClients {
    /// Also closes the connections that are due, so it must be called in every round.
    pub(super) fn set_turned_away(&mut self, are_turned_away: bool, now: Duration) {
        self.are_turned_away = are_turned_away;
        if are_turned_away {
            self.connections.drain().for_each(|(_, connection)| connection.drain());
        }
        self.refused.take_due(now).iter().for_each(|connection| connection.drain());
    }

    /// Returns whether the client may be served.
    fn admit(&mut self, connection: &Connection) -> bool {
        if !self.are_turned_away {
            self.connections.entry(connection.id()).or_insert_with(|| connection.clone());
        }
        !self.are_turned_away
    }
}

struct GatedNameServer<S> {
    name_server: S,
    reachability: Arc<Reachability>,
    clock: Arc<dyn Clock>,
}

impl Reachability {
    /// Returns a service that passes requests to `name_server`, except for those that a cut-off host turns away.
    pub(crate) fn gate_name_server(
        self: &Arc<Self>,
        name_server: impl Service + 'static,
        clock: Arc<dyn Clock>,
    ) -> Arc<dyn Service> {
        Arc::new(GatedNameServer { name_server, reachability: Arc::clone(self), clock })
    }
}

impl<S: Service> Service for GatedNameServer<S> {
    fn request(&self, mut request: Request) {
        if request.command.code == request::GET_BROKER_CLUSTER_INFO
            && request.command.language == language::RUST
            && self.reachability.verdict().report.is_cut_off
        {
            request.reply.filter_response(|mut response| {
                response.ext.set(CUT_OFF_FIELD, "true");
                response
            });
        }
        if !is_stock_route_query(&request.command) || self.reachability.route_clients.lock().admit(&request.connection)
        {
            return self.name_server.request(request);
        }
        let Request { command, reply, connection } = request;
        if command.language == language::GO {
            // Closing discards the response below.
            connection.close(REMARK);
        }
        reply.respond(Refusals::response(REMARK));
        self.reachability.route_clients.lock().refused.add(connection, self.clock.monotonic());
    }

    fn closed(&self, connection: &Connection) {
        self.reachability.route_clients.lock().connections.remove(&connection.id());
        self.name_server.closed(connection);
    }
}

/// Our own tools and Proxies merge the answers of all NameServers. A Java broker asks for its group's members over the
/// connection that holds its registration.
pub(super) fn is_stock_route_query(command: &Command) -> bool {
    command.code == request::GET_ROUTEINFO_BY_TOPIC
        && command.language != language::RUST
        && command.flag & FLAG_FROM_PROXY == 0
        && command.ext.get("topic").is_none_or(|topic| !topic.starts_with(SYNC_BROKER_MEMBER_PREFIX))
}
