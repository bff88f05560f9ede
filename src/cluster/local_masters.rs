//! Registry of the masters in this process, and the choice of the master that a slave replicates from.
//!
//! ```text
//! an online master with the same cluster and name in this process ------------\
//! a new master address in a NameServer's response to REGISTER_BROKER (103) ----+--> MasterAddresses of the slave
//! the last known master, from a NameServer or from the master itself (906) ---/
//! ```
//!
//! The three sources are listed in order of priority, and `haMasterAddress` always overrides the replication address.
//! Request 906 is EXCHANGE_BROKER_HA_INFO.
//!
//! A local link is an in-process channel that replaces the TCP replication connection between two brokers of one
//! process. A local master that is pre-online (still catching up before it serves) is chosen only if the second or
//! third source has its address. The slave then still connects through the local link.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use mqcontainer_broker::MasterAddresses;
use mqcontainer_protocol::ids::{BrokerId, BrokerIdentity};
use mqcontainer_replication::link::local::LocalLink;
use parking_lot::RwLock;

use super::subscribers::{Subscribers, Subscription};

/// The masters of this process, by cluster and name.
#[derive(Clone, Debug)]
pub(crate) struct LocalMasters {
    by_name: Arc<RwLock<BTreeMap<GroupKey, LocalMaster>>>,
    subscribers: Subscribers<GroupKey>,
}

/// A cluster and a broker name.
type GroupKey = (String, String);

/// A master of this process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LocalMaster {
    /// The addresses and the local link through which this process reaches the master.
    upstream: MasterAddresses,
    /// The address that the master advertises for requests.
    advertised_address: String,
    /// The address that the master advertises for replication.
    advertised_ha_address: String,
    /// Whether it has finished the pre-online phase.
    is_online: bool,
}

/// A master to which another broker may forward messages that it cannot store itself (Java: `EscapeBridge`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EscapeTarget {
    /// Its broker name.
    pub(crate) name: String,
    /// `ip:port` for requests.
    pub(crate) address: String,
}

impl LocalMasters {
    pub(crate) fn new() -> LocalMasters {
        LocalMasters { by_name: Arc::default(), subscribers: Subscribers::new() }
    }

    /// Subscribes to the master with this broker's cluster and name: its start, going online and stop.
    pub(crate) fn subscribe(&self, broker: &BrokerIdentity) -> Subscription<GroupKey> {
        self.subscribers.subscribe(group_key(broker))
    }

    /// Adds or updates a master when it begins to accept replication links, and again when it comes online. Brokers
    /// other than masters are ignored.
    pub(crate) fn register(
        &self,
        broker: &mqcontainer_config::Broker,
        bind_ip: IpAddr,
        local_link: &LocalLink,
        is_online: bool,
    ) {
        if is_configured_master(broker) {
            let master = LocalMaster {
                upstream: local_upstream(broker, bind_ip, local_link),
                advertised_address: broker.client_endpoint(),
                advertised_ha_address: broker.ha_endpoint(),
                is_online,
            };
            let key = group_key(&broker.identity);
            self.by_name.write().insert(key.clone(), master);
            self.subscribers.notify(&key);
        }
    }

    /// Removes a broker that has stopped.
    pub(crate) fn unregister(&self, broker: &mqcontainer_config::Broker) {
        if is_configured_master(broker) {
            let key = group_key(&broker.identity);
            self.by_name.write().remove(&key);
            self.subscribers.notify(&key);
        }
    }

    /// Returns the master with this broker's cluster and name, if it runs in this process.
    pub(crate) fn master_of(&self, broker: &mqcontainer_config::Broker) -> Option<LocalMaster> {
        self.by_name.read().get(&group_key(&broker.identity)).cloned()
    }

    /// Returns the online masters of this process that have the same cluster as `broker` but another broker name.
    pub(crate) fn escape_targets(&self, broker: &BrokerIdentity) -> Vec<EscapeTarget> {
        let masters = self.by_name.read();
        let others = masters
            .iter()
            .filter(|((cluster, name), master)| *cluster == broker.cluster && *name != broker.name && master.is_online);
        let to_target = |((_, name), master): (&(String, String), &LocalMaster)| {
            Some(EscapeTarget { name: name.clone(), address: master.upstream.address.clone()? })
        };
        others.filter_map(to_target).collect()
    }
}

impl LocalMaster {
    /// Whether the reported addresses refer to this master.
    fn has_address(&self, reported: &MasterAddresses) -> bool {
        let local = &self.upstream;
        let matches = |reported: &Option<String>, local: &Option<String>, advertised: &String| {
            reported.is_some() && (reported == local || reported.as_ref() == Some(advertised))
        };
        matches(&reported.address, &local.address, &self.advertised_address)
            || matches(&reported.ha_address, &local.ha_address, &self.advertised_ha_address)
    }
}

/// Returns the master that a slave should use. `reported` is a master newly reported by the NameServers, and `current`
/// is the slave's current one. Masters, and brokers whose role is decided by elections (DLedger or a Controller), keep
/// `current`.
pub(crate) fn upstream_for_broker(
    broker: &mqcontainer_config::Broker,
    local_master: Option<&LocalMaster>,
    reported: Option<MasterAddresses>,
    current: MasterAddresses,
) -> MasterAddresses {
    if !is_configured_slave(broker) {
        return current;
    }
    let mut upstream = choose_upstream(local_master, reported, current, broker.group.acting_master);
    if let Some(configured) = &broker.replication.master_ha_address {
        upstream.ha_address = Some(configured.clone());
        upstream.local_link = None;
    }
    upstream
}

/// Chooses among the sources in the order given in the module comment.
///
/// If `current` is a local master that has stopped, its local link is dropped. In acting-master mode, its addresses are
/// dropped too, because after a restart that master must catch up from its slaves before they may replicate from it
/// again.
fn choose_upstream(
    local_master: Option<&LocalMaster>,
    reported: Option<MasterAddresses>,
    current: MasterAddresses,
    is_acting_master_enabled: bool,
) -> MasterAddresses {
    if let Some(master) = local_master.filter(|master| master.is_online) {
        return master.upstream.clone();
    }
    let is_stale = |local_link: &LocalLink| {
        local_master.is_none_or(|master| master.upstream.local_link.as_ref() != Some(local_link))
    };
    let current = match &current.local_link {
        Some(local_link) if is_acting_master_enabled && is_stale(local_link) => MasterAddresses::default(),
        _ => MasterAddresses { local_link: None, ..current },
    };
    let upstream = reported.unwrap_or(current);
    match local_master.filter(|master| master.has_address(&upstream)) {
        Some(master) => master.upstream.clone(),
        None => upstream,
    }
}

/// Returns whether the broker is configured as a master. Brokers whose role is elected do not count: members of DLedger
/// groups find their leader by themselves, and Java's container does not count them as masters either.
fn is_configured_master(broker: &mqcontainer_config::Broker) -> bool {
    broker.identity.id == BrokerId::MASTER && !broker.uses_elections()
}

/// Returns whether the broker is a slave that must find its master, as opposed to a master or an elected replica.
pub(crate) fn is_configured_slave(broker: &mqcontainer_config::Broker) -> bool {
    !is_configured_master(broker) && !broker.uses_elections()
}

fn group_key(identity: &BrokerIdentity) -> GroupKey {
    (identity.cluster.clone(), identity.name.clone())
}

/// Returns the addresses at which this process reaches one of its own brokers. They use `bind_ip` unless it is the
/// wildcard address, because the advertised `brokerIP1` may be reachable only from outside.
fn local_upstream(broker: &mqcontainer_config::Broker, bind_ip: IpAddr, local_link: &LocalLink) -> MasterAddresses {
    let endpoint = |advertised: IpAddr, port| {
        let ip = if bind_ip.is_unspecified() { advertised } else { bind_ip };
        Some(SocketAddr::new(ip, port).to_string())
    };
    MasterAddresses {
        address: endpoint(broker.addresses.client, broker.ports.main),
        ha_address: endpoint(broker.addresses.ha, broker.ports.ha),
        local_link: Some(local_link.clone()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn upstream(name: &str) -> MasterAddresses {
        MasterAddresses { address: Some(name.to_owned()), ha_address: Some(format!("{name}-ha")), local_link: None }
    }

    fn master(name: &str, local_link: &LocalLink, is_online: bool) -> LocalMaster {
        let upstream = MasterAddresses { local_link: Some(local_link.clone()), ..upstream(name) };
        let advertised_address = format!("{name}-outside");
        let advertised_ha_address = format!("{name}-ha-outside");
        LocalMaster { upstream, advertised_address, advertised_ha_address, is_online }
    }

    #[test]
    fn online_local_master_is_preferred_over_name_server_and_last_known_master() {
        let local_link = LocalLink::new().0;
        let check = |local_master: Option<LocalMaster>,
                     reported: Option<&str>,
                     known: MasterAddresses,
                     expected: MasterAddresses| {
            assert_eq!(choose_upstream(local_master.as_ref(), reported.map(upstream), known, true), expected);
        };
        let with_local_link = |name| MasterAddresses { local_link: Some(local_link.clone()), ..upstream(name) };
        // The masters' names: `local` runs in this process (and advertises `local-outside`), `reported` comes from a
        // NameServer, and `known` is the slave's current one.
        let online = || Some(master("local", &local_link, true));
        let pre_online = || Some(master("local", &local_link, false));
        check(online(), Some("reported"), upstream("known"), with_local_link("local"));
        check(None, Some("reported"), upstream("known"), upstream("reported"));
        check(None, None, upstream("known"), upstream("known"));
        check(None, None, MasterAddresses::default(), MasterAddresses::default());
        // A pre-online master is found only by slaves that already have its address.
        check(pre_online(), None, MasterAddresses::default(), MasterAddresses::default());
        check(pre_online(), None, upstream("known"), upstream("known"));
        check(pre_online(), Some("reported"), upstream("local"), upstream("reported"));
        check(pre_online(), None, upstream("local"), with_local_link("local"));
        check(pre_online(), None, upstream("local-outside"), with_local_link("local"));
        check(pre_online(), None, with_local_link("local"), with_local_link("local"));
    }

    #[test]
    fn stopped_local_master_is_forgotten_in_acting_master_mode() {
        let check = |local_master: Option<LocalMaster>, is_acting_master_enabled: bool, expected: MasterAddresses| {
            let known = MasterAddresses { local_link: Some(LocalLink::new().0), ..upstream("local") };
            assert_eq!(choose_upstream(local_master.as_ref(), None, known, is_acting_master_enabled), expected);
        };
        check(None, false, upstream("local"));
        check(None, true, MasterAddresses::default());
        // The master has already restarted and is pre-online.
        check(Some(master("local", &LocalLink::new().0, false)), true, MasterAddresses::default());
    }
}
