//! Translation of brokers' internal addresses into those that they advertise for a client's network.

use mqcontainer_protocol::body::route::BrokerData;
use mqcontainer_protocol::networks::NetworkAddresses;

use super::{Member, Table};

/// The addresses of a broker that need not be registered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Addresses {
    pub internal: String,
    pub networks: NetworkAddresses,
}

impl Addresses {
    /// Like `Member::address_for`.
    pub(super) fn for_network(&self, network: Option<&str>) -> &str {
        network.and_then(|network| self.networks.get(network)).unwrap_or(&self.internal)
    }
}

impl Table {
    /// Replaces the address of each member (master or slave) in `broker` with the address that the member advertises
    /// for `network`. A member that advertises none keeps its internal address.
    pub(crate) fn translate_addresses(&self, broker: &mut BrokerData, network: Option<&str>) {
        let Some(group) = self.groups.get(broker.broker_name.as_str()) else { return };
        for address in broker.broker_addrs.values_mut() {
            // Members are matched by address, because a route lists an acting master under id 0 instead of its own id.
            if let Some(member) = group.members.values().find(|member| member.address == *address) {
                member.address_for(network).clone_into(address);
            }
        }
    }
}

impl Member {
    pub(super) fn addresses(&self) -> Addresses {
        Addresses { internal: self.address.clone(), networks: self.network_addresses.clone() }
    }

    /// Returns the address for clients of `network`, which is the internal one unless the broker advertises another.
    pub(super) fn address_for(&self, network: Option<&str>) -> &str {
        network.and_then(|network| self.network_addresses.get(network)).unwrap_or(&self.address)
    }
}
