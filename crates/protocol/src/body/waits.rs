//! For whom a broker waits instead of giving messages up, and the request by which an operator ends that wait.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The value of `awaited` in the table of 28 GET_BROKER_RUNTIME_INFO. As the response to 990495 GIVE_UP, it has what
/// the request has given up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Awaited {
    /// The replicas that may have what this one has lost. Each is a phrase such as "slave 1".
    pub replicas: Vec<String>,
    /// The producer groups that check-backs do not reach, each with the number of those transactions.
    pub producer_groups: BTreeMap<String, u64>,
}

/// The body of 990495 GIVE_UP.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GiveUpRequest {
    /// The name of the broker that the operator means.
    pub broker_name: String,
    /// The producer group to give up, or `None` to give up the silent replicas.
    pub producer_group: Option<String>,
}
