//! Topic routes and master addresses from the NameServers, and round-robin queue selection.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::identity;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use futures_util::future::join_all;
use mqcontainer_env::Clock;
use mqcontainer_protocol::body::queue_layout::PROXY_CACHE_MAX_AGE;
use mqcontainer_protocol::body::route::{BrokerData, ExtendedClusterInfo, TopicRouteData};
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::namesrv::route_query;
use mqcontainer_protocol::ids::{BrokerId, QueueId};
use mqcontainer_protocol::sys_flag::perm;
use mqcontainer_remoting::Client;
use mqcontainer_remoting::lookup::{Answer, Answers, Lookup};
use parking_lot::RwLock;

use super::brokers::{RESPONSE_TIMEOUT, command, ensure_success};
use super::cache::Cache;
use super::failures::Health;
use super::own_credentials::OwnCredentialRefusals;
use super::{Error, NameServerAddresses};

/// How long a cached lookup result is used before it is refreshed.
pub(super) const CACHE_MAX_AGE: Duration = PROXY_CACHE_MAX_AGE;

/// The cache lifetime of the masters' addresses. It is short, because a master that hangs causes no error that would
/// prompt a refresh, and one lookup covers all brokers.
const MASTERS_MAX_AGE: Duration = Duration::from_secs(1);

/// The shorter cache lifetime that applies for a while after a broker has failed, when a failover may be in progress.
const MAX_AGE_AFTER_FAILURE: Duration = Duration::from_millis(200);

const CREDENTIALS_REMEDY: &str = "give the Proxy the access_key and secret_key of this NameServer's [security] table";

/// The NameServer client, with its caches of routes and masters.
pub(super) struct Routes {
    /// The NameServers configured for the Proxy. If there are none, it uses those with which the container registers.
    configured_servers: Vec<String>,
    container_servers: NameServerAddresses,
    client: Client,
    refusals: OwnCredentialRefusals,
    clock: Arc<dyn Clock>,
    topics: Cache<Arc<Route>>,
    masters: Cache<Arc<Masters>>,
    /// The time until which `MAX_AGE_AFTER_FAILURE` applies, in seconds of the monotonic clock.
    fast_refresh_until: AtomicU64,
    /// The addresses of the brokers whose host does not respond to the container's probes.
    silent_brokers: RwLock<BTreeSet<String>>,
    /// The addresses of the other brokers that do not respond to them in time.
    slow_brokers: RwLock<BTreeSet<String>>,
}

/// The master or acting master of each broker name.
type Masters = BTreeMap<Arc<str>, ListedMaster>;

struct ListedMaster {
    cluster: String,
    master: Master,
    is_acting: bool,
}

/// The brokers and queues of a topic.
pub(super) struct Route {
    pub(super) data: TopicRouteData,
    /// The brokers that have a master, sorted by name.
    pub(super) brokers: Vec<BrokerQueues>,
    /// The position in the round robin. Every selection of a queue or broker by round robin increments it.
    round_robin: AtomicUsize,
}

/// A broker name and the address of its current master or acting master.
#[derive(Clone, Debug)]
pub(super) struct Master {
    pub(super) name: Arc<str>,
    pub(super) address: Arc<str>,
}

/// One broker's queue counts for a topic. A count is 0 if the topic's permission forbids that kind of access.
pub(super) struct BrokerQueues {
    pub(super) master: Master,
    pub(super) read_queues: u16,
    pub(super) write_queues: u16,
}

impl Routes {
    pub(super) fn new(
        configured_servers: &[String],
        container_servers: NameServerAddresses,
        client: &Client,
        clock: &Arc<dyn Clock>,
    ) -> Routes {
        Routes {
            configured_servers: configured_servers.to_vec(),
            container_servers,
            client: client.clone(),
            refusals: OwnCredentialRefusals::new(CREDENTIALS_REMEDY, clock),
            clock: Arc::clone(clock),
            topics: Cache::default(),
            masters: Cache::default(),
            fast_refresh_until: AtomicU64::new(0),
            silent_brokers: RwLock::default(),
            slow_brokers: RwLock::default(),
        }
    }

    /// Returns the route of a topic. It is at most a few seconds old as long as a NameServer responds.
    pub(super) async fn topic(&self, topic: &str) -> Result<Arc<Route>, Error> {
        self.topic_with_max_age(topic, self.max_age()).await
    }

    /// Returns the route of a topic, refreshing a cached route that is at least `max_age` old.
    pub(super) async fn topic_with_max_age(&self, topic: &str, max_age: Duration) -> Result<Arc<Route>, Error> {
        self.topics.get(topic, self.clock.monotonic(), max_age, || Box::pin(self.load_route(topic))).await
    }

    /// Refreshes the list of all masters, and returns it with those of `preferred_cluster` first. If the refresh fails,
    /// the cached list is used.
    pub(super) async fn fetch_masters_preferring(&self, preferred_cluster: &str) -> Result<Vec<Master>, Error> {
        let masters = self.cached_masters(Duration::ZERO).await?;
        let mut masters: Vec<_> = masters.values().collect();
        masters.sort_by_key(|listed| (listed.cluster != preferred_cluster, listed.is_acting));
        Ok(masters.into_iter().map(|listed| listed.master.clone()).collect())
    }

    /// Refreshes the list of masters, and returns it without the acting ones, whose tables may be incomplete.
    pub(super) async fn fetch_masters_without_acting(&self) -> Result<Vec<Master>, Error> {
        let masters = self.cached_masters(Duration::ZERO).await?;
        Ok(masters.values().filter(|listed| !listed.is_acting).map(|listed| listed.master.clone()).collect())
    }

    /// Returns all masters, refreshing a cached list that is at least `max_age` old.
    pub(super) async fn all_masters(&self, max_age: Duration) -> Result<Vec<Master>, Error> {
        Ok(self.cached_masters(max_age).await?.values().map(|listed| listed.master.clone()).collect())
    }

    /// Returns the master of a broker name, or the slave that acts for it.
    pub(super) async fn master(&self, name: &str) -> Result<Master, Error> {
        // A name that is missing from the cache may belong to a new broker, so the second attempt normally forces a
        // refresh. Shortly after a broker failure, the name is more likely missing because a failover is in progress.
        // The second attempt then uses the cache too. Otherwise every ack for that broker would query the NameServers.
        let usual_max_age = self.max_age();
        let second_max_age = if usual_max_age == CACHE_MAX_AGE { Duration::ZERO } else { usual_max_age };
        for max_age in [usual_max_age.min(MASTERS_MAX_AGE), second_max_age] {
            if let Some(listed) = self.cached_masters(max_age).await?.get(name) {
                return Ok(listed.master.clone());
            }
        }
        self.shorten_cache_max_age();
        Err(Error::NoMaster(name.to_owned()))
    }

    /// Replaces the addresses of the silent brokers, and returns those that are new.
    pub(super) fn replace_silent_brokers(&self, addresses: &BTreeSet<String>) -> BTreeSet<String> {
        let added = addresses - &std::mem::replace(&mut *self.silent_brokers.write(), addresses.clone());
        if !added.is_empty() {
            self.shorten_cache_max_age();
        }
        added
    }

    pub(super) fn set_slow_brokers(&self, addresses: &BTreeSet<String>) {
        self.slow_brokers.write().clone_from(addresses);
    }

    pub(super) fn is_slow(&self, master: &Master) -> bool {
        self.slow_brokers.read().contains(&*master.address)
    }

    pub(super) fn is_silent(&self, master: &Master) -> bool {
        self.silent_brokers.read().contains(&*master.address)
    }

    /// Fails if a request to `master` could only time out.
    pub(super) fn ensure_responsive(&self, master: &Master) -> Result<(), Error> {
        if !self.is_silent(master) {
            return Ok(());
        }
        self.shorten_cache_max_age();
        Err(Error::Unreachable(format!("this Proxy cannot reach the master of {} at {}", master.name, master.address)))
    }

    /// Awaits `call`, which depends on `master`. Returns `None` if it is slow, and by now the broker has another master
    /// or this one is silent.
    pub(super) async fn unless_replaced<T>(&self, master: &Master, call: impl Future<Output = T>) -> Option<T> {
        let replacement = async {
            loop {
                tokio::time::sleep(MASTERS_MAX_AGE).await;
                let is_replaced = |current: Master| current.address != master.address;
                if self.is_silent(master) || Box::pin(self.master(&master.name)).await.is_ok_and(is_replaced) {
                    break;
                }
            }
        };
        tokio::select! {
            biased;
            result = call => Some(result),
            () = replacement => None,
        }
    }

    /// Makes routes refresh more often for a while. This is called after a broker has failed.
    pub(super) fn shorten_cache_max_age(&self) {
        self.fast_refresh_until.store((self.clock.monotonic() + CACHE_MAX_AGE).as_secs(), Relaxed);
    }

    /// Sends a query with the Proxy's signature to the NameServers, and returns their merged answer. If there is none,
    /// an error response such as "not found" becomes an `Error::Broker`.
    pub(super) async fn look_up<T: Answer>(&self, query: &Command) -> Result<T, Error> {
        let answers = Lookup::new(&self.client, &self.servers(), RESPONSE_TIMEOUT).quick(query).await;
        value_or_error(answers, |response| self.refusals.attribute("NameServer", response))
    }

    /// Like `look_up`, but keeps a client's own signature.
    pub(super) async fn forward_lookup<T: Answer>(&self, query: &Command) -> Result<T, Error> {
        let client = self.client.with_credentials(None);
        value_or_error(Lookup::new(&client, &self.servers(), RESPONSE_TIMEOUT).quick(query).await, identity)
    }

    /// Sends a request to every NameServer and waits for all of them. If any of them fails, returns the first error.
    pub(super) async fn request_all_namesrvs(&self, command: &Command) -> Result<(), Error> {
        let servers = self.servers();
        let calls = servers.iter().map(|server| self.client.call(server, command.clone(), RESPONSE_TIMEOUT));
        join_all(calls).await.into_iter().try_for_each(|response| ensure_success(response?).map(drop))
    }

    fn servers(&self) -> Vec<String> {
        match self.configured_servers.is_empty() {
            true => (self.container_servers)(),
            false => self.configured_servers.clone(),
        }
    }

    fn max_age(&self) -> Duration {
        if self.clock.monotonic().as_secs() < self.fast_refresh_until.load(Relaxed) {
            MAX_AGE_AFTER_FAILURE
        } else {
            CACHE_MAX_AGE
        }
    }

    async fn cached_masters(&self, max_age: Duration) -> Result<Arc<Masters>, Error> {
        let load = || async {
            let info: ExtendedClusterInfo = self.look_up(&command(request::GET_BROKER_CLUSTER_INFO, |_| ())).await?;
            let with_master = |(name, broker): (String, BrokerData)| Some((name.into(), ListedMaster::new(broker)?));
            Ok(Arc::new(info.broker_addr_table.into_iter().filter_map(with_master).collect()))
        };
        // This cache has a single entry, so its key is a constant.
        self.masters.get("the cluster", self.clock.monotonic(), max_age, || Box::pin(load())).await
    }

    async fn load_route(&self, topic: &str) -> Result<Arc<Route>, Error> {
        let route = self.look_up(&route_query(topic)).await.map_err(|error| match error {
            Error::Broker { code: response::TOPIC_NOT_EXIST, .. } => Error::NoRoute(topic.to_owned()),
            error => error,
        })?;
        // Start the round robin at an arbitrary position. Each refresh of the route restarts it, so starting at 0 would
        // send all messages of a low-traffic topic to the first queue.
        Ok(Arc::new(Route::new(route, self.clock.monotonic().subsec_micros() as usize)))
    }
}

/// `reword` may change the remark of an error response.
fn value_or_error<T: Answer>(answers: Answers<T>, reword: impl FnOnce(Command) -> Command) -> Result<T, Error> {
    if let Some(value) = answers.value {
        return Ok(value);
    }
    if let Some(Command { code, remark, .. }) = answers.error_response().cloned().map(reword) {
        return Err(Error::Broker { code, remark: remark.unwrap_or_default() });
    }
    let cause = answers.failures.last().map_or("none is configured".to_owned(), |failure| failure.cause.to_string());
    Err(Error::Unreachable(format!("no NameServer responds: {cause}")))
}

impl ListedMaster {
    /// Unlike a route, the cluster's list shows an acting master under its own id, which is the lowest of its group.
    fn new(broker: BrokerData) -> Option<ListedMaster> {
        // Any replica may become the master while DNS is down.
        broker.broker_addrs.values().for_each(|address| mqcontainer_env::Resolver::system().prefetch(address));
        let (id, address) = broker.broker_addrs.range(BrokerId::MASTER.0..).next()?;
        let is_acting = *id != BrokerId::MASTER.0;
        let master = Master { name: broker.broker_name.into(), address: address.as_str().into() };
        (!is_acting || broker.enable_acting_master).then_some(ListedMaster {
            cluster: broker.cluster,
            master,
            is_acting,
        })
    }
}

impl Master {
    fn from_broker_data(broker: &BrokerData) -> Option<Master> {
        let address = broker.broker_addrs.get(&BrokerId::MASTER.0)?;
        Some(Master { name: broker.broker_name.as_str().into(), address: address.as_str().into() })
    }
}

impl Route {
    fn new(data: TopicRouteData, round_robin: usize) -> Route {
        let usable_queues =
            |allowed, queues: i32| if allowed { u16::try_from(queues.max(0)).unwrap_or(u16::MAX) } else { 0 };
        let brokers = data.queue_datas.iter().filter_map(|queues| {
            Some(BrokerQueues {
                master: Master::from_broker_data(
                    data.broker_datas.iter().find(|broker| broker.broker_name == queues.broker_name)?,
                )?,
                read_queues: usable_queues(perm::is_readable(queues.perm), queues.read_queue_nums),
                write_queues: usable_queues(perm::is_writable(queues.perm), queues.write_queue_nums),
            })
        });
        let mut brokers: Vec<BrokerQueues> = brokers.collect();
        brokers.sort_by(|one, other| one.master.name.cmp(&other.master.name));
        Route { data, brokers, round_robin: AtomicUsize::new(round_robin) }
    }

    pub(super) fn masters(&self) -> Vec<Master> {
        self.brokers.iter().map(|queues| queues.master.clone()).collect()
    }

    /// Returns the brokers that have readable queues.
    pub(super) fn readable_brokers(&self) -> impl Iterator<Item = &BrokerQueues> {
        self.brokers.iter().filter(|queues| queues.read_queues > 0)
    }

    /// Returns the master of the named broker if it has readable queues, otherwise that of the next readable broker in
    /// round-robin order.
    pub(super) fn readable_master(&self, name: &str) -> Option<&Master> {
        let next = || {
            self.readable_brokers()
                .nth(self.round_robin.fetch_add(1, Relaxed).checked_rem(self.readable_brokers().count())?)
        };
        self.readable_brokers().find(|queues| &*queues.master.name == name).or_else(next).map(|queues| &queues.master)
    }

    /// Returns the brokers that have writable queues.
    pub(super) fn writable_brokers(&self) -> impl Iterator<Item = &BrokerQueues> + Clone {
        self.brokers.iter().filter(|queues| queues.write_queues > 0)
    }

    /// Returns the next writable queue in round-robin order among the healthiest brokers.
    pub(super) fn next_queue(&self, health: &dyn Fn(&Master) -> Health) -> Option<(&Master, QueueId)> {
        let round_robin = self.round_robin.fetch_add(1, Relaxed);
        [Health::Healthy, Health::Refusing, Health::Unresponsive]
            .into_iter()
            .find_map(|worst| self.nth_eligible_queue(&|master| health(master) <= worst, round_robin))
    }

    /// Returns the writable queue at position `round_robin` among those of the eligible brokers, wrapping around.
    fn nth_eligible_queue(
        &self,
        is_eligible: &dyn Fn(&Master) -> bool,
        round_robin: usize,
    ) -> Option<(&Master, QueueId)> {
        let eligible = self.brokers.iter().filter(|broker_queues| is_eligible(&broker_queues.master));
        let total: usize = eligible.clone().map(|broker_queues| usize::from(broker_queues.write_queues)).sum();
        let mut queues = eligible.flat_map(|broker_queues| {
            (0..broker_queues.write_queues).map(|id| (&broker_queues.master, QueueId(id.into())))
        });
        queues.nth(round_robin.checked_rem(total)?)
    }
}
