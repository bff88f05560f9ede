//! The hosts of a cluster file, by which admin tools name a host that is down.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// If GET_PROCESS_STATUS has this field, the body of its response is an array of [`ListedHost`].
pub const LIST_HOSTS_FIELD: &str = "listHosts";

/// In the response to GET_BROKER_CLUSTER_INFO, the broker names of the NameServer's cluster file, as a JSON array.
pub const LISTED_BROKERS_FIELD: &str = "listedBrokers";

/// In the response to GET_PROCESS_STATUS, the version of the program.
pub const RELEASE_FIELD: &str = "release";

/// One entry of `[hosts]`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ListedHost {
    /// The IP address or DNS name, as it appears before a port.
    pub address: String,
    /// The address of the admin port, if the host has a Proxy or NameServer but no replica that could report for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub admin_address: Option<String>,
    /// Whether the host is a standby, whose replicas are not registered.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_standby: bool,
    /// The host's name.
    pub name: String,
    /// The advertised `host:port` of each replica, by broker name.
    pub replicas: BTreeMap<String, String>,
}
