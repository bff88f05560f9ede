//! Tells the ports who needs no credentials: this machine, the named servers and the trusted networks.
//!
//! A name stands for its last known addresses, so a failover needs no DNS. The names are looked up before the ports open,
//! periodically (`peer_names`), in a reload, and whenever a stranger appears. A name that DNS has deleted counts only while
//! a server still accepts connections under it, because its addresses may be given to other hosts.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::join_all;
use mqcontainer_auth::AddressList;
use mqcontainer_auth::trust::{KnownPeers, PortKind, Trust};
use mqcontainer_config::{Config, access_remedies};
use mqcontainer_env::{Resolver, Stream, TaskKind, Tasks, interface_addresses};
use parking_lot::Mutex;

use super::controller::Controller;
use super::{CONTAINER_OWNER, Supervisor};
use crate::cluster::registration::Registrar;

/// How long a round of lookups, and thus a stranger's new connection, waits for DNS. A late answer serves the next round.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(250);

/// The pause after a round that a stranger has caused, so that strangers cannot flood DNS.
const LOOKUP_PAUSE: Duration = Duration::from_millis(250);

/// The pause between two checks of the deleted names, and the timeout of their connections.
const DELETED_NAME_INTERVAL: Duration = Duration::from_secs(1);

/// The minimum time between two log lines about refused strangers.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Keeps the container's [`Trust`] up to date.
pub(super) struct PeerDirectory {
    trust: Trust,
    /// It stays locked while the peers are published, so that an older result cannot replace a newer one.
    file: Mutex<FileRules>,
    running: OnceLock<RunningServers>,
    /// The `host:port` of all named servers at the last refresh.
    names: Mutex<BTreeSet<String>>,
}

/// What the file said at the start or at the last reload.
struct FileRules {
    servers: BTreeSet<String>,
    trusted_networks: AddressList,
    has_broker_users: bool,
}

/// The components whose servers can differ from the file's, after an admin request or until a restart.
pub(super) struct RunningServers {
    supervisor: Supervisor,
    registrar: Registrar,
    controller: Option<Controller>,
    proxy_name_servers: Vec<String>,
}

impl RunningServers {
    pub(super) fn new(
        supervisor: &Supervisor,
        registrar: &Registrar,
        controller: Option<&Controller>,
        config: &Config,
    ) -> RunningServers {
        RunningServers {
            supervisor: supervisor.clone(),
            registrar: registrar.clone(),
            controller: controller.cloned(),
            proxy_name_servers: config.proxy.iter().flat_map(|proxy| proxy.namesrv_addrs.clone()).collect(),
        }
    }
}

impl PeerDirectory {
    /// Publishes the peers of `config`.
    pub(super) async fn new(trust: &Trust, config: &Config) -> Arc<PeerDirectory> {
        let file = FileRules {
            servers: config.named_servers(),
            trusted_networks: config.trusted_networks.clone().unwrap_or_default(),
            has_broker_users: config.has_broker_users(),
        };
        let directory = PeerDirectory {
            trust: trust.clone(),
            file: Mutex::new(file),
            running: OnceLock::new(),
            names: Mutex::default(),
        };
        directory.refresh().await;
        Arc::new(directory)
    }

    /// Starts the task that reacts to strangers and to deleted names.
    pub(super) fn start(self: &Arc<Self>, running: RunningServers, tasks: &Tasks) {
        self.running.get_or_init(|| running);
        let (directory, parent) = (Arc::clone(self), tasks.clone());
        drop(tasks.spawn(TaskKind::Access, &CONTAINER_OWNER.into(), async move {
            tokio::select! {
                () = parent.cancelled() => {}
                () = directory.look_up_for_strangers() => {}
                () = directory.check_deleted_names() => {}
                () = directory.log_refusals() => {}
            }
        }));
    }

    /// Admits the new servers of `file`, for which the steps of a reload may wait.
    pub(super) async fn begin_reload(&self, file: &Config) {
        self.file.lock().servers.extend(file.named_servers());
        self.refresh().await;
    }

    /// Forgets the servers that `file` no longer names, once no step needs them.
    pub(super) async fn end_reload(&self, file: &Config) {
        {
            let mut rules = self.file.lock();
            rules.servers = file.named_servers();
            rules.has_broker_users = file.has_broker_users();
        }
        self.refresh().await;
    }

    /// Returns whether the trusted networks of `file` would take the admin port away from `peer`.
    pub(super) fn would_lock_out(&self, peer: IpAddr, file: &Config) -> bool {
        let admin_port = file.security.port_trust(&self.trust, PortKind::Admin);
        admin_port.would_lock_out(peer, file.trusted_networks.clone().unwrap_or_default())
    }

    pub(super) async fn set_trusted_networks(&self, networks: AddressList) {
        self.file.lock().trusted_networks = networks;
        self.refresh().await;
    }

    /// Looks up all names, and publishes the result.
    pub(super) async fn refresh(&self) {
        let resolver = Resolver::system();
        let (mut servers, mut has_users) = (BTreeSet::new(), false);
        if let Some(RunningServers { supervisor, registrar, controller, proxy_name_servers }) = self.running.get() {
            for broker in supervisor.last_configs() {
                servers.extend(broker.named_servers());
                has_users |= broker.access.is_enabled();
            }
            servers.extend(registrar.addresses());
            servers.extend(controller.iter().flat_map(|controller| controller.handle.config().named_servers()));
            servers.extend(proxy_name_servers.iter().cloned());
        }
        let names = &servers | &self.file.lock().servers;
        let lookups = join_all(Vec::from_iter(names.iter().map(|name| resolver.resolve(name))));
        drop(tokio::time::timeout(LOOKUP_TIMEOUT, lookups).await);
        *self.names.lock() = names;

        let this_machine = sorted(interface_addresses());
        let file = self.file.lock();
        let named_servers = sorted(servers.union(&file.servers).flat_map(|server| resolver.known_addresses(server)));
        self.trust.publish(KnownPeers { this_machine, named_servers, trusted_networks: file.trusted_networks.clone() });
        self.trust.set_public_routes(has_users || file.has_broker_users);
    }

    async fn look_up_for_strangers(&self) {
        loop {
            self.trust.next_lookup().await;
            self.refresh().await;
            self.trust.end_lookup();
            tokio::time::sleep(LOOKUP_PAUSE).await;
        }
    }

    async fn check_deleted_names(&self) {
        let resolver = Resolver::system();
        loop {
            tokio::time::sleep(DELETED_NAME_INTERVAL).await;
            let deleted = Vec::from_iter(self.names.lock().iter().filter(|name| resolver.is_denied(name)).cloned());
            if !deleted.is_empty() {
                let hosts = BTreeSet::from_iter(deleted.iter().map(|name| resolver.servers_of_deleted_name(name)));
                join_all(Vec::from_iter(hosts.into_iter().map(try_servers))).await;
                self.refresh().await;
            }
        }
    }

    async fn log_refusals(&self) {
        let mut refusals = self.trust.subscribe_to_refusals();
        // A stranger may have come while the container was starting.
        refusals.mark_changed();
        while refusals.changed().await.is_ok() {
            let Some((port, peer)) = *refusals.borrow_and_update() else { continue };
            tracing::warn!(%peer, port = port.label(), "refused a peer that is not trusted; {}", access_remedies());
            tokio::time::sleep(WARNING_INTERVAL).await;
        }
    }
}

/// Lets the resolver find out whether any of a host's `servers` remains. The first usually settles that.
async fn try_servers(servers: Vec<String>) {
    let Some((first, others)) = servers.split_first() else { return };
    if !accepts_connections(first).await {
        join_all(Vec::from_iter(others.iter().map(|server| accepts_connections(server)))).await;
    }
}

async fn accepts_connections(server: &str) -> bool {
    matches!(tokio::time::timeout(DELETED_NAME_INTERVAL, Stream::connect(server)).await, Ok(Ok(_)))
}

/// DNS varies the order of its answers, which must not count as a change.
fn sorted(addresses: impl IntoIterator<Item = IpAddr>) -> AddressList {
    BTreeSet::from_iter(addresses).into_iter().collect()
}
