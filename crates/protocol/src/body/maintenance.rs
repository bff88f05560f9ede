//! A container's responses to `mqcontainer maintenance`. The command prints the same JSON, so the names are in
//! snake_case.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// What stopping a container would mean for its cluster (CHECK_MAINTENANCE).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Assessment {
    /// The broker names whose masters would move to other containers.
    pub movable: Vec<String>,
    /// The broker names whose masters cannot move, or cannot do without the container, each with the reason.
    pub immovable: BTreeMap<String, String>,
    /// Whether there are too few Controllers for any of them to be spared.
    pub stops_elections: bool,
    /// The reasons why the container must keep running.
    pub obstacles: Vec<String>,
    /// The standby hosts, which the assessment has left out.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub skipped_standbys: Vec<String>,
}

/// What clients and other servers still need a container for (GET_MAINTENANCE).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Duties {
    /// Whether maintenance is on, so that the container's replicas lead only if no other can.
    pub is_in_maintenance: bool,
    /// The broker names whose elected masters are in the container.
    pub masters: Vec<String>,
    /// Whether the container's Controller is the leader.
    pub leads_controllers: bool,
    /// For how long the routes of clients may still name a former master of the container.
    pub route_wait_millis: u64,
}

/// A planned or attempted move of a master. The response to REBALANCE_MASTERS is a list of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MasterMove {
    /// The broker name.
    pub name: String,
    /// The address of the master.
    pub from: String,
    /// The address of its successor.
    pub to: String,
    /// Why the master has not moved.
    pub error: Option<String>,
}

impl fmt::Display for MasterMove {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the master of {} from {} to {}", self.name, self.from, self.to)
    }
}
