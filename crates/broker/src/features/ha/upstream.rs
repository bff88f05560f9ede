//! The addresses at which a slave reaches its master.

use mqcontainer_replication::follower_task::LeaderEndpoint;
use mqcontainer_replication::link::local::LocalLink;

/// The last known addresses of a slave's master, the "upstream" broker that it replicates from. Having an address does
/// not mean that the master is up. A pre-online master uses this type for the replica from which it catches up.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MasterAddresses {
    /// The address for remoting requests, as `ip:port`.
    pub address: Option<String>,
    /// The HA address for commit log replication, as `ip:port`.
    pub ha_address: Option<String>,
    /// The in-process link to the master's log, if the master runs in the same process.
    pub local_link: Option<LocalLink>,
}

impl MasterAddresses {
    /// Returns the endpoint from which the commit log is replicated.
    #[must_use]
    pub fn replication_endpoint(&self) -> LeaderEndpoint {
        LeaderEndpoint { address: self.ha_address.clone(), local_link: self.local_link.clone(), term: None }
    }
}
