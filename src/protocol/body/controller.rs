//! What a Controller says of a group of replicas.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::route::BrokerMemberGroup;

/// The replicas that may be elected (1001, 1003, 1004, 1008). Java: `SyncStateSet`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SyncStateSet {
    /// Their ids, the master's among them.
    pub sync_state_set: Vec<i64>,
    /// Rises with every change.
    pub sync_state_set_epoch: i32,
}

/// Java: `ElectMasterResponseBody` (1002).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ElectMasterBody {
    /// All replicas; absent when the master stays.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub broker_member_group: Option<BrokerMemberGroup>,
    /// Ids of those in sync.
    pub sync_state_set: Vec<i64>,
}

/// Answer to 1006, whose body is a list of broker names. Java: `BrokerReplicasInfo`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BrokerReplicasInfo {
    /// By broker name.
    pub replicas_info_table: BTreeMap<String, ReplicasInfo>,
}

/// One group. Java: `BrokerReplicasInfo.ReplicasInfo`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ReplicasInfo {
    /// The SyncStateSet.
    pub in_sync_replicas: Vec<ReplicaIdentity>,
    /// The master's address for clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub master_address: Option<String>,
    /// Absent while there is no master.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub master_broker_id: Option<i64>,
    /// Epoch of the master.
    pub master_epoch: i32,
    /// The other replicas.
    pub not_in_sync_replicas: Vec<ReplicaIdentity>,
    /// Epoch of the SyncStateSet.
    pub sync_state_set_epoch: i32,
}

/// One replica. Java: `BrokerReplicasInfo.ReplicaIdentity`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ReplicaIdentity {
    /// Whether its heartbeats come.
    pub alive: bool,
    /// Address for clients.
    pub broker_address: String,
    /// The id that the Controller gave it.
    pub broker_id: i64,
    /// Name of its group.
    pub broker_name: String,
}
