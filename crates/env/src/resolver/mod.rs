//! The process's one way from host names to addresses. It keeps running servers connected while DNS is slow or down.
//!
//! Every new connection looks its name up through the system's resolver, so a changed address is followed at once. If
//! the answer is late or the lookup fails, the connection uses the name's last known addresses. A lookup runs on a thread
//! of its own and outlives its caller, so a late answer serves the next attempt, and never delays the process's exit.
//!
//! An address may meanwhile belong to another host. If DNS denies that a name exists and one of its ports has stopped
//! accepting connections, that port is therefore left alone until the name resolves again. A host that is replaced between
//! two connections goes unnoticed here, so callers still check whom they have reached (`ClusterId`).

mod attempts;
mod name;
mod system;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::tasks::ThreadWait;
use crate::{Clock, SystemClock};
use name::{Name, Transition};

/// The maximum number of remembered names. At the limit, the one that was needed longest ago is forgotten.
const NAMES_MAX: usize = 4096;

/// The maximum number of concurrent lookups. Further ones wait.
const THREADS_MAX: usize = 32;

/// Connections share the result of a lookup for this long, so that a burst of them does not flood DNS.
const CONNECT_MAX_AGE: Duration = Duration::from_millis(50);

/// [`Resolver::prefetch`] does not repeat a lookup that is younger than this.
const PREFETCH_MAX_AGE: Duration = Duration::from_secs(5);

/// A blocking lookup. The ports of its result have no meaning.
type LookUp = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

/// Resolves host names and remembers their last known addresses. Clones share them.
#[derive(Clone)]
pub struct Resolver {
    look_up: Arc<LookUp>,
    clock: Arc<dyn Clock>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    names: HashMap<String, watch::Sender<Name>>,
    /// The names whose lookup waits for a thread. Each is listed once, and stays in `names` meanwhile.
    queue: VecDeque<String>,
    threads: usize,
    failed_lookups: u64,
}

/// The statistics that a [`Resolver`] exports as metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResolverStats {
    /// The lookups that have failed since the process started.
    pub failed_lookups: u64,
    /// The names in use whose latest lookup has failed or is slow.
    pub failing_names: usize,
}

/// A connection attempt in progress. A caller that times out only drops it, so that is where a silent port is noticed.
struct Attempt<'a> {
    name: &'a watch::Sender<Name>,
    clock: &'a dyn Clock,
    port: u16,
    /// `None` once the attempt has a result.
    started_at: Option<Duration>,
}

impl<'a> Attempt<'a> {
    fn begin(name: &'a watch::Sender<Name>, clock: &'a dyn Clock, port: u16) -> Attempt<'a> {
        let now = clock.monotonic();
        name.send_modify(|name| name.on_connecting(now));
        Attempt { name, clock, port, started_at: Some(now) }
    }

    fn end(mut self, error: Option<&io::Error>) {
        self.started_at = None;
        self.name.send_modify(|name| match error {
            None => name.on_connected(self.port),
            Some(error) if attempts::is_peer_absent(error) => name.on_port_lost(self.clock.monotonic(), self.port),
            Some(_) => {}
        });
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        let now = self.clock.monotonic();
        // An attempt that is dropped sooner was not needed any more, and says nothing about the peer.
        if self.started_at.is_some_and(|start| now >= start + attempts::START_WINDOW) {
            self.name.send_modify(|name| name.on_port_lost(now, self.port));
        }
    }
}

/// What a `host:port` refers to.
enum Target<'a> {
    Ip(SocketAddr),
    Name { host: &'a str, port: u16 },
}

impl Target<'_> {
    /// Accepts the same forms as the standard library, including Java's IPv6 addresses without brackets.
    fn parse(address: &str) -> io::Result<Target<'_>> {
        if let Ok(address) = address.parse() {
            return Ok(Target::Ip(address));
        }
        let invalid = |message| io::Error::new(io::ErrorKind::InvalidInput, message);
        let (host, port) = address.rsplit_once(':').ok_or_else(|| invalid("invalid socket address"))?;
        let port = port.parse().map_err(|_| invalid("invalid port value"))?;
        Ok(host.parse().map_or(Target::Name { host, port }, |ip: IpAddr| Target::Ip(SocketAddr::new(ip, port))))
    }
}

impl Resolver {
    /// Returns the resolver of this process.
    pub fn system() -> &'static Resolver {
        static SYSTEM: LazyLock<Resolver> = LazyLock::new(|| Resolver {
            look_up: Arc::new(system::look_up),
            clock: Arc::new(SystemClock::new()),
            state: Arc::default(),
        });
        &SYSTEM
    }

    /// Returns the current addresses of `address` (`host:port`), or else the last known ones. The list is not empty.
    /// Only for a name that has never resolved does this wait as long as the lookup takes.
    ///
    /// # Errors
    /// `address` is malformed, no lookup of its name has ever succeeded, or both the name and the server are gone.
    pub async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        match Target::parse(address)? {
            Target::Ip(address) => Ok(vec![address]),
            Target::Name { host, port } => self.addresses(&self.refresh(host, CONNECT_MAX_AGE)?, host, port).await,
        }
    }

    /// Calls `attempt` with the addresses of `address` (`host:port`), and returns the first success. An address that does
    /// not respond delays the next one only briefly.
    ///
    /// # Errors
    /// As for [`Resolver::resolve`], or all attempts fail. Callers take `ConnectionRefused` as proof that a process has
    /// ended, so the error has that kind only if all addresses refuse and the peer cannot have moved unnoticed.
    pub async fn connect<T, F>(&self, address: &str, attempt: impl Fn(SocketAddr) -> F) -> io::Result<T>
    where
        F: Future<Output = io::Result<T>>,
    {
        let (host, port) = match Target::parse(address)? {
            Target::Ip(address) => return attempt(address).await,
            Target::Name { host, port } => (host, port),
        };
        let name = self.refresh(host, CONNECT_MAX_AGE)?;
        let addresses = self.addresses(&name, host, port).await?;
        let running = Attempt::begin(&name, &*self.clock, port);
        let result = attempts::first_success(addresses, attempt).await;
        running.end(result.as_ref().err());
        let may_have_moved = name.borrow().may_have_moved(self.clock.monotonic());
        match result {
            Err(error) if may_have_moved => {
                Err(io::Error::other(format!("{error}, at the last known address of {host}")))
            }
            result => result,
        }
    }

    /// Looks up the name in `address` (`host:port`) in the background, unless that was done in the last few seconds. Call
    /// it regularly for the peers that a failover may need.
    pub fn prefetch(&self, address: &str) {
        if let Ok(Target::Name { host, .. }) = Target::parse(address) {
            // If the table is full, the first connection looks the name up.
            drop(self.refresh(host, PREFETCH_MAX_AGE));
        }
    }

    /// Returns the last known addresses of `address` (`host:port`) without a lookup, or none if the name and all
    /// servers under it are gone.
    pub fn known_addresses(&self, address: &str) -> Vec<IpAddr> {
        match Target::parse(address) {
            Ok(Target::Ip(address)) => vec![address.ip()],
            Ok(Target::Name { host, .. }) => {
                let state = self.state.lock();
                let name = state.names.get(host).map(watch::Sender::borrow);
                let name = name.filter(|name| !name.is_host_gone(self.clock.monotonic()));
                name.iter().flat_map(|name| name.addresses()).map(SocketAddr::ip).collect()
            }
            Err(_) => Vec::new(),
        }
    }

    /// If DNS denies the name in `address` (`host:port`), returns the `host:port` of the servers that keep its addresses
    /// known. Only a connection attempt reveals that one of them has stopped.
    pub fn servers_of_deleted_name(&self, address: &str) -> Vec<String> {
        let Ok(Target::Name { host, .. }) = Target::parse(address) else { return Vec::new() };
        let (state, now) = (self.state.lock(), self.clock.monotonic());
        let name = state.names.get(host).map(watch::Sender::borrow).filter(|name| name.is_denied());
        name.iter().flat_map(|name| name.remaining_ports(now)).map(|port| format!("{host}:{port}")).collect()
    }

    /// Returns whether `address` (`host:port`) has a name for which no address is known.
    pub fn is_unresolved(&self, address: &str) -> bool {
        let Ok(Target::Name { host, .. }) = Target::parse(address) else { return false };
        self.state.lock().names.get(host).is_none_or(|name| name.borrow().addresses().is_empty())
    }

    /// Returns whether DNS has said that the name in `address` (`host:port`) does not exist, and has not resolved it since.
    pub fn is_denied(&self, address: &str) -> bool {
        let Ok(Target::Name { host, .. }) = Target::parse(address) else { return false };
        self.state.lock().names.get(host).is_some_and(|name| name.borrow().is_denied())
    }

    /// Returns the current figures.
    pub fn stats(&self) -> ResolverStats {
        let (state, now) = (self.state.lock(), self.clock.monotonic());
        let failing_names = state.names.values().filter(|name| name.borrow().is_failing(now)).count();
        ResolverStats { failed_lookups: state.failed_lookups, failing_names }
    }

    async fn addresses(&self, name: &watch::Sender<Name>, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        name.send_modify(|name| name.on_port_needed(port));
        let wait = name.borrow().wait_for_answer(self.clock.monotonic());
        if !wait.is_zero() {
            let (mut changes, completed) = (name.subscribe(), name.borrow().completed_lookups());
            let answer = changes.wait_for(|name| !name.is_looking_up() || name.completed_lookups() != completed);
            let _wait = ThreadWait::begin();
            drop(tokio::time::timeout(wait, answer).await);
        }
        if name.borrow().is_gone(self.clock.monotonic(), port) {
            if name.send_if_modified(|name| name.take_report(port)) {
                tracing::warn!(
                    address = format!("{host}:{port}"),
                    "a server has stopped and its name no longer exists, so connections to it wait for the name to return"
                );
            }
            return Err(io::Error::other(format!("cannot resolve {host}: the name has been deleted")));
        }
        let name = name.borrow();
        let mut addresses = name.addresses().to_vec();
        if addresses.is_empty() {
            return Err(io::Error::other(format!("cannot resolve {host}: {}", name.problem().unwrap_or("no answer"))));
        }
        addresses.iter_mut().for_each(|address| address.set_port(port));
        Ok(addresses)
    }

    /// Returns the entry of `host`, and starts a lookup unless one is running or has ended within `max_age`.
    fn refresh(&self, host: &str, max_age: Duration) -> io::Result<watch::Sender<Name>> {
        let (mut state, now) = (self.state.lock(), self.clock.monotonic());
        let name = state.entry(host)?;
        if !name.send_if_modified(|name| name.start_lookup_if_due(now, max_age)) {
            return Ok(name);
        }
        state.queue.push_back(host.to_owned());
        if state.threads < THREADS_MAX {
            let resolver = self.clone();
            match std::thread::Builder::new().name("resolver".to_owned()).spawn(move || resolver.run_lookups()) {
                Ok(_detached) => state.threads += 1,
                Err(error) => {
                    state.queue.pop_back();
                    drop(state);
                    self.record(host, Err(error));
                }
            }
        }
        Ok(name)
    }

    fn run_lookups(&self) {
        loop {
            let mut state = self.state.lock();
            let Some(host) = state.queue.pop_front() else {
                state.threads -= 1;
                return;
            };
            drop(state);
            self.record(&host, (self.look_up)(&host));
        }
    }

    fn record(&self, host: &str, result: io::Result<Vec<SocketAddr>>) {
        let mut state = self.state.lock();
        state.failed_lookups += u64::from(result.is_err());
        let Some(name) = state.names.get(host) else { return };
        let mut transition = None;
        name.send_modify(|name| transition = name.on_answer(self.clock.monotonic(), result));
        let addresses = Vec::from_iter(name.borrow().addresses().iter().map(SocketAddr::ip));
        drop(state);
        match transition {
            Some(Transition::Failing(reason)) if addresses.is_empty() => tracing::warn!(
                host,
                reason,
                "a host name does not resolve, so connections to it fail; check the name and the DNS servers"
            ),
            Some(Transition::Failing(reason)) => tracing::warn!(
                host,
                reason,
                ?addresses,
                "lookups of a host name fail or are slow, so connections use its last known addresses; check the name \
                 and the DNS servers"
            ),
            Some(Transition::Recovered) => tracing::info!(host, ?addresses, "lookups of a host name work again"),
            Some(Transition::Moved) => tracing::info!(host, ?addresses, "a host name has new addresses"),
            None => {}
        }
    }
}

impl State {
    fn entry(&mut self, host: &str) -> io::Result<watch::Sender<Name>> {
        if let Some(name) = self.names.get(host) {
            return Ok(name.clone());
        }
        if self.names.len() >= NAMES_MAX {
            let idle = self.names.iter().filter(|(_, name)| !name.borrow().is_looking_up());
            let Some(oldest) = idle.min_by_key(|(_, name)| name.borrow().needed_at()).map(|(host, _)| host.clone())
            else {
                return Err(io::Error::other(format!("{NAMES_MAX} host names are already waiting for DNS")));
            };
            self.names.remove(&oldest);
        }
        Ok(self.names.entry(host.to_owned()).or_default().clone())
    }
}
