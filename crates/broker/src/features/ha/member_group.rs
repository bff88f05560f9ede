//! The live members of a broker's group (Java: `BrokerMemberGroup`), and the broker's own online status.

use std::collections::BTreeMap;

use mqcontainer_protocol::ids::BrokerId;

/// The members that the NameServers report, as a map from broker id to the address (`ip:port`) at which the member
/// serves requests. Includes this broker if it is registered.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members(pub BTreeMap<BrokerId, String>);

/// The online status of a broker in its group (Java: `isIsolated`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OnlineStatus {
    /// The broker is not registered and serves no clients, because it must first catch up with the other members.
    PreOnline {
        /// A description of what the broker waits for, shown by `/readyz` and in log lines.
        waits_for: String,
    },
    /// The broker is registered and serves clients.
    Online,
    /// The broker serves the data that it has, but its log has diverged from that of its master or of one of its
    /// slaves. A restored master with this status may refuse all clients
    /// (`replication/slaves_ahead.rs`).
    Diverged {
        /// A description of how the logs differ and how to resolve it.
        reason: String,
    },
}
