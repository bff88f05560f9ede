//! The servers that a configuration names. They may use the ports that require no credentials.

use std::collections::BTreeSet;

use super::checked::{Broker, Config, Controller};

impl Config {
    /// Returns the `host:port` of each named server. The port is 0 if the entry stands for a whole host.
    ///
    /// While DNS denies a name, only an open port keeps it trusted. For a Proxy's host, that is the admin port.
    pub fn named_servers(&self) -> BTreeSet<String> {
        let mut servers = BTreeSet::from_iter(self.listed_hosts.iter().map(|host| format!("{}:0", host.address)));
        servers.extend(self.listed_hosts.iter().filter_map(|host| host.admin_address.clone()));
        servers.extend(self.replica_endpoints.iter().cloned());
        servers.extend(self.container.namesrv_addrs.iter().cloned());
        servers.extend(self.proxy.iter().flat_map(|proxy| proxy.namesrv_addrs.iter().cloned()));
        servers.extend(self.controller.iter().flat_map(Controller::named_servers));
        servers.extend(self.brokers.iter().flat_map(Broker::named_servers));
        servers
    }
}

impl Broker {
    /// Returns the `host:port` of its Raft peers, its Controllers and its configured master.
    pub fn named_servers(&self) -> Vec<String> {
        let members = self.dledger.iter().flat_map(|group| &group.peers).map(|peer| &peer.address);
        let controllers = self.controller_mode.iter().flat_map(|mode| &mode.controllers);
        members.chain(controllers).chain(&self.replication.master_ha_address).cloned().collect()
    }
}

impl Controller {
    /// Returns the `host:port` of each member of its group.
    pub fn named_servers(&self) -> Vec<String> {
        self.peers.iter().map(|peer| peer.address.clone()).collect()
    }
}
