//! What a host reports that it cannot reach.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::command::ExtFields;

/// In the responses to GET_PROCESS_STATUS and GET_HOST_STATE, a [`ReachabilityReport`] as JSON. It is absent if the
/// host has nothing to report.
const REACHABILITY_FIELD: &str = "reachability";

/// Present in a NameServer's response to our own GET_BROKER_CLUSTER_INFO while its host is cut off.
pub const CUT_OFF_FIELD: &str = "hostIsCutOff";

/// One host's view of the cluster. A host is called by its name in the cluster file, or else by its address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReachabilityReport {
    /// The host that reports.
    pub host: String,
    /// Whether it has lost all other hosts and all masters. The lists of masters are then empty.
    pub is_cut_off: bool,
    /// The hosts on which no server responds to it.
    pub unreachable_hosts: BTreeSet<String>,
    /// The addresses of the masters that its Proxy cannot reach, by broker name.
    pub unreachable_masters: BTreeMap<String, String>,
    /// The addresses of the masters that other NameServers list and its own does not, by broker name.
    pub unlisted_masters: BTreeMap<String, String>,
}

impl ReachabilityReport {
    /// Adds the report to a response, unless the host reaches everything.
    pub fn encode(&self, ext: &mut ExtFields) {
        if *self != (ReachabilityReport { host: self.host.clone(), ..ReachabilityReport::default() }) {
            ext.set_some(REACHABILITY_FIELD, serde_json::to_string(self).ok());
        }
    }

    /// Returns the report in a response, if it has one.
    #[must_use]
    pub fn decode(ext: &ExtFields) -> Option<ReachabilityReport> {
        serde_json::from_str(ext.get(REACHABILITY_FIELD)?).ok()
    }
}
