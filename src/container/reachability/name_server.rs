//! Sends the stock clients of a NameServer to another one if it is cut off or has no brokers, as on the hosts of a site
//! that has been replaced. They keep their routes meanwhile.
//!
//! A client without a route fails on any error, and Go's waits out a closed connection. Only a port that is closed sends
//! them on in time, so it refuses other machines while the other hosts may be running. The commands on this host still
//! get in.
//!
//! While the port must stay open, a query is refused as after a restart ([`Refusals`]). Go's client instead loses its
//! connection at once, because it repeats a query at the next NameServer only if it got no response. Idle connections
//! are closed too, so that a client does not spend its next poll here.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use mqcontainer_config::Config;
use mqcontainer_env::Clock;
use mqcontainer_namesrv::{Handle, Refusals};
use mqcontainer_protocol::body::reachability::CUT_OFF_FIELD;
use mqcontainer_protocol::codes::{language, request, response};
use mqcontainer_protocol::command::{Command, FLAG_FROM_PROXY};
use mqcontainer_protocol::topic_name::SYNC_BROKER_MEMBER_PREFIX;
use mqcontainer_remoting::{Connection, ConnectionId, Request, Service};
use tokio::sync::watch;

use super::Reachability;
use super::monitor::is_monitored;

const CUT_OFF_REMARK: &str = "this NameServer reaches no master and no other host; try another one";
const NO_BROKERS_REMARK: &str = "no broker is registered with this NameServer; try another one";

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

#[derive(Clone)]
struct GatedNameServer {
    name_server: Handle,
    reachability: Arc<Reachability>,
    clock: Arc<dyn Clock>,
    /// Only the monitor closes the connections of refused clients.
    is_monitored: bool,
}

impl Reachability {
    /// Returns whether the NameServer's ports refuse other machines. The value is sent in every round.
    pub(crate) fn watch_name_server_closure(&self) -> watch::Receiver<bool> {
        self.is_name_server_closed.subscribe()
    }

    /// Returns a service that passes requests to `name_server`, except for those that this host turns away.
    pub(crate) fn gate_name_server(
        self: &Arc<Self>,
        name_server: Handle,
        config: &Config,
        clock: Arc<dyn Clock>,
    ) -> Arc<dyn Service> {
        let (reachability, is_monitored) = (Arc::clone(self), is_monitored(config));
        Arc::new(GatedNameServer { name_server, reachability, clock, is_monitored })
    }
}

impl GatedNameServer {
    /// Returns the response to a query from a client in `client_language`, and arranges for its connection to close.
    fn refuse(&self, connection: &Connection, client_language: u8, remark: &'static str) -> Command {
        if client_language == language::GO {
            // Closing discards the response.
            connection.close(remark);
        }
        self.reachability.route_clients.lock().refused.add(connection.clone(), self.clock.monotonic());
        Refusals::response(remark)
    }

    fn has_no_brokers(&self) -> bool {
        self.name_server.route_counts().brokers == 0
    }

    fn query_route(&self, mut request: Request) {
        let client_language = request.command.language;
        if !self.reachability.route_clients.lock().admit(&request.connection) {
            return request.reply.respond(self.refuse(&request.connection, client_language, CUT_OFF_REMARK));
        }
        if self.is_monitored && self.has_no_brokers() {
            // The response decides, because a NameServer that has restarted holds the query until its brokers return.
            let (gate, connection) = (self.clone(), request.connection.clone());
            request.reply.filter_response(move |answer| {
                if answer.code == response::TOPIC_NOT_EXIST && gate.has_no_brokers() {
                    gate.refuse(&connection, client_language, NO_BROKERS_REMARK)
                } else {
                    answer
                }
            });
        }
        self.name_server.request(request);
    }
}

impl Service for GatedNameServer {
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
        if request.command.code == request::REGISTER_BROKER {
            // A Java broker asks for routes on the connection of its registration, which would end with it.
            self.reachability.route_clients.lock().refused.remove(&request.connection);
        }
        if is_stock_route_query(&request.command) {
            self.query_route(request);
        } else {
            self.name_server.request(request);
        }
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
