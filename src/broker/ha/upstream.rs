//! Where a slave finds its master.

use crate::replication::follower_task::LeaderEndpoint;
use crate::replication::link::local::LocalLink;

/// Addresses of the master of a broker's name, as far as known; both stay when the master goes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Upstream {
    /// `ip:port` for requests.
    pub address: Option<String>,
    /// `ip:port` for the log.
    pub ha_address: Option<String>,
    /// The way to the master's log within the process, when it is a broker of this process.
    pub local_link: Option<LocalLink>,
}

impl Upstream {
    /// Where the log comes from.
    #[must_use]
    pub fn leader(&self) -> LeaderEndpoint {
        LeaderEndpoint { address: self.ha_address.clone(), local_link: self.local_link.clone(), term: None }
    }
}
