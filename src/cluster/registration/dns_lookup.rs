//! Expansion of NameServer host names into all their addresses (`fetchNameSrvAddrByDnsLookup`), so that brokers
//! register with every NameServer behind one name, such as a Kubernetes headless service.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use mqcontainer_env::{Resolver, Stream};

/// Timeout of one DNS lookup, and of the connection that checks the addresses of a deleted name.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum interval between lookups while a name has never resolved.
const UNRESOLVED_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of NameServers behind one name. Further addresses are ignored.
const ADDRESSES_MAX: usize = 64;

/// The configured NameServer names, each with the addresses to which it last resolved.
#[derive(Debug, Default)]
pub(super) struct NameServerNames(BTreeMap<String, BTreeSet<SocketAddr>>);

impl NameServerNames {
    /// Resolves `names` (`host:port`) and forgets all others. A name that does not resolve keeps its last addresses, so
    /// that a DNS outage disconnects no NameServer. A deleted name keeps them only while one of them accepts connections,
    /// because they may be given to other hosts.
    pub(super) async fn resolve(&mut self, names: &[String]) {
        self.0.retain(|name, _| names.contains(name));
        for name in names {
            let found =
                tokio::time::timeout(LOOKUP_TIMEOUT, Resolver::system().resolve(name)).await.ok().and_then(Result::ok);
            let found = prefer_ipv4(found.into_iter().flatten().collect());
            let known = self.0.entry(name.clone()).or_default();
            if Resolver::system().is_denied(name) {
                if !known.is_empty() && !accepts_connections(name).await {
                    known.clear();
                }
            } else if !found.is_empty() && found != *known {
                tracing::info!(name, addresses = ?found, "the NameServers behind this name have changed");
                *known = found;
            }
        }
    }

    /// Returns the `host:port` of every NameServer. A name without addresses is returned unchanged, so that
    /// registration tries it and reports it as unreachable.
    pub(super) fn addresses(&self) -> Vec<String> {
        let expand = |(name, addresses): (&String, &BTreeSet<SocketAddr>)| match addresses.is_empty() {
            true => vec![name.clone()],
            false => addresses.iter().map(SocketAddr::to_string).collect(),
        };
        self.0.iter().flat_map(expand).collect()
    }

    /// Returns the time until the next lookup, given the configured `interval`.
    pub(super) fn next_lookup_delay(&self, interval: Duration) -> Duration {
        if self.0.values().any(BTreeSet::is_empty) { interval.min(UNRESOLVED_INTERVAL) } else { interval }
    }
}

async fn accepts_connections(name: &str) -> bool {
    matches!(tokio::time::timeout(LOOKUP_TIMEOUT, Stream::connect(name)).await, Ok(Ok(_)))
}

/// Drops the IPv6 addresses if there are IPv4 addresses, because a dual-stack server is listed in both families.
fn prefer_ipv4(addresses: BTreeSet<SocketAddr>) -> BTreeSet<SocketAddr> {
    let has_ipv4 = addresses.iter().any(SocketAddr::is_ipv4);
    addresses.into_iter().filter(|address| address.is_ipv4() == has_ipv4).take(ADDRESSES_MAX).collect()
}
