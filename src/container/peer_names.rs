//! Resolves the host names of a container's peers in advance, because a failover connects to peers that were not needed
//! before, and DNS may fail together with the master.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use mqcontainer_admin::AdminClient;
use mqcontainer_config::{Broker, Config, Proxy};
use mqcontainer_env::{Resolver, TaskKind};
use mqcontainer_protocol::host_port::HostPort;

use super::known_peers::PeerDirectory;
use super::shared::Shared;
use super::{CONTAINER_OWNER, Supervisor};

/// The interval between rounds doubles from the first to the last value, because peers often start at about the same time.
const FIRST_INTERVAL: Duration = Duration::from_secs(1);
const LAST_INTERVAL: Duration = Duration::from_secs(10);

/// Starts the task that keeps the peers' addresses fresh until the container stops.
pub(super) fn start(shared: &Arc<Shared>, supervisor: &Supervisor, config: &Arc<Config>, peers: &Arc<PeerDirectory>) {
    let (tasks, peers) = (&shared.env.tasks, Arc::clone(peers));
    let (shared, supervisor, config) = (Arc::clone(shared), supervisor.clone(), Arc::clone(config));
    drop(tasks.spawn(TaskKind::Outgoing, &CONTAINER_OWNER.into(), async move {
        let rounds = async {
            let mut interval = FIRST_INTERVAL;
            loop {
                peers.refresh().await;
                prefetch_peers(&shared, &supervisor, &config).await;
                tokio::time::sleep(interval).await;
                interval = LAST_INTERVAL.min(2 * interval);
            }
        };
        tokio::select! {
            () = shared.env.tasks.cancelled() => {}
            () = rounds => {}
        }
    }));
}

/// Resolves the peers that the file does not name.
async fn prefetch_peers(shared: &Shared, supervisor: &Supervisor, config: &Config) {
    let brokers = supervisor.last_configs();
    let mut addresses = shared.registrar.addresses();
    addresses.extend(config.proxy.iter().flat_map(|proxy| proxy.namesrv_addrs.clone()));
    addresses.extend(brokers.iter().flat_map(|broker| broker.named_servers()));

    // Other brokers are known only to the NameServers. A cluster that uses no names is spared the query.
    let has_named_peer = addresses.iter().any(|address| HostPort::split(address).ip().is_none());
    if !has_named_peer && brokers.iter().all(|broker| broker.host_names() == [None, None]) {
        return;
    }
    let of_broker = brokers.first().map(|broker| shared.admin_client(broker));
    let Some(admin) = of_broker.or_else(|| Some(proxy_client(shared, config.proxy.as_ref()?))) else { return };
    let Ok(groups) = admin.replica_groups().await else { return };
    let mut others =
        Vec::from_iter(groups.into_iter().flat_map(|group| group.others.into_iter().chain([group.primary])));
    // A broker's own name may be meant only for outside clients.
    let own_endpoints = BTreeSet::from_iter(brokers.iter().map(|own| own.client_endpoint()));
    others.retain(|other| !own_endpoints.contains(&other.address));
    others.iter().for_each(|other| Resolver::system().prefetch(&other.address));
    join_all(Vec::from_iter(brokers.iter().map(|broker| prefetch_ha_hosts(shared, broker, &others)))).await;
}

/// Returns a client for the NameServers of a Proxy.
fn proxy_client(shared: &Shared, proxy: &Proxy) -> AdminClient {
    let mut namesrvs = proxy.namesrv_addrs.clone();
    if namesrvs.is_empty() {
        namesrvs = shared.registrar.addresses();
    }
    let client = shared.client.with_credentials(shared.security.credentials_for_namesrv_and_controller(&proxy.access));
    AdminClient::over(client, namesrvs, Arc::clone(&shared.env.clock))
}

/// In Controller mode, a replica learns another's `brokerIP2` only when that becomes its master. If `broker` has a separate
/// name for replication, this asks the other replicas for theirs.
async fn prefetch_ha_hosts(shared: &Shared, broker: &Broker, others: &[mqcontainer_admin::Broker]) {
    let [client_name, ha_name] = broker.host_names();
    if broker.controller_mode.is_none() || ha_name.is_none() || ha_name == client_name {
        return;
    }
    let admin = AdminClient::over(shared.broker_client(broker), Vec::new(), Arc::clone(&shared.env.clock));
    for replica in others {
        if replica.name == broker.identity.name
            && let Some(host) = admin.broker_config(replica).await.unwrap_or_default().get("brokerIP2")
        {
            Resolver::system().prefetch(&format!("{host}:0"));
        }
    }
}
