//! The Proxy's state for one remoting client: the client's latest heartbeat and its links. A link is a broker
//! connection that is dedicated to one client (`link.rs`). The state is dropped when the client disconnects.
//!
//! A `ReplySlot` is the handle through which the response to one request is sent.

use std::collections::{HashMap, HashSet, VecDeque};
use std::convert::identity;
use std::hash::BuildHasher;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use bytes::Bytes;
use mqcontainer_env::TaskKind;
use mqcontainer_env::mailbox::{self, Sender, oneshot};
use mqcontainer_protocol::body::route::TopicRouteData;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::client::HeartbeatResponse;
use mqcontainer_protocol::host_port::HostPort;
use mqcontainer_protocol::long_poll::EmptyPoll;
use mqcontainer_protocol::{json, topic_name};
use mqcontainer_remoting::{Client, Connection, HedgedCalls, ReplySlot};
use parking_lot::Mutex;

use super::arrival::{self, Arrival};
use super::departure::{Departure, Stop};
use super::destination::{self, Destination};
use super::heartbeat::Heartbeat;
use super::link::{ForwardRequest, Link};
use super::{access, error_response};
use crate::access::Requester;
use crate::{Error, Shared};

/// The maximum number of links of one client. There is one link per broker name.
const LINKS_MAX: usize = 1024;

/// The maximum number of requests that one client may have queued for one broker. The limit is higher than the number
/// of requests that admission control lets one client have in flight, so that a heartbeat still fits after a burst of
/// long polls.
const QUEUED_MAX: usize = 100_000;

/// The maximum number of entries in `State::queries`, which tracks a client's QUERY_MESSAGE requests until each has
/// gone to every broker.
const QUERIES_MAX: usize = 256;

/// The longest wait for responses to a request sent to all brokers, so that one unresponsive broker does not make the
/// client's request time out.
const BROADCAST_TIMEOUT: Duration = Duration::from_secs(1);

/// The longest wait for a client's route, or for the user who asks for it. Java's client waits 3 s, and the start of its
/// consumer fails on a timeout, but not on an error response.
const ROUTE_TIMEOUT: Duration = Duration::from_millis(2_500);

/// How long the brokers of a consumer group (those that have its subscribed topics) are cached. Finding them takes a
/// route lookup for each of these topics, and a rebalancing client would repeat the whole search once per topic.
const GROUP_BROKERS_MAX_AGE: Duration = Duration::from_secs(1);

/// Forwards the requests of one client.
pub(super) struct Relay {
    pub(super) shared: Arc<Shared>,
    pub(super) broker_client: Client,
    pub(super) client_connection: Connection,
    pub(super) departure: Departure,
    state: Mutex<State>,
    /// `None` unless a request is waiting for an access check or for the decoding of a heartbeat.
    backlog: Mutex<Option<Backlog>>,
    /// Keeps the requests that name no broker in order. The one that refreshes a route would otherwise be overtaken by
    /// those that use the cached route meanwhile.
    lookup_order: tokio::sync::Mutex<()>,
}

/// A client's requests, and possibly its disconnection, that wait while `Relay::prepare` works on an earlier request of
/// that client. Deferring them preserves their order.
#[derive(Default)]
struct Backlog {
    /// The connection's limit on requests in flight bounds this queue.
    requests: VecDeque<(Command, ReplySlot)>,
    has_disconnected: bool,
}

#[derive(Default)]
struct State {
    /// The request queue of each link, by broker name.
    links: HashMap<String, Sender<Box<ForwardRequest>>>,
    /// The brokers in the routes that the client has received since its last heartbeat.
    routed_brokers: HashSet<String>,
    heartbeat: Option<Arc<Heartbeat>>,
    /// Present until the client sends a heartbeat or unregisters. Pulls wait for its lock while the client is being asked.
    arrival: Option<Arc<tokio::sync::Mutex<Arrival>>>,
    /// Whether `heartbeat` still has to be broadcast.
    is_heartbeat_new: bool,
    /// For each consumer group of `heartbeat`: its brokers, and the monotonic time at which that list expires.
    group_brokers: HashMap<String, (Vec<String>, Duration)>,
    /// For each QUERY_MESSAGE request (a search by message key), the number of brokers queried so far. The map key is a
    /// hash of the topic and message key.
    queries: HashMap<u64, usize>,
    /// Whether the client has disconnected.
    is_closed: bool,
}

/// Both variants hold a response for the client. `Err` lets a handler return an error response early with `?`.
type ResponseResult = Result<Command, Command>;

impl Relay {
    pub(super) fn new(
        shared: &Arc<Shared>,
        broker_client: &Client,
        stop: &Arc<Stop>,
        client_connection: Connection,
    ) -> Arc<Relay> {
        let (shared, broker_client) = (Arc::clone(shared), broker_client.clone());
        Arc::new(Relay {
            shared,
            broker_client,
            client_connection,
            departure: Departure::new(stop),
            state: Mutex::new(State { arrival: Some(Arc::default()), ..State::default() }),
            backlog: Mutex::default(),
            lookup_order: tokio::sync::Mutex::new(()),
        })
    }

    /// Checks a client request and forwards it to its destination.
    pub(super) fn handle_request(self: Arc<Self>, command: Command, reply: ReplySlot) {
        if let Some(poll) = EmptyPoll::of(&command) {
            self.departure.on_poll(&command);
            if self.departure.has_begun() {
                let relay = Arc::clone(&self);
                return self.spawn(async move { reply.respond(relay.departure.end_poll(Some(poll)).await) });
            }
        }
        // A request may have to wait for its access check or for an update of the stored heartbeat. If the Proxy
        // requires no credentials, it leaves the access check to the broker.
        let may_wait = self.shared.access.requires_credentials()
            || matches!(command.code, request::HEART_BEAT | request::UNREGISTER_CLIENT);
        match &mut *self.backlog.lock() {
            Some(backlog) => return backlog.requests.push_back((command, reply)),
            no_backlog => *no_backlog = may_wait.then(Backlog::default),
        }
        match may_wait {
            true => self.spawn_in_order(Arc::clone(&self).prepare_in_order(command, reply)),
            false => self.dispatch(ForwardRequest { command, reply, requester: Requester::Unchecked }),
        }
    }

    /// Prepares and dispatches a request, and then the backlog that has built up meanwhile.
    async fn prepare_in_order(self: Arc<Self>, command: Command, reply: ReplySlot) {
        let mut next = Some((command, reply));
        while let Some((command, reply)) = next {
            let frame_bytes = reply.request_bytes();
            let prepared = if command.code == request::GET_ROUTEINFO_BY_TOPIC {
                let busy =
                    || error_response(response::SYSTEM_BUSY, "the Proxy could not look up the user in time; try again");
                tokio::time::timeout(ROUTE_TIMEOUT, self.prepare(&command, frame_bytes))
                    .await
                    .unwrap_or_else(|_| Err(Box::new(busy())))
            } else {
                self.prepare(&command, frame_bytes).await
            };
            match prepared {
                Ok(requester) => self.dispatch(ForwardRequest { command, reply, requester }),
                Err(refusal) => reply.respond(*refusal),
            }
            next = self.next_from_backlog();
        }
    }

    /// Returns the next waiting request. If there is none, ends the backlog and handles a deferred disconnection.
    fn next_from_backlog(&self) -> Option<(Command, ReplySlot)> {
        let mut backlog = self.backlog.lock();
        let next = backlog.as_mut()?.requests.pop_front();
        let drained_backlog = backlog.take_if(|_| next.is_none());
        drop(backlog);
        if drained_backlog.is_some_and(|backlog| backlog.has_disconnected) {
            self.close();
        }
        next
    }

    /// Runs the access check for a request. For HEART_BEAT and UNREGISTER_CLIENT, it also updates the stored heartbeat.
    /// It suspends only to fetch a user's account or to decode a large heartbeat.
    async fn prepare(&self, command: &Command, frame_bytes: usize) -> Result<Requester, Box<Command>> {
        let shared = &self.shared;
        let requester = match shared.access.requires_credentials() {
            true => access::admit(shared, command, self.client_connection.remote().ip())
                .await
                .map_err(|error| Box::new(access::refusal(shared, &error)))?,
            false => Requester::Unchecked,
        };
        if matches!(command.code, request::HEART_BEAT | request::UNREGISTER_CLIENT) {
            self.state.lock().arrival = None;
        }
        if command.code == request::HEART_BEAT {
            let last_heartbeat = self.heartbeat();
            let heartbeat =
                Heartbeat::decode(shared, command, frame_bytes, &requester, last_heartbeat.as_deref()).await?;
            if !last_heartbeat.is_some_and(|last| heartbeat.is_duplicate_of(&last)) {
                let mut state = self.state.lock();
                state.heartbeat = Some(Arc::new(heartbeat));
                state.is_heartbeat_new = true;
            }
        } else if command.code == request::UNREGISTER_CLIENT
            && let Some(last_heartbeat) = self.heartbeat()
        {
            // Remove the unregistered groups from the stored heartbeat, because each new link replays it and would
            // register them again. If the memory budget has no room for the edited heartbeat, none is kept.
            let edited = last_heartbeat.without_groups(shared, command).await;
            self.state.lock().heartbeat = edited.map(Arc::new);
        }
        Ok(requester)
    }

    fn dispatch(self: &Arc<Self>, mut forward_request: ForwardRequest) {
        let arrival = arrival::relies_on_heartbeat(&forward_request.command).then(|| self.state.lock().arrival.clone());
        let Some(arrival) = arrival.flatten() else { return self.route(forward_request) };
        let relay = Arc::clone(self);
        self.spawn_in_order(async move {
            arrival.lock().await.complete_pull(&relay, &mut forward_request.command, &forward_request.requester).await;
            relay.route(forward_request);
        });
    }

    /// Registers the client with a heartbeat that the Proxy has built, unless the client has spoken for itself meanwhile.
    pub(super) fn register_provisionally(self: &Arc<Self>, heartbeat: Heartbeat) {
        let (relay, requester) = (Arc::clone(self), heartbeat.requester.clone());
        let mut state = self.state.lock();
        if state.arrival.is_some() {
            state.heartbeat = Some(Arc::new(heartbeat));
            state.is_heartbeat_new = true;
            self.spawn(async move { drop(relay.broadcast_heartbeat(&requester).await) });
        }
    }

    fn route(self: &Arc<Self>, forward_request: ForwardRequest) {
        match destination::resolve(&forward_request.command) {
            Ok(Destination::Broker(broker)) => self.forward(&broker, forward_request),
            Ok(destination) => self.spawn_in_order(Arc::clone(self).look_up_or_broadcast(destination, forward_request)),
            Err(refusal) => forward_request.reply.respond(*refusal),
        }
    }

    /// Handles the client's disconnection. Its links complete their queued requests and then end.
    pub(super) fn close(&self) {
        // Defer closing until the backlog is empty. Its requests must use the existing links, because on new links they
        // could overtake earlier requests.
        if let Some(backlog) = &mut *self.backlog.lock() {
            backlog.has_disconnected = true;
            return;
        }
        *self.state.lock() = State { is_closed: true, ..State::default() };
    }

    pub(super) fn heartbeat(&self) -> Option<Arc<Heartbeat>> {
        self.state.lock().heartbeat.clone()
    }

    /// Removes the link to `broker` if `is_idle` returns true. The lock is held throughout, so no request can be queued
    /// between the check and the removal.
    pub(super) fn forget_link_if(&self, broker: &str, is_idle: impl FnOnce() -> bool) {
        let mut state = self.state.lock();
        if is_idle() {
            state.links.remove(broker);
        }
    }

    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.shared.spawn(TaskKind::Connection, task);
    }

    /// Runs `task` in the caller until it first has to wait, and only then spawns it. Spawned tasks may start in any
    /// order, so spawning it directly could reorder requests.
    pub(super) fn spawn_in_order(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut task = Box::pin(task);
        if task.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
            self.spawn(task);
        }
    }

    /// Queues the request on the link to `broker`, and starts that link if the client has none yet.
    fn forward(self: &Arc<Self>, broker: &str, forward_request: ForwardRequest) {
        let respond_busy = |forward_request: ForwardRequest, reason: String| {
            forward_request.reply.respond(error_response(response::SYSTEM_BUSY, reason))
        };
        let mut state = self.state.lock();
        if !state.links.contains_key(broker) && state.links.len() < LINKS_MAX {
            let (link, queued_requests) = mailbox::bounded(QUEUED_MAX);
            self.spawn(Link::new(self, broker).run(queued_requests));
            state.links.insert(broker.to_owned(), link);
        }
        let Some(link) = state.links.get(broker) else {
            return respond_busy(
                forward_request,
                format!("this client uses {LINKS_MAX} brokers already, which is the limit"),
            );
        };
        if let Err(full) = link.try_send(Box::new(forward_request)) {
            respond_busy(
                *full.into_inner(),
                format!("this client already has {QUEUED_MAX} requests waiting for broker {broker}"),
            );
        }
        // If the client has disconnected, drop the link's sender, so that the link ends after this request.
        if state.is_closed {
            state.links.clear();
        }
    }

    /// Queues the request on the link to `broker`, and returns a receiver for the response.
    fn call_broker(
        self: &Arc<Self>,
        broker: &str,
        command: Command,
        requester: &Requester,
    ) -> oneshot::Receiver<Command> {
        let (reply, response) = ReplySlot::local(&command);
        self.forward(broker, ForwardRequest { command, reply, requester: requester.clone() });
        response
    }

    /// Handles a request that needs a route lookup or a broadcast.
    async fn look_up_or_broadcast(
        self: Arc<Self>,
        destination: Destination,
        ForwardRequest { command, reply, requester }: ForwardRequest,
    ) {
        let _in_order = match destination {
            // The task must not yield before it has its place in the lock's queue.
            Destination::OnlyBrokerOf(_) => Some(tokio::task::coop::unconstrained(self.lookup_order.lock()).await),
            _ => None,
        };
        let candidates = match destination {
            Destination::RouteQuery => {
                return reply.respond(self.fetch_and_rewrite_route(command).await.unwrap_or_else(identity));
            }
            Destination::Heartbeat => {
                let mut response = self.broadcast_heartbeat(&requester).await;
                // Ask for the subscriptions, so that the next heartbeat is complete and can be replayed to any broker.
                // The client may have begun to leave them out while a Java Proxy had this address.
                HeartbeatResponse { supports_v2: false, subscriptions_changed: true }.encode(&mut response.ext);
                return reply.respond(response);
            }
            Destination::Unregister => return reply.respond(self.unregister(&command, &requester).await),
            Destination::Broker(broker) => Ok(vec![broker]),
            Destination::AnyBrokerOf(topic) => self.brokers_of(&topic).await,
            Destination::BrokerOfGroup(group) => Ok(self.brokers_of_group(&group).await),
            Destination::EachBrokerOf(topic) => self
                .brokers_of(&topic)
                .await
                .map(|brokers| Vec::from_iter(self.next_broker_for_query(brokers, &command))),
            Destination::OnlyBrokerOf(topic) => match self.brokers_of(&topic).await {
                Ok(brokers) if brokers.len() > 1 => Err(destination::broker_not_named()),
                found => found,
            },
        };
        match candidates {
            Ok(brokers) => self.forward_until_success(&brokers, ForwardRequest { command, reply, requester }).await,
            Err(refusal) => reply.respond(refusal),
        }
    }

    /// Tries the brokers in order until one succeeds, without waiting for a slow one. Only queries have several brokers
    /// to choose from. If all fail, the client gets the last error.
    async fn forward_until_success(self: &Arc<Self>, brokers: &[String], forward_request: ForwardRequest) {
        if let [only] = brokers {
            return self.forward(only, forward_request);
        }
        let ForwardRequest { command, reply, requester } = forward_request;
        let (command, requester) = (&command, &requester);
        let mut calls = HedgedCalls::new(
            brokers.iter().map(|broker| async move { self.call_broker(broker, command.clone(), requester).await }),
        );
        let mut response = error_response(response::SYSTEM_ERROR, "no broker has a topic of this request");
        while response.code != response::SUCCESS
            && let Some(result) = calls.next_result().await
        {
            response = result.unwrap_or(response);
        }
        reply.respond(response);
    }

    /// Returns the names of the brokers that have `topic`, sorted.
    async fn brokers_of(&self, topic: &str) -> Result<Vec<String>, Command> {
        let route = self.shared.routes.topic(topic).await.map_err(|error| match error {
            Error::NoRoute(_) => error_response(response::TOPIC_NOT_EXIST, error),
            _ => error_response(response::SYSTEM_ERROR, error),
        })?;
        let mut brokers: Vec<String> = route.data.broker_datas.iter().map(|data| data.broker_name.clone()).collect();
        brokers.sort();
        Ok(brokers)
    }

    /// Returns the brokers of the topics that the client consumes in `group`. If the client is not a member, returns
    /// the brokers of the group's retry topic.
    async fn brokers_of_group(&self, group: &str) -> Vec<String> {
        if let Some((brokers, expires_at)) = self.state.lock().group_brokers.get(group)
            && self.shared.monotonic_now() < *expires_at
        {
            return brokers.clone();
        }
        let (heartbeat, retry_topic) = (self.heartbeat(), vec![topic_name::retry_topic(group)]);
        let subscribed_topics = heartbeat.as_ref().and_then(|heartbeat| heartbeat.topics_by_group().get(group));
        let (mut brokers, mut seen) = (Vec::new(), HashSet::new());
        for topic in subscribed_topics.unwrap_or(&retry_topic) {
            let topic_brokers = self.brokers_of(topic).await.unwrap_or_default();
            brokers.extend(topic_brokers.into_iter().filter(|broker| seen.insert(broker.clone())));
            tokio::task::consume_budget().await;
        }
        if subscribed_topics.is_some() && !brokers.is_empty() {
            let expires_at = self.shared.monotonic_now() + GROUP_BROKERS_MAX_AGE;
            self.state.lock().group_brokers.insert(group.to_owned(), (brokers.clone(), expires_at));
        }
        brokers
    }

    /// Selects the broker for a query by key. A client sends the same query once for each broker of the topic, without
    /// naming the broker. The Proxy therefore sends each repetition to the next broker.
    fn next_broker_for_query(&self, brokers: Vec<String>, query: &Command) -> Option<String> {
        let queries = &mut self.state.lock().queries;
        let key = queries.hasher().hash_one((query.ext.get("topic"), query.ext.get("key")));
        let queried_count = queries.remove(&key).unwrap_or(0);
        if queries.len() >= QUERIES_MAX {
            queries.clear();
        }
        if queried_count + 1 < brokers.len() {
            queries.insert(key, queried_count + 1);
        }
        brokers.into_iter().nth(queried_count)
    }

    /// Fetches a route and replaces its broker addresses with the Proxy's. This bypasses the cache, because clients
    /// cache routes themselves and query only when they need a fresh one.
    async fn fetch_and_rewrite_route(&self, command: Command) -> ResponseResult {
        let lookup = async {
            match self.shared.access.signs_route_queries() {
                true => self.shared.routes.look_up(&command).await,
                false => self.shared.routes.forward_lookup(&command).await,
            }
        };
        let route = tokio::time::timeout(ROUTE_TIMEOUT, lookup)
            .await
            .map_err(|_| error_response(response::SYSTEM_BUSY, "no NameServer has answered in time; try again"))?;
        let mut route: TopicRouteData = route.map_err(|error| match error {
            crate::Error::Broker { code, remark } => Command { code, remark: Some(remark), ..Command::default() },
            error => error_response(response::SYSTEM_ERROR, error),
        })?;
        let configured_address = &self.shared.options.remoting_access;
        let address = advertised_address(configured_address, self.client_connection.local());
        for broker in &mut route.broker_datas {
            broker.broker_addrs.values_mut().for_each(|broker_address| broker_address.clone_from(&address));
            self.state.lock().routed_brokers.insert(broker.broker_name.clone());
        }
        Ok(Command { body: Bytes::from(json::to_java(&route)).into(), ..Command::default() })
    }

    /// Forwards the stored heartbeat to the client's brokers, if it is new or the client has received routes since its
    /// last heartbeat.
    async fn broadcast_heartbeat(self: &Arc<Self>, requester: &Requester) -> Command {
        let mut brokers = std::mem::take(&mut self.state.lock().routed_brokers);
        let is_new = std::mem::take(&mut self.state.lock().is_heartbeat_new);
        let Some(heartbeat) = self.heartbeat().filter(|_| is_new || !brokers.is_empty()) else {
            return Command::default();
        };
        self.state.lock().group_brokers.clear();
        // Add the brokers of the client's groups, because it may have fetched its routes over another connection.
        for group in heartbeat.topics_by_group().keys() {
            brokers.extend(self.brokers_of_group(group).await);
        }
        // This empty HEART_BEAT is not forwarded. It only makes each link send the stored heartbeat to its broker.
        self.broadcast(brokers, &Command { code: request::HEART_BEAT, ..Command::default() }, requester).await
    }

    async fn unregister(self: &Arc<Self>, command: &Command, requester: &Requester) -> Command {
        self.state.lock().group_brokers.clear();
        self.broadcast(HashSet::new(), command, requester).await
    }

    /// Sends `command` to `brokers` and to every broker with a link, and returns a SUCCESS response. Failures are
    /// ignored: a broker that misses the request has lost its connection, and with it the client's registration.
    async fn broadcast(
        self: &Arc<Self>,
        mut brokers: HashSet<String>,
        command: &Command,
        requester: &Requester,
    ) -> Command {
        brokers.extend(self.state.lock().links.keys().cloned());
        let responses: Vec<_> =
            brokers.iter().map(|broker| self.call_broker(broker, command.clone(), requester)).collect();
        let all_responses = async {
            for response in responses {
                let _response = response.await;
            }
        };
        let _wait_result = tokio::time::timeout(BROADCAST_TIMEOUT, all_responses).await;
        Command::default()
    }
}

/// Returns the Proxy's address for use in routes: `configured` (the setting `remotingAccessAddr`, with or without a
/// port) if it is set, otherwise the local address of the client's connection.
fn advertised_address(configured: &str, local: SocketAddr) -> String {
    match configured.parse() {
        Ok(ip) => SocketAddr::new(ip, local.port()).to_string(),
        Err(_) if configured.is_empty() => SocketAddr::new(local.ip().to_canonical(), local.port()).to_string(),
        Err(_) if HostPort::split(configured).port_text.is_some() => configured.to_owned(),
        Err(_) => format!("{configured}:{}", local.port()),
    }
}
