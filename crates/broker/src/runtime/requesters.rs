//! Delivery of a reply message whose requester is not connected to the broker that has received it.
//!
//! A replier sends to any broker of the cluster, but a requester is connected only to the brokers of its own topics.
//!
//! ```text
//! who has the requester? -> the broker that had it last -> this container's brokers -> all other replicas (FIND_REQUESTER)
//!                                                          push on that connection     that broker pushes (PASS_REPLY)
//! ```
//!
//! Invariants: a reply is pushed at most once. The broker that is asked looks only at its own connections, so a reply
//! makes one hop at most. A silent broker delays only the replies whose requester no other broker has.

use std::hash::BuildHasher;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use hashbrown::HashMap;
use mqcontainer_auth::refuses_credentials;
use mqcontainer_config::Broker;
use mqcontainer_env::Clock;
use mqcontainer_env::mailbox::{Sender, oneshot};
use mqcontainer_protocol::body::route::ExtendedClusterInfo;
use mqcontainer_protocol::codes::{own, request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::send::RequesterRequest;
use mqcontainer_remoting::lookup::Lookup;
use mqcontainer_remoting::{Client, Connection, HedgedCalls};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::actor::{ActorResources, CLIENT_RESPONSE_TIMEOUT};
use super::handle::Control;
use super::startup::NameServers;
use crate::basics::error::Error;
use crate::features::send::reply::PushFailure;

/// The timeout for a query to a broker or a NameServer. It is below the 3 s for which a Java replier waits.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the NameServers' list of brokers is reused.
const BROKER_LIST_AGE_MAX: Duration = Duration::from_secs(1);

/// The maximum number of requesters whose last broker is remembered.
const REMEMBERED_MAX: usize = 4_096;

/// The maximum number of a container's replies that other processes are pushing. They share their connections with the
/// requests of replicas, and must not use up the calls of one.
const PASSED_MAX: usize = 512;

/// The running brokers of one container. They ask each other without a socket and without credentials.
#[derive(Clone)]
pub struct Neighbors {
    brokers: Arc<Mutex<Vec<Arc<Neighbor>>>>,
    /// Enforces `PASSED_MAX`.
    passes: Arc<Semaphore>,
}

impl Default for Neighbors {
    fn default() -> Neighbors {
        Neighbors { brokers: Arc::default(), passes: Arc::new(Semaphore::new(PASSED_MAX)) }
    }
}

struct Neighbor {
    cluster: String,
    /// The address under which the NameServers list the broker.
    address: String,
    control: Sender<Control>,
}

impl Neighbors {
    /// Adds a broker until its actor ends.
    pub(super) fn join(&self, config: &Broker, control: Sender<Control>) {
        let neighbor =
            Neighbor { cluster: config.identity.cluster.clone(), address: config.client_endpoint(), control };
        let mut neighbors = self.brokers.lock();
        neighbors.retain(|other| !other.control.is_closed());
        neighbors.push(Arc::new(neighbor));
    }

    fn of_cluster(&self, cluster: &str) -> Vec<Arc<Neighbor>> {
        self.brokers.lock().iter().filter(|it| it.cluster == cluster && !it.control.is_closed()).cloned().collect()
    }
}

/// FIND_REQUESTER for a broker of the same container, which hands out the connection itself.
pub(crate) struct RequesterQuery {
    pub(crate) client_id: String,
    pub(crate) has_access_control: bool,
    pub(crate) answer: oneshot::Sender<Result<Connection, Error>>,
}

/// A broker that may have the requester.
#[derive(Clone)]
enum Peer {
    Neighbor(Arc<Neighbor>),
    Remote(Arc<str>),
}

/// The brokers that one step of a search asks.
#[derive(Clone, Copy)]
enum Scope {
    LastKnown,
    Container,
    OtherProcesses,
}

/// The way to a requester.
enum Path {
    Direct(Connection),
    /// Through the broker with this address.
    Through(Arc<str>),
}

/// An error may describe what kept a broker from answering.
type SearchResult = Result<(Peer, Path), Option<String>>;

#[derive(Default)]
struct BrokerList {
    addresses: Vec<Arc<str>>,
    /// The monotonic time from which the list must be fetched again.
    expires_at: Duration,
}

/// Finds the requesters of one broker's replies at the other brokers of its cluster.
pub(crate) struct Requesters {
    cluster: String,
    has_access_control: bool,
    neighbors: Neighbors,
    broker_client: Client,
    namesrv_client: Client,
    name_servers: NameServers,
    clock: Arc<dyn Clock>,
    /// Locked during a lookup, so that concurrent searches share it.
    broker_list: tokio::sync::Mutex<BrokerList>,
    /// The broker to ask first, by the hash of a client id. A collision costs only one query.
    last_known: Mutex<HashMap<u64, Peer>>,
}

impl Requesters {
    pub(crate) fn new(config: &Broker, resources: &ActorResources) -> Requesters {
        let peers = &resources.peers;
        Requesters {
            cluster: config.identity.cluster.clone(),
            has_access_control: config.access.is_enabled(),
            neighbors: peers.neighbors.clone(),
            broker_client: peers.client.clone(),
            namesrv_client: peers.namesrv_and_controller_client.clone(),
            name_servers: Arc::clone(&peers.name_servers),
            clock: Arc::clone(&resources.env.clock),
            broker_list: tokio::sync::Mutex::default(),
            last_known: Mutex::default(),
        }
    }

    /// Delivers `push`, a PUSH_REPLY_MESSAGE_TO_CLIENT, and returns the requester's response.
    pub(crate) async fn push(&self, client_id: &str, mut push: Command) -> Result<Command, PushFailure> {
        let path = self.find(client_id).await?;
        let result = match path {
            Path::Direct(connection) => connection.call(push, CLIENT_RESPONSE_TIMEOUT).await,
            Path::Through(address) => {
                let Ok(_permit) = self.neighbors.passes.try_acquire() else {
                    let reason =
                        format!("{PASSED_MAX} replies are on their way through other processes, which is the limit");
                    return Err(PushFailure::NoResponse(reason));
                };
                push.code = own::PASS_REPLY;
                RequesterRequest { client_id, has_access_control: self.has_access_control }.encode(&mut push.ext);
                self.broker_client.call(&address, push, CLIENT_RESPONSE_TIMEOUT + QUERY_TIMEOUT).await
            }
        };
        result.map_err(|error| PushFailure::NoResponse(error.to_string()))
    }

    async fn find(&self, client_id: &str) -> Result<Path, PushFailure> {
        let mut steps = HedgedCalls::new([
            self.search(Scope::LastKnown, client_id),
            self.search(Scope::Container, client_id),
            self.search(Scope::OtherProcesses, client_id),
        ]);
        let mut obstacle = None;
        while let Some(result) = steps.next_result().await {
            match result {
                Ok((peer, path)) => {
                    self.remember(client_id, peer);
                    return Ok(path);
                }
                Err(reason) => obstacle = obstacle.or(reason),
            }
        }
        Err(PushFailure::NotFound { obstacle })
    }

    fn remember(&self, client_id: &str, peer: Peer) {
        let mut last_known = self.last_known.lock();
        if last_known.len() >= REMEMBERED_MAX {
            last_known.clear();
        }
        let key = last_known.hasher().hash_one(client_id);
        last_known.insert(key, peer);
    }

    fn recall(&self, client_id: &str) -> Option<Peer> {
        let last_known = self.last_known.lock();
        let key = last_known.hasher().hash_one(client_id);
        last_known.get(&key).cloned()
    }

    /// Asks the brokers of `scope` at the same time, and returns the first that has the requester.
    async fn search(&self, scope: Scope, client_id: &str) -> SearchResult {
        let peers = match scope {
            Scope::LastKnown => Vec::from_iter(self.recall(client_id)),
            Scope::Container => {
                Vec::from_iter(self.neighbors.of_cluster(&self.cluster).into_iter().map(Peer::Neighbor))
            }
            Scope::OtherProcesses => self.remote_peers().await,
        };
        let mut answers = FuturesUnordered::new();
        for peer in peers {
            answers.push(self.ask(peer, client_id));
        }
        let mut obstacle = None;
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(found) => return Ok(found),
                Err(reason) => obstacle = obstacle.or(reason),
            }
        }
        Err(obstacle)
    }

    /// Returns the cluster's replicas in other processes. Slaves are among them, because a requester stays connected to
    /// a former master until it updates its routes. While no NameServer answers, the last list stays in use.
    async fn remote_peers(&self) -> Vec<Peer> {
        let mut list = self.broker_list.lock().await;
        if self.clock.monotonic() >= list.expires_at {
            let name_servers = (self.name_servers)();
            let query = Command { code: request::GET_BROKER_CLUSTER_INFO, ..Command::default() };
            let lookup = Lookup::new(&self.namesrv_client, &name_servers, QUERY_TIMEOUT);
            let answers = lookup.quick::<ExtendedClusterInfo>(&query).await;
            if let Some(info) = answers.value {
                list.addresses = replicas_of_cluster(info, &self.cluster);
            }
            list.expires_at = self.clock.monotonic() + BROKER_LIST_AGE_MAX;
        }
        let neighbors = self.neighbors.of_cluster(&self.cluster);
        let is_local = |address: &str| neighbors.iter().any(|neighbor| neighbor.address == address);
        list.addresses.iter().filter(|address| !is_local(address)).cloned().map(Peer::Remote).collect()
    }

    async fn ask(&self, peer: Peer, client_id: &str) -> SearchResult {
        let (address, answer) = match &peer {
            Peer::Neighbor(neighbor) => (neighbor.address.as_str(), self.ask_neighbor(neighbor, client_id).await),
            Peer::Remote(address) => (&**address, self.ask_remote(address, client_id).await),
        };
        match answer {
            Ok(Some(path)) => Ok((peer, path)),
            Ok(None) => Err(None),
            Err(reason) => Err(Some(format!("{address}: {reason}"))),
        }
    }

    async fn ask_neighbor(&self, neighbor: &Neighbor, client_id: &str) -> Result<Option<Path>, String> {
        let (answer, answered) = oneshot::channel();
        let query =
            RequesterQuery { client_id: client_id.to_owned(), has_access_control: self.has_access_control, answer };
        let exchange = async move {
            neighbor.control.send(Control::FindRequester(query)).await.ok()?;
            answered.await.ok()
        };
        match tokio::time::timeout(QUERY_TIMEOUT, exchange).await {
            Ok(Some(Ok(connection))) => Ok(Some(Path::Direct(connection))),
            // A broker that has stopped has no clients.
            Ok(None | Some(Err(Error::ConsumerNotOnline { .. }))) => Ok(None),
            Ok(Some(Err(error))) => Err(error.to_string()),
            Err(_) => Err(format!("no response within {QUERY_TIMEOUT:?}")),
        }
    }

    async fn ask_remote(&self, address: &Arc<str>, client_id: &str) -> Result<Option<Path>, String> {
        let mut query = Command { code: own::FIND_REQUESTER, ..Command::default() };
        RequesterRequest { client_id, has_access_control: self.has_access_control }.encode(&mut query.ext);
        let result = self.broker_client.query(address, query, QUERY_TIMEOUT).await;
        let answer = result.map_err(|error| error.to_string())?;
        match answer.code {
            response::SUCCESS => Ok(Some(Path::Through(Arc::clone(address)))),
            response::CONSUMER_NOT_ONLINE => Ok(None),
            response::REQUEST_CODE_NOT_SUPPORTED => {
                Err("it runs Java or an older release, which pass on no replies".into())
            }
            _ if refuses_credentials(&answer) => {
                Err("it refuses this broker's credentials; give the containers the same keys in [security]".into())
            }
            code => Err(answer.remark.unwrap_or_else(|| format!("code {code}"))),
        }
    }
}

fn replicas_of_cluster(info: ExtendedClusterInfo, cluster: &str) -> Vec<Arc<str>> {
    let brokers = info.broker_addr_table.into_values().filter(|broker| broker.cluster == cluster);
    brokers.flat_map(|broker| broker.broker_addrs.into_values()).map(Arc::from).collect()
}
